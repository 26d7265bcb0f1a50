"""Watches: every reader follows the log at its own pace, from memory or from the journal.

Invariant: a watch yields entries without a gap or a duplicate, in the log's order. A slow watcher holds its position
and a few KiB. It only falls behind, and gets HistoryGone if the log that it needs was trimmed. Loop thread.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from functools import partial

from msgspec import Struct

from appliance.errors import HistoryGone, IndexNotReached, NotApplied, Overloaded, Quarantined
from appliance.limits import KIB, WATCH_QUEUE_BYTES_MAX, WATCHERS_MAX
from appliance.model import Entry
from appliance.node.workers import ThreadWorkers
from appliance.replication.core import NodeCore
from appliance.state import Applied, EntryEffects, effects
from appliance.state.entry import command_of
from appliance.state.written import decoding_overhead_bytes
from appliance.storage.store import StoreReader
from appliance.util.bounded_cache import BoundedCache

COLD_ENTRIES_AT_ONCE = 32
COLD_BYTES_AT_ONCE = 4 * KIB
"""The limits of one read from the journal. A watcher keeps the rest of it while its client takes nothing. Small
entries are read together, because each read waits for a thread. A larger entry costs more to send than to read
alone."""

HOT_BYTES_PER_ITERATION = 64 * KIB
"""The bytes of entries in memory that one watcher reads before it yields. Without this limit, a watcher that wants
none of the entries would read all of them at once."""

WAKES_PER_ITERATION = 16
"""The watchers that are woken per event-loop iteration. Each sends its message later, in its own task, so the waker
cannot time that work. It takes some 0.1 ms."""

_EFFECTS_OVERHEAD = 4 * KIB
"""The size of the Python objects of an entry's effects. To make them takes as long as to decode some KiB of
command."""


class AppliedEffects(Struct, frozen=True):
    index: int
    effects: EntryEffects


class _Decoded(Struct, frozen=True):
    effects: EntryEffects
    size_bytes: int


class _WorkDone(Struct):
    """The bytes that one watcher has read since it last yielded to the event loop."""

    work_bytes: int = 0
    effects_bytes: int = 0

    def must_yield(self) -> bool:
        # Otherwise a watcher would evict the entries that the others have yet to read. A quarter of the cache is
        # what an oversized entry leaves free.
        may_evict = self.effects_bytes >= WATCH_QUEUE_BYTES_MAX // 4
        return may_evict or self.work_bytes >= HOT_BYTES_PER_ITERATION


class Watches:
    def __init__(self, core: NodeCore, workers: ThreadWorkers) -> None:
        self._core = core
        self._workers = workers
        self._waiting: dict[asyncio.Future[None], None] = {}
        """The waiting watchers in the order in which they came. A set would order the futures by their addresses."""

        self._waking: list[asyncio.Future[None]] = []
        self._is_due_again = False
        self._pausing: deque[asyncio.Future[None]] = deque()
        """The watchers that have yielded. One of them continues in each event-loop iteration."""

        self._decoded: BoundedCache[int, _Decoded] = BoundedCache(WATCH_QUEUE_BYTES_MAX)
        self.count = 0
        core.applied_listeners.append(self._on_applied)
        core.interruption_listeners.append(self._wake_all)

    def earliest_index(self) -> int:
        """Return the first index after which a watch can resume."""
        return self._core.disk.retained_log.history_index

    async def watch(self, after_index: int | None) -> AsyncIterator[AppliedEffects]:
        """Yield the effects of every applied entry after after_index (None: after the last one), without end.

        Raises HistoryGone, IndexNotReached, Overloaded, Quarantined, and NoLeader if it can't be known whether the
        log has reached after_index, or whether it has more entries.
        """
        if self.count >= WATCHERS_MAX:
            raise Overloaded(
                f"{WATCHERS_MAX} watches are open on this node; watch on another node, or fewer series"
            )
        self._change_count(1)
        try:
            position = self._core.state.position.index if after_index is None else after_index
            await self._check_reached(position)
            ahead: deque[Entry] = deque()
            # All clients may resume at once, so each begins by yielding.
            work_done = _WorkDone(work_bytes=HOT_BYTES_PER_ITERATION)
            while True:
                if await self._wait_for(position + 1):
                    work_done = _WorkDone()
                if work_done.must_yield():
                    work_done = _WorkDone()
                    await self._yield_round_robin()
                if not ahead:
                    ahead.extend(await self._entries(position + 1))
                if ahead:
                    yield AppliedEffects(position + 1, self._effects_of(ahead.popleft(), work_done))
                    position += 1
        finally:
            self._change_count(-1)

    def end_if_cut_off(self) -> None:
        """End the waiting watches if this node has had no leader for longer than an election takes."""
        if self._core.engine.silence():
            self._wake_all()

    def _change_count(self, change: int) -> None:
        self.count += change
        self._core.set_watchers(has_watchers=self.count > 0)

    async def _check_reached(self, index: int) -> None:
        """Raise IndexNotReached if the cluster's log ends before `index`.

        This node may lag behind the one that the client used before, so it asks the cluster how long the log is.
        """
        core = self._core
        if index <= core.state.position.index:
            return
        asked: asyncio.Future[NotApplied | None] = asyncio.get_running_loop().create_future()

        def done(error: NotApplied | None) -> None:
            if not asked.done():
                asked.set_result(error)

        core.read_barrier(core.clock.monotonic_ns() + core.options.default_deadline_ns, done)
        if error := await asked:
            raise error
        last = core.state.position.index
        if index > last:
            raise IndexNotReached(
                f"the log ends at index {last}: a watch can't resume behind {index}, and what will come there is not "
                "what was seen; the cluster was restored or recovered, or is another one: query what is wanted, then "
                "watch from now",
                last,
            )

    async def _wait_for(self, index: int) -> bool:
        """Wait until an index is applied, and return whether it had to wait. Raises Quarantined and NoLeader."""
        has_waited = False
        while not self._core.out_of_service_reason and self._core.state.position.index < index:
            # The other nodes may be committing without this one, so the client should resume there.
            if cut_off := self._core.engine.silence():
                raise cut_off
            future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiting[future] = None
            has_waited = True
            try:
                await future
            finally:
                self._waiting.pop(future, None)
        if self._core.out_of_service_reason:
            raise Quarantined(self._core.out_of_service_reason)
        return has_waited

    async def _yield_round_robin(self) -> None:
        loop = asyncio.get_running_loop()
        future: asyncio.Future[None] = loop.create_future()
        self._pausing.append(future)
        if len(self._pausing) == 1:
            loop.call_soon(self._resume_one)
        await future

    def _resume_one(self) -> None:
        future = self._pausing.popleft()
        if not future.done():
            future.set_result(None)
        if self._pausing:
            asyncio.get_running_loop().call_soon(self._resume_one)

    async def _entries(self, first: int) -> list[Entry]:
        """Return one or a few applied entries from index `first` on, from memory or the journal. Raises HistoryGone.

        The list is empty if they were trimmed during the read. The next call then raises.
        """
        log = self._core.log
        last = self._core.state.position.index
        self._check_kept(first)
        if log.is_hot(first):
            return log.read(first, 1)
        count = min(COLD_ENTRIES_AT_ONCE, last - first + 1)
        return await self._workers.in_pool(lambda: log.read(first, count, COLD_BYTES_AT_ONCE))

    def _check_kept(self, index: int) -> None:
        earliest = self.earliest_index()
        if index <= earliest:
            raise HistoryGone(
                f"the log behind index {index - 1} was trimmed, or the cluster was restored or recovered; the earliest "
                f"index to resume behind is {earliest}: query what was missed, then watch from now; raise "
                "watch.keep_bytes to keep more",
                earliest,
            )

    def _effects_of(self, entry: Entry, work_done: _WorkDone) -> EntryEffects:
        encoded, index, _ = entry
        # Outcomes are trimmed with the log. Without its outcome, a refused write would look like one that
        # took effect.
        self._check_kept(index)
        work_done.work_bytes += _EFFECTS_OVERHEAD
        decoded = self._decoded.get(index)
        if decoded is None:
            command = command_of(index, encoded)
            if not command:
                return EntryEffects()
            work_done.work_bytes += len(command)
            decoded = self._keep(index, self._decode(index, command), len(command))
        work_done.effects_bytes += decoded.size_bytes
        return decoded.effects

    def _decode(self, index: int, command: bytes) -> EntryEffects:
        reader: StoreReader
        with self._core.store.snapshot() as reader:
            state = self._core.state
            return effects(command, state.outcome(index, reader), partial(state.find_keys, reader=reader))

    def _keep(self, index: int, found: EntryEffects, command_bytes: int) -> _Decoded:
        """Cache an entry's decoded effects, because every watcher wants them next. The cache evicts the oldest."""
        decoded = _Decoded(found, command_bytes + decoding_overhead_bytes(found.readings) + _EFFECTS_OVERHEAD)
        self._decoded.put_even_if_oversized(index, decoded, decoded.size_bytes)
        return decoded

    def _on_applied(self, applied: Applied) -> None:
        if self.count and applied.command is not None:
            with self._core.store.snapshot() as reader:
                find_keys = partial(self._core.state.find_keys, reader=reader)
                found = effects(applied.command, applied.outcome, find_keys)
            self._keep(applied.index, found, applied.command.ByteSize())
        if self._waiting or self._waking:
            self._wake_all()

    def _wake_all(self) -> None:
        """Wake the waiting watchers in the order of their arrival, a few per event-loop iteration."""
        if self._waking:
            self._is_due_again = True
            return
        self._waking = [future for future in self._waiting if not future.done()]
        self._wake_some()

    def _wake_some(self) -> None:
        woken = self._waking[:WAKES_PER_ITERATION]
        self._waking = self._waking[WAKES_PER_ITERATION:]
        for future in woken:
            if not future.done():
                future.set_result(None)
        if self._waking:
            asyncio.get_running_loop().call_soon(self._wake_some)
        elif self._is_due_again:
            self._is_due_again = False
            self._wake_all()
