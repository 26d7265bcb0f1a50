"""Watches: readers follow the log through the production code, move between nodes, and resume where they were.

Invariant: a reader sees every entry in order, and all readers see the same effects of an entry. A reader may be told
that the history is gone, then it starts again. When the cluster is at rest, every reader has seen everything. The
coroutines run on simulated time: each future that they await is one of this module.
"""

from __future__ import annotations

import asyncio
import random
from array import array
from collections import Counter
from collections.abc import Awaitable, Callable, Generator
from functools import partial
from typing import Any, TypeVar, cast

from appliance.errors import HistoryGone, IndexNotReached, NotApplied
from appliance.node.reads.watches import AppliedEffects, Watches
from appliance.node.workers import ThreadWorkers
from appliance.state import KeyEventKind
from appliance.state.written import WrittenRun
from appliance.tsdb.encoding.kinds import TEXT_KIND
from appliance.tsdb.encoding.series_keys import text_key
from tests.simulation.checkers.base import Checker
from tests.simulation.checkers.reference import Reference
from tests.simulation.checkers.series_numbers import KeyedReading, values_of
from tests.simulation.failure import CheckFailed, require
from tests.simulation.node import Process
from tests.simulation.schedule import MILLISECOND_NS, Schedule

Result = TypeVar("Result")
READERS = 2


class WaitedFor:
    """A replacement for asyncio.Future without a loop: setting the result resumes the coroutine a moment later."""

    def __init__(self) -> None:
        self._result: Any = None
        self._is_done = False
        self.on_done: Callable[[], None] = lambda: None

    def done(self) -> bool:
        return self._is_done

    def set_result(self, result: object) -> None:
        self._result = result
        self._is_done = True
        self.on_done()

    def __await__(self) -> Generator[WaitedFor, None, Any]:
        if not self._is_done:
            yield self
        return self._result


class _Loop:
    """The methods of the running loop that the production code calls."""

    def create_future(self) -> WaitedFor:
        return WaitedFor()

    def call_soon(self, function: Callable[[], None]) -> None:
        """Call the function at once: one reader runs at a time, and a turn of the loop takes no time."""
        function()


class _Pool:
    """The pool of disk readers of a simulated machine."""

    def __init__(self, process: Process) -> None:
        self._process = process

    async def in_pool(self, work: Callable[[], Result]) -> Result:
        future = WaitedFor()
        self._process.workers.read(work, future.set_result)
        return cast(Result, await future)


class _Reader:
    """A client that watches.

    `position` is the index of the last entry it saw, None to begin at the last applied entry.
    """

    def __init__(self, checker: WatchChecker) -> None:
        self._checker = checker
        self.process: Process | None = None
        self.position: int | None = None
        self._next: Any = None
        self._life = 0

    def attach(self, process: Process, watches: Watches) -> None:
        self.process = process
        self._life += 1
        if self.position is None:
            self.position = process.core.state.position.index
        self._checker.counts["resumed"] += 1
        self._entries = watches.watch(self.position)
        self._next = self._entries.__anext__()
        self._step(self._life)

    def detach(self) -> None:
        pending = self._next
        self._next = None
        self.process = None
        self._life += 1
        if pending is not None:
            try:
                _run(partial(pending.throw, asyncio.CancelledError()))
            except (asyncio.CancelledError, StopIteration, StopAsyncIteration, RuntimeError):
                return

    def _step(self, life: int) -> None:
        """Take all available entries, then wait for more."""
        while life == self._life:
            try:
                future = _run(partial(self._next.send, None))
            except StopIteration as got:
                self._take(got.value)
                self._next = self._entries.__anext__()
                continue
            except HistoryGone:
                self._checker.counts["history_gone"] += 1
                self.position = None
                self._next = None
                self.process = None
                return
            except IndexNotReached as error:
                raise CheckFailed(
                    "watch", f"a reader saw entry {self.position}, and is told: {error}"
                ) from error
            except NotApplied:
                self._next = self.process = None
                return
            future.on_done = partial(self._checker.later, partial(self._step_on, life))
            return

    def _step_on(self, life: int) -> None:
        if life == self._life and self.process is not None:
            self.process.call(partial(self._step, life))

    def _take(self, item: AppliedEffects) -> None:
        assert self.position is not None
        if item.index != self.position + 1:
            raise CheckFailed("watch", f"entry {item.index} came after {self.position}")
        self._checker.check_content(item)
        self.position = item.index


class WatchChecker(Checker):
    def __init__(self, schedule: Schedule, rng: random.Random, reference: Reference) -> None:
        self._schedule = schedule
        self._rng = rng
        self._reference = reference
        self._watches: dict[Process, Watches] = {}
        self._seen: dict[int, object] = {}
        self._readers = [_Reader(self) for _ in range(READERS)]
        self.counts: Counter[str] = Counter()
        for reader in self._readers:
            self._move_later(reader)

    def started(self, process: Process) -> None:
        self._watches = {old: watches for old, watches in self._watches.items() if old.is_alive}
        self._watches[process] = Watches(process.core, cast(ThreadWorkers, _Pool(process)))

    def later(self, action: Callable[[], None]) -> None:
        self._schedule.after(0, action)

    def check_content(self, item: AppliedEffects) -> None:
        """Check that every reader sees the same effects of an entry, and that they agree with the reference."""
        self.counts["seen"] += 1
        if self._seen.setdefault(item.index, item.effects.key_events) != item.effects.key_events:
            raise CheckFailed("watch", f"two readers saw different effects of entry {item.index}")
        changes = [
            (event.key, event.mod_revision, event.value if event.kind is KeyEventKind.PUT else None)
            for event in item.effects.key_events
        ]
        expected = self._reference.changes.get(item.index, [])
        require(
            changes == expected, "watch", f"entry {item.index} was told as {changes}, the log says {expected}"
        )
        readings = [one for part in item.effects.readings for run in part.runs() for one in _readings_of(run)]
        written = self._reference.written.get(item.index, [])
        if readings != written:
            raise CheckFailed("watch", f"entry {item.index} was told as {readings}, the log says {written}")

    def behind(self, commit_index: int) -> list[int | None]:
        """Return the positions of the active readers that have not seen all committed entries."""
        return [
            reader.position
            for reader in self._readers
            if reader.process is not None and reader.process.is_alive and reader.position != commit_index
        ]

    def check_end(self, commit_index: int) -> None:
        """Check that every reader has seen all.

        At the end all nodes run, and readers that moved have had time to read.
        """
        behind = self.behind(commit_index)
        require(not behind, "watch", f"readers stand at {behind}, the log at {commit_index}")

    def _move_later(self, reader: _Reader) -> None:
        delay_ns = self._rng.randint(100, 3_000) * MILLISECOND_NS
        self._schedule.after(delay_ns, partial(self._move, reader))

    def _move(self, reader: _Reader) -> None:
        """Detach the reader from its node, then attach it to a random node that runs."""
        if reader.process is not None:
            reader.detach()
        running = [
            process
            for process in self._watches
            if process.is_alive and not process.is_paused and not process.core.out_of_service_reason
        ]
        if running:
            process = self._rng.choice(running)
            process.call(partial(reader.attach, process, self._watches[process]))
        self._move_later(reader)


def _readings_of(run: WrittenRun) -> list[KeyedReading]:
    times, raw = run.raw_columns()
    values = values_of([run.kind] * run.count, raw, run.texts)
    # The key of a deleted series does not say whether it held text. Watches go by the kind.
    key = text_key(run.key) if run.kind == TEXT_KIND else run.key
    return [(key, time, value) for time, value in zip(array("q", times), values, strict=True)]


def _run(step: Callable[[], Awaitable[None]]) -> Any:
    """Run one step of a coroutine, which finds a running loop."""
    asyncio._set_running_loop(cast(asyncio.AbstractEventLoop, _Loop()))
    try:
        return step()
    finally:
        asyncio._set_running_loop(None)
