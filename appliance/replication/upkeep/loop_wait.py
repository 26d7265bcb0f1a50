"""Measures how long work waits for the event loop, by how late a timer fires, and how much of that is the node's own.

The loop is late if the node's load fills it, or if the machine gives the process no CPU. The process's CPU time tells
the two apart. A leader's load would follow it to any successor. Loop thread only.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

from appliance.replication.scheduler import Scheduler
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS

SAMPLES: Final = 16
SAMPLE_NS_MAX: Final = 500 * MILLISECOND_NS
"""The length of the moving average, and the cap of a sample in it. One pause of the process must not make it slow."""

CALM_PERIOD_NS: Final = SECOND_NS
"""The period of the samples. They are taken at its multiples, when an idle node wakes for its other polls anyway."""

BUSY_FROM_NS: Final = 5 * MILLISECOND_NS
BUSY_PERIOD_NS: Final = 100 * MILLISECOND_NS
"""The period while the wait is BUSY_FROM_NS or more. The average then follows within seconds, and a burst that comes
once a second is not met by each sample."""


class LoopWait:
    def __init__(self, scheduler: Scheduler, cpu_ns: Callable[[], int] | None) -> None:
        """Begin to take samples. cpu_ns: returns the process's CPU time. Without it, the wait stays 0."""
        self._now_ns = scheduler.now_ns
        self._waits_ns = deque([0] * SAMPLES, SAMPLES)
        self._own_waits_ns = deque([0] * SAMPLES, SAMPLES)
        self.average_ns = 0
        """The time for which a callback that is ready waits for the loop."""

        self.own_ns = 0
        """The most of `average_ns` that the work of this process can explain."""

        if cpu_ns is not None:
            self._cpu_ns = cpu_ns
            self._sampled_cpu_ns = cpu_ns()
            self._due_ns: int | None = None
            self._job = scheduler.add(self._step)

    def _step(self) -> None:
        now_ns = self._now_ns()
        if self._due_ns is None:
            self._due_ns = self._next_due_ns(now_ns)
        elif now_ns >= self._due_ns:
            self._add_sample(min(now_ns - self._due_ns, SAMPLE_NS_MAX))
            self._due_ns = self._next_due_ns(now_ns)
        self._job.poll_in(self._due_ns - now_ns, slack_ns=0)

    def _next_due_ns(self, now_ns: int) -> int:
        if self.average_ns >= BUSY_FROM_NS:
            return now_ns + BUSY_PERIOD_NS
        return now_ns + CALM_PERIOD_NS - now_ns % CALM_PERIOD_NS

    def _add_sample(self, wait_ns: int) -> None:
        cpu_ns = self._cpu_ns()
        self._waits_ns.append(wait_ns)
        self._own_waits_ns.append(min(wait_ns, cpu_ns - self._sampled_cpu_ns))
        self._sampled_cpu_ns = cpu_ns
        self.average_ns = sum(self._waits_ns) // SAMPLES
        self.own_ns = sum(self._own_waits_ns) // SAMPLES
