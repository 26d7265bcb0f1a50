"""Scripts for a broker that is cut off, hangs or is the last one. Each passes, and finds its planted bugs."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from unittest.mock import patch

import pytest

from appliance.model import Role
from appliance.mqtt.broker.commits.spooling import Majority
from appliance.mqtt.message import Publication
from appliance.state.broker.records import retained_key
from tests.simulation import planted_broker as planted
from tests.simulation.bugs import Bug, Run, each_of, replacing, without_and_with_bug
from tests.simulation.checkers.broker import BrokerChecker
from tests.simulation.checkers.device_order import Sent, latest_number, retained_number
from tests.simulation.failure import require
from tests.simulation.mqtt.clients import Device, Publisher, Subscriber, Surroundings
from tests.simulation.mqtt.home import Home
from tests.simulation.mqtt.serving import Period
from tests.simulation.node import Machine
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS
from tests.simulation.script import NO_KINDS, calm, isolate, leader_of, process_of
from tests.simulation.world import Mode, Plan, World
from tests.simulation.wrong_clocks import DAY_NS

TOPIC = "home/door"
LAMP = "home/lamp"


class Scripted:
    """Makes a client do only what the script says."""

    def _after(self, delay_ms: int, action: Callable[[], None]) -> None:
        pass


class Meter(Scripted, Publisher):
    """A persistent publisher with QoS 2."""


class Hub(Scripted, Subscriber):
    """A persistent subscriber with QoS 2."""


class Door(Scripted, Device):
    def time_out(self) -> None:
        """Let the broker lose the connection, and publish the will."""
        assert self._wire is not None
        self._wire._lose()


class House:
    """Three nodes, of which `first` serves, and a door that is connected to it."""

    def __init__(self, world: World, qos: int) -> None:
        assert world.home is not None
        self.world = world
        self.home = world.home
        around = Surroundings(world.schedule, world.broker, self.home.periods)
        self.door = Door("door", around, random.Random(1), qos=qos)
        self.meter = Meter("meter", around, random.Random(1), qos=2, is_retained=False)
        self.hub = Hub("hub", around, random.Random(1), qos=2, is_clean=False)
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
        self.world.run_until(lambda: any(map(is_wanted, self.home.periods())))
        return next(filter(is_wanted, self.home.periods()))

    def connect(
        self, period: Period, client: Publisher | Subscriber | None = None, *, wait_ms: int = 50
    ) -> None:
        """Let a client leave its connection for a new one. The door then sends its state."""
        moving = client or self.door
        moving.closed()
        period.process.call(partial(moving._open, period, moving._attempt))
        self.world.run_until(lambda: moving.is_connected)
        self.wait(wait_ms)

    def fallback(self) -> Period:
        """Cut a follower off and restart it, while `first` goes on in its epoch."""
        machine = next(each for each in self.others if process_of(each).core.role is not Role.LEADER)
        isolate(self.world, machine)
        machine.crash()
        self.world.restart(machine)
        return self.period(lambda each: each.process.machine is machine)

    def retain(self, period: Period, number: int) -> None:
        """Let a lamp retain a number with QoS 0. Unlike the clients, it may repeat one."""
        message = Publication(LAMP, b"%d" % number, retain=True)
        period.process.call(partial(period.broker._parts.router.route, message, has_readings=False))
        self.wait(1_500)

    def send(self) -> int:
        sent = self.door.publish()
        require(sent is not None, "broker_progress", "the door has too many unacknowledged messages")
        assert sent is not None
        return sent.number

    def set_clocks(self, offset_ns: int) -> None:
        for machine in self.world.machines:
            machine.clock.wall_offset_ns = offset_ns
        self.wait(1_500)

    def mend(self) -> None:
        self.world.network.unblock_all()

    def stored(self) -> tuple[int | None, int | None]:
        """Start all nodes, and return the door's latest and retained value when all is stored."""
        for machine in self.world.machines:
            self.world.restart(machine)
        self.wait(1_000)
        self.world.run_until(self.home._is_stored)
        self.wait(600)
        period = self.named()
        self.world.broker.check_at_rest(period.process, period.retained(), [TOPIC] * self.door.is_connected)
        assert not any(file.data for file in self.home.files.values())
        return latest_number(period.process, TOPIC), retained_number(period.process, TOPIC)


@contextmanager
def house(
    *,
    qos: int = 0,
    acknowledges_alone: bool = False,
    has_address: bool = False,
    spool_bytes_max: int = 1 << 20,
) -> Iterator[House]:
    world = World(Plan(1, Mode.BROKER, 3, kinds=NO_KINDS, is_tiny=False))
    assert world.home is not None
    world.clients = []
    world.home.has_address = has_address
    world.home.acknowledges_alone = acknowledges_alone
    world.home.spool_sizes = (spool_bytes_max,)
    for machine in world.machines:
        machine.clock.wall_offset_ns = 0
    with calm(world, commit_ns=4 * MILLISECOND_NS), patch.object(Home, "start", Home._turn_on):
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
        waiting = it.send()
        it.connect(it.named(it.others))
        last = it.send()
        it.wait(2_000)
        process_of(it.first).resume()
        assert it.stored() == (last, last)
        fates = it.world.broker.order._fates
        require(
            fates[waiting].time_ns < fates[last].time_ns, "broker_latest", "it has the time of the waking"
        )


def clock_of_the_cut_off_node_is_ahead() -> None:
    with house() as it:
        isolate(it.world, it.first)
        it.wait(2_000)
        # Its peers would outvote a lead of more than a minute.
        it.first.clock.wall_offset_ns = 50 * SECOND_NS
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


def test_a_fast_clock_decides_before_the_last_moments_of_a_replaced_broker() -> None:
    """The merge keeps such a time of arrival, so the checker must allow it."""
    with house() as it:
        isolate(it.world, it.first)
        lone, successor = it.named([it.first]), it.named(it.others)
        it.wait(2_000)
        it.first.clock.wall_offset_ns = 400 * MILLISECOND_NS
        older = it.send()
        it.wait(50)
        it.connect(successor)
        last = it.send()
        it.wait(4_000)
        it.retain(lone, 0)
        it.mend()
        assert it.stored() == (older, last)
        assert it.world.broker.counts["excused_dated_ahead"]


@pytest.mark.parametrize("is_from_spool", [True, False], ids=["by another node", "by the same node"])
def test_a_reading_that_was_dated_ahead_does_not_outlast_its_time_on_a_slow_clock(
    is_from_spool: bool,
) -> None:
    with house() as it:
        it.set_clocks(-400 * MILLISECOND_NS)
        serving = it.named()
        it.send()
        if is_from_spool:
            lone = it.fallback()
            it.connect(lone)
            lone.process.machine.clock.wall_offset_ns = 10 * SECOND_NS
            it.wait(1_500)
        else:
            it.set_clocks(10 * SECOND_NS)
        it.send()
        due_ns = it.world.schedule.now_ns + 10 * SECOND_NS
        it.wait(100)
        it.door.closed()
        it.set_clocks(-400 * MILLISECOND_NS)
        it.mend()
        it.world.run_for(due_ns + 100 * MILLISECOND_NS - it.world.schedule.now_ns)
        it.connect(serving)
        last = it.send()
        assert it.stored() == (last, last)


def test_a_reading_that_was_dated_ahead_outlasts_a_message_that_waited_in_a_hang() -> None:
    """The message came before that time had passed, although the node reads it only afterwards."""
    with house() as it:
        it.set_clocks(3 * SECOND_NS)
        older = it.send()
        it.wait(100)
        it.set_clocks(0)
        process_of(it.first).pause()
        last = it.send()
        it.wait(2_000)
        process_of(it.first).resume()
        assert it.stored() == (older, last)
        assert it.world.broker.counts["excused_dated_ahead"]


def test_a_time_server_that_is_behind_leaves_an_older_value_as_the_latest_until_it_has_caught_up() -> None:
    with house() as it:
        older = it.send()
        it.wait(100)
        it.set_clocks(-10 * SECOND_NS)
        last = it.send()
        assert it.stored() == (older, last)
        it.wait(10_000)
        last = it.send()
        assert it.stored() == (last, last)


def message_arrives_when_the_cable_returns() -> None:
    with house() as it:
        isolate(it.world, it.first)
        lone = it.named([it.first])
        with patch.object(lone.broker._parts.router, "route") as route:
            it.send()
            it.wait(50)
        it.connect(it.named(it.others))
        it.wait(5_000)
        last = it.send()
        it.wait(1_500)
        (call,) = route.call_args_list
        lone.process.call(partial(lone.broker._parts.router.route, *call.args, **call.kwargs))
        it.wait(50)
        it.mend()
        require(it.stored()[0] == last, "broker_latest", "the late message is the latest")
        assert it.world.broker.counts["merged_readings"] == 1


def device_returns_to_the_cut_off_node() -> None:
    """Earlier, the clocks were ahead for a moment. That excuses only what they have dated, which is the meter's."""
    with house() as it:
        it.connect(it.named(), it.meter, wait_ms=600)
        it.set_clocks(DAY_NS)
        assert it.meter.publish()
        it.wait(600)
        it.set_clocks(0)
        isolate(it.world, it.first)
        lone = it.named([it.first])
        it.connect(it.named(it.others))
        it.send()
        it.wait(1_500)
        it.connect(lone)
        last = it.send()
        it.wait(50)
        it.door.closed()
        it.mend()
        assert it.stored()[0] == last


def first_node_to_start_has_missed_a_reading() -> None:
    with house(qos=1, acknowledges_alone=True) as it:
        early = next(each for each in it.others if process_of(each).core.role is not Role.LEADER)
        early.crash()
        it.send()
        it.wait(500)
        for machine in it.world.machines:
            machine.crash()
        it.world.restart(early)
        # As for a client that does not wait for its CONNACK: its connection does not date its messages.
        with patch.object(Publication, "age_ns_max", None):
            it.connect(it.period())
            last = it.send()
            it.wait(500)
        it.door.closed()
        assert it.stored()[0] == last


def power_is_cut_and_one_node_starts_with_an_old_clock() -> None:
    with house(qos=1) as it:
        log, index = process_of(it.first).core.log, 0
        # A repeated operation would follow in another entry, and tell the disk that the first is committed.
        while log.last_index != index + 1:
            index = log.last_index
            acknowledged = it.send()
            it.world.run_until(lambda: not it.door.is_busy)
        for machine in it.world.machines:
            machine.crash()
        it.first.clock.wall_offset_ns = -50 * SECOND_NS
        it.first.clock.is_synchronized = False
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
            it.world.run_until(lambda: not it.door.is_busy or it.world.schedule.now_ns > deadline_ns)  # noqa: B023
        it.first.crash()
        it.door.closed()
        it.first.speed.commit_ns_median = 4 * MILLISECOND_NS
        it.world.restart(it.first)
        alone = it.period()
        it.wait(100)
        served = alone.retained()
        assert it.stored() == (last, last)
        assert served == {TOPIC: last}


def lamp_repeats_its_value_after_a_split() -> None:
    with house(has_address=True) as it:
        it.retain(it.named(), 0)
        alone = it.fallback()
        it.retain(alone, 1)
        it.retain(it.named(), 0)
        it.mend()
        it.stored()
        require(
            it.named().retained()[LAMP] == 0, "broker_retained", "the fallback broker's older value has won"
        )


def message_waits_at_the_serving_node_for_its_majority() -> None:
    with house(qos=1) as it:
        for machine in it.others:
            machine.crash()
        it.world.run_until(lambda: it.named([it.first]).committer.majority is Majority.LOST)
        number = it.send()
        it.wait(200)
        assert it.stored() == (number, number)


def send_unanswered(it: House) -> None:
    """Let the meter send what it has to, and lose the answers."""
    with patch.object(it.meter, "_handle"):
        if not it.meter.is_busy:
            assert it.meter.publish()
        it.wait(600)


def require_meter_stored(it: House, last: Sent | None) -> None:
    assert last is not None
    it.wait(300)
    it.connect(it.named(), it.meter, wait_ms=600)
    assert not it.meter.is_busy
    it.mend()
    it.stored()
    latest = latest_number(it.named().process, it.meter.topic)
    require(latest == last.number, "broker_stored", f"{last} has passed for a repeat")


def qos_2_is_repeated_to_a_lone_node() -> None:
    """The named node holds the packet id. The lone one completes the message, and the meter uses that id again."""
    with house(acknowledges_alone=True, has_address=True) as it:
        it.connect(it.named(), it.meter, wait_ms=600)
        alone = it.fallback()
        send_unanswered(it)
        it.connect(alone, it.meter, wait_ms=600)
        it.connect(it.named(), it.meter, wait_ms=600)
        require_meter_stored(it, it.meter.publish())


def qos_2_returns_to_the_lone_node_that_had_it_first() -> None:
    """The named node misses the PUBREL, which the lone one answers."""
    with house(acknowledges_alone=True, has_address=True) as it:
        it.connect(it.named(), it.meter, wait_ms=600)
        alone = it.fallback()
        it.connect(alone, it.meter)
        send_unanswered(it)
        it.connect(it.named(), it.meter, wait_ms=0)
        with patch.object(it.meter, "_send"):
            it.wait(600)
        it.connect(alone, it.meter, wait_ms=600)
        it.connect(it.named(), it.meter, wait_ms=600)
        require_meter_stored(it, it.meter.publish())


def lone_node_holds_a_packet_id_that_was_released() -> None:
    with house(acknowledges_alone=True, has_address=True) as it:
        it.connect(it.named(), it.meter, wait_ms=600)
        send_unanswered(it)
        # Only a later entry tells the follower's disk that the packet id is committed.
        it.retain(it.named(), 0)
        alone = it.fallback()
        it.connect(it.named(), it.meter, wait_ms=600)
        it.connect(alone, it.meter)
        require_meter_stored(it, it.meter.publish())


def complete_qos_2_as_the_majority_goes(it: House) -> None:
    it.connect(it.named(), it.meter, wait_ms=600)
    for machine in it.others:
        machine.crash()
    while it.meter.publish():
        it.wait(50)
    it.wait(4_000)
    require(not it.meter.is_busy, "broker_progress", "the lone node does not complete the meter's messages")


def qos_2_is_under_way_when_the_majority_goes() -> None:
    """The last entry holds a packet id. It is committed after a restart, which has lost the release."""
    with house(acknowledges_alone=True) as it:
        complete_qos_2_as_the_majority_goes(it)
        it.first.crash()
        it.meter.closed()
        it.world.restart(it.first)
        it.world.restart(it.others[0])
        it.connect(it.named(), it.meter, wait_ms=600)
        assert it.named().process.core.state.broker.sessions.held_ids.sizes
        require_meter_stored(it, it.meter.publish())


def qos_2_is_under_way_when_the_last_node_restarts() -> None:
    with house(acknowledges_alone=True) as it:
        it.connect(it.named(), it.meter, wait_ms=600)
        send_unanswered(it)
        it.retain(it.named(), 0)
        for machine in it.world.machines:
            machine.crash()
        it.world.restart(it.first)
        it.connect(it.period(), it.meter, wait_ms=600)
        require(
            not it.meter.is_busy, "broker_progress", "the lone node does not complete the meter's message"
        )


def qos_2_is_completed_while_a_fallback_has_it_in_flight() -> None:
    """The fallback's state is outdated. It must not send the message again when the subscriber comes to it."""
    with house(has_address=True) as it:
        it.connect(it.named(), it.hub, wait_ms=600)
        it.connect(it.named(), it.meter, wait_ms=600)
        with patch.object(it.hub, "_send"):
            assert it.meter.publish()
            it.wait(600)
            # Only a later entry tells the follower's disk that the packet id is committed.
            it.retain(it.named(), 0)
        alone = it.fallback()
        it.connect(it.named(), it.hub, wait_ms=600)
        assert not it.hub._held_ids
        it.connect(alone, it.hub, wait_ms=1_500)


def lone_node_confirms_a_repeat_and_is_lost() -> None:
    """The named node took the message in between and crashed. It has acknowledged nothing, so it owes nothing."""
    with house(acknowledges_alone=True, has_address=True) as it:
        it.connect(it.named(), it.meter, wait_ms=600)
        alone = it.fallback()
        it.connect(alone, it.meter)
        send_unanswered(it)
        isolate(it.world, it.first)
        it.first.speed.stalled_until_ns = it.world.schedule.now_ns + SECOND_NS
        it.connect(it.named(), it.meter)
        it.first.crash()
        it.connect(alone, it.meter, wait_ms=1_000)
        assert not it.meter.is_busy
        lost = alone.process.machine
        lost.crash()
        lost.is_gone = True
        del it.home.files[lost]
        it.door.closed()
        it.mend()
        it.stored()
        assert it.world.broker.counts["excused_lone_disk_lost"]


@each_of(
    [
        Bug(
            planted.qos_2_repeated_without_a_commit,
            qos_2_is_completed_while_a_fallback_has_it_in_flight,
            "broker_once",
        ),
        Bug(
            replacing(BrokerChecker, "acknowledged", "machine = process.machine", "pass"),
            lone_node_confirms_a_repeat_and_is_lost,
            "broker_stored",
            "the checker blames the last taker",
        ),
        Bug(planted.early_puback, message_waits_at_the_serving_node_for_its_majority, "broker_stored"),
        Bug(planted.wills_of_a_replaced_node, cable_is_pulled, "broker_will"),
        Bug(planted.spool_replaces_the_successors_retained, cable_is_pulled, "broker_retained"),
        Bug(planted.time_of_waking, node_hangs, "broker_latest"),
        Bug(planted.spooled_readings_by_the_clock, clock_of_the_cut_off_node_is_ahead, "broker_latest"),
        Bug(planted.spooled_readings_by_the_clock, message_arrives_when_the_cable_returns, "broker_latest"),
        Bug(planted.returning_device_passes_for_late, device_returns_to_the_cut_off_node, "broker_latest"),
        Bug(planted.fallback_moves_its_readings, first_node_to_start_has_missed_a_reading, "broker_latest"),
        Bug(planted.no_overlay, power_is_cut_and_one_node_starts_with_an_old_clock, "broker_retained"),
        Bug(
            planted.lone_retained_dropped,
            power_is_cut_and_one_node_starts_with_an_old_clock,
            "broker_retained",
        ),
        Bug(planted.spool_lost_at_a_stop, last_node_acknowledges_and_is_killed, "broker_stored"),
        Bug(
            planted.acknowledged_before_the_spool_is_written,
            last_node_acknowledges_and_is_killed,
            "broker_stored",
        ),
        Bug(planted.never_alone, last_node_acknowledges_and_is_killed, "broker_progress"),
        Bug(
            planted.reading_left_to_the_merge,
            message_waits_at_the_serving_node_for_its_majority,
            "broker_stored",
        ),
        Bug(planted.repeated_value_not_stamped, lamp_repeats_its_value_after_a_split, "broker_retained"),
        Bug(planted.stale_id_hides_a_message, qos_2_is_repeated_to_a_lone_node, "broker_stored"),
        Bug(
            planted.stale_id_hides_a_message,
            qos_2_returns_to_the_lone_node_that_had_it_first,
            "broker_stored",
        ),
        Bug(planted.stale_id_hides_a_message, lone_node_holds_a_packet_id_that_was_released, "broker_stored"),
        Bug(planted.stale_id_hides_a_message, qos_2_is_under_way_when_the_majority_goes, "broker_stored"),
        Bug(planted.ids_without_digests, qos_2_is_under_way_when_the_majority_goes, "broker_progress"),
        Bug(planted.ids_without_digests, qos_2_is_under_way_when_the_last_node_restarts, "broker_progress"),
    ]
)
@without_and_with_bug
def test_a_script_passes_and_finds_its_planted_bug(bug: Bug, run: Run) -> None:
    run(bug)


def test_a_node_that_stands_in_after_a_restart_beats_its_own_last_write_which_its_log_lacks() -> None:
    with house() as it:
        leader = it.others[0]
        process = process_of(leader_of(it.world))

        def transfer_leadership() -> None:
            process.core.membership.leadership_transfer.begin(leader.name)

        if process.machine is not leader:
            process.call(transfer_leadership)
        it.world.run_until(lambda: it.world.leader() is leader)
        it.wait(1_500)
        log = process_of(leader).core.log
        index = log.last_index
        forgotten = it.send()
        it.world.run_until(lambda: log.last_index > index)
        it.first.crash()
        it.world.run_until(lambda: retained_number(process_of(leader), TOPIC) == forgotten)
        for machine in it.others:
            machine.crash()
        it.world.restart(it.first)
        alone = it.period()
        it.wait(600)
        assert alone.retained()[TOPIC] != forgotten
        it.connect(alone)
        last = it.send()
        it.wait(1_500)
        it.door.closed()
        assert it.stored() == (last, last)
        table = it.named().process.core.state.broker
        assert table.stamps.of(retained_key(TOPIC)).sequence <= table.sequence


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


@pytest.mark.parametrize("silence_ms", [0, 3_000], ids=["before spooling", "while spooling"])
def test_a_reading_does_not_move_to_before_its_connection(silence_ms: int) -> None:
    """The door comes back from a fallback while `first` has its majority. That is replaced before its next commit."""
    with house() as it:
        it.connect(it.fallback())
        it.send()
        it.wait(500)
        with patch.object(it.door, "publish"):
            it.connect(it.named([it.first]), wait_ms=0)
        it.mend()
        isolate(it.world, it.first)
        it.wait(silence_ms)
        last = it.send()
        it.wait(50)
        it.named(it.others)
        it.wait(2_000)
        it.door.closed()
        it.mend()
        assert it.stored()[0] == last


def test_a_message_that_waits_while_its_fallback_catches_up_still_counts_as_taken_alone() -> None:
    """Its node did not know the other value when it arrived, so the checker must let that one stay retained."""
    with house() as it:
        alone = it.fallback()
        it.door.time_out()
        with patch.object(it.door, "publish"):
            it.connect(alone, wait_ms=1_500)
        unknown = retained_number(process_of(it.first), TOPIC)
        with patch.object(alone.broker._parts.commits, "_is_held", new=True):
            last = it.send()
            it.wait(50)
            it.mend()
            it.world.run_until(lambda: retained_number(alone.process, TOPIC) == unknown)
        alone.process.call(alone.broker.confirm)
        assert it.stored() == (last, unknown)
