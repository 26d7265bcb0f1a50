"""Clocks and random numbers as parameters: floors 0 to 4 use only those that they are given.

The simulator passes its own. A real node uses `SystemClock` and `system_random`.
"""

from __future__ import annotations

import random
import time
from typing import Protocol


class Clock(Protocol):
    """Two clocks: a monotonic one for intervals, and the wall clock for times in records."""

    def monotonic_ns(self) -> int: ...

    def wall_ns(self) -> int: ...


class SystemClock:
    """The machine's clocks."""

    monotonic_ns = staticmethod(time.monotonic_ns)
    wall_ns = staticmethod(time.time_ns)


system_clock = SystemClock()


def system_random() -> random.Random:
    """Return a random generator that the operating system seeds."""
    return random.Random(random.SystemRandom().getrandbits(128))
