"""A home whose MQTT devices date their own readings, and reach nodes with and without a majority."""

from __future__ import annotations

import random
from collections.abc import Sequence

from appliance.tsdb.encoding.series_keys import SeriesKey, key_of
from tests.simulation.checkers.broker import BrokerChecker
from tests.simulation.checkers.device_order import Sent, series_of
from tests.simulation.mqtt.clients import Publisher, Surroundings
from tests.simulation.mqtt.home import Home
from tests.simulation.node import Machine
from tests.simulation.schedule import SECOND_NS, Schedule

CLOCK_ERRORS_NS = tuple(seconds * SECOND_NS for seconds in (0, 0, 0, -3, 20, -200))


class Meter(Publisher):
    """Sends each message with the time of its own clock."""

    def __init__(self, name: str, around: Surroundings, rng: random.Random, *, qos: int) -> None:
        super().__init__(name, around, rng, qos=qos, is_retained=False)
        self._pause_ns_max = rng.choice((1, 3)) * SECOND_NS
        self._error_ns = rng.choice(CLOCK_ERRORS_NS)
        self._last_ns = 0

    def _begin(self) -> Sent:
        sent = super()._begin()
        self._last_ns = max(self._around.schedule.true_ns() + self._error_ns, self._last_ns + 1_000)
        self._around.checker.own_times_ns[sent.number] = self._last_ns
        return sent


class Meters(Home):
    def __init__(
        self, machines: Sequence[Machine], checker: BrokerChecker, schedule: Schedule, rng: random.Random
    ) -> None:
        super().__init__(machines, checker, schedule, rng)
        around = Surroundings(schedule, checker, self.periods)
        self._quick._pause_ns_max = 4 * SECOND_NS
        self._publishers = [self._quick, *(Meter(f"meter{qos}", around, rng, qos=qos) for qos in (0, 1, 2))]
        self._devices = []
        self._subscribers = []

    def reading_of(self, number: int) -> tuple[SeriesKey, int | None]:
        """Return the series of a message, and the time that it must have. None if a broker dated it on arrival."""
        checker = self._checker
        own_ns = None if number in checker.dated_on_arrival else checker.own_times_ns.get(number)
        return key_of(*series_of(checker.topic_of(number))), own_ns
