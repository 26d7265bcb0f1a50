"""The bytes on their way to one socket.

Invariant: the socket gets at most a chunk beyond what it has space for. So a large payload stays one object, however
many slow subscribers wait for it.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from appliance.limits import KIB
from appliance.mqtt.broker.sessions.interfaces import ClientLink

CHUNK_BYTES: Final = 16 * KIB
PIECE_BYTES: Final = 48
"""The memory of a piece besides its bytes."""

ANSWER_BYTES_MAX: Final = 64 * KIB
"""The memory of unsent answers at which a client's packets wait."""


class Output:
    __slots__ = ("_answer_bytes", "_link", "_pieces", "is_paused", "size_bytes")

    def __init__(self, link: ClientLink) -> None:
        self._link = link
        self._pieces: deque[bytes | memoryview] = deque()
        self._answer_bytes = 0
        self.size_bytes = 0
        self.is_paused = False

    @property
    def is_clogged(self) -> bool:
        return self._answer_bytes > ANSWER_BYTES_MAX

    def add_answer(self, packet: bytes) -> None:
        self._pieces.append(packet)
        self.size_bytes += len(packet)
        self._answer_bytes += len(packet) + PIECE_BYTES

    def add_message(self, header: bytes, payload: bytes) -> None:
        self._pieces += (header, payload)
        self.size_bytes += len(header) + len(payload)

    def write(self) -> None:
        """Write one chunk."""
        pieces = self._pieces
        if self.size_bytes <= 2 * CHUNK_BYTES:
            chunk = b"".join(pieces)
            self.clear()
        else:
            chunk = b"".join(self._take(CHUNK_BYTES))
            self.size_bytes -= CHUNK_BYTES
        if chunk:
            self._link.write(chunk)

    def close(self, last: bytes) -> None:
        """Close the socket behind a last packet. A client that is not reading gets nothing more."""
        if self.is_paused or self.size_bytes > ANSWER_BYTES_MAX:
            self._link.abort()
        else:
            if rest := b"".join([*self._pieces, last]):
                self._link.write(rest)
            self._link.close()
        self.clear()

    def clear(self) -> None:
        self._pieces.clear()
        self.size_bytes = self._answer_bytes = 0

    def _take(self, size_bytes: int) -> list[bytes | memoryview]:
        taken = []
        while size_bytes:
            piece = self._pieces.popleft()
            if len(piece) > size_bytes:
                view = memoryview(piece)
                self._pieces.appendleft(view[size_bytes:])
                piece = view[:size_bytes]
            taken.append(piece)
            size_bytes -= len(piece)
        return taken
