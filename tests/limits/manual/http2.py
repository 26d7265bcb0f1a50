"""A gRPC client of bare HTTP/2 frames (RFC 9113). Unlike a library, it can tell what the server has received."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from typing import Final

from appliance.util.addresses import read_address
from tests.limits.case import HANG_TIMEOUT_S

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY = 0, 1, 3, 4, 6, 7
ACK = END_STREAM = 1
END_HEADERS: Final = 4

HEALTH_CHECK: Final = {
    b":method": b"POST",
    b":scheme": b"http",
    b":path": b"/grpc.health.v1.Health/Check",
    b":authority": b"node",
    b"content-type": b"application/grpc",
    b"te": b"trailers",
}
EMPTY_MESSAGE: Final = bytes(5)


def frame(kind: int, flags: int = 0, stream: int = 0, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


class Connection:
    def __init__(self, address: str) -> None:
        self._socket = socket.create_connection(read_address(address), HANG_TIMEOUT_S)
        self._file = self._socket.makefile("rb")
        self.waiting: set[int] = set()
        self._answered_count = 0
        self._socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS))

    def close(self) -> None:
        self._file.close()
        self._socket.close()

    def frames(self) -> Iterator[tuple[int, int]]:
        """Yield the type and the flags of each frame until the connection ends, and acknowledge what needs it."""
        while head := self._file.read(9):
            kind, flags, stream = head[3], head[4], int.from_bytes(head[5:])
            payload = self._file.read(int.from_bytes(head[:3]))
            if kind in (SETTINGS, PING) and not flags & ACK:
                self._socket.sendall(frame(kind, ACK, payload=payload if kind == PING else b""))
            elif kind == DATA:
                self._answered_count += 1
            elif kind == RST_STREAM or (kind == HEADERS and flags & END_STREAM):
                self.waiting.discard(stream)
            yield kind, flags

    def begin_calls(self, count: int) -> None:
        """Send all calls of this connection, and wait until the server has read them."""
        headers = b"".join(
            bytes([0, len(name)]) + name + bytes([len(value)]) + value for name, value in HEALTH_CHECK.items()
        )
        streams = range(1, 2 * count, 2)
        self.waiting.update(streams)
        calls = (
            frame(HEADERS, END_HEADERS, stream, headers) + frame(DATA, END_STREAM, stream, EMPTY_MESSAGE)
            for stream in streams
        )
        self._socket.sendall(b"".join(calls))
        self.ping()

    def ping(self) -> None:
        self._socket.sendall(frame(PING, payload=bytes(8)))
        assert (PING, ACK) in self.frames()

    def finish_calls(self) -> int:
        """Wait for the end of all calls, and return how many were answered."""
        frames = self.frames()
        while self.waiting:
            next(frames)
        return self._answered_count
