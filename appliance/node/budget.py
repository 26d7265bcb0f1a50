"""The budget of one request: its time, its memory, and limits on what it may count, such as rows.

Invariant: a request is charged before it does the work, so a refusal costs little. A budget is for the input of
clients only. It never applies to committed entries, and no write is dropped because of the time that it took.

    with Budget(memory=pool, time_s=60) as budget:
        budget.charge(ROWS, count)           # raises OverBudget
        await budget.in_thread(compute)      # `compute` calls budget.check() as it goes

A budget is created and closed on the loop. `charge`, `check` and reservations may be used by one thread at a time.
Long work on the loop itself yields through `yielding.py`.
"""

from __future__ import annotations

import asyncio
import threading
import time
import traceback
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping
from functools import partial
from typing import Any, Final, Self, TypeVar

from msgspec import Struct

from appliance.errors import NotApplied, Overloaded
from appliance.limits import KIB, MIB
from appliance.node.yielding import wait_for_loop
from appliance.times.time_slice import begin_slice
from appliance.util.units import format_mib

Result = TypeVar("Result")
Item = TypeVar("Item")

UNPOOLED_BYTES: Final = 256 * KIB
"""The memory that each request may use outside the pool, so that large requests never keep small ones out."""

FREED_BYTES_MAX: Final = 8 * MIB
"""The most freed memory that a pool leaves to the C library, which reuses it only for the same thread."""

THREAD_SLICE_NS: Final = 5_000_000
"""How long a thread computes before it lets the loop run. Shorter slices favour writes, longer ones the query."""


class OverBudget(NotApplied):
    """The request needs more than one request may have. It would fail again."""


class RequestEnded(NotApplied):
    """The client has left, so the work for it stops."""


class Limit(Struct, frozen=True, eq=False):
    """A limit on something that a request counts, and the message for a request that exceeds it."""

    count_max: int
    refusal: str


class MemoryPool:
    """The memory that the requests of one kind share."""

    def __init__(self, size_bytes: int, users: str, trim: Callable[[], None] = lambda: None) -> None:
        """Create a pool. `users` names its requests in a refusal, as in "queries".

        `trim` returns free memory to the system.
        """
        self._trim = trim
        self._peak_bytes = 0
        """The most memory in use since the last trim."""

        self.size_bytes = size_bytes
        self.used_bytes = 0
        self._users = users
        self._lock = threading.Lock()

    def change(self, own_bytes: int, wanted_bytes: int) -> None:
        """Resize one request's share of the pool from `own_bytes` to `wanted_bytes`.

        Raises OverBudget if it can never fit, and Overloaded if it does not fit now.
        """
        if wanted_bytes > self.size_bytes:
            raise OverBudget(
                f"the request needs more than {format_mib(self.size_bytes)} of memory; ask for less at once"
            )
        with self._lock:
            if self.used_bytes - own_bytes + wanted_bytes > self.size_bytes:
                raise Overloaded(
                    f"other {self._users} on this node use the {format_mib(self.size_bytes)} that they share; "
                    "try again, or another node"
                )
            self.used_bytes += wanted_bytes - own_bytes
            self._peak_bytes = max(self._peak_bytes, self.used_bytes)

    def run(self, work: Callable[[], Result]) -> Result:
        """Run `work`. Before and after, return free memory to the system if much was released. Not on the loop."""
        self._trim_if_due()
        try:
            return work()
        except NotApplied as error:
            # The frames hold what `work` has given back.
            traceback.clear_frames(error.__traceback__)
            raise
        finally:
            self._trim_if_due()

    def _trim_if_due(self) -> None:
        if self._peak_bytes - self.used_bytes > FREED_BYTES_MAX:
            self._peak_bytes = self.used_bytes
            self._trim()


class Budget:
    """The budget of one request. Leaving its context ends the request's work and frees its memory."""

    def __init__(self, *, memory: MemoryPool | None = None, time_s: float | None = None) -> None:
        """Begin a request. A write has no `time_s`."""
        self._memory = memory
        self._time_s = time_s
        self._deadline = None if time_s is None else time.monotonic() + time_s
        self._timeout: asyncio.Timeout | None = None
        """The timer of `run`, until the client disconnects."""

        self._counts: Counter[Limit] = Counter()
        self._reserved_bytes = 0
        self._pooled_bytes = 0
        self._is_ended = False
        self._is_slice_over = begin_slice(THREAD_SLICE_NS)
        self._loop_of_thread: asyncio.AbstractEventLoop | None = None
        """Set while the request works in another thread."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._is_ended = True
        self.reserve(-self._reserved_bytes)

    def charge(self, limit: Limit, count: int) -> None:
        """Add `count` to the request's total for a limit, before that work is done. Raises OverBudget, RequestEnded."""
        self.check()
        self._counts[limit] += count
        if self._counts[limit] > limit.count_max:
            raise OverBudget(limit.refusal)

    def charged(self, limit: Limit) -> int:
        return self._counts[limit]

    def extend(self, seconds: float) -> None:
        """Give time back for progress. No more than the whole time remains, so a stall ends as soon as at the start."""
        if self._timeout and self._time_s and self._deadline and not self._timeout.expired():
            remaining_s = min(self._deadline + seconds - time.monotonic(), self._time_s)
            self._deadline = time.monotonic() + remaining_s
            self._timeout.reschedule(asyncio.get_running_loop().time() + remaining_s)

    def prolong_to(self, time_s: float) -> None:
        """Raise the request's whole time to `time_s`, if it has less. Call it from the request's thread."""
        if self._deadline is None or self._time_s is None or time_s <= self._time_s:
            return
        self._deadline += time_s - self._time_s
        self._time_s = time_s
        if self._loop_of_thread is not None:
            # That moves the timer of `run` to the new deadline.
            self._loop_of_thread.call_soon_threadsafe(self.extend, 0)

    def reserve(self, size_bytes: int) -> None:
        """Reserve memory until the request ends; a negative size gives it back. Raises OverBudget, Overloaded."""
        pooled_bytes = max(0, self._reserved_bytes + size_bytes - UNPOOLED_BYTES)
        if self._memory is not None and pooled_bytes != self._pooled_bytes:
            self._memory.change(self._pooled_bytes, pooled_bytes)
            self._pooled_bytes = pooled_bytes
        self._reserved_bytes = max(0, self._reserved_bytes + size_bytes)

    def reservation(self) -> Reservation:
        """Return an empty memory reservation, whose context releases all that was added to it."""
        return Reservation(self)

    def check(self) -> None:
        """Raise RequestEnded if the client has left, and OverBudget if the time is up.

        In another thread, it also waits for one event-loop iteration after each time slice.
        """
        if self._loop_of_thread is not None and self._is_slice_over():
            wait_for_loop(self._loop_of_thread)
            self._is_slice_over = begin_slice(THREAD_SLICE_NS)
        if self._is_ended:
            raise RequestEnded("the client has left")
        if self._deadline is not None and time.monotonic() > self._deadline:
            raise self._too_late()

    def checked(self, items: Iterable[Item]) -> Iterator[Item]:
        """Yield the items, and `check` before each."""
        for item in items:
            self.check()
            yield item

    async def in_thread(self, work: Callable[[], Result]) -> Result:
        """Run `work` in another thread. If the caller is cancelled, end the request and wait until `work` has noticed.

        So a request that seems over uses no CPU and no memory any more.
        """
        self._loop_of_thread = asyncio.get_running_loop()
        self._is_slice_over = begin_slice(THREAD_SLICE_NS)
        job = work if self._memory is None else partial(self._memory.run, work)
        running = self._loop_of_thread.run_in_executor(None, job)
        try:
            return await asyncio.shield(running)
        except asyncio.CancelledError:
            self._is_ended = True
            await asyncio.gather(running, return_exceptions=True)
            raise
        finally:
            # An exception refers to this frame. Without this line, the cycle would keep the memory of `work`.
            del running
            self._loop_of_thread = None

    async def run(
        self, work: Coroutine[Any, Any, Result], receive: Callable[[], Awaitable[Mapping[str, Any]]]
    ) -> Result:
        """Await `work`, and cancel it if the time is up (OverBudget) or the HTTP client disconnects (RequestEnded).

        `receive` is that of an ASGI request whose body is not needed any more.
        """
        try:
            async with asyncio.timeout(self._remaining_s()) as timeout:
                self._timeout = timeout
                watching = asyncio.create_task(self._expire_at_disconnect(receive, timeout))
                try:
                    return await work
                finally:
                    self._timeout = None
                    has_left = watching.done()
                    watching.cancel()
        except TimeoutError:
            if not timeout.expired():
                raise
            raise RequestEnded("the client has left") if has_left else self._too_late() from None

    async def _expire_at_disconnect(
        self, receive: Callable[[], Awaitable[Mapping[str, Any]]], timeout: asyncio.Timeout
    ) -> None:
        while (await receive())["type"] != "http.disconnect":
            pass
        self._timeout = None
        if not timeout.expired():
            timeout.reschedule(0)

    def _remaining_s(self) -> float | None:
        return None if self._deadline is None else self._deadline - time.monotonic()

    def _too_late(self) -> OverBudget:
        return OverBudget(f"the request took more than {self._time_s:g} s; ask for less at once")


class Reservation:
    """The memory for one step of a request. Leaving its context gives it back."""

    def __init__(self, budget: Budget) -> None:
        self._budget = budget
        self._size_bytes = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._budget.reserve(-self._size_bytes)
        self._size_bytes = 0

    def add(self, size_bytes: int) -> None:
        """Reserve more. Raises OverBudget, Overloaded."""
        self._budget.reserve(size_bytes)
        self._size_bytes += size_bytes
