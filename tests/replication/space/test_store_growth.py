"""How long the room lasts: unknown at first and while the store shrinks, and not misled by an import."""

from __future__ import annotations

from collections.abc import Iterable

from appliance.model import MemberId
from appliance.replication.space.growth import DAY_SECONDS, GROWTH_KEY, StoreGrowth
from appliance.replication.space.retention_work import RetentionWork
from appliance.replication.upkeep.housekeeping import Housekeeping
from appliance.times.nanoseconds import HOUR_NS
from tests.replication.harness import FakeClock, cluster

MEMBER = MemberId(7)


def growth_of(sizes: Iterable[int]) -> StoreGrowth:
    clock = FakeClock()
    growth = StoreGrowth(clock, MEMBER, None)
    for size in sizes:
        growth.observe(size)
        growth.observe(10**12)
        clock.now_ns += HOUR_NS
    return growth


def test_steady_growth_is_known_after_two_days() -> None:
    assert growth_of(range(0, 480, 10)).seconds_until(240) is None
    growth = growth_of(range(0, 490, 10))
    assert growth.seconds_until(480) == 2 * DAY_SECONDS
    assert growth.seconds_until(-1) == 0


def test_a_store_that_shrinks_or_rests_has_no_estimate() -> None:
    assert growth_of(range(1_000, 0, -10)).seconds_until(240) is None
    assert growth_of([5] * 100).seconds_until(240) is None


def test_an_import_does_not_mislead_the_estimate() -> None:
    sizes = [10 * hour + (10**9 if hour >= 100 else 0) for hour in range(190)]
    assert growth_of(sizes).seconds_until(240) == DAY_SECONDS


def test_a_replaced_store_begins_anew() -> None:
    growth = growth_of(range(0, 1_000, 10))
    growth.restart()
    assert growth.seconds_until(240) is None


def test_a_node_that_restarts_every_twenty_minutes_gets_the_same_estimate() -> None:
    stored = None
    for third in range(3 * 50):
        clock = FakeClock()
        growth = StoreGrowth(clock, MEMBER, stored)
        growth.observe(10 * third)
        clock.now_ns += HOUR_NS // 3
        stored = growth.record()[2]
    assert StoreGrowth(FakeClock(), MEMBER, stored).seconds_until(720) == DAY_SECONDS


def test_the_record_has_golden_bytes() -> None:
    golden = "01 0000000000000007 0000034630b8a000 0000000000000005 0000000000000100"
    assert growth_of([5, 256]).record() == ("meta", b"growth", bytes.fromhex(golden))


def test_a_record_of_another_member_or_format_is_ignored() -> None:
    stored = growth_of(range(0, 1_000, 10)).record()[2]
    assert StoreGrowth(FakeClock(), MemberId(8), stored).per_day_bytes() is None
    for other in (b"", stored[:5], stored[:-1], b"\x02" + stored[1:]):
        assert StoreGrowth(FakeClock(), MEMBER, other).per_day_bytes() is None


def test_the_sizes_are_written_with_a_checkpoint_only_and_read_at_the_start() -> None:
    with cluster(size=1) as made:
        leader = made.elect()
        core = leader.core
        for hour in range(50):
            core.housekeeping.growth.observe(10 * hour)
            made.clock.now_ns += HOUR_NS
            made.settle()
        with core.store.snapshot() as reader:
            assert reader.get("meta", GROWTH_KEY) is None
        core.checkpoint(lambda _: None)
        made.settle()
        again = Housekeeping(
            core,
            core.state.position,
            writer=core.housekeeping.checkpoints.writer,
            retained_log=core.disk.retained_log,
            monitor=core.housekeeping.monitor,
            catch_up=core.membership.catch_up,
            retention_work=RetentionWork(),
            scrub_record=core.scrub.progress.record,
        )
        assert again.growth.per_day_bytes() == 240
