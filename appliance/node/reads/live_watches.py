"""Watchers of the log: those at its end are served together, those behind it one by one.

Invariant: a watcher takes every applied entry after its index, once, in the log's order. One task reads the log for
all watchers at its end and gives each of them the entry. It never waits for a watcher that can't take another entry
at once: that one continues alone, at its own pace, until it is at the end again. Loop thread.

With 1,000 watchers, the shared task saves about a quarter of the delay.
"""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, NoReturn, Protocol

from msgspec import Struct

from appliance.errors import Overloaded, RaftberryError
from appliance.limits import WATCHERS_MAX
from appliance.model import Position
from appliance.node.reads.watches import AppliedEffects, Watches
from appliance.times.time_slice import begin_slice

DELIVERY_SLICE_NS: Final = 1_000_000
"""The time for which watchers take entries before they yield to the event loop. It is measured, because a watcher
with a filter of its own may need milliseconds for an entry of many series."""

DISMISSED_PER_ITERATION: Final = 16
"""The watchers that leave the end of the log per event-loop iteration. Each then ends its call or opens a watch, in
its own task, so this one cannot time that work."""


class Watcher(Protocol):
    def take(self, applied: AppliedEffects) -> bool:
        """Begin to send the client the changes of an entry that match its filter. Return whether it can take more.

        After False, the next entry must wait until `ready` returns.
        """

    async def ready(self) -> None: ...


class _LiveWatcher(Struct, eq=False):
    """A watcher at the end of the log."""

    watcher: Watcher
    index: int
    left: asyncio.Future[int]
    """A future that is set when the watcher leaves the end. Its result is the index up to which it has everything."""


class _SharedSlice:
    """One time slice that all watchers share in an event-loop iteration."""

    def __init__(self) -> None:
        self._is_over: Callable[[], bool] | None = None

    def begin(self) -> Callable[[], bool]:
        """Start this iteration's time slice, unless it runs. Return a function that says whether it is used up."""
        if self._is_over is None:
            self._is_over = begin_slice(DELIVERY_SLICE_NS)
            asyncio.get_running_loop().call_soon(self._forget)
        return self._is_over

    async def end(self) -> None:
        """Yield to the event loop if the time slice is used up."""
        if self._is_over is not None and self._is_over():
            await asyncio.sleep(0)

    def _forget(self) -> None:
        self._is_over = None


class LiveWatches:
    def __init__(self, watches: Watches, position: Callable[[], Position]) -> None:
        """Serve from these watches. position: returns the position of the last applied entry."""
        self._watches = watches
        self._position = position
        self._live: dict[_LiveWatcher, None] = {}
        """The watchers at the end of the log, in the order in which they came."""

        self._fan_out_task: asyncio.Task[None] | None = None
        self._delivered_index = 0
        """The index of the entry that the watchers at the end are given now, or were given last."""

        self._slice = _SharedSlice()
        self.count = 0

    async def serve(self, after_index: int, watcher: Watcher) -> NoReturn:
        """Give a watcher every applied entry after `after_index`, until the call is cancelled.

        Raises Overloaded, and the errors of Watches.watch and of the watcher.
        """
        if self.count >= WATCHERS_MAX:
            raise Overloaded(
                f"{WATCHERS_MAX} watches are open on this node; watch on another node, or fewer series"
            )
        self.count += 1
        try:
            while True:
                if self._is_at_end(after_index):
                    after_index = await self._serve_at_end(after_index, watcher)
                    await watcher.ready()
                after_index = await self._catch_up(after_index, watcher)
        finally:
            self.count -= 1

    async def _catch_up(self, after_index: int, watcher: Watcher) -> int:
        """Serve a watcher alone until it is at the end of the log, with one entry at least.

        Returns the index up to which it has everything.
        """
        changes: Any = self._watches.watch(after_index)
        try:
            async for applied in changes:
                after_index = applied.index
                self._slice.begin()
                can_take_more = watcher.take(applied)
                # The client may need an hour to take the messages; the entry is not kept in memory until
                # then.
                del applied
                if not can_take_more:
                    await watcher.ready()
                await self._slice.end()
                if self._is_at_end(after_index):
                    break
        finally:
            await changes.aclose()
        return after_index

    def _is_at_end(self, index: int) -> bool:
        """Return whether a watcher that has all entries up to `index` can join the shared task at the end of the log.

        It must have every entry that they were given, and none that this node has yet to apply.
        """
        begins = self._delivered_index if self._fan_out_task is not None else self._position().index
        return begins <= index <= self._position().index

    async def _serve_at_end(self, index: int, watcher: Watcher) -> int:
        """Let the shared task serve a watcher, until the watcher cannot take an entry at once or the task ends.

        Returns the index up to which it has everything.
        """
        live = _LiveWatcher(watcher, index, asyncio.get_running_loop().create_future())
        self._live[live] = None
        if self._fan_out_task is None:
            self._delivered_index = index
            # The task has a context of its own, since that of the first watcher would contain its caller.
            self._fan_out_task = asyncio.create_task(
                self._fan_out(index), name="live-watches", context=contextvars.Context()
            )
        try:
            return await live.left
        finally:
            self._live.pop(live, None)
            if not self._live and (task := self._fan_out_task) is not None:
                self._fan_out_task = None
                task.cancel()
                # The task's watch counts towards the limit, so it must end before this last watcher opens one
                # of its own.
                await asyncio.wait((task,))

    async def _fan_out(self, after_index: int) -> None:
        """Read each new entry once, and give it to all watchers at the end of the log. This is the shared task."""
        changes: Any = self._watches.watch(after_index)
        bug: Exception | None = None
        try:
            async for applied in changes:
                self._delivered_index = applied.index
                await self._deliver_to_all(applied)
        except RaftberryError:
            pass  # Each watcher continues alone, and gets the error from its own watch.
        except Exception as error:  # noqa: BLE001 - it ends the calls of the watchers at the end
            bug = error
        finally:
            left_behind = self._end_of(asyncio.current_task())
            await changes.aclose()
            await _dismiss(left_behind, bug)

    async def _deliver_to_all(self, applied: AppliedEffects) -> None:
        remaining = iter(tuple(self._live))
        while not _deliver(remaining, applied, self._slice.begin()):
            await asyncio.sleep(0)

    def _end_of(self, task: asyncio.Task[None] | None) -> list[_LiveWatcher]:
        """Detach and return the watchers of a shared task that has ended. Empty if another task has replaced it."""
        if self._fan_out_task is not task:
            return []
        self._fan_out_task = None
        left_behind = list(self._live)
        self._live = {}
        return left_behind


def _deliver(remaining: Iterator[_LiveWatcher], applied: AppliedEffects, is_over: Callable[[], bool]) -> bool:
    """Give an entry to the remaining watchers. Return False if the time slice ended first; call it again then."""
    index = applied.index
    for live in remaining:
        # Some watchers had this entry when they joined, and some left in an earlier iteration.
        if live.index >= index or live.left.done():
            continue
        try:
            can_take_more = live.watcher.take(applied)
        except Exception as error:  # noqa: BLE001 - its own call ends with it
            live.left.set_exception(error)
        else:
            live.index = index
            if not can_take_more:
                live.left.set_result(index)
        if is_over():
            return False
    return True


async def _dismiss(left_behind: Iterable[_LiveWatcher], bug: Exception | None) -> None:
    """Send watchers back to reading on their own, or fail them with `bug`, a few per event-loop iteration."""
    for number, live in enumerate(left_behind, start=1):
        if not live.left.done():
            if bug is None:
                live.left.set_result(live.index)
            else:
                live.left.set_exception(bug)
        if number % DISMISSED_PER_ITERATION == 0:
            await asyncio.sleep(0)
