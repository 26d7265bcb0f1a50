"""Lets long work share the event loop with consensus, by yielding after each time slice.

    await maybe_yield()                  # between two steps of a coroutine
    async for item in yielding(items):   # the same, after each item
    result = await run_steps(steps)      # the same, for a generator of code without I/O
    wait_for_loop(loop)                  # in another thread

Invariant: a task that calls these runs for at most its slice and one step in an event-loop iteration. The slice belongs
to the task, so nested and consecutive loops share it. Any call may yield, and the state may have changed after it.

On a busy node each iteration waits for all other work. So a slice is SLICE_NS, or a part of the time that the task has
just waited if that is more. The tasks that resume in one iteration divide that part, so they cannot prolong each
other's slices without end.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncGenerator, Awaitable, Generator, Iterable
from contextvars import ContextVar
from typing import Final, TypeVar

from msgspec import Struct

from appliance.times.clock import system_clock
from appliance.times.time_slice import SLICE_NS

Item = TypeVar("Item")
Result = TypeVar("Result")

LOOP_WAIT_S: Final = 1.0
"""The longest wait of a thread for the loop, which may have ended."""

WAIT_PER_SLICE: Final = 3
"""The wait that earns one unit of a slice. Long work then gets a quarter of a busy loop, and writes keep the rest."""

EARNED_SLICES_MAX: Final = 10
"""The most that the tasks of one iteration earn together, in SLICE_NS. It is small beside the election timeout."""

_slice_end_ns: ContextVar[int | None] = ContextVar("slice_end_ns", default=None)
"""The end of the current task's slice. Time that the task spent waiting counts too, which costs one early yield."""


class _Round(Struct):
    """The tasks that yield before the first of them resumes."""

    task_count: int = 0


_open_round: _Round = _Round()


async def maybe_yield() -> None:
    """Yield to the event loop if this task's time slice is used up.

    A task without a slice yields too, because nothing tells how long it has run.
    """
    global _open_round  # noqa: PLW0603 - a process has one loop
    end_ns, yielded_ns = _slice_end_ns.get(), system_clock.monotonic_ns()
    if end_ns is not None and yielded_ns < end_ns:
        return
    own_round = _open_round
    own_round.task_count += 1
    await asyncio.sleep(0)
    if own_round is _open_round:
        _open_round = _Round()
    now_ns = system_clock.monotonic_ns()
    earned_ns = min((now_ns - yielded_ns) // WAIT_PER_SLICE, EARNED_SLICES_MAX * SLICE_NS)
    _slice_end_ns.set(now_ns + max(earned_ns // own_round.task_count, SLICE_NS))


async def yielding(items: Iterable[Item]) -> AsyncGenerator[Item, None]:
    """Iterate over `items`, and call `maybe_yield` after each. Pass a copy of a collection that may change."""
    _ensure_slice()
    for item in items:
        yield item
        await maybe_yield()


async def run_steps(steps: Generator[Awaitable[object] | None, None, Result]) -> Result:
    """Run a generator to its end, and return its result in the event-loop iteration of its last step.

    After each step, await what the generator has yielded, or else call `maybe_yield`.
    """
    _ensure_slice()
    try:
        while True:
            await (next(steps) or maybe_yield())
    except StopIteration as end:
        result: Result = end.value
        return result


def wait_for_loop(loop: asyncio.AbstractEventLoop) -> None:
    """Block another thread until the loop has run one iteration.

    Threads share the GIL evenly, so beside four busy ones, applying an entry would take five times as long.
    """
    has_loop_run = threading.Event()
    loop.call_soon_threadsafe(has_loop_run.set)
    has_loop_run.wait(LOOP_WAIT_S)


def _ensure_slice() -> None:
    """Start the task's first slice, so that a short request never yields."""
    if _slice_end_ns.get() is None:
        _slice_end_ns.set(system_clock.monotonic_ns() + SLICE_NS)
