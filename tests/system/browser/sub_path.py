"""A proxy that serves a node below a path, and notes the requests. Playwright's own routes turn the cache off."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Final
from urllib.parse import urlsplit

PATH: Final = "/house/sensors"


class SubPathProxy(ThreadingHTTPServer):
    def __init__(self, node_url: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}{PATH}/"
        self.node_url = node_url
        """Where the next requests go."""

        self.paths: list[str] = []


class _Handler(BaseHTTPRequestHandler):
    server: SubPathProxy

    def do_GET(self) -> None:
        if not self.path.startswith(f"{PATH}/"):
            self.send_error(404)
            return
        path = self.path.removeprefix(PATH)
        self.server.paths.append(path)
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        node = HTTPConnection(urlsplit(self.server.node_url).netloc, timeout=60)
        # Either side may leave a stream.
        with closing(node), suppress(OSError, HTTPException):
            node.request(self.command, path, body or None, dict(self.headers))
            answer = node.getresponse()
            self.send_response_only(answer.status)
            for name, value in answer.getheaders():
                if name.lower() != "transfer-encoding":
                    self.send_header(name, value)
            self.end_headers()
            while part := answer.read1():
                self.wfile.write(part)

    def do_POST(self) -> None:
        self.do_GET()

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def sub_path_proxy(node_url: str) -> Iterator[SubPathProxy]:
    with SubPathProxy(node_url) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
