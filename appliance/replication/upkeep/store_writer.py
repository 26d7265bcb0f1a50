"""The one writer of a node's store. It runs the steps of checkpoints, compactions and the backfill of summaries.

A step computes a transaction from the store in the pool, and then commits it. Invariant: one step runs at a time, so
a transaction is written to the store that it was computed from. A snapshot abandons the running step. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, TypeVar

from msgspec import Struct

from appliance.replication.parts import NodeParts
from appliance.replication.scheduler import Event
from appliance.storage.store import Store, StoreBatch
from appliance.times.nanoseconds import SECOND_NS

Result = TypeVar("Result")

RECENT_NS: Final = 60 * SECOND_NS
"""The time for which a slow computation or commit says something about the disk."""


class Transaction(NamedTuple):
    """Changes of the store, and what the loop does once they are on disk."""

    changes: StoreBatch
    on_written: Callable[[], None]


class _Step(Struct):
    progress_ns: int
    """When the step began, or its transaction was given to the committer."""

    pending: Transaction | None = None
    """The transaction, from the end of its computation until the committer gets it."""


class StoreWriter:
    def __init__(self, node: NodeParts) -> None:
        self._node = node
        self._step: _Step | None = None
        self._slow: list[tuple[int, int]] = []
        """The end and the duration of each recent computation or commit that took over a second."""

        self.store_bytes = node.store.size_bytes()
        """Size of the store after the last transaction."""

    @property
    def is_busy(self) -> bool:
        return self._step is not None

    @property
    def busy_since_ns(self) -> int | None:
        """The monotonic time at which the running computation or commit began. None if no step runs."""
        return None if self._step is None else self._step.progress_ns

    def slowest_ns(self) -> int:
        """Return the longest duration of the running computation or commit, and of the recent slow ones."""
        now_ns = self._node.clock.monotonic_ns()
        running_ns = 0 if self._step is None else now_ns - self._step.progress_ns
        return max([running_ns, *(took_ns for _, took_ns in self._recent_slow(now_ns))])

    def _recent_slow(self, now_ns: int) -> list[tuple[int, int]]:
        return [(ended_ns, took_ns) for ended_ns, took_ns in self._slow if now_ns - ended_ns < RECENT_NS]

    def _note_progress(self, step: _Step) -> None:
        now_ns = self._node.clock.monotonic_ns()
        if now_ns - step.progress_ns > SECOND_NS:
            self._slow = [*self._recent_slow(now_ns), (now_ns, now_ns - step.progress_ns)]
        step.progress_ns = now_ns

    def begin(self, compute: Callable[[], Result], plan: Callable[[Result], Transaction | None]) -> None:
        """Run `compute` in the pool, then `plan` with its result on the loop, and write what that returns."""
        assert self._step is None, "two writers of the store"
        self._step = _Step(self._node.clock.monotonic_ns())
        self._node.workers.read(partial(_attempt, compute), partial(self._computed, self._step, plan))

    def advance(self) -> None:
        """Give the running step's transaction to the committer, if it is computed. Not while a store is installed."""
        step = self._step
        if step is None or step.pending is None:
            return
        assert not self._node.snapshots.receiver.is_finishing, "the store is about to be replaced"
        changes, on_written = step.pending
        step.pending = None
        self._note_progress(step)
        self._node.workers.write(
            "store", partial(_commit, self._node.store, changes), partial(self._written, step, on_written)
        )

    def installed(self) -> None:
        """Abandon the running step, because a snapshot replaced store and state. Its callbacks are not called."""
        self._step = None
        self.store_bytes = self._node.store.size_bytes()

    def _computed(
        self, step: _Step, plan: Callable[[Result], Transaction | None], result: Result | Exception
    ) -> None:
        if step is not self._step:
            return
        if isinstance(result, Exception):
            raise result
        step.pending = plan(result)
        if step.pending is None:
            self._step = None
        self._node.scheduler.emit(Event.STORAGE)

    def _written(self, step: _Step, on_written: Callable[[], None], store_bytes: int) -> None:
        if step is not self._step:
            return
        self._note_progress(step)
        self._step = None
        self.store_bytes = store_bytes
        on_written()
        self._node.scheduler.emit(Event.STORAGE)


def _attempt(compute: Callable[[], Result]) -> Result | Exception:
    """Return the result or the error. An abandoned step may find its store closed, which must not end the node."""
    try:
        return compute()
    except Exception as error:  # noqa: BLE001 - the loop raises it, unless the step was abandoned
        return error


def _commit(store: Store, changes: StoreBatch) -> int:
    """Write a transaction and return the size of the store. The store's writer thread."""
    store.commit(changes)
    return store.size_bytes()
