"""A receiver in place of ntfy. It prints each message on one line, behind its path."""

from __future__ import annotations

from http.server import BaseHTTPRequestHandler
from socketserver import TCPServer


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        text = self.rfile.read(int(self.headers["Content-Length"])).decode()
        print(self.path, *text.splitlines(), flush=True)
        self.send_response(200)
        self.end_headers()

    def log_request(self, code: int | str = "", size: int | str = "") -> None:
        """Leave the request out of the check's output."""


if __name__ == "__main__":
    with TCPServer(("", 80), Handler) as server:
        print("listening", flush=True)
        server.serve_forever()
