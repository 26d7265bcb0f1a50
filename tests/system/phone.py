"""A receiver in place of ntfy: `python -m tests.system.phone COUNT` prints the texts of that many messages."""

from __future__ import annotations

import sys
from http.server import BaseHTTPRequestHandler
from socketserver import TCPServer
from typing import Final

WAIT_S: Final = 300.0


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        print(self.rfile.read(int(self.headers["Content-Length"])).decode(), flush=True)
        self.send_response(200)
        self.end_headers()


def main(count: int) -> None:
    with TCPServer(("", 80), Handler) as server:
        server.timeout = WAIT_S
        print("listening", flush=True)
        for _ in range(count):
            server.handle_request()


if __name__ == "__main__":
    main(int(sys.argv[1]))
