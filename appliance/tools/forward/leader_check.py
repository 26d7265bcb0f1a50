"""Chooses which of several processes forwards: the one whose node leads.

Invariant: a process whose node does not answer does not forward.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from appliance import errors
from appliance.rpc.methods import GET_STATUS
from raftberry.v1 import cluster_pb2
from raftberry_grpc.connection import Connection

CHECK_INTERVAL_S: Final = 5.0
"""How often leadership is checked.

After a change, two processes may send for this long, which only duplicates lines.
"""


class OffDuty(Exception):
    """Another node leads now."""


class LeaderDuty:
    """Tracks whether one node is the Raft leader, for `forward --while-leading`."""

    def __init__(self, connection: Connection, endpoint: str, *, say: Callable[[str], None]) -> None:
        self._connection = connection
        self._endpoint = endpoint
        self._say = say
        self._checked_s = float("-inf")

    def check(self) -> None:
        """Raise OffDuty if the node is no longer the leader. It is asked at most every CHECK_INTERVAL_S."""
        if time.monotonic() >= self._checked_s + CHECK_INTERVAL_S:
            if not self._is_leading():
                raise OffDuty
            self._checked_s = time.monotonic()

    def wait(self) -> None:
        """Block until the node is the leader."""
        self._checked_s = float("-inf")
        if not self._is_leading():
            self._say(f"{self._endpoint} does not lead: waiting until it does")
            while not self._is_leading():
                time.sleep(CHECK_INTERVAL_S)

    def _is_leading(self) -> bool:
        request = cluster_pb2.GetStatusRequest()
        try:
            status = self._connection.call_at(self._endpoint, GET_STATUS, request, timeout_s=CHECK_INTERVAL_S)
        except errors.RaftberryError:
            return False
        return status.role == cluster_pb2.ROLE_LEADER and status.has_quorum
