"""A receiver of webhooks on loopback that can fail, redirect and answer late, as real ones do."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

OK = 200


class Receiver:
    """Keeps every message it receives. `answer` chooses the status of the next responses and may take its time."""

    def __init__(self, port: int = 0) -> None:
        self.messages: list[dict[str, Any]] = []
        """The messages that were answered with 200."""

        self.refused: list[int] = []
        self.paths: list[str] = []
        self.sequences: list[str] = []
        self.is_old_ntfy = False
        self.answer: Callable[[dict[str, Any]], int] = lambda _: OK
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                content = self.rfile.read(int(self.headers["Content-Length"]))
                if "json" not in self.headers["Content-Type"]:
                    self.send_response(OK)
                    self.end_headers()
                    # ntfy repeats the id by which a message replaces an earlier one.
                    if (sequence := self.headers["X-Sequence-ID"]) and not receiver.is_old_ntfy:
                        receiver.sequences.append(sequence)
                        self.wfile.write(json.dumps({"sequence_id": sequence}).encode())
                    return
                message = json.loads(content)
                receiver.paths.append(self.path)
                status = receiver.answer(message)
                if status == OK:
                    receiver.messages.append(message)
                else:
                    receiver.refused.append(status)
                try:
                    self.send_response(status)
                    self.send_header("Location", "/elsewhere")
                    self.send_header("Retry-After", "1")
                    self.end_headers()
                except OSError:
                    return

            def log_message(self, *_: object) -> None: ...

        self._server = ThreadingHTTPServer(("127.0.0.1", port), Handler)
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.05,))

    def __enter__(self) -> Receiver:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self._server.server_port}/hook"

    @property
    def alarms(self) -> list[dict[str, Any]]:
        """The alarms in the messages, oldest first. An alarm that arrived twice is listed once."""
        found = {alarm["id"]: alarm for message in self.messages for alarm in message["alarms"]}
        return list(found.values())
