"""Lets a change of the policies free a nearly full store at once.

Otherwise the leader searches for old readings by its timer, and their space waits for a regular checkpoint, which
spares the SD card. Every node notes the change, because each frees its own store, and any may lead next.
Loop thread only.
"""

from __future__ import annotations

from typing import Final

from appliance.replication.parts import NodeParts
from appliance.replication.scheduler import Event
from appliance.replication.space.share import is_nearly_full
from appliance.replication.upkeep.housekeeping import Housekeeping
from appliance.state import Applied
from appliance.times.nanoseconds import SECOND_NS

POLICY_CHANGES: Final = frozenset({"set_policy", "delete_policy", "confirm_time"})
"""The operations after which more readings may be too old."""

ACTIVE_INTERVALS: Final = 6
"""How long it lasts, in intervals of retention: an hour, since a large store is rolled up before it is dropped."""

DROPS_END_NS: Final = SECOND_NS
"""The pause that ends a run of drops. Those of 10,000 series take 300 entries, which should share one checkpoint."""


class EagerReclaim:
    def __init__(self, node: NodeParts, housekeeping: Housekeeping) -> None:
        self._node = node
        self._housekeeping = housekeeping
        self.ends_ns = 0
        self._drop_index = 0
        self._checkpoint_ns: int | None = None
        self._job = node.scheduler.add(self._step)

    @property
    def is_active(self) -> bool:
        return self._node.clock.monotonic_ns() < self.ends_ns

    @property
    def is_urgent(self) -> bool:
        """Whether the leader should hurry: also without a change, if writes are refused until it drops."""
        house = self._housekeeping
        return self.is_active or (bool(house.no_room) and not house.space.measured.drops_oldest)

    @property
    def is_freeing(self) -> bool:
        """Whether the sizes of store and series still count readings that the change has dropped."""
        checkpoints = self._housekeeping.checkpoints
        return checkpoints.holds_deleted_readings and checkpoints.deleted_readings_index == self._drop_index

    def begin(self) -> None:
        self.ends_ns = (
            self._node.clock.monotonic_ns() + ACTIVE_INTERVALS * self._node.options.retention_interval_ns
        )

    def applied(self, applied: Applied) -> bool:
        """Note an entry's changes of policies and its drops. Return whether it begins an eager reclaim."""
        if applied.has_only_writes:
            return False
        now_ns = self._node.clock.monotonic_ns()
        kinds = {operation.WhichOneof("kind") for operation in applied.operations}
        begins = not POLICY_CHANGES.isdisjoint(kinds) and self._is_space_short()
        if begins:
            self.begin()
        if "drop_readings" in kinds and self.is_active:
            self._drop_index = applied.index
            self._checkpoint_ns = now_ns + DROPS_END_NS
            self._job.wake()
        return begins

    def _is_space_short(self) -> bool:
        house = self._housekeeping
        peers = house.members_with_space
        return is_nearly_full(house.space) or any(map(peers.is_nearly_full, self._node.members))

    def _step(self) -> None:
        if self._checkpoint_ns is None:
            return
        if self._node.clock.monotonic_ns() < self._checkpoint_ns:
            self._job.wake_at(self._checkpoint_ns)
            return
        self._checkpoint_ns = None
        checkpoints = self._housekeeping.checkpoints
        if checkpoints.deleted_readings_index > checkpoints.latest.index:
            checkpoints.request(lambda _: None)
        if self._housekeeping.space.measured.drops_oldest:
            # Each further checkpoint could cause an eviction, and that the next checkpoint.
            self.ends_ns = 0
            self._node.scheduler.emit(Event.SPACE)
