"""Bounds the connections that have not logged in: their number and their bytes.

Invariant: above a bound, the host that uses the most loses a connection, so one host keeps no other out. Loop thread
only.
"""

from __future__ import annotations

from collections import Counter
from typing import Final, Protocol

from appliance.limits import MIB

UNAUTHENTICATED_MAX: Final = 1_000
"""The most connections without a login. It leaves space for a whole house that connects at once after a failover."""

BYTES_MAX: Final = 16 * MIB
"""The most bytes that all connections without a login may have sent together."""


class Connection(Protocol):
    @property
    def host(self) -> str: ...
    def abort(self) -> None: ...


class UnauthenticatedConnections:
    def __init__(self, count_max: int = UNAUTHENTICATED_MAX, bytes_max: int = BYTES_MAX) -> None:
        self._count_max = count_max
        self._bytes_max = bytes_max
        self._sent: dict[Connection, int] = {}
        """The bytes that each has sent, the oldest first."""

        self._host_counts: Counter[str] = Counter()
        self._size_bytes = 0
        self.dropped_count = 0

    def __len__(self) -> int:
        return len(self._sent)

    def add(self, connection: Connection) -> None:
        self._sent[connection] = 0
        self._host_counts[connection.host] += 1
        if len(self._sent) > self._count_max:
            host = max(self._host_counts, key=self._host_counts.__getitem__)
            self._drop(next(other for other in self._sent if other.host == host))

    def count_bytes(self, connection: Connection, size_bytes: int) -> None:
        if connection not in self._sent:
            return
        self._sent[connection] += size_bytes
        self._size_bytes += size_bytes
        while self._size_bytes > self._bytes_max:
            self._drop(max(self._sent, key=self._sent.__getitem__))

    def remove(self, connection: Connection) -> None:
        """Forget a connection that has logged in or ended. Idempotent."""
        size_bytes = self._sent.pop(connection, None)
        if size_bytes is not None:
            self._size_bytes -= size_bytes
            self._host_counts[connection.host] -= 1
            if not self._host_counts[connection.host]:
                del self._host_counts[connection.host]

    def _drop(self, connection: Connection) -> None:
        self.remove(connection)
        self.dropped_count += 1
        connection.abort()
