"""Chooses which of several processes forwards: the one whose node leads.

Invariant: a process whose node does not answer does not forward.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from appliance import errors
from appliance.client.connection import Connection
from appliance.rpc.methods import GET_STATUS
from raftberry.v1 import cluster_pb2

LOOK_INTERVAL_S: Final = 5.0


class OffDuty(Exception):
    """Another node leads now."""


class LeaderDuty:
    """Follows whether one node leads. Asks it at most every few seconds."""

    def __init__(self, connection: Connection, endpoint: str, *, say: Callable[[str], None]) -> None:
        self._connection = connection
        self._endpoint = endpoint
        self._say = say
        self._looked_s = float("-inf")

    def check(self) -> None:
        """Raise OffDuty if the node does not lead."""
        if time.monotonic() >= self._looked_s + LOOK_INTERVAL_S:
            if not self._is_leading():
                raise OffDuty
            self._looked_s = time.monotonic()

    def wait(self) -> None:
        """Return when the node leads."""
        self._looked_s = float("-inf")
        if not self._is_leading():
            self._say(f"{self._endpoint} does not lead: waiting until it does")
            while not self._is_leading():
                time.sleep(LOOK_INTERVAL_S)

    def _is_leading(self) -> bool:
        request = cluster_pb2.GetStatusRequest()
        try:
            status = self._connection.call_at(self._endpoint, GET_STATUS, request, timeout_s=LOOK_INTERVAL_S)
        except errors.RaftberryError:
            return False
        return status.role == cluster_pb2.ROLE_LEADER and status.has_quorum
