"""A database on loopback that takes lines as InfluxDB does, and fails in the way that a test asks for."""

from __future__ import annotations

import json
import socket
import threading
import time
import zlib
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

Answer = tuple[int, str | bytes]
TAKEN: Answer = (204, "")


class LineReceiver:
    """Keeps the lines that it took."""

    def __init__(self, port: int = 0) -> None:
        self.lines: Counter[str] = Counter()
        self.bodies: list[list[str]] = []
        """Each body that came, taken or not."""

        self.requests: list[tuple[str, str]] = []
        """Path and authorization of each request."""

        self.answer: Callable[[list[str]], Answer] = lambda lines: TAKEN
        """Chooses the status, and a reason or the whole body. Status 0 ends the connection."""

        self.headers: dict[str, str] = {}
        self._taken: list[tuple[float, list[str]]] = []
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def setup(self) -> None:
                super().setup()
                receiver._connections.append(self.connection)

            def do_POST(self) -> None:
                content = self.rfile.read(int(self.headers["Content-Length"]))
                if self.headers["Content-Encoding"] == "gzip":
                    content = zlib.decompress(content, 16 + zlib.MAX_WBITS)
                lines = content.decode().splitlines()
                receiver.bodies.append(lines)
                receiver.requests.append((self.path, self.headers["Authorization"] or ""))
                status, reason = receiver.answer(lines)
                if not status:
                    self.close_connection = True
                    return
                if status == 204:
                    receiver.lines.update(lines)
                    receiver._taken.append((time.monotonic(), lines))
                body = (
                    json.dumps({"error": reason}).encode()
                    if reason and isinstance(reason, str)
                    else reason or b""
                )
                self.send_response(status)
                self.send_header("Content-Length", str(len(body)))
                for name, value in receiver.headers.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: object) -> None: ...

        self._connections: list[socket.socket] = []
        self._server = ThreadingHTTPServer(("127.0.0.1", port), Handler)
        self._server.daemon_threads = True
        self.port = self._server.server_port
        self.url = f"http://127.0.0.1:{self.port}/write?db=home"
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._server.shutdown()
        self._server.server_close()
        for connection in self._connections:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
        self._thread.join()

    def crash(self, *, lost_s: float) -> None:
        """Stop, and lose what was taken in the last seconds."""
        self.stop()
        for taken_s, lines in self._taken:
            if taken_s > time.monotonic() - lost_s:
                self.lines.subtract(lines)
        self.lines = +self.lines


@contextmanager
def line_receiver() -> Iterator[LineReceiver]:
    """Run a receiver for a test."""
    receiver = LineReceiver()
    try:
        yield receiver
    finally:
        receiver.stop()
