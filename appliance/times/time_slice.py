"""Limits how long one kind of work runs before the loop turns to its other callbacks."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from appliance.times.clock import system_clock

SLICE_NS: Final = 2_000_000


def begin_slice(duration_ns: int = SLICE_NS) -> Callable[[], bool]:
    """Begin a slice of the loop's time. Return a function that tells whether the slice is over."""
    now_ns = system_clock.monotonic_ns
    ends_ns = now_ns() + duration_ns
    return lambda: now_ns() >= ends_ns
