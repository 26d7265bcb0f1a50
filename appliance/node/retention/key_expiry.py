"""Expiry of keys: the leader finds the keys whose ttl has passed and proposes their deletion.

Invariant: one proposal is pending at a time, and an idle cluster without a ttl writes nothing. Loop thread only.
"""

from __future__ import annotations

from appliance.node.parts import NodeParts
from appliance.state.operations import expire_keys
from raftberry.internal.v1 import command_pb2


class KeyExpiry:
    def __init__(self, node: NodeParts) -> None:
        self._node = node
        self._proposed_behind = 0
        """Last index of the log before the last proposal. The next one waits until a later entry is applied."""

    def cycle(self) -> None:
        """Propose the deletion of expired keys.

        Elapsed time advances with the entries of the log. An idle log gets an empty entry first, once a majority has
        confirmed this leader after the ttl. Otherwise the entry could count the beginning of an outage.
        """
        node = self._node
        if not node.engine.has_committed_in_term or node.writes.is_held:
            return
        if self._proposed_behind >= node.state.position.index:
            return
        due = node.state.due_expirations()
        if due:
            self._propose([expire_keys(due)])
            return
        wait_ns = node.state.next_expiry_elapsed_ns()
        if wait_ns is not None and node.writes.confirmed_idle_ns() >= wait_ns:
            self._propose([])

    def _propose(self, operations: list[command_pb2.Operation]) -> None:
        self._proposed_behind = self._node.log.last_index
        self._node.writes.propose_own(operations)
