"""Scripts for a broker that is cut off, hangs or is the last one. Each passes, and finds its planted bugs."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from unittest.mock import patch

import pytest

from tests.simulation import planted_broker as planted
from tests.simulation.checkers.device_order import latest_number, retained_number
from tests.simulation.failure import CheckFailed, require
from tests.simulation.mqtt.clients import Device, Surroundings
from tests.simulation.mqtt.home import Home
from tests.simulation.mqtt.serving import Period
from tests.simulation.node import Machine
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS
from tests.simulation.script import NO_KINDS, isolate, process_of, run_until
from tests.simulation.world import Plan, World

TOPIC = "home/door"


class Door(Device):
    """A device that does only what the script says."""

    def _after(self, delay_ms: int, action: Callable[[], None]) -> None:
        pass

    def time_out(self) -> None:
        """Let the broker lose the connection, and publish the will."""
        assert self._wire is not None
        self._wire._lose()


class House:
    """Three nodes without a shared address, of which `first` serves, and a door that is connected to it."""

    def __init__(self, world: World, qos: int) -> None:
        assert world.home is not None
        self.world = world
        self.home = world.home
        around = Surroundings(world.schedule, world.broker, self.home.periods)
        self.door = Door("door", around, random.Random(1), qos=qos)
        self.first = self.named().process.machine
        self.others = [machine for machine in world.machines if machine is not self.first]
        self.connect(self.named())
        self.wait(1_500)

    def wait(self, milliseconds: int) -> None:
        self.world.run_for(milliseconds * MILLISECOND_NS)

    def named(self, among: list[Machine] | None = None) -> Period:
        return self.period(
            lambda each: each.committer.epoch and each.process.machine in (among or self.world.machines)
        )

    def period(self, is_wanted: Callable[[Period], object] = bool) -> Period:
        run_until(self.world, lambda: any(map(is_wanted, self.home.periods())))
        return next(filter(is_wanted, self.home.periods()))

    def connect(self, period: Period) -> None:
        """Let the door leave its connection for a new one, on which it sends its state."""
        self.door.closed()
        period.process.call(partial(self.door._open, period, self.door._attempt))
        run_until(self.world, lambda: self.door.is_connected)
        self.wait(50)

    def send(self) -> int:
        sent = self.door.publish()
        require(sent is not None, "broker_progress", "the door has too many unacknowledged messages")
        assert sent is not None
        return sent.number

    def mend(self) -> None:
        for other in self.others:
            self.world.network.unblock(self.first.member_id, other.member_id)
            self.world.network.unblock(other.member_id, self.first.member_id)

    def stored(self) -> tuple[int | None, int | None]:
        """Start all nodes, and return the door's latest and retained value when all is stored."""
        for machine in self.world.machines:
            self.world.restart(machine)
        self.wait(1_000)
        run_until(self.world, self.home._is_stored)
        self.wait(600)
        period = self.named()
        self.world.broker.check_at_rest(period.process, period.retained(), [TOPIC] * self.door.is_connected)
        assert not any(file.data for file in self.home.files.values())
        return latest_number(period.process, TOPIC), retained_number(period.process, TOPIC)


@contextmanager
def house(
    *, qos: int = 0, acknowledges_alone: bool = False, spool_bytes_max: int = 1 << 20
) -> Iterator[House]:
    world = World(Plan(1, size=3, kinds=NO_KINDS, is_tiny=False, has_broker=True))
    assert world.home is not None
    world.clients = []
    world.home.has_address = False
    world.home.acknowledges_alone = acknowledges_alone
    world.home.spool_sizes = (spool_bytes_max,)
    world.network.spike_rate = 0.0
    world.network.delay_ns_max = 2 * MILLISECOND_NS
    for machine in world.machines:
        machine.speed.commit_ns_median = 4 * MILLISECOND_NS
        machine.clock.wall_offset_ns = 0
    with world.opened(), patch.object(Home, "start", Home._turn_on):
        world.start()
        yield House(world, qos)


def cable_is_pulled() -> None:
    with house() as it:
        isolate(it.world, it.first)
        it.wait(2_000)
        it.send()
        it.wait(50)
        it.door.time_out()
        it.connect(it.named(it.others))
        last = it.send()
        it.wait(1_500)
        it.mend()
        assert it.stored() == (last, last)
        assert it.world.broker.counts["merged_readings"] == 1


def node_hangs() -> None:
    with house() as it:
        process_of(it.first).pause()
        it.send()
        it.connect(it.named(it.others))
        last = it.send()
        it.wait(2_000)
        process_of(it.first).resume()
        assert it.stored() == (last, last)


def clock_of_the_cut_off_node_is_ahead() -> None:
    with house() as it:
        isolate(it.world, it.first)
        it.wait(2_000)
        it.first.clock.wall_offset_ns = 3_600 * SECOND_NS
        it.send()
        it.wait(1_500)
        it.first.crash()
        it.connect(it.named(it.others))
        last = it.send()
        it.wait(1_500)
        it.mend()
        latest, retained = it.stored()
        require(latest == last, "broker_latest", "the clock has decided")
        assert retained == last


def power_is_cut_and_one_node_starts_with_an_old_clock() -> None:
    with house(qos=1) as it:
        log, index = process_of(it.first).core.log, 0
        # A repeated operation would follow in another entry, and tell the disk that the first is committed.
        while log.last_index != index + 1:
            index = log.last_index
            acknowledged = it.send()
            run_until(it.world, lambda: not it.door.is_busy)
        for machine in it.world.machines:
            machine.crash()
        it.first.clock.wall_offset_ns = -50 * SECOND_NS
        it.world.restart(it.first)
        alone = it.period()
        assert retained_number(alone.process, TOPIC) != acknowledged
        it.wait(600)
        assert alone.retained() == {TOPIC: acknowledged}
        it.connect(alone)
        last = it.send()
        it.wait(1_500)
        assert it.door.is_busy
        assert it.stored() == (last, last)


def last_node_acknowledges_and_is_killed() -> None:
    with house(qos=1, acknowledges_alone=True) as it:
        assert not any(file.write_count for file in it.home.files.values())
        for machine in it.others:
            machine.crash()
        it.wait(2_500)
        it.first.speed.commit_ns_median = 100 * MILLISECOND_NS
        for _ in range(6):
            last = it.send()
            it.wait(20)
            deadline_ns = it.world.schedule.now_ns + 3 * SECOND_NS
            run_until(it.world, lambda: not it.door.is_busy or it.world.schedule.now_ns > deadline_ns)  # noqa: B023
        it.first.crash()
        it.door.closed()
        it.first.speed.commit_ns_median = 4 * MILLISECOND_NS
        it.world.restart(it.first)
        alone = it.period()
        it.wait(100)
        served = alone.retained()
        assert it.stored() == (last, last)
        assert served == {TOPIC: last}


PLANTED: dict[Callable[[], None], dict[planted.Plant, str]] = {
    cable_is_pulled: {
        planted.wills_of_a_replaced_node: "broker_will",
        planted.spool_replaces_the_successors_retained: "broker_retained",
    },
    node_hangs: {planted.time_of_waking: "broker_latest"},
    clock_of_the_cut_off_node_is_ahead: {planted.spooled_readings_by_the_clock: "broker_latest"},
    power_is_cut_and_one_node_starts_with_an_old_clock: {
        planted.no_overlay: "broker_retained",
        planted.lone_retained_dropped: "broker_retained",
    },
    last_node_acknowledges_and_is_killed: {
        planted.spool_lost_at_a_stop: "broker_stored",
        planted.acknowledged_before_the_spool_is_written: "broker_stored",
        planted.never_alone: "broker_progress",
    },
}


@pytest.mark.parametrize("script", PLANTED)
def test_a_script_passes(script: Callable[[], None]) -> None:
    script()


@pytest.mark.parametrize(
    ("script", "plant"), [(script, plant) for script in PLANTED for plant in PLANTED[script]]
)
def test_a_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, script: Callable[[], None], plant: planted.Plant
) -> None:
    plant(monkeypatch)
    with pytest.raises(CheckFailed, match=f"^{PLANTED[script][plant]}:"):
        script()


def test_a_full_spool_acknowledges_nothing_until_the_majority_returns() -> None:
    with house(qos=1, acknowledges_alone=True, spool_bytes_max=400) as it:
        for machine in it.others:
            machine.crash()
        it.wait(2_500)
        acknowledged = []
        while not it.door.is_busy:
            acknowledged.append(it.send())
            assert len(acknowledged) < 10
            it.wait(200)
        it.wait(5_000)
        assert it.door.is_busy
        assert it.stored()[0] == acknowledged[-2]


def test_the_overlay_vanishes_with_the_log_that_is_truncated() -> None:
    with house(qos=1) as it:
        before = it.send()
        it.wait(500)
        isolate(it.world, it.first)
        uncommitted = it.send()
        it.wait(100)
        it.first.crash()
        it.door.closed()
        it.world.restart(it.first)
        alone = it.period(lambda each: each.process.machine is it.first)
        it.wait(600)
        assert alone.retained() == {TOPIC: uncommitted}
        version = alone.committer.overlay.version()
        it.mend()
        assert it.stored() == (before, before)
        assert alone.committer.overlay.version() != version
        message = alone.committer.overlay.message(TOPIC)
        assert message is not None
        assert int(message.payload) == before


def test_a_node_that_still_serves_stores_the_will_of_a_device_that_died_meanwhile() -> None:
    with house(qos=1) as it:
        for machine in it.others:
            machine.crash()
        it.send()
        it.wait(2_500)
        it.send()
        it.wait(50)
        it.door.time_out()
        it.door.closed()
        it.wait(1_500)
        # Only the node with the longest log can lead these two.
        it.world.restart(it.others[0])
        it.wait(3_000)
        assert it.named().process.machine is it.first
        latest, retained = it.stored()
        assert latest is not None
        assert latest == retained
        assert it.world.broker._sent[latest].is_will


def test_a_node_whose_naming_is_its_last_entry_stands_in_after_a_power_cut() -> None:
    with house() as it:
        it.door.closed()
        it.wait(1_500)
        it.first.crash()
        successor = it.named(it.others).process.machine
        for machine in it.others:
            machine.crash()
        it.world.restart(successor)
        assert it.period().process.core.state.settings.serving.member_id == it.first.member_id
