"""The limits of retention's own time, and its record."""

from __future__ import annotations

import pytest

from appliance import features
from appliance.state import StateMachine
from appliance.state.layouts import decode_retention, encode_retention
from appliance.state.operations import encode_command, raise_feature_level
from appliance.state.retention.clock import (
    RetentionClock,
    RunningTime,
    confirm_time,
)
from appliance.times.nanoseconds import DAY_NS
from tests.state.fakes import Cluster, write
from tests.storage.memory import MemoryDisk, MemoryStore

START_NS = 1_800_000_000 * 10**9
HOUR_NS = DAY_NS // 24


def lag_after(*steps: tuple[int, int, int]) -> int:
    """Return the lag after entries. Each has a jump of the cluster's time, a running time and its synchronised part."""
    clock = RetentionClock(START_NS)
    cluster_ns = START_NS
    for jump_ns, total_ns, synchronized_ns in steps:
        cluster_ns += jump_ns + total_ns
        clock = clock.advanced(cluster_ns, RunningTime(total_ns, synchronized_ns), has_policies=True)
    return cluster_ns - clock.time_ns


@pytest.mark.parametrize(("excess_ns", "is_made_up"), [(-1, True), (0, True), (1, False)])
def test_a_lag_of_more_than_30_days_is_not_made_up(excess_ns: int, is_made_up: bool) -> None:
    lag_ns = 30 * DAY_NS + excess_ns
    assert lag_after((lag_ns, 9 * DAY_NS, 9 * DAY_NS)) == (0 if is_made_up else lag_ns)


@pytest.mark.parametrize(("excess_ns", "lag_ns"), [(-1, DAY_NS), (0, 0), (1, 0)])
def test_a_lag_is_made_up_when_the_synchronised_times_sum_to_a_day(excess_ns: int, lag_ns: int) -> None:
    half_ns = DAY_NS // 2
    assert lag_after((DAY_NS, DAY_NS, half_ns), (0, DAY_NS, 0), (0, DAY_NS, half_ns + excess_ns)) == lag_ns


@pytest.mark.parametrize(("lag_ns", "left_ns"), [(60 * 10**9, 60 * 10**9), (60 * 10**9 + 1, 0)])
def test_a_minute_is_no_lag(lag_ns: int, left_ns: int) -> None:
    assert lag_after((lag_ns, DAY_NS, DAY_NS)) == left_ns


def test_one_synchronised_day_makes_up_the_whole_lag() -> None:
    assert lag_after((HOUR_NS, HOUR_NS, HOUR_NS), (DAY_NS, DAY_NS, DAY_NS)) == 0


def test_a_clock_that_was_never_set_does_not_move_it() -> None:
    earliest_ns = 1_735_689_600 * 10**9
    clocks = [
        RetentionClock(START_NS).advanced(earliest_ns - n, RunningTime(), has_policies=True) for n in (1, 0)
    ]
    assert [clock.time_ns for clock in clocks] == [START_NS, earliest_ns]


@pytest.mark.parametrize(("confirmed_days", "days"), [(-1, 0), (2, 2), (9, 5)])
def test_the_owner_moves_it_forward_up_to_the_clusters_time(confirmed_days: int, days: int) -> None:
    node = Cluster()
    node.unix_ns += 5 * DAY_NS
    node.commit(confirm_time(START_NS + confirmed_days * DAY_NS))
    assert node.state.retention.clock.time_ns == START_NS + days * DAY_NS


def test_a_jump_does_not_profit_from_the_day_of_an_earlier_lag() -> None:
    steps = (8 * HOUR_NS, 23 * HOUR_NS, 23 * HOUR_NS), (20 * DAY_NS, 2 * HOUR_NS, 2 * HOUR_NS)
    assert lag_after(*steps) == 20 * DAY_NS


def test_a_jump_that_is_taken_back_is_not_made_up() -> None:
    steps = (20 * DAY_NS, HOUR_NS, HOUR_NS), (-20 * DAY_NS, HOUR_NS, HOUR_NS), (20 * DAY_NS, HOUR_NS, 0)
    assert lag_after(*steps, (0, 23 * HOUR_NS, 23 * HOUR_NS)) == 20 * DAY_NS


def test_it_follows_a_clock_back_but_not_forward_again() -> None:
    assert lag_after((-40 * DAY_NS, 1, 1)) == 0
    assert lag_after((-40 * DAY_NS, 1, 1), (40 * DAY_NS, 1, 1)) == 40 * DAY_NS


@pytest.mark.parametrize("level", [features.FIRST, features.OLDEST])
@pytest.mark.parametrize("first_ns", [1, START_NS], ids=["clock never set", "clock set"])
@pytest.mark.parametrize("restored_after", range(1, 6))
def test_a_state_from_a_checkpoint_goes_on_like_the_others(
    level: int, first_ns: int, restored_after: int
) -> None:
    entries = [
        (1, first_ns, raise_feature_level(level)),
        (1, first_ns, write([START_NS - DAY_NS], [1.0])),
        (2, first_ns, raise_feature_level(features.OLDEST)),
        (2, first_ns, write([START_NS - HOUR_NS], [1.0])),
        (4, START_NS + DAY_NS, write([START_NS], [1.0])),
    ]

    def hash_after(checkpoint_place: int) -> tuple:
        state = StateMachine()
        store = MemoryStore(MemoryDisk())
        for place, (term, time_ns, operation) in enumerate(entries, 1):
            state.apply(place + 1, term, encode_command([operation], time_unix_nano=time_ns, elapsed_nano=1))
            if place == checkpoint_place:
                for batch in state.capture_checkpoint().batches(store.snapshot):
                    store.commit(batch)
                state = StateMachine.restore(store.snapshot())
        return state.hash(store.snapshot()), state.term_ends

    assert hash_after(restored_after) == hash_after(0)


def test_its_record_has_golden_bytes() -> None:
    clock = RetentionClock(START_NS, True, 2, 3)
    record = bytes.fromhex("01 18fae27693b40000 01 0000000000000002 0000000000000003")
    assert (encode_retention(clock), decode_retention(record)) == (record, clock)
