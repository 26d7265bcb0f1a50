"""Commits a setting only if it differs from the cluster's, so that a script can repeat its calls.

Invariant: "unchanged" is the result of a linearizable read. Loop thread.
"""

from __future__ import annotations

from typing import TypedDict

from appliance.node.standby import AnyNode
from appliance.state.repeats import is_repeat
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.v1.reading_pb2 import CONSISTENCY_LINEARIZABLE


class SetResult(TypedDict):
    """The fields of a response: a position of the log at which the cluster has the value, and whether that is new."""

    index: int
    term: int
    changed: bool


async def commit_if_changed(node: AnyNode, operation: Operation, deadline_ns: int) -> SetResult:
    """Commit an operation unless it is a repeat. Check the caller's right first: the result confirms a guess."""
    position = await node.read_barrier(CONSISTENCY_LINEARIZABLE, deadline_ns=deadline_ns)
    if is_repeat(node.state, operation):
        return SetResult(index=position.index, term=position.term, changed=False)
    outcome = await node.commit(operation, deadline_ns=deadline_ns)
    return SetResult(index=outcome.index, term=outcome.term, changed=True)
