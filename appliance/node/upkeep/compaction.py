"""Compactions of segments between checkpoints: see tsdb/compaction/compact.py.

Invariant: a checkpoint and a compaction never write at the same time. After each checkpoint, up to
BATCHES_PER_CHECKPOINT batches go before the next one, so that neither starves under steady load. Compactions are due
after checkpoints and when space becomes short, never because of the time: an idle node writes nothing.
Loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from appliance.node.parts import NodeParts
from appliance.node.scheduler import Event
from appliance.node.space.quota import Space
from appliance.storage.store import Store, StoreBatch
from appliance.tsdb.compaction.tail_writer import CompactionBatch

BATCHES_PER_CHECKPOINT: Final = 12
"""The number of batches compacted after each checkpoint. A batch holds a quarter of a checkpoint's readings, and each
reading is compacted twice."""


class Compactions:
    def __init__(self, node: NodeParts, space: Space, on_written: Callable[[int], None]) -> None:
        """Compact segments of the node's store. on_written: called with the size of the store."""
        self._node = node
        self._space = space
        self._on_written = on_written
        self._batches_left = BATCHES_PER_CHECKPOINT
        """Batches to compact before the next checkpoint."""

        self._may_be_due = True
        """False after a search of the store found no compaction that is due."""

        self._was_short = False
        self._generation = object()
        """Identity of the present store and state. A snapshot replaces it, so that late results of threads are
        ignored."""

        self.is_busy = False
        """True while another thread works on a compaction."""

        self._batch: CompactionBatch | None = None

    @property
    def is_active(self) -> bool:
        """True if there is, or may be, something to compact."""
        return self.is_busy or self._batch is not None or self._may_be_due or self._has_become_short

    @property
    def _has_become_short(self) -> bool:
        """Whether space has become short since the last search, which has spared some dropped readings."""
        return not self._was_short and self._space.segment_bytes_max() is not None

    @property
    def blocks_checkpoint(self) -> bool:
        """True if a checkpoint that is due must wait."""
        return self.is_busy or self._batch is not None or (self._may_be_due and self._batches_left > 0)

    def checkpointed(self) -> None:
        """Allow new compactions, because the checkpoint may have written a segment."""
        self._may_be_due = True
        self._batches_left = BATCHES_PER_CHECKPOINT

    def installed(self) -> None:
        """Abandon the running compaction, because a snapshot replaced store and state."""
        self._generation = object()
        self._batch = None
        self.is_busy = False
        self.checkpointed()

    def advance(self) -> None:
        """Start computing the next batch in the pool, or writing the computed one. Not while a checkpoint runs."""
        if self.is_busy or not self.is_active:
            return
        self.is_busy = True
        node = self._node
        if self._batch is None:
            read = node.store.snapshot
            bytes_max = self._space.segment_bytes_max()
            self._was_short = bytes_max is not None
            node.workers.read(
                lambda: node.state.compact_some(read, bytes_max=bytes_max),
                partial(self._encoded, self._generation),
            )
        else:
            node.workers.write(
                "store",
                partial(commit_and_measure, node.store, self._batch.changes),
                partial(self._written, self._generation),
            )

    def _encoded(self, generation: object, batch: CompactionBatch | None) -> None:
        if generation is self._generation:
            self.is_busy = False
            self._batch = batch
            self._may_be_due = batch is not None
            self._node.scheduler.emit(Event.STORAGE)

    def _written(self, generation: object, store_bytes: int) -> None:
        if generation is self._generation:
            assert self._batch is not None
            self.is_busy = False
            self._node.state.moved(self._batch)
            self._batch = None
            self._batches_left = max(self._batches_left - 1, 0)
            self._on_written(store_bytes)
            self._node.scheduler.emit(Event.STORAGE)


def commit_and_measure(store: Store, batch: StoreBatch) -> int:
    """Write a batch and return the size of the store. Committer thread."""
    store.commit(batch)
    return store.size_bytes()
