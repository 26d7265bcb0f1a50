"""The threads that compute queries. The query that has run least goes first: a multilevel feedback queue.

Nothing tells the cost of a query before it runs. So each begins at the highest level, and sinks as it uses time. At
each `check`, it gives its slot to a waiting query of a higher level, and its thread sleeps until a slot is free again.

Invariant: at most SLOTS queries compute at once, and each waits for the event loop after every SLICE_NS. So they slow
only the start of a long event-loop iteration. Within a level the older query goes first, so long ones end one after
the other, and do not all hold their memory. Any thread.
"""

from __future__ import annotations

import threading
import time
from bisect import bisect_right
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from itertools import count
from typing import Final, TypeVar

from appliance.times.nanoseconds import MILLISECOND_NS

Result = TypeVar("Result")

SLOTS: Final = 2

SLICE_NS: Final = 20 * MILLISECOND_NS
"""How long a query computes before it waits for the loop. A small one ends sooner, and so never waits."""

LEVELS_NS: Final = tuple(10 * MILLISECOND_NS << level for level in range(8))
"""The running times at which a query sinks by a level, from beyond a lookup to beyond a chart on a Pi.

Each is twice the one before, so a query waits only for those that have run less than twice as long.
"""


class QueryPool:
    def __init__(
        self,
        threads: Executor,
        wait_for_loop: Callable[[], None],
        monotonic_ns: Callable[[], int] = time.monotonic_ns,
    ) -> None:
        """Schedule queries on `threads`, which needs a thread for each query that may be open."""
        self.threads = threads
        self.monotonic_ns = monotonic_ns
        self._wait_for_loop = wait_for_loop
        self._is_stopping = False
        self._numbers = count()
        self._lock = threading.Condition()
        self._free_count = SLOTS
        self._waiting: dict[QueryTask, Callable[[], object]] = {}
        """The queries that want a slot, each with the function that lets it go on."""

    def new_task(self) -> QueryTask:
        return QueryTask(self, next(self._numbers))

    def stop(self) -> None:
        """Finish the submitted work, then end the threads."""
        self._is_stopping = True
        with self._lock:
            self._lock.wait_for(lambda: self._free_count == SLOTS)
        self.threads.shutdown()

    def acquire(self, task: QueryTask, resume: Callable[[], object]) -> None:
        """Call `resume` when the task has a slot: now, or on the thread that releases one."""
        with self._lock:
            if not self._free_count:
                self._waiting[task] = resume
                return
            self._free_count -= 1
        resume()

    def release(self) -> None:
        with self._lock:
            if not self._waiting:
                self._free_count += 1
                self._lock.notify()
                return
            resume = self._waiting.pop(min(self._waiting, key=QueryTask.priority))
        resume()

    def yield_to_loop(self) -> None:
        # The loop's own thread is blocked in `stop`.
        if not self._is_stopping:
            self._wait_for_loop()

    def give_way(self, task: QueryTask) -> None:
        """Pass a running task's slot on if a waiting one goes first, and block until it has a slot again."""
        with self._lock:
            first = min(self._waiting, key=QueryTask.priority, default=task)
            if first.priority() >= task.priority():
                return
            resume = self._waiting.pop(first)
            has_slot = threading.Event()
            self._waiting[task] = has_slot.set
        resume()
        has_slot.wait()


class QueryTask:
    """One query's place in the pool. It runs one piece of work at a time."""

    def __init__(self, pool: QueryPool, number: int) -> None:
        self._pool = pool
        self._number = number
        self._is_large = False
        self._is_ending = False
        self._used_ns = 0
        """The time for which it has had a slot. Waiting for the disk counts, because that holds the slot too."""

        self._since_ns = 0
        self._yield_at_ns = SLICE_NS
        """The value of `_used_ns` at which it next waits for the loop."""

    def priority(self) -> tuple[int, int]:
        """Return the key by which tasks are sorted. The least goes first."""
        level = 0 if self._is_ending else bisect_right(LEVELS_NS, self._used_ns)
        # Large ones skip the middle levels, in each of which all of them would grow side by side.
        return len(LEVELS_NS) if level and self._is_large else level, self._number

    def submit(self, work: Callable[[], Result]) -> Future[Result]:
        """Run `work` in a thread when it is this task's turn. Work that takes long must call `check`."""
        future: Future[Result] = Future()
        self._pool.acquire(self, partial(self._pool.threads.submit, self._run, work, future))
        return future

    def check(self) -> None:
        """Let the loop, and queries that have run less, go first. Only the submitted work calls it."""
        self._count_time()
        if self._used_ns >= self._yield_at_ns:
            self._yield_at_ns = self._used_ns + SLICE_NS
            self._pool.yield_to_loop()
        self._pool.give_way(self)
        self._since_ns = self._pool.monotonic_ns()

    def begin_next(self) -> None:
        """Return to the highest level, in a task that answers a bounded number of short queries in a row."""
        self._count_time()
        self._since_ns = self._pool.monotonic_ns()
        self._yield_at_ns -= self._used_ns
        self._used_ns = 0

    def mark_large(self) -> None:
        """Note that the query has begun to collect what may become tens of megabytes."""
        self._is_large = True

    def end_soon(self) -> None:
        """Move the task of an abandoned query to the highest level, so that it soon frees what it holds."""
        self._is_ending = True

    def _count_time(self) -> None:
        self._used_ns += self._pool.monotonic_ns() - self._since_ns

    def _run(self, work: Callable[[], Result], future: Future[Result]) -> None:
        self._since_ns = self._pool.monotonic_ns()
        if not future.set_running_or_notify_cancel():
            self._pool.release()
            return
        try:
            try:
                result = work()
            finally:
                # Before the caller learns of the end, since it may submit the next work at once.
                self._count_time()
                self._pool.release()
        except BaseException as error:  # noqa: BLE001 - the future's owner gets it
            future.set_exception(error)
            # The error refers to this frame. That cycle would keep the memory of the work.
            del future, work
        else:
            future.set_result(result)
