"""The connections of a broker, and the limits that they share."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Generic, TypeVar

from appliance.limits import MIB

Connection = TypeVar("Connection")

INPUT_BYTES_MAX: Final = 64 * MIB
"""The memory of unhandled input and of topic aliases, for all connections."""


class Connections(Generic[Connection]):
    def __init__(self, count_max: int, id_prefix: str) -> None:
        self._count_max = count_max
        self._id_prefix = id_prefix
        self._connect_count = 0
        self._input_bytes = 0
        self._waiters: list[Callable[[], None]] | None = []
        """The connections that wait until the broker is restored. None from then on."""

        self.all: dict[Connection, int] = {}
        """Each connection, with the size of its input when that was last counted."""

        self.connected: dict[str, Connection] = {}
        """The connections that have a session, by its key."""

    @property
    def is_full(self) -> bool:
        return len(self.connected) >= self._count_max

    def next_number(self) -> int:
        """Return the number of a CONNECT that has just come."""
        self._connect_count += 1
        return self._connect_count

    def client_id_for(self, number: int) -> str:
        return f"{self._id_prefix}{number}"

    def must_wait(self, resume: Callable[[], None]) -> bool:
        """Return whether the broker is not restored yet. If so, `resume` is called later."""
        if self._waiters is not None:
            self._waiters.append(resume)
        return self._waiters is not None

    def open_all(self) -> None:
        waiters, self._waiters = self._waiters or [], None
        for resume in waiters:
            resume()

    def count_input(self, connection: Connection, size_bytes: int) -> None:
        self._input_bytes += size_bytes - self.all[connection]
        self.all[connection] = size_bytes

    def largest_over_limit(self) -> Connection | None:
        """Return the connection with the most input, if all together have too much."""
        return max(self.all, key=self.all.__getitem__) if self._input_bytes > INPUT_BYTES_MAX else None

    def remove(self, connection: Connection) -> None:
        self._input_bytes -= self.all.pop(connection)
