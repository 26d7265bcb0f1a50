"""Measures the CPU time of a thread, without the pauses of a virtual machine.

When a host pauses its guest, the exact clock may charge the pause to the thread that was running: up to 100 ms for a
microsecond of work. The kernel's count of ticks does not, because no tick arrives meanwhile. But it is coarse,
so it only caps the exact time.
"""

from __future__ import annotations

import threading
import time
from typing import Final

CLOCK_KIND_BITS: Final = 0b11
"""The bits of the id of a CPU clock that choose its kind. Linux counts ticks if they are 0 (CPUCLOCK_PROF)."""

TICKS_MARGIN: Final = 2
"""The factor by which the exact time may exceed the ticks. A guest on a busy host misses some of them."""


class CpuStopwatch:
    """Runs from its creation, for the given thread or else the calling one."""

    def __init__(self, thread_id: int | None = None) -> None:
        self._exact_clock = time.pthread_getcpuclockid(thread_id or threading.get_ident())
        self._tick_clock = self._exact_clock & ~CLOCK_KIND_BITS
        self._tick_s = time.clock_getres(self._tick_clock)
        self._exact_s = self._ticked_s = 0.0
        self.lap_s()

    def lap_s(self) -> float:
        """Return the CPU time since the last call."""
        exact_s, ticked_s = time.clock_gettime(self._exact_clock), time.clock_gettime(self._tick_clock)
        lap_s = min(exact_s - self._exact_s, TICKS_MARGIN * (ticked_s - self._ticked_s + self._tick_s))
        self._exact_s, self._ticked_s = exact_s, ticked_s
        return lap_s
