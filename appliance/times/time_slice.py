"""Time slices and steps: the units in which long work shares the event loop.

Coroutines use `node/yielding.py`. Callbacks use `begin_slice`. Code without I/O is written as `Steps`, and leaves the
clock to its caller. Work that the node's core drives, such as a capture, has steps of a fixed size, so that a
simulation is repeatable.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Final, TypeVar

from appliance.times.clock import system_clock

SLICE_NS: Final = 2_000_000
"""The time for which one task or callback may run before it yields. A commit needs several event-loop iterations, and
each of them may have to wait this long. On a busy loop, a task earns a longer slice (`node/yielding.py`)."""

ITEMS_PER_STEP: Final = 16
"""The step size for items that take only microseconds, so that reading the clock adds little to their cost."""

Result = TypeVar("Result")
Steps = Generator[None, None, Result]
"""Long work as a generator. It yields wherever it may be suspended, and returns its result."""


def begin_slice(duration_ns: int = SLICE_NS) -> Callable[[], bool]:
    """Begin a time slice. Return a function that tells whether it is used up."""
    now_ns = system_clock.monotonic_ns
    ends_ns = now_ns() + duration_ns
    return lambda: now_ns() >= ends_ns


def finish(steps: Steps[Result]) -> Result:
    """Run all steps without yielding, and return the result. For short work, or outside the event loop."""
    try:
        while True:
            next(steps)
    except StopIteration as end:
        result: Result = end.value
        return result
