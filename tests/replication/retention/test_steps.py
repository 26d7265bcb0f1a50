"""A search for old readings goes from step to step by itself, in bounded entries."""

import pytest

from appliance.names.policies import Policy, RollUp
from appliance.replication.options import NodeOptions
from appliance.replication.retention import keeper, lag, roll_ups, zone_rules
from appliance.state.operations import delete_series, put_key
from appliance.state.retention.policies import delete_policy, set_policy
from appliance.times.calendar_windows import ZoneOffsets
from tests.replication.harness import RARE_HEARTBEATS, cluster
from tests.state.fakes import write

HOUR = 3_600 * 10**9
DAY = 24 * HOUR
EITHER = "a time server has kept the clock for a day, or you confirm the date"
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
    made.leader.core.scheduler.wake_all()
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
    assert not made.leader.core.retention.keeper.is_dropping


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


def test_readings_go_in_steps_of_a_64th_of_their_time(made):
    step_end = (made.clock.wall_ns() + HOUR // 30) // HOUR * HOUR - 64 * HOUR
    commit(made, set_policy(Policy("*", "*", 64 * HOUR)), write([step_end - 1, step_end], [1.0, 2.0]))
    search(made)
    assert [series.first_time for series in made.leader.core.state.series("", "m")] == [step_end]
    index = made.leader.core.log.last_index
    search(made)
    assert made.leader.core.log.last_index == index


@pytest.mark.parametrize(("early_ns", "counts_of_means"), [(1, []), (0, [1])])
def test_a_window_is_due_a_minute_after_its_end(made, early_ns, counts_of_means):
    begin = made.clock.wall_ns() // HOUR * HOUR
    commit(made, set_policy(Policy("*", "*", 0, (RollUp(HOUR, 0),))), write([begin], [1.0]))
    made.clock.wall_offset_ns += begin + HOUR - early_ns - made.clock.wall_ns()
    search(made)
    assert counts(made, "m@1h.mean") == counts_of_means


@pytest.mark.parametrize("earlier_search_count", [0, 1], ids=["computing", "comparing"])
def test_a_leader_that_begins_to_transfer_leadership_forgets_its_round_and_the_next_search_does_it(
    made, earlier_search_count
):
    fill(made, HOUR)
    for _ in range(earlier_search_count):
        search(made)
    core, workers = made.leader.core, made.leader.workers
    workers.holds_reads = True
    search(made)
    index = core.log.last_index
    for duration_ns in (HOUR, 0):
        core.writes.hold(duration_ns)
        core.scheduler.wake_all()
        made.run_for(1)
    workers.release_reads()
    made.run_for(30)
    assert core.log.last_index == index
    for _ in range(2):
        search(made)
    assert (
        counts(made, "m@1h.mean"),
        core.state.find_series("e", "m").first_time > made.clock.wall_ns() - 11 * HOUR,
    ) == ([3] * 5, True)


def test_an_expired_key_is_proposed_for_deletion_once_although_the_disk_is_slow(made):
    commit(made, put_key("k", b"v", ttl_seconds=1))
    core, workers = made.leader.core, made.leader.workers
    index, workers.is_stalled = core.log.last_index, True
    for _ in range(8):
        core.scheduler.wake_all()
        made.run_for(1_000)
    assert core.log.last_index == index + 1
    workers.is_stalled = False
    made.run_for(30)
    assert (core.log.last_index, core.state.key_bytes) == (index + 2, 0)


@pytest.mark.parametrize(
    ("policy", "lag_ns", "until"),
    [
        (Policy("*", "*", 0), 99 * DAY, ""),
        (Policy("*", "*", 99 * DAY), 7 * DAY, ""),
        (Policy("*", "*", 99 * DAY), 7 * DAY + 1, EITHER),
        (Policy("*", "*", 0, (RollUp(HOUR, DAY),)), DAY, ""),
        (Policy("*", "*", 0, (RollUp(HOUR, DAY),)), 30 * DAY, EITHER),
        (Policy("*", "*", DAY), 30 * DAY + 1, "you confirm the date"),
    ],
)
def test_a_lag_is_a_problem_beyond_a_week_or_the_shortest_time_to_keep(
    made, monkeypatch, policy, lag_ns, until
):
    commit(made, set_policy(policy))
    monkeypatch.setattr(lag, "retention_now_ns", lambda _: made.clock.wall_ns() - lag_ns)
    ending = f"2027-01-15; old readings stay that much longer until {until}"
    assert lag.lag_problem(made.leader.core).partition("now says ")[2].partition(". If")[0] == (
        until and ending
    )


def test_a_zone_gets_new_rules_from_the_day_after_tomorrow_for_one_to_two_years():
    wrong = ZoneOffsets("UTC", ((0, HOUR),))
    changes = zone_rules.amended(wrong, (50 * 366 + 9) * DAY + HOUR).changes
    assert changes == ((0, HOUR), ((50 * 366 + 11) * DAY, 0), (52 * 366 * DAY, HOUR))


def test_a_round_has_a_bounded_number_of_series(made, monkeypatch):
    monkeypatch.setattr(roll_ups, "WINDOWS_MAX", 9)
    rounds = []
    fill(made, HOUR)
    made.leader.core.applied_listeners.append(lambda applied: rounds.append(applied.command.operations))
    search(made)
    assert [len(entry) for entry in rounds if entry and entry[0].HasField("roll_up")] == [2, 2, 1]


@pytest.mark.parametrize("end", ["series", "policy", "leadership"])
def test_a_refused_roll_up_is_forgotten_with_its_series_its_policy_or_the_leadership(made, end):
    policy = Policy("*", "*", 0, (RollUp(HOUR, 0),))
    commit(made, set_policy(policy), write([made.clock.wall_ns() - DAY], [1.0], "s", "m" * 200))
    core = made.leader.core
    index = core.log.last_index
    search(made)
    assert "is refused" in core.retention.keeper.refusals.problem()
    assert core.log.last_index == index
    if end == "leadership":
        core.writes.hold(HOUR)
    else:
        commit(made, delete_series("s", "*") if end == "series" else delete_policy("*", "*"))
    search(made)
    assert core.retention.keeper.refusals.problem() == ""


@pytest.mark.parametrize(
    ("keep_ns", "is_dropped"), [(10 * HOUR, True), (99 * HOUR, False), (0, False), (None, False)]
)
def test_a_drop_that_has_waited_for_its_windows_follows_the_present_policy(made, keep_ns, is_dropped):
    fill(made, HOUR)
    search(made)
    made.leader.workers.holds_reads = True
    search(made)
    commit(
        made,
        delete_policy("*", "*")
        if keep_ns is None
        else set_policy(Policy("*", "*", keep_ns, (RollUp(HOUR, 0),))),
    )
    made.leader.workers.release_reads()
    made.run_for(30)
    assert (made.leader.core.state.find_series("a", "m").dropped_before > 0) is is_dropped


def test_one_drop_is_pending_at_a_time_and_a_transfer_forgets_the_others(made, monkeypatch):
    monkeypatch.setattr(keeper, "SERIES_AT_ONCE", 9)
    fill(made)
    core, workers = made.leader.core, made.leader.workers
    index, workers.is_stalled = core.log.last_index, True
    for _ in range(3):
        search(made)
    assert (core.log.last_index, core.retention.keeper.is_dropping) == (index + 1, True)
    core.writes.hold(HOUR)
    made.run_for(1)
    assert not core.retention.keeper.is_dropping
