"""A home whose MQTT devices mostly date their own readings, and reach nodes with and without a majority."""

from __future__ import annotations

import random
from collections.abc import Container, Sequence

from appliance.limits import CLOCK_AGREEMENT_NS
from appliance.tsdb.encoding.series_keys import SeriesKey, key_of
from tests.simulation.checkers.broker import BrokerChecker, Dating
from tests.simulation.checkers.device_order import Sent, series_of
from tests.simulation.failure import require
from tests.simulation.mqtt.clients import Publisher, Surroundings
from tests.simulation.mqtt.home import Home
from tests.simulation.node import Machine, Process
from tests.simulation.reasons import Reason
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
        plug = Publisher("plug", around, rng, qos=1, is_retained=False)
        self._quick._pause_ns_max = plug._pause_ns_max = 4 * SECOND_NS
        self._publishers = [
            self._quick,
            plug,
            *(Meter(f"meter{qos}", around, rng, qos=qos) for qos in (0, 1, 2)),
        ]
        self._wrong_ns: dict[Process, int] = {}
        """The last true time at which the time of each process was wrong."""

        self._devices = []
        self._subscribers = []

    def stepped(self, process: Process) -> None:
        true_ns = process.machine.schedule.true_ns()
        # `wall_ns` would make the node notice a jump of its clock.
        error_ns = process.machine.clock.monotonic_ns() + process.core.cluster_clock.offset_ns - true_ns
        # A correction is the difference of two errors: that of the guess, and that of the cluster's time at the merge.
        if abs(error_ns) > CLOCK_AGREEMENT_NS // 2:
            self._wrong_ns[process] = true_ns

    def _may_correct(self, dating: Dating, time_ns: int) -> bool:
        """Return whether a time has moved far: to the true one, or by a process whose time was wrong then or since."""
        is_far = abs(time_ns - dating.time_ns) > CLOCK_AGREEMENT_NS
        # An idle process may have no step while its clock is wrong.
        is_true = abs(time_ns - dating.true_ns) < SECOND_NS
        return is_far and (is_true or self._wrong_ns.get(dating.process, 0) >= dating.true_ns)

    def key_of(self, number: int) -> SeriesKey:
        return key_of(*series_of(self._checker.topic_of(number)))

    def check_time(self, number: int, time_ns: int, taken_ns: Container[int], *, is_merged: bool) -> None:
        """Check the time at which a message is stored. It is the one that the message got from its broker.

        Only a merge may change a time: one of arrival, or one in `taken_ns`, at which the series has other values.
        """
        checker = self._checker
        given_ns = [dating.time_ns for dating in checker.datings[number]]
        has_own_time = set(given_ns) == {checker.own_times_ns.get(number)}
        checker.counts["own_times_merged"] += has_own_time and is_merged
        if time_ns in given_ns:
            return
        is_next_free = is_merged and any(
            each_ns < time_ns and all(ns in taken_ns for ns in range(each_ns, time_ns))
            for each_ns in given_ns
        )
        if Reason.NEXT_FREE_TIME.excuses(is_next_free, checker.counts):
            return
        is_corrected = any(self._may_correct(dating, time_ns) for dating in checker.datings[number])
        is_late = time_ns < max(given_ns) and checker.has_successor(number)
        require(
            is_merged
            and not has_own_time
            and (
                Reason.ARRIVAL_CORRECTED.excuses(is_corrected, checker.counts)
                or Reason.PUT_BEFORE_SUCCESSOR.excuses(is_late, checker.counts)
            ),
            "time_changed",
            f"message {number} to {checker.topic_of(number)} was dated {given_ns} "
            f"{'by its device' if has_own_time else 'on arrival'}, and is stored at {time_ns}",
        )
