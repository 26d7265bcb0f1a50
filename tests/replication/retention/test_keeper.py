"""The leader drops, rolls up and makes room; every node follows."""

from __future__ import annotations

import itertools
import math
from functools import partial
from typing import Any
from unittest.mock import patch

import numpy as np
import pytest
from msgspec.structs import replace

from appliance.errors import Overloaded
from appliance.limits import MIB
from appliance.model import ValueType
from appliance.names.policies import Policy, RollUp
from appliance.names.roll_ups import ROLL_UP_DELAY_NS, statistic_of
from appliance.replication.options import DROP_OLDEST, REFUSE, NodeOptions
from appliance.replication.retention import eviction, keeper, roll_up_refusals, roll_ups
from appliance.replication.scheduler import NEVER
from appliance.replication.space import log_sizes
from appliance.replication.space.texts import refusal_text
from appliance.state.operations import (
    decode_columns,
    delete_key,
    delete_series,
    encode_columns,
    put_key,
    write_readings,
)
from appliance.state.retention.emptied_windows import Windows
from appliance.state.retention.policies import Retention, delete_policy, set_policy
from appliance.times.nanoseconds import SECOND_NS
from appliance.tsdb import head
from appliance.tsdb.format.texts import decode_texts
from appliance.tsdb.series.limit import SeriesLimit
from raftberry.internal.v1 import command_pb2
from tests.replication.harness import RARE_HEARTBEATS, Cluster, Machine, cluster
from tests.replication.retention.writing import (
    HOUR_NS,
    OPTIONS,
    alarms_of,
    run_until_clocks_are_known,
    submit,
    times_of,
    values_of,
    write,
)
from tests.state.fakes import delete_without_roll_ups
from tests.state.texts import write_texts
from tests.tsdb.series.sites import sent

pytestmark = pytest.mark.slow

QUOTA = NodeOptions(
    store_bytes_max=MIB,
    when_full=DROP_OLDEST,
    checkpoint_bytes_min=30_000,
    watch_keep_bytes=0,
    journal_bytes_max=100_000,
)


def hours_rolled_up(made: Cluster, leader: Machine, count: int, *, since: int) -> list[int]:
    """Write readings of 1.0, one per hour, and return their times. Each reading makes one window."""
    times = [made.clock.wall_ns() - HOUR_NS * since + place * HOUR_NS for place in range(count)]
    policy = Policy("*", "*", 0, (RollUp(HOUR_NS, 0),))
    submit(made, leader, set_policy(policy), write(times, [1.0] * count))
    made.run_for(5_000)
    return times


def limit_series(machine: Machine, series_max: int) -> None:
    """Set a limit on series, without an allowance for roll-ups."""
    table = machine.core.state._tables.series
    table.limit = SeriesLimit(series_max)
    table.limit._plain_allowance = 0
    table.limit.add(table.rows)


def test_the_roll_ups_of_a_widened_series_stay_and_go_on() -> None:
    with cluster(options=OPTIONS) as made:
        leader = made.elect()
        run_until_clocks_are_known(made)
        times = [made.clock.wall_ns() - age * HOUR_NS for age in (30, 5, 3, 2)]
        integers = sent(leader.core, {times[0]: 215, times[1]: 220, times[2]: 231}, "t", sensor="greenhouse")
        policy = Policy("*", "*", 10 * HOUR_NS, (RollUp(HOUR_NS, 0),))
        submit(made, leader, integers, set_policy(policy))
        made.run_for(5_000)
        assert times_of(leader, "t") == times[1:3]
        submit(made, leader, sent(leader.core, {times[2]: 23.1, times[3]: 24.5}, "t", sensor="greenhouse"))
        made.run_for(5_000)
        for machine in made.machines.values():
            for metric in ("t@1h.min", "t@1h.mean", "t@1h-Last.mean"):
                assert list(values_of(machine, metric).values()) == [215, 220, 23.1, 24.5]


def test_a_policy_drops_the_text_of_a_name_too_and_rolls_up_only_its_numbers() -> None:
    with cluster(options=OPTIONS) as made:
        leader = made.elect()
        run_until_clocks_are_known(made)
        times = [made.clock.wall_ns() - age * HOUR_NS for age in (30, 20, 2)]
        texts = [(time, f"the text at {time}") for time in times]
        submit(
            made, leader, write(times, [1.0, 2.0, 3.0]), write_texts(leader.core, texts, "greenhouse", "t")
        )
        submit(made, leader, write_texts(leader.core, texts[:2], "greenhouse", "old"))
        submit(made, leader, set_policy(Policy("*", "*", 10 * HOUR_NS, (RollUp(HOUR_NS, 0),))))
        made.run_for(5_000)
        index = leader.core.state.position.index
        made.run_for(5_000)
        for machine in made.machines.values():
            core = machine.core
            assert core.state.position.index == index, "nothing is left to do"
            assert (core.state.series_count, core.state.text_series_count) == (7, 1)
            assert list(values_of(machine, "t@1h.count").values()) == [1, 1, 1]
            core.checkpoint(lambda _: None)
            made.settle()
            with core.store.snapshot() as reader:
                assert [decode_texts(*one).texts for one in reader.scan("texts")] == [[texts[2][1].encode()]]


def test_a_drop_does_not_wait_for_the_comparison_of_another_series() -> None:
    with cluster(size=1, options=OPTIONS) as made:
        leader = made.elect()
        run_until_clocks_are_known(made)
        times = hours_rolled_up(made, leader, 30, since=31)
        submit(made, leader, write(times, [1.0] * 30, "shed"))
        leader.workers.holds_reads = True
        submit(made, leader, set_policy(Policy("shed", "*", 10 * HOUR_NS, ())))
        submit(made, leader, set_policy(Policy("*", "*", 10 * HOUR_NS, (RollUp(HOUR_NS, 0),))))
        made.run_for(1_500)
        assert leader.workers.held
        assert (len(times_of(leader, "t", "shed")), len(times_of(leader, "t"))) == (9, 30)


@pytest.mark.parametrize("early_ns", range(1, 6))
def test_the_search_keeps_its_timer_if_it_falls_due_during_a_step(early_ns: int) -> None:
    with cluster(size=1, options=OPTIONS) as made:
        retention = made.elect().core.retention.keeper
        readings_ns = itertools.count(retention._next_search_ns - early_ns)
        job = retention._job
        job.due_ns = job.latest_ns = NEVER
        with patch.object(made.clock, "monotonic_ns", lambda: next(readings_ns)):
            job.step()
        assert job.due_ns == retention._next_search_ns


def test_all_nodes_roll_up_and_drop_the_same_and_then_write_nothing() -> None:
    with cluster(options=OPTIONS) as made:
        leader = made.elect()
        now = made.clock.wall_ns()
        step = 600 * SECOND_NS
        old = [now - HOUR_NS * 30 + place * step for place in range(180)]
        policy = Policy("greenhouse", "*", 10 * HOUR_NS, (RollUp(HOUR_NS, 1000 * HOUR_NS),))
        submit(made, leader, set_policy(policy), write(old, [float(place) for place in range(180)]))
        run_until_clocks_are_known(made)
        made.run_for(5_000)
        for machine in made.machines.values():
            kept = times_of(machine, "t")
            assert now - 11 * HOUR_NS < kept[0] <= now - 9 * HOUR_NS
            assert kept == old[len(old) - len(kept) :]
            windows = {time // HOUR_NS * HOUR_NS for time in old}
            assert times_of(machine, "t@1h.mean") == sorted(
                start for start in windows if start + HOUR_NS + ROLL_UP_DELAY_NS < now
            )
            assert len(times_of(machine, "t@1h.count")) == len(times_of(machine, "t@1h.mean"))
        hashes = {
            machine.core.state.hash(machine.core.store.snapshot()) for machine in made.machines.values()
        }
        assert len(hashes) == 1
        index = leader.core.state.position.index
        made.run_for(10_000)
        assert leader.core.state.position.index == index


def test_windows_beyond_the_limit_of_a_round_follow_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(roll_ups, "WINDOWS_MAX", 7)
    with cluster(size=1, options=OPTIONS) as made:
        leader = made.elect()
        now = made.clock.wall_ns()
        old = [now - HOUR_NS * 50 + place * HOUR_NS for place in range(48)]
        submit(made, leader, set_policy(Policy("*", "*", 0, (RollUp(HOUR_NS, 0),))), write(old, [1.0] * 48))
        made.run_for(5_000)
        assert len(times_of(leader, "t@1h.mean")) == 48


def test_a_first_roll_up_computes_each_window_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(roll_ups, "WINDOWS_MAX", 7)
    counts, compute_windows = [], roll_ups._compute_windows

    def counted(*arguments: Any) -> Windows:
        computed = compute_windows(*arguments)
        counts.append(max((len(columns.times) for columns in computed.values()), default=0))
        return computed

    monkeypatch.setattr(roll_ups, "_compute_windows", counted)
    with cluster(size=1, options=OPTIONS) as made:
        hours_rolled_up(made, made.elect(), 48, since=50)
        assert (max(counts), sum(counts)) == (7, 48)


class _Written:
    """The number of windows of means that each round of roll-ups wrote."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.rounds: list[int] = []
        monkeypatch.setattr(keeper, "compute", self._compute)

    def _compute(self, *round_: Any) -> list[command_pb2.Operation]:
        operations = roll_ups.compute(*round_)
        for one in operations:
            means = [columns for columns in one.roll_up.columns if statistic_of(columns.metric) == "mean"]
            self.rounds.append(sum(len(decode_columns(columns).times) for columns in means))
        return operations


def test_a_late_reading_has_only_its_own_window_written_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(roll_ups, "WINDOWS_MAX", 7)
    with cluster(size=1, options=OPTIONS) as made:
        leader = made.elect()
        old = hours_rolled_up(made, leader, 40, since=50)
        written = _Written(monkeypatch)
        submit(made, leader, write([old[2] + 1, old[30] + 1], [3.0, math.nan]))
        made.run_for(5_000)
        assert written.rounds == [1]
        assert values_of(leader, "t@1h.mean")[old[2] // HOUR_NS * HOUR_NS] == 2.0
        assert len(times_of(leader, "t@1h.mean")) == 40


def test_the_next_round_continues_where_the_read_limit_was_reached(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(roll_ups, "WINDOWS_READ_MAX", 10)
    with cluster(size=1, options=OPTIONS) as made:
        leader = made.elect()
        old = hours_rolled_up(made, leader, 40, since=50)
        written = _Written(monkeypatch)
        submit(made, leader, write([old[0], old[39]], [3.0, 3.0]))
        made.run_for(5_000)
        assert written.rounds == [1, 0, 0, 1]
        assert [value for value in values_of(leader, "t@1h.mean").values() if value == 3.0] == [3.0] * 2


def test_windows_that_the_roll_up_does_not_keep_are_not_written_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with cluster(size=1, options=OPTIONS) as made:
        leader = made.elect()
        old = [made.clock.wall_ns() - HOUR_NS * 500 + place * HOUR_NS for place in range(498)]
        policy = Policy("*", "*", 0, (RollUp(HOUR_NS, 24 * HOUR_NS),))
        submit(made, leader, set_policy(policy), write(old, [1.0] * 498))
        run_until_clocks_are_known(made)
        made.run_for(5_000)
        kept = times_of(leader, "t@1h.mean")
        assert 20 < len(kept) <= 25
        written = _Written(monkeypatch)
        for late in range(1, 4):
            submit(made, leader, write([old[1] + late, old[490] + late], [3.0, 3.0 + late]))
            made.run_for(5_000)
        assert written.rounds == [1, 1, 1]
        assert times_of(leader, "t@1h.mean") == kept
        index = leader.core.state.position.index
        made.run_for(10_000)
        assert leader.core.state.position.index == index


@pytest.mark.parametrize("count", [100, pytest.param(1_400, marks=pytest.mark.long)])
def test_the_read_limit_also_holds_if_all_windows_were_emptied(
    count: int,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(roll_ups, "WINDOWS_READ_MAX", 10)
    monkeypatch.setattr(roll_ups, "WINDOWS_MAX", 5)
    looked_at: list[int] = []
    changed_windows = roll_ups.changed_windows

    def changed(computed: Windows, *others: Any) -> Any:
        looked_at.append(max((len(columns.times) for columns in computed.values()), default=0))
        return changed_windows(computed, *others)

    monkeypatch.setattr(roll_ups, "changed_windows", changed)
    with cluster(size=1, options=replace(OPTIONS, checkpoint_bytes_min=10)) as made:
        leader = made.elect()
        old = [made.clock.wall_ns() - HOUR_NS * 1_500 + place * HOUR_NS for place in range(count)]
        submit(
            made, leader, set_policy(Policy("*", "*", 0, (RollUp(HOUR_NS, 0),))), write(old, [1.0] * count)
        )
        made.run_for(60_000)
        looked_at.clear()
        submit(made, leader, write(old, [math.nan] * count))
        made.run_for(60_000)
        assert set(values_of(leader, "t@1h.count").values()) == {0}
        assert max(looked_at) <= 2 * roll_ups.WINDOWS_READ_MAX, "as many that have values, and that have none"


def test_emptied_windows_may_take_several_rounds(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(roll_ups, "WINDOWS_MAX", 7)
    with cluster(size=1, options=OPTIONS) as made:
        leader = made.elect()
        old = hours_rolled_up(made, leader, 40, since=50)
        submit(made, leader, write(old, [math.nan] * 40))
        made.run_for(5_000)
        assert list(values_of(leader, "t@1h.count").values()) == [0] * 40
        index = leader.core.state.position.index
        made.run_for(5_000)
        assert leader.core.state.position.index == index


@pytest.mark.parametrize("widths", [(HOUR_NS,), (HOUR_NS // 60, HOUR_NS, 24 * HOUR_NS)])
def test_a_late_reading_of_an_expired_series_keeps_its_roll_ups(widths: tuple[int, ...]) -> None:
    with cluster(size=3, options=OPTIONS) as made:
        leader = made.elect()
        began = (made.clock.wall_ns() - 300 * HOUR_NS) // (24 * HOUR_NS) * 24 * HOUR_NS
        times = [began + place * 30 * SECOND_NS for place in range(100)]
        roll_ups = tuple(RollUp(width, 0) for width in widths)
        submit(made, leader, set_policy(Policy("greenhouse", "*", 30 * HOUR_NS, roll_ups)))
        submit(made, leader, write(times, [20.0] * 100))
        run_until_clocks_are_known(made)
        made.run_for(5_000)
        assert leader.core.state.find_series("greenhouse", "t").is_emptied
        statistics = [metric for _, metric in leader.core.state.series_names() if metric != "t"]
        before = {metric: values_of(leader, metric) for metric in statistics}
        assert sum(before["t@1h.count"].values()) == 100
        for late in (40 * SECOND_NS, 10 * SECOND_NS):
            submit(made, leader, write([began + late], [-5.0]))
            made.run_for(3_000)
            assert {metric: values_of(leader, metric) for metric in statistics} == before
        made.run_for(5_000)
        assert leader.core.state.find_series("greenhouse", "t").is_emptied, "it goes as the others did"
        fresh = made.clock.wall_ns() - 3 * HOUR_NS
        submit(made, leader, write([fresh], [7.0]))
        made.run_for(5_000)
        assert values_of(leader, "t@1h.mean")[fresh // HOUR_NS * HOUR_NS] == 7.0
        hashes = {
            machine.core.state.hash(machine.core.store.snapshot()) for machine in made.machines.values()
        }
        assert len(hashes) == 1


def test_a_full_store_drops_the_oldest_readings_of_all_series_before_writes_are_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(log_sizes, "BUCKET_BYTES", 10_000)
    with cluster(size=1, options=QUOTA) as made:
        leader = made.elect()
        rng = np.random.default_rng(1)
        for turn in range(140):
            times = [1_000_000 * turn + place * 1_000 for place in range(1_000)]
            submit(made, leader, write(times, rng.normal(size=1_000).tolist(), f"s{turn % 3}"))
        made.run_for(2_000)
        assert refusal_text(leader.core.housekeeping.space) == ""
        firsts = [info.first_time for info in leader.core.state.series("", "")]
        assert all(first is not None and first > 10_000_000 for first in firsts)
        assert max(firsts) - min(firsts) < 5_000_000, "one time for all series"
        assert times_of(leader, "t", "s1")[-1] == 1_000_000 * 139 + 999_000


@pytest.mark.parametrize("outlier_ns", [365 * 24 * HOUR_NS, -50 * 365 * 24 * HOUR_NS], ids=["ahead", "1976"])
def test_a_full_store_drops_little_at_a_time_despite_one_wrong_clock(
    outlier_ns: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(log_sizes, "BUCKET_BYTES", 10_000)
    with cluster(size=1, options=QUOTA) as made:
        leader = made.elect()
        events = leader.core.events
        rng = np.random.default_rng(1)
        base = made.clock.wall_ns() - 2 * HOUR_NS
        for sensor in range(3):
            submit(made, leader, write([base + outlier_ns], [1.0], f"s{sensor}"))
        fewest, rounds = 140_000, 0
        for turn in range(140):
            times = [base + SECOND_NS * 40 * turn + place * 40_000_000 for place in range(1_000)]
            count = events.count
            submit(made, leader, write(times, rng.normal(size=1_000).tolist(), f"s{turn % 3}"))
            dropped = sum(event.kind == "dropped_oldest" for event in events.since(count))
            assert dropped <= 3, "each round frees something"
            rounds += dropped
            if dropped:
                fewest = min(fewest, sum(len(times_of(leader, "t", f"s{sensor}")) for sensor in range(3)))
        assert rounds > 1
        assert fewest > 80_000
        assert caplog.text.count("dropping the oldest readings to free space") == rounds


def fill(made: Cluster, leader: Machine, turns: int = 140) -> None:
    rng = np.random.default_rng(1)
    base = made.clock.wall_ns() - 2 * HOUR_NS
    for turn in range(turns):
        times = [base + SECOND_NS * 40 * turn + place * 40_000_000 for place in range(1_000)]
        submit(made, leader, write(times, rng.normal(size=1_000).tolist(), f"s{turn % 3}"))


def test_a_full_store_that_waits_for_roll_ups_writes_nothing_and_says_so(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(log_sizes, "BUCKET_BYTES", 10_000)
    with cluster(size=1, options=QUOTA) as made:
        leader = made.elect()
        submit(made, leader, set_policy(Policy("*", "*", 0, (RollUp(30 * 24 * HOUR_NS, 0),))))
        with pytest.raises(Overloaded, match="no reading may be dropped before it is rolled up"):
            fill(made, leader)
        made.run_for(60_000)
        index, count = leader.core.state.position.index, leader.core.events.count
        made.run_for(60_000)
        assert (leader.core.state.position.index, leader.core.events.count) == (index, count)
        submit(made, leader, delete_policy("*", "*"))
        made.run_for(700_000)
        assert refusal_text(leader.core.housekeeping.space) == ""


def put_keys(made: Cluster, leader: Machine, size: int) -> None:
    for number in range(100):
        submit(made, leader, put_key(f"k{number}", bytes(size)))


def test_a_store_full_of_keys_does_not_say_that_readings_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_sizes, "BUCKET_BYTES", 10_000)
    with cluster(size=1, options=QUOTA) as made:
        leader = made.elect()
        with pytest.raises(Overloaded):
            put_keys(made, leader, 25_000)
        made.run_for(2_000)
        (problem,) = alarms_of(leader, "store is")
        key_bytes = leader.core.state.key_bytes
        assert key_bytes > 25_000 * leader.core.state.key_count > MIB // 2
        assert problem.endswith(
            f"dropping readings cannot make room enough, keys have {key_bytes} bytes: delete some"
        )
        key_count = leader.core.state.key_count
        submit(made, leader, *(delete_key(f"k{number}") for number in range(1, key_count)))
        made.run_for(10_000)
        assert (alarms_of(leader, "refusing"), leader.core.state.key_count) == ([], 1)
        submit(made, leader, put_key("new", b"1"))
        assert leader.core.state.key_count == 2


def test_rounds_that_can_drop_nothing_come_ever_more_rarely(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_sizes, "BUCKET_BYTES", 10_000)
    with (
        cluster(size=1, options=QUOTA, consensus=RARE_HEARTBEATS) as made,
        patch.object(eviction, "choose_oldest", wraps=eviction.choose_oldest) as choose,
    ):
        leader = made.elect(60_000)
        with pytest.raises(Overloaded):
            put_keys(made, leader, 25_000)
        round_counts = []
        for _ in range(2):
            made.run_for(60_000)
            round_counts.append(choose.call_count)
            choose.reset_mock()
        assert round_counts == [6, 1]


def test_readings_stay_if_keys_alone_would_fill_the_store(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_sizes, "BUCKET_BYTES", 10_000)
    with cluster(size=1, options=QUOTA, consensus=RARE_HEARTBEATS) as made:
        leader = made.elect(60_000)
        fill(made, leader, 10)
        before = sum(len(times_of(leader, "t", f"s{sensor}")) for sensor in range(3))
        with pytest.raises(Overloaded):
            put_keys(made, leader, 20_000)
        made.run_for(3_600_000)
        after = sum(len(times_of(leader, "t", f"s{sensor}")) for sensor in range(3))
        assert after > 0.9 * before, "some went when that could still have made room"
        index, count = leader.core.state.position.index, leader.core.events.count
        made.run_for(700_000)
        assert (leader.core.state.position.index, leader.core.events.count) == (index, count)
        (problem,) = alarms_of(leader, "store is")
        assert problem.endswith(f"keys have {leader.core.state.key_bytes} bytes: delete some")
        submit(made, leader, *(delete_key(f"k{number}") for number in range(10)))
        made.run_for(700_000)
        assert refusal_text(leader.core.housekeeping.space) == ""


def test_deletes_make_room_in_a_full_store_that_refuses_writes() -> None:
    with cluster(size=1, options=replace(QUOTA, when_full=REFUSE)) as made:
        leader = made.elect()
        held = 0
        while not refusal_text(leader.core.housekeeping.space):
            submit(made, leader, put_key(f"k{held}", bytes(20_000)))
            held += 1
        made.run_for(5_000)
        with pytest.raises(Overloaded, match="delete series"):
            submit(made, leader, put_key("more", b""))
        for number in range(10):
            submit(made, leader, delete_key(f"k{number}"))
        made.run_for(1_000)
        assert refusal_text(leader.core.housekeeping.space) == ""
        submit(made, leader, put_key("k0", bytes(20_000)))
        assert leader.core.state.key_count == held - 9


LOG_HEAVY = replace(QUOTA, watch_keep_bytes=MIB, journal_bytes_max=4 * MIB, checkpoint_bytes_min=MIB // 2)


@pytest.mark.parametrize("when_full", [REFUSE, DROP_OLDEST])
def test_a_full_quota_trims_the_log_before_it_drops_readings_or_refuses_writes(
    when_full: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_sizes, "BUCKET_BYTES", 10_000)
    with cluster(size=1, options=replace(LOG_HEAVY, when_full=when_full)) as made:
        leader, refusals = made.elect(), ""
        house = leader.core.housekeeping
        for _ in range(4):
            try:
                fill(made, leader, 100)
            except Overloaded as error:
                refusals += str(error)
        assert house.checkpoints.store_bytes > MIB // 2, "most of the quota is for readings"
        assert house.sizes.total_bytes < MIB // 5
        assert bool(refusals) == (when_full == REFUSE)
        index = leader.core.state.position.index
        count = leader.core.events.count
        made.run_for(60_000)
        assert (leader.core.state.position.index, leader.core.events.count) == (index, count)


MINUTE_NS = 60 * SECOND_NS
TO_MINUTES = set_policy(Policy("*", "*", 10 * HOUR_NS, (RollUp(MINUTE_NS, 0),)))


def minutes(made: Cluster, count: int) -> list[int]:
    """Write one reading per minute until some minutes ago, and return their times."""
    now = made.clock.wall_ns()
    return [now - MINUTE_NS * (count + 5 - place) for place in range(count)]


def test_a_roll_up_whose_name_is_too_long_is_not_tried_and_raises_an_alarm() -> None:
    with cluster(size=1, options=OPTIONS) as made:
        leader = made.elect()
        metric = "t" * 192
        submit(made, leader, TO_MINUTES, write(minutes(made, 100), [1.0] * 100, metric=metric))
        index = leader.core.state.position.index
        made.run_for(100_000)
        assert leader.core.state.position.index == index, "an idle cluster writes nothing"
        (problem,) = alarms_of(leader, "roll-up")
        assert problem.startswith(
            f"roll-up of greenhouse/{metric} to 1m is refused: the name {metric}@1m.count would"
        )
        assert "201 bytes (limit 200)" in problem
        submit(made, leader, delete_series("greenhouse", "*"))
        made.run_for(3_000)
        assert alarms_of(leader, "roll-up") == []


def test_a_refused_roll_up_pauses_however_many_windows_wait(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each series would fit alone, so the refusal could not be foreseen."""
    monkeypatch.setattr(roll_ups, "WINDOWS_MAX", 7)
    monkeypatch.setattr(roll_up_refusals, "REST_NS", 100 * SECOND_NS)
    with cluster(size=1, options=OPTIONS) as made:
        leader = made.elect()
        times = minutes(made, 100)
        submit(made, leader, write(times, [1.0] * 100, "a"), write(times, [1.0] * 100, "b"))
        limit_series(leader, 7)
        monkeypatch.setattr(Retention, "roll_up_refusal_reason", lambda *_: "")
        submit(made, leader, TO_MINUTES)
        made.run_for(20_000)
        assert len(times_of(leader, "t@1m.mean", "a")) == 100
        index = leader.core.state.position.index
        made.run_for(70_000)
        assert leader.core.state.position.index == index
        (problem,) = alarms_of(leader, "roll-up")
        assert "roll-up of b/t to 1m is refused: there are 6 series (limit 7, besides 2" in problem
        limit_series(leader, 10)
        made.run_for(40_000)
        assert len(times_of(leader, "t@1m.mean", "b")) == 100
        assert alarms_of(leader, "roll-up") == []


def test_roll_ups_beyond_the_limit_of_series_wait_for_room_and_write_nothing() -> None:
    with cluster(size=1, options=OPTIONS) as made:
        leader = made.elect()
        submit(made, leader, write(minutes(made, 100), [1.0] * 100))
        limit_series(leader, 4)
        submit(made, leader, TO_MINUTES)
        index = leader.core.state.position.index
        made.run_for(60_000)
        assert leader.core.state.position.index == index
        assert "it needs 4 more series, there is room for 3" in alarms_of(leader, "roll-up")[0]
        limit_series(leader, 5)
        made.run_for(5_000)
        assert len(times_of(leader, "t@1m.mean")) == 100
        assert alarms_of(leader, "roll-up") == []


def test_a_future_reading_causes_no_entries_until_its_roll_up_is_due() -> None:
    with cluster(size=1, options=OPTIONS) as made:
        leader = made.elect()
        times = minutes(made, 10)
        ahead = made.clock.wall_ns() + 10 * MINUTE_NS
        submit(made, leader, TO_MINUTES, write([*times, ahead], [1.0] * 11))
        made.run_for(5_000)
        index = leader.core.state.position.index
        made.run_for(300_000)
        assert leader.core.state.position.index == index
        late = times[-1] + 2 * MINUTE_NS
        submit(made, leader, write([late], [2.0]))
        made.run_for(5_000)
        assert times_of(leader, "t@1m.mean")[-1] == late // MINUTE_NS * MINUTE_NS
        made.run_for(450_000)
        assert times_of(leader, "t@1m.mean")[-1] == ahead // MINUTE_NS * MINUTE_NS
        assert len(times_of(leader, "t@1m.mean")) == 12


def test_old_roll_ups_of_another_kind_raise_an_alarm_and_are_rebuilt_once_deleted() -> None:
    with cluster(size=1, options=OPTIONS) as made:
        leader = made.elect()
        times = minutes(made, 100)
        integers = encode_columns(
            "greenhouse", "t", np.array(times), np.arange(100), value_type=ValueType.INTEGER
        )
        submit(made, leader, TO_MINUTES, write_readings([integers]))
        made.run_for(5_000)
        submit(made, leader, delete_without_roll_ups("greenhouse", "t"), write(times, [1.5] * 100))
        index = leader.core.state.position.index
        made.run_for(60_000)
        assert leader.core.state.position.index == index
        (problem,) = alarms_of(leader, "roll-up")
        assert (
            "refused: greenhouse/t@1m.min holds integers of an earlier series, the readings are floats now: delete it "
            "(raftberry series delete greenhouse 't@*')"
        ) in problem
        submit(made, leader, delete_series("greenhouse", "t@*"))
        made.run_for(5_000)
        assert len(times_of(leader, "t@1m.min")) == 100
        assert alarms_of(leader, "roll-up") == []


def test_a_disk_filled_by_others_refuses_writes_and_recovers_by_itself() -> None:
    with cluster(size=1) as made:
        leader = made.elect()
        house = leader.core.housekeeping
        house.observe_disk(leader.core.options.disk_free_bytes_min - 1)
        with pytest.raises(
            Overloaded, match=r"the disk has 255 MiB free \(limit 256 MiB.*remove other files"
        ):
            leader.core.submit(write([1], [1.0]), made.clock.now_ns + 10**10, lambda _: None)
        house.observe_disk(leader.core.options.disk_free_bytes_min)
        submit(made, leader, write([1], [1.0]))


def test_a_round_of_roll_ups_holds_one_sorted_copy_of_the_head(monkeypatch: pytest.MonkeyPatch) -> None:
    sorts, counts, sort = [], [], head._sort
    monkeypatch.setattr(head, "_sort", lambda parts: sorts.append(1) or sort(parts))

    def counted(work: Any, *round_: Any) -> Any:
        sorts.clear()
        result = work(*round_)
        counts.append(len(sorts))
        return result

    for name in ("compute", "compare"):
        monkeypatch.setattr(keeper, name, partial(counted, getattr(keeper, name)))
    with cluster(size=1, options=OPTIONS) as made:
        leader = made.elect()
        policy = Policy("*", "*", 2 * HOUR_NS, (RollUp(HOUR_NS, 0),))
        uneven = [time + place % 3 * 15 * SECOND_NS for place, time in enumerate(minutes(made, 300))]
        written = [
            write(uneven, [place % 7.0 for place in range(300)], metric=f"t{number}") for number in range(10)
        ]
        submit(made, leader, set_policy(policy), *written)
        made.run_for(10_000)
        assert len(times_of(leader, "t9")) < 300
        # These fall into windows that are stored, which a round reads several times.
        late = [time + 1 for time in uneven[-110::10]]
        submit(made, leader, *(write(late, [9.0] * len(late), metric=f"t{number}") for number in range(10)))
        made.run_for(10_000)
    assert max(counts) == 1
