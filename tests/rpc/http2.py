"""One side of HTTP/2, written by hand. It shows what the other side sends, and can stop answering.

Source: RFC 9113, sections 4.1 and 6; RFC 7541, section 6.2.2.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from typing import Final

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA: Final = 0
HEADERS: Final = 1
SETTINGS: Final = 4
PING: Final = 6
ACK: Final = 1
END_HEADERS: Final = 4
END_STREAM: Final = 1


def frame(kind: int, payload: bytes = b"", *, flags: int = 0, stream: int = 0) -> bytes:
    return len(payload).to_bytes(3, "big") + bytes((kind, flags)) + stream.to_bytes(4, "big") + payload


def call(path: str, message: bytes, **metadata: str) -> bytes:
    """Return the frames of a unary gRPC request on stream 1."""
    named = {
        ":method": "POST",
        ":scheme": "http",
        ":path": path,
        ":authority": "localhost",
        "te": "trailers",
        "content-type": "application/grpc",
        **{name.replace("_", "-"): value for name, value in metadata.items()},
    }
    # Literal header fields without indexing, with new names.
    block = b"".join(
        b"\0" + bytes((len(name),)) + name.encode() + bytes((len(value),)) + value.encode()
        for name, value in named.items()
    )
    body = b"\0" + len(message).to_bytes(4, "big") + message
    return frame(HEADERS, block, flags=END_HEADERS, stream=1) + frame(DATA, body, flags=END_STREAM, stream=1)


def frames(connection: socket.socket) -> Iterator[tuple[int, int, bytes]]:
    """Yield (type, flags, payload) until the other side closes the connection. Raises TimeoutError."""
    with connection, connection.makefile("rb") as stream:
        try:
            while head := stream.read(9):
                yield head[3], head[4], stream.read(int.from_bytes(head[:3], "big"))
        except ConnectionError:
            return


class FreezingServer:
    """A server that accepts connections and calls, answers a number of pings, and then freezes like a stopped
    process."""

    def __init__(self, answered_ping_count: int) -> None:
        self._answered_ping_count = answered_ping_count
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        threading.Thread(target=self._serve, daemon=True).start()

    def close(self) -> None:
        self._listener.close()

    def _serve(self) -> None:
        connection, _ = self._listener.accept()
        assert connection.recv(len(PREFACE), socket.MSG_WAITALL) == PREFACE
        connection.sendall(frame(SETTINGS) + frame(SETTINGS, flags=ACK))
        for kind, flags, payload in frames(connection):
            if kind == PING and not flags & ACK and self._answered_ping_count:
                self._answered_ping_count -= 1
                connection.sendall(frame(PING, payload, flags=ACK))
