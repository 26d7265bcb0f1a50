"""An alarm on a roll-up evaluates each new window, soon after its end."""

from __future__ import annotations

from collections.abc import Iterator
from unittest import mock

import numpy as np
import pytest
from msgspec.structs import replace

from appliance.alarms.blind_spots import BlindAlarms
from appliance.model import IMPORT_PRODUCER_PREFIX, ValueType
from appliance.names.policies import Policy, RollUp
from appliance.replication.retention import keeper, roll_ups
from appliance.state.alarms.operations import set_alarm
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.corrections import add_correction
from appliance.state.operations import encode_columns, write_readings
from appliance.state.retention.policies import delete_policy, set_policy
from appliance.state.retention.policy_forecast import PolicyForecast
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS
from tests.replication.harness import Cluster, cluster
from tests.replication.retention.writing import submit, write
from tests.state.alarms.batches import Reading, write_batch
from tests.state.corrections.changes import convert

pytestmark = pytest.mark.slow

MINUTE_NS = 60 * SECOND_NS
POLICY = Policy("*", "*", 0, (RollUp(MINUTE_NS, 0),))
WARM = Rule("warm", "s*", "m@1m.mean", Condition.ABOVE, 8.0, 8.0)


def begin(made: Cluster, rule: Rule = WARM) -> None:
    submit(made, made.elect(), set_policy(POLICY), set_alarm(rule))


@pytest.fixture
def made() -> Iterator[Cluster]:
    with cluster(1) as made:
        yield made


def minute(made: Cluster, ago: int = 0) -> int:
    return (made.clock.wall_ns() // MINUTE_NS - ago) * MINUTE_NS


def roll_up(made: Cluster, since: int, values: list[float]) -> None:
    """Write one value a minute, and wait for the next round."""
    submit(made, made.leader, write([since + n * MINUTE_NS for n in range(len(values))], values, "s", "m"))
    made.run_for(61_000)


def fired(made: Cluster) -> list[float]:
    events = made.leader.core.state.alarms.events.by_id.values()
    return [event.value for event in events if event.ringing and event.rule.name == WARM.name]


@pytest.mark.parametrize("factor", [1, 2])
def test_an_excess_within_a_backlog_fires(factor: int) -> None:
    with cluster(1) as made:
        begin(made)
        since = minute(made, 100)
        roll_up(made, since, [1.0])
        if factor != 1:
            submit(made, made.leader, add_correction(convert("s", factor)))
        roll_up(made, since + MINUTE_NS, [2.0, 10 / factor, 20.0, 3.0])
        assert fired(made) == [10]


@pytest.mark.parametrize(("bad_count", "expected"), [(2, []), (12, [9])])
def test_a_delay_passes_by_the_times_of_the_windows(made: Cluster, bad_count: int, expected: list) -> None:
    begin(made, replace(WARM, for_ns=10 * MINUTE_NS))
    since = minute(made, 100)
    roll_up(made, since, [1.0])
    roll_up(made, since + MINUTE_NS, [9.0] * bad_count + [1.0])
    assert fired(made) == expected


@pytest.mark.parametrize("windows_max", [4_000, 3])
@pytest.mark.parametrize("newest", [1.0, 11.0])
def test_of_readings_older_than_the_alarm_only_the_newest_window_counts(
    made: Cluster, monkeypatch, windows_max: int, newest: float
) -> None:
    monkeypatch.setattr(roll_ups, "WINDOWS_MAX", windows_max)
    made.elect()
    since = minute(made, 100)
    submit(
        made, made.leader, write([since + n * MINUTE_NS for n in range(11)], [9.0] * 10 + [newest], "s", "m")
    )
    begin(made)
    made.run_for(61_000)
    assert fired(made) == ([11] if newest > 8 else [])
    roll_up(made, since + 11 * MINUTE_NS, [12.0, 1.0])
    assert fired(made) == ([11] if newest > 8 else [12])


def test_recomputed_history_fires_nothing_but_the_newest_window_does(made: Cluster) -> None:
    begin(made)
    since = minute(made, 100)
    roll_up(made, since, [1.0] * 5)
    roll_up(made, since, [50.0] * 4)
    assert fired(made) == []
    roll_up(made, since + 4 * MINUTE_NS, [10.0])
    assert fired(made) == [10]


@pytest.mark.parametrize(("age_days", "expected"), [(8, []), (6, [9])])
def test_only_recent_imports_fire(made: Cluster, age_days: int, expected: list) -> None:
    begin(made)
    since = minute(made) - age_days * DAY_NS
    roll_up(made, since, [1.0])
    readings = [Reading("s", "m", since + MINUTE_NS, 9.0), Reading("s", "m", minute(made, 10), 1.0)]
    operation = write_batch(made.leader.core.state, readings)
    operation.producer_id, operation.sequence = IMPORT_PRODUCER_PREFIX + "0" * 32, 1
    submit(made, made.leader, operation)
    made.run_for(61_000)
    assert fired(made) == expected


@pytest.mark.parametrize("width_s", [60, 7, 600])
def test_a_window_is_evaluated_within_two_minutes_of_its_end(made: Cluster, width_s: int) -> None:
    width_ns = width_s * SECOND_NS
    submit(made, made.elect(), set_policy(replace(POLICY, roll_ups=(RollUp(width_ns, 0),))))
    made.run_for(17_000)
    now = made.clock.wall_ns()
    submit(made, made.leader, set_alarm(replace(WARM, metric="m@*[sm].mean")), write([now], [9.0], "s", "m"))
    end = now - now % width_ns + width_ns
    made.run_for((end - made.clock.wall_ns()) // 1_000_000 + 120_000)
    assert fired(made) == [9]


def test_watched_series_share_their_entries_and_others_wait(made: Cluster) -> None:
    begin(made)
    core = made.leader.core
    sensors = [*(f"s{number}" for number in range(1_000)), "other"]
    times = np.array([minute(made, 5)])
    columns = [encode_columns(name, "m", times, np.ones(1), value_type=ValueType.FLOAT) for name in sensors]
    submit(made, made.leader, write_readings(columns))
    index = core.state.position.index
    made.run_for(61_000)
    assert len(core.state.alarms.instances) == 1_000
    assert core.state.position.index - index <= 31
    assert core.state.find_series("other", "m@1m.mean") is None


def test_watched_rounds_that_outlast_their_minute_leave_time_for_the_search(
    made: Cluster, monkeypatch
) -> None:
    begin(made)
    times = [minute(made, 5) + number * MINUTE_NS for number in range(60)]
    submit(made, made.leader, write(times, [1.0] * 60, "s", "m"), write(times[:1], [1.0], "other", "m"))
    state = made.leader.core.state
    round_count = 0

    def compute_slowly(job, prepared):
        nonlocal round_count
        if round_count < 20 and state.find_series("other", "m@1m.mean") is None:
            round_count += 1
            made.clock.now_ns += 61 * SECOND_NS
        return roll_ups.compute(job, prepared)

    monkeypatch.setattr(keeper, "compute", compute_slowly)
    made.run_for(1_500_000)
    # The search is due after ten minutes.
    assert 9 <= round_count <= 12


def write_history(made: Cluster, sensor: str, count: int) -> list[int]:
    times = [minute(made, 5 + count) + number * MINUTE_NS for number in range(count)]
    submit(made, made.leader, write(times, [1.0] * count, sensor, "m"))
    return times


def window_count(made: Cluster, sensor: str) -> int:
    means = made.leader.core.state.find_series(sensor, "m@1m.mean")
    return (means.last_time - means.first_time) // MINUTE_NS + 1 if means else 0


@pytest.mark.parametrize("sensor", ["other", "s-watched"])
def test_a_long_first_computation_does_not_delay_a_watched_window(
    made: Cluster, monkeypatch, sensor: str
) -> None:
    monkeypatch.setattr(keeper, "READINGS_PER_INTERVAL", 20)
    begin(made)
    roll_up(made, minute(made, 5), [1.0])
    first = write_history(made, sensor, 600)[0]
    counts_before_firing = []

    def compute_slowly(job, prepared):
        """Take a second for each reading of the history. The excess comes as its first round begins."""
        operations = roll_ups.compute(job, prepared)
        if history := [task for task in prepared if task.name == (sensor, "m")]:
            if not counts_before_firing:
                made.leader.core.writes.propose_own([write([minute(made)], [9.0], "s", "m")])
            if not fired(made):
                counts_before_firing.append((history[0].rolled.rolled_to_unix_nano - first) // MINUTE_NS)
            made.clock.now_ns += history[0].reading_count * SECOND_NS
        return operations

    monkeypatch.setattr(keeper, "compute", compute_slowly)
    made.run_for(1_500_000)
    # The excess's window ends within a minute, and is evaluated within two more.
    assert counts_before_firing[-1] <= 180
    assert (fired(made), window_count(made, sensor)) == ([9], 600)


def test_late_readings_do_not_keep_a_long_computation_from_its_end(made: Cluster, monkeypatch) -> None:
    monkeypatch.setattr(keeper, "READINGS_PER_INTERVAL", 20)
    begin(made)
    times = write_history(made, "other", 600)
    round_count = 0

    def compute_beside_a_late_reading(job, prepared):
        nonlocal round_count
        round_count += 1
        made.leader.core.writes.propose_own([write([times[0] + round_count], [1.0], "other", "m")])
        return roll_ups.compute(job, prepared)

    monkeypatch.setattr(keeper, "compute", compute_beside_a_late_reading)
    made.run_for(660_000)
    assert (window_count(made, "other"), round_count) == (600, 2)


def test_one_search_drops_all_that_is_too_old_although_its_rounds_are_limited(
    made: Cluster, monkeypatch
) -> None:
    begin(made)
    sensors = ["a", "b", "c"]
    for sensor in sensors:
        write_history(made, sensor, 300)
    made.run_for(660_000)
    monkeypatch.setattr(keeper, "READINGS_PER_INTERVAL", 50)
    compare = mock.Mock(wraps=keeper.compare)
    monkeypatch.setattr(keeper, "compare", compare)
    submit(made, made.leader, set_policy(replace(POLICY, keep_ns=HOUR_NS)))
    made.run_for(600_000)
    firsts = [made.leader.core.state.find_series(sensor, "m").first_time for sensor in sensors]
    assert min(firsts) >= minute(made, 71)
    assert [window_count(made, sensor) for sensor in sensors] == [300] * 3
    # No interval is compared twice.
    assert compare.call_count <= 3 * 300 // 50


def test_an_idle_cluster_writes_nothing(made: Cluster) -> None:
    begin(made)
    roll_up(made, minute(made, 5), [1.0])
    index = made.leader.core.state.position.index
    made.run_for(660_000)
    assert made.leader.core.state.position.index == index


HOURLY = replace(POLICY, roll_ups=(RollUp(HOUR_NS, 0),))


@pytest.mark.parametrize(
    ("metric", "wanted", "is_blind"),
    [
        ("m@1m.mean", None, True),
        ("m@1m.mean", HOURLY, True),
        ("m@1m.mean", replace(HOURLY, sensor="s", metric="m*"), True),
        ("m@1m-Stddev.mean", POLICY, True),
        ("m@1m.mean", POLICY, False),
        ("m@*.mean", HOURLY, False),
        ("m@1m.mean", replace(HOURLY, sensor="other"), False),
    ],
)
def test_the_end_of_a_watched_roll_up_is_told_before_and_after(
    made: Cluster, metric: str, wanted: Policy | None, is_blind: bool
) -> None:
    rule = replace(WARM, metric=metric)
    begin(made, rule)
    submit(made, made.leader, set_policy(replace(POLICY, stddev=True)))
    roll_up(made, minute(made, 5), [1.0])
    state = made.leader.core.state

    def blind_names() -> list[str]:
        search = BlindAlarms()
        search.search_some(state, 0)
        return [name for name, _ in search.warnings(state)]

    forecast = PolicyForecast(
        state.retention, [wanted] if wanted else [], 0, [] if wanted else [("*", "*")], [rule]
    )
    list(forecast.compute())
    assert forecast.blinded == ({"warm": ["s/m"]} if is_blind else {})
    assert blind_names() == []
    submit(made, made.leader, set_policy(wanted) if wanted else delete_policy("*", "*"))
    assert blind_names() == (["warm"] if is_blind else [])
