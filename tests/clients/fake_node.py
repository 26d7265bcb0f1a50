"""A web port that takes lines, and can be told to refuse them."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class FakeNode(ThreadingHTTPServer):
    """Keeps each line that it answered with 204, and how often it came."""

    daemon_threads = True

    def __init__(self, port: int = 0) -> None:
        super().__init__(("127.0.0.1", port), _Handler)
        self.lines: dict[str, int] = {}
        self.status = 204
        self.checks = 0
        self.ready = lambda: 200
        self.ready_text = ""
        self.ready_headers: dict[str, str] = {}
        self.refused_word = ""
        self.lines_max = 1 << 30
        self.authorization = ""
        self.answer_headers: dict[str, str] = {}

    @property
    def address(self) -> str:
        return f"http://127.0.0.1:{self.server_port}"

    def take(self, lines: list[str]) -> tuple[int, str]:
        if self.status != 204:
            return self.status, "not now"
        if len(lines) > self.lines_max:
            return 413, json.dumps({"error": "too many"})
        bad = [line for line in lines if self.refused_word and self.refused_word in line]
        for line in lines:
            if line not in bad:
                self.lines[line] = self.lines.get(line, 0) + 1
        return (400, json.dumps({"error": f"partial write: dropped={len(bad)}"})) if bad else (204, "")


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: FakeNode

    def do_GET(self) -> None:
        assert self.path == "/readyz"
        self.server.checks += 1
        self._answer(self.server.ready(), self.server.ready_text, self.server.ready_headers)

    def do_POST(self) -> None:
        assert self.path == "/write?precision=ns"
        self.server.authorization = self.headers.get("Authorization", "")
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self._answer(*self.server.take(body.splitlines()), self.server.answer_headers)

    def _answer(self, status: int, text: str, headers: dict[str, str]) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_: object) -> None:
        """Say nothing."""


@contextmanager
def fake_node(port: int = 0) -> Iterator[FakeNode]:
    with FakeNode(port) as node:
        thread = threading.Thread(target=node.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield node
        finally:
            node.shutdown()
            thread.join()
