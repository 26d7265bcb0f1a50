"""Merges of segments between checkpoints: see tsdb/compaction/compact.py.

Invariant: a checkpoint and a merge never write at the same time. After each checkpoint, merges get the next
STRIPS_PER_TURN turns, so that neither waits for ever under steady load. Merges are due after checkpoints wrote
segments, never because of the time: an idle node writes nothing. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from appliance.node.parts import NodeParts
from appliance.node.space import Space
from appliance.storage.store import Store, StoreBatch
from appliance.tsdb.compaction.compact import MergedStrip

STRIPS_PER_TURN: Final = 12
"""The number of strips merged after each checkpoint. A strip holds a quarter of a checkpoint's readings, and each
reading is merged twice."""


class Merges:
    def __init__(self, node: NodeParts, space: Space, on_written: Callable[[int], None]) -> None:
        """Merge segments of the node's store. on_written: called with the size of the store."""
        self._node = node
        self._space = space
        self._on_written = on_written
        self._strips_left = STRIPS_PER_TURN
        """Strips to merge before the next checkpoint."""

        self._may_be_due = True
        """False after a search of the store found no merge that is due."""

        self._life = object()
        """Identity of the present store and state. A snapshot that is installed replaces it."""

        self.is_busy = False
        """True while another thread works on a merge."""

        self._strip: MergedStrip | None = None

    @property
    def is_active(self) -> bool:
        """True if there is, or may be, something to merge."""
        return self.is_busy or self._strip is not None or self._may_be_due

    @property
    def has_turn(self) -> bool:
        """True if a checkpoint that is due must wait."""
        return self.is_busy or self._strip is not None or (self._may_be_due and self._strips_left > 0)

    def checkpointed(self) -> None:
        """Allow new merges, because the checkpoint may have written a segment."""
        self._may_be_due = True
        self._strips_left = STRIPS_PER_TURN

    def installed(self) -> None:
        """Abandon the running merge, because a snapshot replaced store and state."""
        self._life = object()
        self._strip = None
        self.is_busy = False
        self.checkpointed()

    def cycle(self) -> None:
        """Begin the next step. Call it only while no checkpoint is running."""
        if self.is_busy or (self._strip is None and not self._may_be_due):
            return
        self.is_busy = True
        node = self._node
        if self._strip is None:
            read = node.store.snapshot
            bytes_max = self._space.segment_bytes_max()
            node.workers.read(
                lambda: node.state.merge_some(read, bytes_max=bytes_max), partial(self._encoded, self._life)
            )
        else:
            node.workers.write(
                "store", partial(_commit, node.store, self._strip.batch), partial(self._written, self._life)
            )

    def _encoded(self, life: object, strip: MergedStrip | None) -> None:
        if life is self._life:
            self.is_busy = False
            self._strip = strip
            self._may_be_due = strip is not None
            self._node.request_wake()

    def _written(self, life: object, store_bytes: int) -> None:
        if life is self._life:
            assert self._strip is not None
            self.is_busy = False
            self._node.state.moved(self._strip)
            self._strip = None
            self._strips_left = max(self._strips_left - 1, 0)
            self._on_written(store_bytes)
            self._node.request_wake()


def _commit(store: Store, batch: StoreBatch) -> int:
    """Write a strip and return the size of the store. Committer thread."""
    store.commit(batch)
    return store.size_bytes()
