"""A leader whose store holds writes without progress gives way to a follower with a quicker store (H56).

Invariant: it leads until such a follower has taken over. So a cluster whose stores are equally slow keeps its leader,
and its reads. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from appliance.consensus.replica import Replica
from raftberry.internal.v1 import peer_pb2

GAIN: Final = 2
"""How many times quicker a successor's store must be. Equal disks differ from one transaction to the next."""


class SlowStore:
    def __init__(
        self, replica: Replica, stalled_ns: Callable[[], int], slowest_step_ns: Callable[[], int]
    ) -> None:
        """Judge this node's store by two times.

        stalled_ns: for how long it has held writes without progress. slowest_step_ns: its longest recent time without
        progress, whether it held writes or not.
        """
        self._replica = replica
        self._stalled_ns = stalled_ns
        self._slowest_step_ns = slowest_step_ns
        self._request_count = 0
        self._due_ns = 0

    def is_stalled(self) -> bool:
        """Return whether another voter should lead. A transaction of the store gets twice the time of the journal's."""
        return (
            not self._replica.is_alone and self._stalled_ns() > 2 * self._replica.options.leader_fallback_ns
        )

    def ask_for_successor(self) -> None:
        """Ask the next of the followers that have the whole log to take over, unless one was asked just now."""
        replica = self._replica
        candidates = replica.up_to_date()
        if not candidates or replica.now_ns() < self._due_ns:
            return
        # The pause grows, so that a stall of all nodes does not fill the node's log.
        self._due_ns = replica.now_ns() + max(replica.options.leader_fallback_ns, self._stalled_ns() // 4)
        self._request_count += 1
        successor = sorted(candidates)[self._request_count % len(candidates)]
        frame = replica.frame(replica.log.term)
        frame.timeout_now.store_stalled_nano = self._stalled_ns()
        if replica.send(successor, frame):
            replica.record("asked_to_take_over", replica.log.last_index, successor, reason="store_stalled")

    def may_take_over(self, request: peer_pb2.TimeoutNow) -> bool:
        if self.is_stalled():
            return False
        return not request.store_stalled_nano or GAIN * self._slowest_step_ns() < request.store_stalled_nano
