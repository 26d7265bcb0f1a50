"""A search for old readings goes from step to step by itself, in bounded entries."""

import pytest

from appliance.node.options import NodeOptions
from appliance.node.retention import keeper, roll_ups
from appliance.state.operations import delete_series
from appliance.state.retention.policies import Policy, RollUp, delete_policy, set_policy
from tests.node.harness import RARE_HEARTBEATS, cluster
from tests.state.fakes import write

HOUR = 3_600 * 10**9
SENSORS = "abcde"


@pytest.fixture
def made(monkeypatch):
    for name in ("SERIES_AT_ONCE", "DROPS_PER_ENTRY", "ROLL_UPS_AT_ONCE"):
        monkeypatch.setattr(keeper, name, 2)
    monkeypatch.setattr(roll_ups, "WINDOWS_MAX", 2)
    with cluster(
        size=1, options=NodeOptions(retention_interval_ns=HOUR // 60), consensus=RARE_HEARTBEATS
    ) as made:
        made.elect(50_000)
        yield made


def commit(made, *operations):
    for operation in operations:
        made.leader.core.submit(operation, made.clock.now_ns + HOUR, lambda _: None)
    made.run_for(30)


def fill(made, *roll_up_widths):
    """Write three old readings and a new one to each series, and set a policy that keeps only the new one."""
    times = [made.clock.wall_ns() - age * HOUR for age in (30, 29, 28, 0)]
    policy = Policy("*", "*", 10 * HOUR, tuple(RollUp(width, 0) for width in roll_up_widths))
    commit(made, set_policy(policy), *(write(times, [1.0] * 4, sensor) for sensor in SENSORS))


def search(made):
    """Begin the next search, and do all that needs no further time."""
    made.clock.now_ns += HOUR // 60
    made.leader.core.request_wake()
    made.run_for(1)


def counts(made, metric):
    return [series.reading_count for series in made.leader.core.state.series("", metric)]


def test_one_search_drops_in_all_series_by_entries_of_bounded_size(made, caplog):
    caplog.set_level("INFO")
    fill(made)
    search(made)
    assert [text.partition("series=")[2] for text in caplog.messages if "by policy" in text] == [
        "['a/m', 'b/m']",
        "['c/m', 'd/m']",
        "['e/m']",
    ]
    assert not made.leader.core.housekeeping.retention.is_dropping


def test_one_search_rolls_up_all_windows_and_the_next_drops_their_readings(made):
    fill(made, HOUR)
    search(made)
    assert (counts(made, "m"), counts(made, "m@1h.mean")) == ([4] * 5, [3] * 5)
    search(made)
    ages = [made.clock.wall_ns() - series.first_time for series in made.leader.core.state.series("", "m")]
    assert [age // HOUR for age in ages] == [10] * 5


@pytest.mark.parametrize("operation", [delete_series("*", "m"), delete_policy("*", "*")])
def test_a_round_whose_series_or_policy_has_gone_since_its_mark_writes_nothing(made, monkeypatch, operation):
    fill(made, HOUR)
    propose = keeper.RetentionKeeper._propose
    monkeypatch.setattr(
        keeper.RetentionKeeper, "_propose", lambda self, marks: propose(self, [*marks, operation])
    )
    search(made)
    assert counts(made, "m@*") == []
