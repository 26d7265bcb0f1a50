"""A home whose devices speak MQTT: it turns the broker on, runs the clients, and ends with a power cut of all nodes."""

from __future__ import annotations

import random
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from appliance.errors import NotApplied
from appliance.limits import SPOOL_BYTES_MAX
from appliance.state.settings.operations import set_address, set_broker
from raftberry.internal.v1.settings_pb2 import BrokerSwitches
from tests.ingest.spool.memory import MemorySpoolFile
from tests.simulation.checkers.base import Checker
from tests.simulation.checkers.broker import BrokerChecker, takes_part
from tests.simulation.failure import require
from tests.simulation.mqtt.clients import Device, Publisher, Subscriber, Surroundings
from tests.simulation.mqtt.lan import ADDRESS, SharedAddress
from tests.simulation.mqtt.serving import Period, Server
from tests.simulation.node import Machine, Process
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS, Schedule

SETTLE_NS_MAX = 30 * SECOND_NS
QOS_0_NS_MAX = 3 * SECOND_NS
"""The time in which a message of QoS 0 must be stored: its second, and the commits of the slowest cards."""


class Home(Checker):
    def __init__(
        self, machines: Sequence[Machine], checker: BrokerChecker, schedule: Schedule, rng: random.Random
    ) -> None:
        self._machines = machines
        self._checker = checker
        self._schedule = schedule
        self._rng = rng
        self._servers: list[Server] = []
        self.files: dict[Machine, MemorySpoolFile] = defaultdict(MemorySpoolFile)
        self.spool_sizes: tuple[int, ...] = (5_000, SPOOL_BYTES_MAX, SPOOL_BYTES_MAX)
        self.has_address = rng.random() < 0.6
        self.acknowledges_alone = rng.random() < 0.5
        self.address = SharedAddress(schedule, rng)
        around = Surroundings(schedule, checker, self.periods)
        self._quick = Publisher("esphome", around, rng, qos=0, is_retained=True)
        self._publishers = [
            Publisher(f"device{number}", around, rng, qos=1 + number % 2, is_retained=number < 2)
            for number in range(4)
        ]
        self._devices = [Device(f"lamp{number}", around, rng, qos=number % 2) for number in range(3)]
        self._publishers += self._quick, *self._devices
        self._subscribers = [Subscriber(f"hub{qos}", around, rng, qos=qos, is_clean=False) for qos in (1, 2)]
        self._newcomer = Subscriber("newcomer", around, rng, qos=1, is_clean=True)

    def started(self, process: Process) -> None:
        self._servers = [server for server in self._servers if server.process.is_alive]
        self._servers.append(
            Server(
                process,
                self.files[process.machine],
                self._rng.choice(self.spool_sizes),
                self._schedule,
                self._rng,
                self._checker,
            )
        )

    def periods(self) -> list[Period]:
        return [server.period for server in self._servers if server.period and server.process.is_alive]

    def start(self) -> None:
        self._turn_on()
        for client in (*self._publishers, *self._subscribers):
            client.start()

    def _turn_on(self) -> None:
        """Ask any node for the settings that it lacks, until one has them."""
        process = self._rng.choice(self._machines).process
        if process is not None:
            state = process.core.state
            wanted = BrokerSwitches(is_on=True, acknowledges_alone=self.acknowledges_alone)
            if state.settings.broker != wanted:
                process.call(partial(self._submit_settings, process, wanted))
            else:
                return
        self._schedule.after(100 * MILLISECOND_NS, self._turn_on)

    def _submit_settings(self, process: Process, wanted: BrokerSwitches) -> None:
        core = process.core
        operation = set_broker(wanted)
        if self.has_address and not core.state.settings.address:
            operation = set_address(ADDRESS)
        with suppress(NotApplied):
            core.submit(operation, core.clock.monotonic_ns() + SECOND_NS, lambda _: None)

    def settle(self, restart: Callable[[Machine], None]) -> None:
        """Let the publishers finish, and cut the power of all nodes. Then the subscribers must get all that is due."""
        for publisher in self._publishers:
            publisher.is_stopped = publisher.is_steady = True
        self._run_for(3 * SECOND_NS)
        is_done = self._run_until(
            lambda: (
                all(each.is_served and not each.is_busy for each in self._publishers) and self._is_stored()
            )
        )
        require(is_done, "broker_progress", "messages are not acknowledged although all faults are over")
        last = self._quick.publish()
        assert last is not None
        self._run_for(QOS_0_NS_MAX)
        self._checker.require_stored(last)
        (period,) = self.periods()
        connected = [device.topic for device in self._devices if device.is_connected]
        self._checker.check_at_rest(period.process, period.retained(), connected)
        for machine in self._machines:
            machine.crash()
        for machine in self._machines:
            restart(machine)
        for subscriber in self._subscribers:
            subscriber.is_steady = True
        self._run_until(lambda: not self._checker.undelivered() and self._is_stored())
        self._newcomer.is_steady = True
        self._newcomer.start()
        self._run_until(
            lambda: not (self._checker.outdated_topics(self._newcomer.name) or self._checker.undelivered())
        )
        self._checker.check_end(self._newcomer.name)
        require(self._run_until(self._is_empty), "broker_progress", "the queues do not become empty")

    def _is_stored(self) -> bool:
        """Return whether one node serves, is named, and nothing is left to store or merge."""
        periods = self.periods()
        servers = [
            server
            for server in self._servers
            if server.process.is_alive and takes_part(server.process.machine)
        ]
        is_merged = all(server.is_merged for server in servers)
        return (
            len(periods) == 1
            and periods[0].committer.epoch > 0
            and periods[0].committer.is_idle
            and is_merged
        )

    def _is_empty(self) -> bool:
        return self._is_stored() and not self.periods()[0].process.core.state.broker.sessions.deliveries

    def _run_for(self, duration_ns: int) -> None:
        self._schedule.run_until(self._schedule.now_ns + duration_ns)

    def _run_until(self, is_reached: Callable[[], bool]) -> bool:
        deadline_ns = self._schedule.now_ns + SETTLE_NS_MAX
        while not is_reached() and self._schedule.now_ns < deadline_ns:
            self._run_for(SECOND_NS // 5)
        return is_reached()
