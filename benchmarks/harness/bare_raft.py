"""PySyncObj for the minimal nodes of bare.py, with the least work that lets it replicate an entry.

Node 0 leads without an election. There is no heartbeat, no message that only tells the commit index, and none of the
product's guards. Followers apply nothing.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec import msgpack
from pysyncobj import SyncObj, SyncObjConf, syncobj
from pysyncobj.node import Node
from pysyncobj.transport import Transport

NEVER_S: Final = 1e9
NO_OP: Final = b"\1"
"""The type of an entry whose content PySyncObj does not read."""


class _Messages(Transport):  # type: ignore[misc]
    """A transport that keeps the last message for each node."""

    def __init__(self) -> None:
        super().__init__(None, None, None)
        self.last: dict[int, dict[str, Any]] = {}

    def send(self, node: Node, message: dict[str, Any]) -> bool:
        self.last[node.id] = message
        return True


class Raft:
    def __init__(self, me: int, count: int) -> None:
        self._nodes = [Node(place) for place in range(count)]
        self._messages = _Messages()
        others = [node for node in self._nodes if node.id != me]
        syncobj.PIPE_NOTIFIER_ENABLED = False
        conf = SyncObjConf(
            autoTick=False,
            appendEntriesUseBatch=False,
            appendEntriesBatchSizeBytes=1 << 30,
            leaderFallbackTimeout=NEVER_S,
            logCompactionMinEntries=1 << 62,
            logCompactionMinTime=NEVER_S,
        )
        self._library = SyncObj(self._nodes[me], others, conf, transport=self._messages)
        if me == 0:
            self._library._SyncObj__onBecomeLeader()
        for node in others:
            self._messages._onNodeConnected(node)

    def append(self, data: bytes) -> dict[int, bytes]:
        """Append an entry on the leader. Return the message for each follower."""
        self._messages.last.clear()
        self._library._applyCommand(NO_OP + data, None)
        while not self._messages.last:
            self._library._checkCommandsToApply()
        return {place: msgpack.encode(message) for place, message in self._messages.last.items()}

    def follow(self, encoded: bytes) -> tuple[bytes, bytes]:
        """Take the leader's message on a follower. Return the data of its entry, and the answer."""
        message = msgpack.decode(encoded)
        self._messages._onMessageReceived(self._nodes[0], message)
        return message["entries"][-1][0][len(NO_OP) :], msgpack.encode(self._messages.last[0])

    def take_answer(self, sender: int, encoded: bytes) -> None:
        # A late answer would make PySyncObj send entries again.
        next_indexes = self._library._SyncObj__raftNextIndex
        node = self._nodes[sender]
        next_index = next_indexes[node]
        self._messages._onMessageReceived(node, msgpack.decode(encoded))
        next_indexes[node] = next_index

    def commit(self) -> None:
        """Let the leader count the answers for its last entry."""
        applied = self._library.raftLastApplied
        self._library.doTick(0.0)
        assert self._library.raftLastApplied > applied, "PySyncObj has not committed the entry"
