"""Scripts in which a cluster is tempted to lose or re-time readings."""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from appliance.names.policies import Policy, RollUp
from appliance.replication.options import DROP_OLDEST, REFUSE
from appliance.tsdb.corrections import Correction, CorrectionKind
from tests.simulation.keeping.disks import FREE_BYTES_MIN
from tests.simulation.keeping.old_image import OldImage
from tests.simulation.keeping.owner import DIARY, RETIRED, SERIES
from tests.simulation.keeping.requests import (
    AddCorrection,
    DeleteCorrection,
    DeleteSeries,
    DeleteSpan,
    SetPolicy,
    Store,
)
from tests.simulation.keeping.world import KeepingWorld
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import NO_KINDS, calm, finish, follower_of
from tests.simulation.world import Mode, Plan
from tests.simulation.wrong_clocks import DAY_NS


@contextmanager
def house(size: int, *, when_full: str = REFUSE, has_meters: bool = False) -> Iterator[KeepingWorld]:
    """Yield a cluster at rest that has a history. Only the script acts in it, and the meters."""
    world = KeepingWorld(Plan(1, Mode.KEEPING, size, kinds=NO_KINDS), has_meters=has_meters)
    world.set_options(when_full=when_full)
    if world.home is not None:
        world.home.acknowledges_alone = True
    with calm(world):
        world.settle_in()
        yield world


def a_single_node_starts_years_ahead() -> None:
    with house(1) as world:
        (machine,) = world.machines
        world.ask(SetPolicy(Policy("*", "*", 365 * DAY_NS)))
        world.run_until(lambda: world.counts["absent_by_policy"] > 0)
        machine.crash()
        machine.clock.is_synchronized = False
        machine.clock.wall_offset_ns = 5 * 365 * DAY_NS
        world.restart(machine)
        world.run_for(10 * SECOND_NS)
        finish(world)


def a_foreign_file_fills_a_follower() -> None:
    with house(3, when_full=DROP_OLDEST) as world:
        world.disks.put_foreign_file(follower_of(world), FREE_BYTES_MIN * 4 // 5)
        world.run_for(2 * SECOND_NS)
        for _ in range(100):
            if world.counts["absent_by_drop_oldest"]:
                break
            world.ask(Store([world.owner.reading(DIARY, world.schedule.true_ns())]))
        assert world.counts["absent_by_drop_oldest"], "the store does not keep its size"
        finish(world)


def a_node_that_missed_readings_is_first_up() -> None:
    with house(3, has_meters=True) as world:
        world.run_for(5 * SECOND_NS)
        first = follower_of(world)
        first.crash()
        world.run_for(8 * SECOND_NS)
        for machine in world.machines:
            machine.crash()
        world.restart(first)
        world.run_for(12 * SECOND_NS)
        finish(world)
        assert world.broker.counts["own_times_merged"], "no reading with its own time was spooled"


def a_single_node_restarts_after_corrections_and_deletes() -> None:
    """Let a checkpoint have two corrections, and the next one the delete of one of them and of a span."""
    with house(1) as world:
        (machine,) = world.machines
        now_ns = world.schedule.true_ns()
        week = range(now_ns - 7 * DAY_NS, now_ns)
        in_week = partial(
            Correction, "roof", "rain", start_time_unix_nano=week.start, end_time_unix_nano=week.stop
        )
        for requests in (
            (
                AddCorrection(in_week(CorrectionKind.STRIKE)),
                AddCorrection(in_week(CorrectionKind.CONVERT, factor=0.5, offset=1.0)),
            ),
            (DeleteCorrection(1), DeleteSpan("cellar", "humidity", False, week)),
        ):
            for request in requests:
                world.ask(request)
            world.checkpoint()
        machine.crash()
        finish(world)


def a_series_rests_while_a_follower_is_down() -> None:
    with house(3) as world:
        follower = follower_of(world)
        follower.crash()
        world.owner.ask(SetPolicy(Policy(*RETIRED[:2], 365 * DAY_NS, (RollUp(7 * DAY_NS, 0),))))
        world.run_until(lambda: world.counts["absent_by_policy"] > 0)
        world.restart(follower)
        finish(world)
        assert world.counts["checked_emptied"], "no series is emptied"


def the_only_voter_starts_from_an_old_image() -> None:
    with house(2) as world:
        OldImage(world, random.Random(1)).play(starts_before=1, starts_after=1, writes_after=20)


def values_change_while_the_leader_does() -> None:
    """Overwrite forwarded readings, and import a deleted series again, while the receiver is away."""
    with house(3) as world:
        centre = world.forward()
        times = [world.schedule.true_ns() - number * DAY_NS for number in range(5)]
        for is_down in (False, True):
            centre.receiver.is_down = is_down
            world.ask(DeleteSeries(*SERIES[2][:2]))
            world.ask(Store([world.owner.reading(series, time_ns) for series in SERIES for time_ns in times]))
            # It takes two confirmations to clear a mark, and those wait for entries.
            commit_count = centre.calls.commit_count
            for _ in range(20):
                world.ask(Store([world.owner.reading(DIARY, world.schedule.true_ns())]))
                if centre.calls.commit_count >= commit_count + 2:
                    break
            assert centre.calls.commit_count >= commit_count + 2
        world.run_for(3 * SECOND_NS)
        leader = next(one for one in world.machines if one.process and one.process.core.engine.is_leader)
        leader.crash()
        world.run_for(6 * SECOND_NS)
        finish(world)
        assert world.counts["forwarder_starts"] > 1


def a_full_store_drops_what_the_receiver_lacks() -> None:
    with house(1, when_full=DROP_OLDEST) as world:
        centre = world.forward(is_down=True)
        world.ask(SetPolicy(Policy(*DIARY[:2], 365 * DAY_NS)))
        world.run_for(8 * SECOND_NS)
        assert not world.counts["absent_by_policy"], "the policy does not wait"
        world.disks.leave_quota(0)
        world.ask(Store([world.owner.reading(DIARY, world.schedule.true_ns())]))
        world.run_until(lambda: world.counts["absent_by_policy"] > 0)
        finish(world)
        assert centre.lost_count == world.counts["dropped_unsent"] > 0


def a_house_that_forwards_is_restored() -> None:
    """Go back to an image whose readings were partly unsent, and write on."""
    with house(1) as world:
        (machine,) = world.machines
        centre = world.forward()
        world.run_for(15 * SECOND_NS)
        centre.is_running = False
        late_ns = world.schedule.true_ns() - 300 * DAY_NS
        world.ask(Store([world.owner.reading(DIARY, late_ns)]))
        world.checkpoint()
        image, ledger = machine.disk.copy(), world.ledger.fork()
        world.ask(Store([world.owner.reading(DIARY, late_ns)]))
        world.check_forwarding()
        machine.crash()
        world.go_back_to(ledger)
        machine.disk = image
        world.restart(machine)
        world.check_forwarding()
        assert centre.receiver.repeated_count() == 0
