"""The state's elapsed time, by which keys expire and alarms fire, checked against the simulator's true time.

`timers_not_early`: an entry counts no more than the time since the one before it was proposed.
`timers_keep_pace`: while a leader commits in quick succession, an entry counts no less either.
"""

from __future__ import annotations

from appliance.state import Applied
from tests.simulation.checkers.base import Checker
from tests.simulation.failure import require
from tests.simulation.mishaps import DRIFT_PPM_MAX
from tests.simulation.node import Process
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS, Schedule

QUICK_NS = 150 * MILLISECOND_NS
"""The longest time from a proposal to the commit of the next one that proves an unbroken majority."""

WARM_UP_NS = SECOND_NS
"""The time of quick commits after which the leader must know of its majority."""


class ElapsedChecker(Checker):
    def __init__(self, schedule: Schedule) -> None:
        self._schedule = schedule
        self._proposed_ns: dict[tuple[int, int], int] = {}
        """The true time at which each entry was first in a leader's log, by its term and index."""

        self._last = (0, 0)
        self._quick_since_ns = 0

    def stepped(self, process: Process) -> None:
        if not process.core.engine.is_leader:
            return
        log = process.core.log
        index = log.last_index
        while (log.term, index) not in self._proposed_ns and log.term_at(index) == log.term:
            self._proposed_ns[log.term, index] = self._schedule.now_ns
            index -= 1

    def applied(self, process: Process, applied: Applied) -> None:
        if applied.index <= self._last[1] or applied.command is None:
            return
        now_ns = self._schedule.now_ns
        before_ns = self._proposed_ns.get(self._last, 0)
        if applied.term != self._last[0] or now_ns - before_ns > QUICK_NS:
            self._quick_since_ns = now_ns
        self._last = applied.term, applied.index
        true_ns = self._proposed_ns.get(self._last, now_ns) - before_ns
        counted_ns = applied.command.elapsed_nano
        drift_ns = true_ns * DRIFT_PPM_MAX // 1_000_000 + MILLISECOND_NS
        finding = f"entry {applied.index} counts {counted_ns:,} ns of {true_ns:,}"
        require(counted_ns <= true_ns + drift_ns, "timers_not_early", finding)
        if now_ns - self._quick_since_ns > WARM_UP_NS:
            require(counted_ns >= true_ns - drift_ns, "timers_keep_pace", finding)
