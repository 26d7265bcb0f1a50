"""Keeps hopeless attempts to take a lock out of the log.

All waiters of a lock try at once when it is released, and each failed attempt in the log may cost every disk a flush.
So a node proposes one attempt for a key at a time, and refuses the others by a linearizable read.

Invariant: only apply grants a lock, and an attempt is refused only by a state that is current. Loop thread.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from appliance.api.calls import Context, deadline_ns, read_barrier
from appliance.node.standby import AnyNode
from appliance.state.keys import check_condition, is_lock_write
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1.command_pb2 import Operation


class LockAttempts:
    def __init__(self, node: AnyNode) -> None:
        self._node = node
        self._proposed: dict[str, asyncio.Future[None]] = {}
        """The end of the attempt that this node is committing, by its key."""

    @asynccontextmanager
    async def screened(self, operation: Operation, context: Context) -> AsyncIterator[None]:
        """Enclose the commit of any change of keys. Raises ConditionFailed first if it wants a lock that is held."""
        if not _is_attempt(operation):
            yield
            return
        (condition,) = operation.transact.conditions
        key = condition.key
        # The attempt before it may hang, so half of the time is kept for its own commit.
        give_up_ns = (time.monotonic_ns() + deadline_ns(context)) // 2
        while (left_ns := give_up_ns - time.monotonic_ns()) > 0:
            if key in self._proposed:
                await asyncio.wait([self._proposed[key]], timeout=left_ns / SECOND_NS)
            elif self._node.state.key(key):
                await read_barrier(self._node, context)
                check_condition(condition, self._node.state.key(key))
            else:
                break
        ended = self._proposed[key] = asyncio.get_running_loop().create_future()
        try:
            yield
        finally:
            ended.set_result(None)
            if self._proposed.get(key) is ended:
                del self._proposed[key]


def _is_attempt(operation: Operation) -> bool:
    """Return whether an operation takes a lock. A numbered one may be a duplicate, which only apply can answer."""
    return is_lock_write(operation) and not (
        operation.transact.conditions[0].revision or operation.producer_id
    )
