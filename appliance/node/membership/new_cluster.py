"""Lets the first writes to a new cluster wait for its feature level, so that they can use every operation.

A cluster is ready up to a second before its level rises. It stays at the first level while a founding member is away,
so readings wait only until the node has served for WAIT_S. A call that would be refused at that level waits for most
of its deadline. Loop thread only.
"""

from __future__ import annotations

import asyncio
import time
from math import inf
from typing import Final, Protocol

from appliance import features
from appliance.state import StateMachine

WAIT_S: Final = 2.0
POLL_EVERY_S: Final = 0.02


class _Node(Protocol):
    @property
    def state(self) -> StateMachine: ...
    def has_quorum(self) -> bool: ...


class NewCluster:
    """One limit on the wait, shared by all writes that use this object."""

    def __init__(self) -> None:
        self._end_s = inf

    async def wait_for_level(self, node: _Node, deadline_ns: int | None = None) -> None:
        """Wait until the cluster has left the first level: for WAIT_S, or while a refusal still meets the deadline."""
        wait_s = WAIT_S if deadline_ns is None else 0.75 * (deadline_ns / 1e9 - time.monotonic())
        own_end_s = time.monotonic() + wait_s
        while node.state.feature_level == features.FIRST and time.monotonic() < min(own_end_s, self._end_s):
            if node.has_quorum():
                self._end_s = min(self._end_s, time.monotonic() + wait_s)
            await asyncio.sleep(POLL_EVERY_S)
