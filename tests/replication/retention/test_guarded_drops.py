"""What a drop must not take along: the roll-ups of late history, and the alarms of sensors that send seldom."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import pytest

from appliance.model import ValueType
from appliance.names.policies import Policy, RollUp
from appliance.replication.retention import roll_ups
from appliance.state.alarms.operations import set_alarm
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.operations import delete_series, encode_columns, write_readings
from appliance.state.retention.policies import drop_readings, set_policy
from appliance.times.nanoseconds import DAY_NS, SECOND_NS, TIME_MAX
from raftberry.internal.v1 import command_pb2
from tests.replication.harness import Cluster, cluster
from tests.replication.retention.writing import HOUR_NS, OPTIONS, submit, times_of, values_of, write
from tests.state.fakes import delete_without_roll_ups

MINUTE_NS = 60 * SECOND_NS
HOURLY = Policy("*", "*", 30 * HOUR_NS, (RollUp(HOUR_NS, 0),))
LEAK = Rule("leak", "cellar", "wet", Condition.ABOVE, 0.5, 0.5)
SILENT = Rule("silent", "cellar", "w*", Condition.SILENT, for_ns=DAY_NS)


@pytest.fixture
def home() -> Iterator[Cluster]:
    with cluster(size=1, options=OPTIONS) as made:
        made.elect()
        yield made


def hours_ago(made: Cluster, *ages: int) -> list[int]:
    return [(made.clock.wall_ns() // HOUR_NS - age) * HOUR_NS for age in ages]


def apply(made: Cluster, *operations: command_pb2.Operation) -> None:
    """Submit operations, and check that retention comes to rest after them."""
    submit(made, made.leader, *operations)
    made.run_for(4_000)
    index = made.leader.core.log.last_index
    made.run_for(2_000)
    assert made.leader.core.log.last_index == index


def imported(
    hours: list[int], count: int, figures: tuple[str, ...] = ("mean", "min", "max", "count")
) -> list[command_pb2.Operation]:
    """Return the writes of hourly roll-ups, each of `count` readings of 20."""
    counts = encode_columns(
        "greenhouse", "t@1h.count", np.array(hours), np.full(len(hours), count), value_type=ValueType.INTEGER
    )
    return [
        write_readings([counts])
        if one == "count"
        else write(hours, [20.0] * len(hours), metric=f"t@1h.{one}")
        for one in figures
    ]


@pytest.mark.parametrize("has_newer", [True, False])
def test_late_history_gets_the_roll_ups_that_it_lacks_and_spoils_none(home: Cluster, has_newer: bool) -> None:
    before, rolled, between, also_rolled, newer = hours_ago(home, 900, 800, 700, 600, 2)
    apply(
        home,
        set_policy(HOURLY),
        write([rolled, also_rolled, newer][: 2 + has_newer], [20.0] * (2 + has_newer)),
    )
    assert times_of(home.leader, "t") == [newer][:has_newer]
    late = {before: 1.0, rolled + 1: 10.0, rolled + 2: 30.0, between: 2.0, also_rolled + 1: float("nan")}
    apply(home, write(list(late), list(late.values())))
    assert times_of(home.leader, "t") == [newer][:has_newer]
    for figure in ("mean", "min", "max"):
        assert list(values_of(home.leader, f"t@1h.{figure}").values())[:4] == [1.0, 20.0, 2.0, 20.0]
    assert set(values_of(home.leader, "t@1h.count").values()) == {1}


def test_no_drop_takes_late_history_before_it_is_rolled_up(home: Cluster) -> None:
    old, dropped, newer = hours_ago(home, 900, 100, 2)
    apply(home, set_policy(HOURLY), write([dropped, newer], [20.0, 20.0]))
    home.leader.workers.holds_reads = True
    submit(home, home.leader, write([old], [1.0]), drop_readings([("greenhouse", "t", newer)]))
    assert times_of(home.leader, "t") == [old, newer]


@pytest.mark.parametrize(("rest", "mean"), [([3.0, 4.0], 2.5), ([], 1.5)])
def test_a_late_window_grows_while_its_import_goes_on(home: Cluster, rest: list[float], mean: float) -> None:
    old, dropped, newer = hours_ago(home, 900, 100, 2)
    apply(home, set_policy(HOURLY), write([dropped, newer], [20.0, 20.0]))
    submit(home, home.leader, write([old, old + 1], [1.0, 2.0]))
    for _ in range(20):
        if old not in values_of(home.leader, "t@1h.mean"):
            home.run_for(100)
    assert (times_of(home.leader, "t")[0], values_of(home.leader, "t@1h.mean")[old]) == (old, 1.5)
    apply(home, write([*range(old + 2, old + 2 + len(rest)), old + HOUR_NS], [*rest, 5.0]))
    assert list(values_of(home.leader, "t@1h.mean").values()) == [mean, 5.0, 20.0, 20.0]


def test_late_history_leaves_the_means_weighted_by_time_alone(home: Cluster) -> None:
    before, rolled, newer = hours_ago(home, 801, 800, 2)
    times = [rolled, rolled + MINUTE_NS, rolled + 2 * MINUTE_NS, rolled + 59 * MINUTE_NS, newer]
    apply(home, set_policy(HOURLY), write(times, [0.0, 50.0, 10.0, 10.0, 10.0]))
    weighted = values_of(home.leader, "t@1h-Weighted.mean")
    assert rolled in weighted
    apply(home, write([before, newer + MINUTE_NS], [99.0, 10.0]))
    assert values_of(home.leader, "t@1h.mean")[before] == 99.0
    after = values_of(home.leader, "t@1h-Weighted.mean")
    assert (min(after), after[rolled]) == (rolled, weighted[rolled])


def test_the_roll_up_of_a_window_that_a_backup_brings_in_part_stays(home: Cluster) -> None:
    older, cut, whole = hours_ago(home, 6, 5, 4)
    apply(home, set_policy(HOURLY), write([older, cut, cut + 1, whole], [1.0, 2.0, 4.0, 5.0]))
    apply(home, delete_without_roll_ups("greenhouse", "t"), write([cut + 1, whole], [4.0, 6.0]))
    assert list(values_of(home.leader, "t@1h.mean").values()) == [1.0, 3.0, 6.0]


@pytest.mark.parametrize("late", [99.0, float("nan")])
@pytest.mark.parametrize("keep_ns", [0, 30 * HOUR_NS])
@pytest.mark.parametrize("is_imported", [False, True], ids=["deleted", "imported"])
def test_a_few_late_readings_replace_no_roll_up_of_more(
    home: Cluster, is_imported: bool, keep_ns: int, late: float
) -> None:
    *hours, newer = hours_ago(home, 20, 18, 16, 2)
    apply(home, set_policy(Policy("*", "*", 0, HOURLY.roll_ups)))
    if is_imported:
        apply(home, *imported(hours, 3))
    else:
        apply(home, write([hour + at for hour in hours for at in range(3)], [20.0] * 9))
        apply(home, delete_without_roll_ups("greenhouse", "t"))
    apply(home, write([newer], [20.0]))
    apply(home, write([hour + at for hour in hours for at in (5, 6)], [late] * 6))
    apply(home, set_policy(Policy("*", "*", keep_ns // 3, HOURLY.roll_ups)))
    assert len(times_of(home.leader, "t")) == (1 if keep_ns else 7)
    assert list(values_of(home.leader, "t@1h.count").values()) == [3, 3, 3, 1]
    for figure in ("mean", "min", "max"):
        assert list(values_of(home.leader, f"t@1h.{figure}").values()) == [20.0] * 4


def test_a_late_reading_holds_no_value_over_imported_means_weighted_by_time(home: Cluster) -> None:
    before, *hours, newer = hours_ago(home, 7, 6, 5, 4)
    weighted = write(hours, [20.0, 20.0], metric="t@1h-Weighted.mean")
    apply(home, set_policy(HOURLY), *imported(hours, 3), weighted)
    apply(home, write([before, hours[1] + 1, newer], [99.0] * 3))
    after = values_of(home.leader, "t@1h-Weighted.mean")
    assert [after[hour] for hour in (before, *hours)] == [99.0, 20.0, 20.0]


@pytest.mark.parametrize("windows_max", [7, roll_ups.WINDOWS_READ_MAX])
@pytest.mark.parametrize("figure", ["mean", "count"])
def test_a_hole_in_the_middle_of_a_roll_up_is_filled_before_the_readings_go(
    home: Cluster, monkeypatch: pytest.MonkeyPatch, figure: str, windows_max: int
) -> None:
    """No operation tells where the hole is, as after a salvage."""
    monkeypatch.setattr(roll_ups, "WINDOWS_READ_MAX", windows_max)
    times = hours_ago(home, *range(100, 1, -1))
    apply(home, set_policy(Policy("*", "*", 0, HOURLY.roll_ups)), write(times, [20.0] * len(times)))
    rest = times[:40] + times[45:]
    apply(home, delete_series("greenhouse", f"t@1h.{figure}"), *imported(rest, 1, (figure,)))
    assert times_of(home.leader, f"t@1h.{figure}") == rest
    apply(home, set_policy(HOURLY))
    assert len(times_of(home.leader, "t")) < 32
    assert times_of(home.leader, f"t@1h.{figure}") == times


def test_a_drop_whose_windows_are_all_stored_takes_one_entry(home: Cluster) -> None:
    times = hours_ago(home, *range(100, 1, -1))
    apply(home, set_policy(Policy("*", "*", 0, HOURLY.roll_ups)), write(times, [20.0] * len(times)))
    index = home.leader.core.log.last_index
    apply(home, set_policy(HOURLY))
    assert (len(times_of(home.leader, "t")) < 32, home.leader.core.log.last_index) == (True, index + 2)


def test_a_policy_that_is_lengthened_while_the_windows_are_compared_drops_nothing(home: Cluster) -> None:
    times = hours_ago(home, 100, 2)
    forever = set_policy(Policy("*", "*", 0, HOURLY.roll_ups))
    apply(home, forever, write(times, [20.0, 20.0]))
    home.leader.workers.holds_reads = True
    apply(home, set_policy(HOURLY))
    submit(home, home.leader, forever)
    home.leader.workers.release_reads()
    apply(home)
    assert times_of(home.leader, "t") == times


def test_a_round_that_began_before_the_delete_of_a_span_writes_nothing(home: Cluster) -> None:
    (hour,) = hours_ago(home, 5)
    home.leader.workers.holds_reads = True
    submit(home, home.leader, set_policy(HOURLY), write([hour, hour + 1, hour + 2], [1.0, 99.0, 3.0]))
    home.run_for(2_000)
    delete = command_pb2.DeleteReadings(
        sensor="greenhouse", metric="t", first_unix_nano=hour + 1, last_unix_nano=hour + 1
    )
    submit(home, home.leader, command_pb2.Operation(delete_readings=delete))
    home.leader.workers.release_reads()
    apply(home)
    assert values_of(home.leader, "t@1h.mean") == {hour: 2.0}


@pytest.mark.parametrize("is_deleted", [False, True])
def test_roll_ups_that_were_kept_briefly_or_deleted_are_made_before_the_readings_go(
    home: Cluster, is_deleted: bool
) -> None:
    times = hours_ago(home, *range(100, 1, -1))
    first = Policy("*", "*", 0, (RollUp(HOUR_NS, 0 if is_deleted else 10 * HOUR_NS),))
    apply(home, set_policy(first), write(times, [1.0] * len(times)))
    if is_deleted:
        apply(home, delete_series("greenhouse", "t@*"))
    assert len(times_of(home.leader, "t@1h.mean")) < 12
    apply(home, set_policy(HOURLY))
    assert len(times_of(home.leader, "t")) < 32
    assert times_of(home.leader, "t@1h.mean") == times


def test_readings_without_a_number_go_although_they_have_no_roll_up(home: Cluster) -> None:
    apply(home, set_policy(HOURLY), write(hours_ago(home, 100, 2), [float("nan"), 1.0]))
    assert len(times_of(home.leader, "t")) == 1


@pytest.mark.parametrize("is_store_full", [False, True])
def test_the_alarm_of_a_wet_sensor_outlasts_retention(home: Cluster, is_store_full: bool) -> None:
    dry, wet = hours_ago(home, 200, 100)
    drop = drop_readings([("cellar", "wet", TIME_MAX)]) if is_store_full else set_policy(HOURLY)
    apply(home, set_alarm(LEAK), write([dry, wet], [0.0, 1.0], "cellar", "wet"), drop)
    alarms = home.leader.core.state.alarms
    assert (times_of(home.leader, "wet", "cellar"), alarms.state_counts(0)) == ([wet], {"ringing": 1})
    assert not any(event.deleted for event in alarms.events.by_id.values())


def test_a_silent_sensor_keeps_its_last_reading_and_a_dry_one_does_not(home: Cluster) -> None:
    times = hours_ago(home, 200, 100)
    writes = [write(times, [0.0, 0.0], "cellar", metric) for metric in ("wet", "battery")]
    apply(home, set_alarm(LEAK), set_alarm(SILENT), *writes, set_policy(Policy("*", "*", HOUR_NS)))
    assert (times_of(home.leader, "wet", "cellar"), times_of(home.leader, "battery", "cellar")) == (
        times[1:],
        [],
    )
    apply(home, set_alarm(Rule("silent", "attic", "*", Condition.SILENT, for_ns=DAY_NS)))
    assert times_of(home.leader, "wet", "cellar") == []


def test_an_alarm_on_a_roll_up_outlasts_retention(home: Cluster) -> None:
    (wet,) = hours_ago(home, 100)
    rule = Rule("leak", "cellar", "wet@1h.max", Condition.ABOVE, 0.5, 0.5)
    policy = Policy("*", "*", HOUR_NS, (RollUp(HOUR_NS, 0),))
    apply(home, set_alarm(rule), set_policy(policy), write([wet], [1.0], "cellar", "wet"))
    apply(home, set_policy(Policy("*", "*", HOUR_NS, (RollUp(HOUR_NS, HOUR_NS),))))
    assert home.leader.core.state.alarms.state_counts(0) == {"ringing": 1}
