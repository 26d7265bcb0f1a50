"""Computes missing summaries of blocks in the background: see tsdb/compaction/summary_backfill.py.

Invariant: a step never writes at the same time as a checkpoint or a compaction, which both go first. The store gets no
summary before it holds feature level 16, because an earlier version would change its blocks and leave the summaries.
A search begins at the start, after a snapshot and after checkpoints, never because of the time. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from appliance import features
from appliance.node.parts import NodeParts
from appliance.node.scheduler import Event
from appliance.node.space.quota import Space
from appliance.node.upkeep.compaction import commit_and_measure
from appliance.state.checkpoint import stored_feature_level
from appliance.storage.store import StoreReader
from appliance.times.nanoseconds import HOUR_NS
from appliance.tsdb.compaction.summary_backfill import BackfillPosition, BackfillStep, discard_all

SEARCH_PAUSE_NS: Final = HOUR_NS
"""The least time between two searches after checkpoints. These seldom leave a hole, and a search visits each series."""


class SummaryBackfill:
    def __init__(
        self,
        node: NodeParts,
        space: Space,
        *,
        on_written: Callable[[int], None],
        request_checkpoint: Callable[[], None],
    ) -> None:
        """Begin with a search of the node's store. on_written: called with the size of the store."""
        self._node = node
        self._space = space
        self._on_written = on_written
        self._request_checkpoint = request_checkpoint
        self._position: BackfillPosition | None = BackfillPosition()
        """The position at which the search goes on. None between two searches."""

        self._must_discard = False
        self._searched_ns = 0
        self._generation = object()
        """Identity of the present store. A snapshot replaces it, so that late results of threads are ignored."""

        self.is_busy = False
        """True while another thread computes or writes a step."""

        self.due_ns: int | None = None
        """The end of the pause after the last step that wrote."""

    def checkpointed(self) -> None:
        if self._position is None and self._node.clock.monotonic_ns() >= self._searched_ns + SEARCH_PAUSE_NS:
            self._position = BackfillPosition()

    def installed(self) -> None:
        """Abandon the running step, and search the store that a snapshot has brought."""
        self._generation = object()
        self.is_busy = False
        self._must_discard = False
        self._position = BackfillPosition()

    def rebuild(self) -> None:
        """Delete all summaries and compute them again, because one is wrong."""
        self._must_discard = True
        self._node.scheduler.emit(Event.STORAGE)

    def advance(self) -> None:
        """Start the next step, if one is due. Not while a checkpoint or a compaction runs."""
        node = self._node
        if self.is_busy:
            return
        if self._must_discard:
            self._must_discard = False
            self._begin(discard_all)
        elif self._position is not None and self._may_add():
            self._begin(partial(node.state.summarize_some, position=self._position))

    def _may_add(self) -> bool:
        # What is derived must not displace readings, or fill a disk.
        has_space = not (self._space.is_tight or self._space.is_replacing_oldest or self._space.refusal())
        is_rested = self.due_ns is None or self._node.clock.monotonic_ns() >= self.due_ns
        return self._node.state.feature_level >= features.V0_6 and has_space and is_rested

    def _begin(self, compute: Callable[[StoreReader], BackfillStep]) -> None:
        self.is_busy = True
        self._node.workers.read(
            partial(_compute, compute, self._node.store.snapshot()),
            partial(self._computed, self._generation, self._node.clock.monotonic_ns()),
        )

    def _computed(self, generation: object, began_ns: int, result: tuple[BackfillStep, bool]) -> None:
        if generation is not self._generation:
            return
        step, holds_level = result
        receiver = self._node.receiver
        if step.changes is None:
            self._end_step(step.following)
        elif receiver.is_receiving or receiver.is_finishing:
            # The store is about to be replaced.
            self._must_discard |= bool(step.changes.delete_prefixes)
            self._end_step(self._position)
        elif step.changes.puts and not holds_level:
            self._request_checkpoint()
            self._end_step(self._position)
        else:
            self._node.workers.write(
                "store",
                partial(commit_and_measure, self._node.store, step.changes),
                partial(self._written, generation, began_ns, step),
            )

    def _written(self, generation: object, began_ns: int, step: BackfillStep, store_bytes: int) -> None:
        if generation is self._generation:
            # A pause as long as the step leaves half of the disk's time to the log and to queries.
            now_ns = self._node.clock.monotonic_ns()
            self.due_ns = now_ns + (now_ns - began_ns)
            self._on_written(store_bytes)
            self._end_step(step.following)

    def _end_step(self, following: BackfillPosition | None) -> None:
        self.is_busy = False
        self._position = following
        self._searched_ns = self._node.clock.monotonic_ns()
        self._node.scheduler.emit(Event.STORAGE)


def _compute(
    compute: Callable[[StoreReader], BackfillStep], reader: StoreReader
) -> tuple[BackfillStep, bool]:
    """Return a step, and whether the store may have summaries. reader: opened on the loop, and closed here."""
    with reader:
        return compute(reader), stored_feature_level(reader) >= features.V0_6
