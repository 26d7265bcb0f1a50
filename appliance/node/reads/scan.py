"""Long reads: their items are computed in the thread pool, one batch at a time, at the pace of the reader.

Invariant: the iterator is used by one thread at a time, and closed once, whether it was read to its end or not: it
holds a read transaction, which keeps freed pages from being used again. When a caller leaves, the thread that
computes for it ends soon, and no other thread waits for that. Created and read on the loop thread.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from typing import Generic, Protocol, Self, TypeVar

from appliance.errors import Overloaded
from appliance.model import Position
from appliance.node.query_pool import QueryTask
from appliance.node.workers import Result, ThreadWorkers
from appliance.node.yielding import maybe_yield
from appliance.storage.store import StoreReader

Item = TypeVar("Item")

SCAN_WAIT_S = 2.0
"""How long a read waits for capacity before it is refused, so that a burst of short scans only queues."""


class Capturing(Protocol):
    """The data of a read, as it was when the read began. Capture all of it, or close it."""

    def capture_some(self) -> bool:
        """Take the next step. Return whether everything has been captured."""

    def close(self) -> None: ...


async def capture(capturing: Capturing) -> None:
    """Complete a capture, yielding between its steps. Close it if the caller is cancelled."""
    try:
        while not capturing.capture_some():
            await maybe_yield()
    except BaseException:
        capturing.close()
        raise


class Reservation:
    """One read's share of a ScanCapacity. Leaving its context gives it back; doing so twice is harmless."""

    def __init__(self, capacity: ScanCapacity, count: int) -> None:
        self._capacity = capacity
        self._count = count

    def keep(self, count: int) -> None:
        """Shrink the reservation to at most `count`, and release the rest."""
        if count < self._count:
            self._capacity.give_back(self._count - count)
            self._count = count

    def give_back(self) -> None:
        self.keep(0)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.give_back()


class ScanCapacity:
    """A limit on concurrent reads: a number of queries, or of series.

    Shares are given in the order of the requests.
    """

    def __init__(self, size: int, holders: str) -> None:
        """Set a limit of this size. `holders` names its users in the message of a refusal."""
        self._size = size
        self._free = size
        self._holders = holders
        self._queue_lock = asyncio.Lock()
        self._has_more = asyncio.Event()

    @property
    def taken_count(self) -> int:
        return self._size - self._free

    async def take(self, count: int = 1) -> Reservation:
        """Wait until `count` units (at most the size) are free, and reserve them.

        Raises Overloaded after SCAN_WAIT_S.
        """
        if count:
            try:
                async with asyncio.timeout(SCAN_WAIT_S), self._queue_lock:
                    while self._free < count:
                        self._has_more.clear()
                        await self._has_more.wait()
                    self._free -= count
            except TimeoutError as error:
                raise Overloaded(
                    f"{self._holders} on this node or wait for their clients, and none ended within "
                    f"{SCAN_WAIT_S:g} s: retry, ask another node, and end those that nobody reads any more"
                ) from error
        return Reservation(self, count)

    def give_back(self, count: int) -> None:
        """Release reserved capacity. Only a reservation calls this."""
        self._free += count
        self._has_more.set()


class RunningScan(Generic[Item]):
    def __init__(
        self,
        items: Iterator[Item],
        reader: StoreReader,
        workers: ThreadWorkers,
        *,
        position: Position,
        at_once: int,
        task: QueryTask | None = None,
        size_of: Callable[[Item], int] = lambda _: 1,
        abandon: Callable[[], None] = lambda: None,
        on_close: Callable[[], None] = lambda: None,
    ) -> None:
        """Wrap an iterator that the thread pool advances in batches, and own the read transaction behind it.

        No item is None, and all show the state at `position`. at_once: a batch ends with the item that brings its size
        to this. abandon: makes `items` end soon, while another thread computes one. on_close: called once, on the loop.
        task: its place among the queries. Without one, it is the node's own work, which waits for no query.
        """
        self.position = position
        self.is_closed = False
        self._is_read = False
        self._items = items
        self._reader = reader
        self._task = task
        self._workers = workers
        self._at_once = at_once
        self._size_of = size_of
        self._abandon = abandon
        self._on_close = on_close
        self._batch: asyncio.Task[list[Item]] | None = None
        """The batch that is being computed. It continues when its caller leaves, and then sees that it can end."""

        self._closing: asyncio.Task[None] | None = None
        self._lock = threading.Lock()
        """Held while items are computed or closed. A thread waits for it only if the loop ends around a task that
        waits for a thread."""

    def __aiter__(self) -> AsyncIterator[Sequence[Item]]:
        return self._batches()

    async def aclose(self) -> None:
        """Close the scan, and wait until its reader is closed. That happens even if the caller stops waiting."""
        if not self.is_closed:
            self.is_closed = True
            self._abandon()
            if self._task is not None:
                self._task.end_soon()
            if self._is_read:
                self._on_close()
            else:
                self._closing = asyncio.create_task(self._close())
        if self._closing is not None:
            await asyncio.shield(self._closing)

    async def _close(self) -> None:
        """Wait on the loop for the running batch, then close the reader in the pool. So no thread blocks on another."""
        try:
            if self._batch is not None:
                await asyncio.wait([self._batch])
            if not self._is_read:
                await self._in_thread(self._close_in_thread)
        finally:
            self._on_close()

    async def _batches(self) -> AsyncIterator[Sequence[Item]]:
        while not self._is_read and not self.is_closed:
            self._batch = asyncio.create_task(self._in_thread(self._next_batch))
            if batch := await asyncio.shield(self._batch):
                yield batch

    async def _in_thread(self, work: Callable[[], Result]) -> Result:
        if self._task is None:
            return await self._workers.in_upkeep(work)
        return await self._workers.in_pool(work, self._task)

    def _next_batch(self) -> list[Item]:
        """Return the next batch.

        The last one also closes the reader, so that a short read uses the pool only once.
        """
        with self._lock:
            batch: list[Item] = []
            size = 0
            while not self.is_closed and (item := next(self._items, None)) is not None:
                batch.append(item)
                size += self._size_of(item)
                if size >= self._at_once:
                    return batch
            self._close_now()
            return batch

    def _close_in_thread(self) -> None:
        with self._lock:
            self._close_now()

    def _close_now(self) -> None:
        if self._is_read:
            return
        close: Callable[[], None] = getattr(self._items, "close", lambda: None)
        close()
        # An iterator that was never started does not close its reader.
        self._reader.close()
        self._is_read = True
