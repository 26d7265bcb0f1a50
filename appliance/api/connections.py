"""The limit on the client port's connections, and the problem that shows when it is reached.

gRPC's core closes a connection beyond the limit unread, and tells nobody. So the node counts its own sockets. The
service may not read /proc/net. Loop thread.
"""

from __future__ import annotations

import asyncio
import os
import socket
from typing import Final

from appliance.node.aligned_timers import aligned_delay_s
from appliance.node.yielding import maybe_yield
from appliance.replication.status import Problem

CONNECTIONS_MAX: Final = 2_000
"""The most connections of one port. They take some 100 MB at worst, and far fewer file descriptors than the service may
open."""

IDLE_MS: Final = 300_000
"""The time after which a connection without calls is closed."""

COUNT_EVERY_S: Final = 10
"""Far less than IDLE_MS, for which a sensor keeps its connection after a write."""


class ConnectionWatch:
    def __init__(self, connections_max: int = CONNECTIONS_MAX) -> None:
        self._connections_max = connections_max
        self._is_full = False

    async def run(self, port: int) -> None:
        while True:
            await asyncio.sleep(aligned_delay_s(COUNT_EVERY_S))
            await self.count(port)

    async def count(self, port: int) -> None:
        """Find out whether the port has as many connections as it may."""
        try:
            descriptors = os.listdir("/proc/self/fd")
        except OSError:
            return  # no descriptor is free at the moment
        count = 0
        if len(descriptors) >= self._connections_max:
            for descriptor in descriptors:
                count += _is_connection_at(int(descriptor), port)
                await maybe_yield()
        self._is_full = count >= self._connections_max

    def problems(self) -> list[Problem]:
        if not self._is_full:
            return []
        text = (
            f"the port for gRPC has its limit of {self._connections_max:,} connections, and closes further ones, so "
            "their readings do not arrive here; spread the sensors over the nodes, or let them share connections"
        )
        return [Problem("connection_limit", text)]


def _is_connection_at(descriptor: int, port: int) -> bool:
    """Return whether the descriptor is a connected TCP socket with this local port. It stays open."""
    try:
        borrowed = socket.socket(fileno=descriptor)
    except OSError:
        return False  # it is no socket, or was closed meanwhile
    try:
        is_tcp = borrowed.family in (socket.AF_INET, socket.AF_INET6) and borrowed.type == socket.SOCK_STREAM
        return is_tcp and borrowed.getsockname()[1] == port and bool(borrowed.getpeername())
    except OSError:
        return False  # it listens, or its peer has left
    finally:
        borrowed.detach()
