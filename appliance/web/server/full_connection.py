"""A connection that uvicorn and h11 serve, with the limits that they lack.

Invariant: a head has at most HEADERS_BYTES_MAX, one event-loop iteration parses at most EVENTS_PER_ITERATION chunks,
and a request that has arrived whole reaches the application whole, even if its client has left. Loop thread only.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Awaitable
from contextlib import suppress
from http import HTTPStatus
from typing import Final

import h11
from starlette.types import ASGIApp, Message, Receive, Scope, Send
from uvicorn import Config
from uvicorn.protocols.http.flow_control import FlowControl
from uvicorn.protocols.http.h11_impl import H11Protocol
from uvicorn.server import ServerState

from appliance.web.server.gate import (
    HEADERS_BYTES_MAX,
    SECURITY_HEADERS,
    URL_BYTES_MAX,
    long_url_message,
)
from appliance.web.server.plain_connection import HEAD_END

BODY_BYTES_PER_S: Final = 4 * 1024
"""The lowest speed of a client that is not disconnected, such as a sensor with a weak radio link."""

EVENTS_PER_ITERATION: Final = 256
"""The most events of h11 in one event-loop iteration. One read of a socket may bring 40,000 chunks of a body."""

PIECE_BYTES: Final = 8 * 1024
"""The bytes that h11 gets at once. It limits only incomplete headers, so it must not get a long block of them whole."""

_LINE_ENDS: Final = re.compile(rb"[\r\n]+")


class _Parser(h11.Connection):
    """h11's parser. It pauses when `events_left` is used up, and ignores line ends between requests."""

    def __init__(self) -> None:
        super().__init__(h11.SERVER, HEADERS_BYTES_MAX)
        self._unparsed = bytearray()
        self.events_left = EVENTS_PER_ITERATION
        self.refusal = HTTPStatus.BAD_REQUEST, "this is no valid request of HTTP/1"
        """Status and message for the error that `next_event` has raised."""

    def receive_data(self, data: bytes) -> None:
        self._unparsed += data

    def next_event(self) -> h11.Event | type[h11.NEED_DATA] | type[h11.PAUSED]:
        while self.events_left:
            self.events_left -= 1
            if self.their_state is h11.IDLE:
                self._check_head()
            event = super().next_event()
            if event is not h11.NEED_DATA or not self._unparsed:
                return event
            super().receive_data(bytes(self._unparsed[:PIECE_BYTES]))
            del self._unparsed[:PIECE_BYTES]
        return h11.PAUSED

    def _check_head(self) -> None:
        """Drop the line ends before a request, and refuse a head above the limit."""
        buffer = self._receive_buffer
        if line_ends := _LINE_ENDS.match(buffer._data):
            buffer.maybe_extract_at_most(line_ends.end())
        if len(buffer) > HEADERS_BYTES_MAX and not HEAD_END.search(buffer._data, 0, HEADERS_BYTES_MAX):
            if buffer._data.find(b"\n", 0, URL_BYTES_MAX) < 0:
                method, _, target = buffer._data[:URL_BYTES_MAX].decode("latin-1").partition(" ")
                path = target.partition("?")[0]
                self.refusal = HTTPStatus.REQUEST_URI_TOO_LONG, long_url_message(method, path)
            else:
                message = f"URL and headers have at most {HEADERS_BYTES_MAX} bytes here"
                self.refusal = HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE, message
            raise h11.RemoteProtocolError(self.refusal[1])


class _Flow(FlowControl):
    """uvicorn's flow control. It does not resume reading while the parser has a backlog."""

    has_backlog = False

    def pause_reading(self) -> None:
        if not self._transport.is_closing():
            super().pause_reading()

    def resume_reading(self) -> None:
        if not self.has_backlog and not self._transport.is_closing():
            super().resume_reading()


class FullConnection(H11Protocol):
    """A connection that h11 serves, beginning with its first request that is not a plain write.

    It is being answered, or idle for a limited time, or sending a request within `request_s`.
    """

    conn: _Parser
    flow: _Flow

    def __init__(self, config: Config, state: ServerState, request_s: float, began_s: float) -> None:
        """Take over a connection whose current request began at the loop time `began_s`.

        `request_s` is the time limit for receiving a request.
        """
        super().__init__(config, state, app_state={})
        self.conn = _Parser()
        self._routes: ASGIApp = self.app
        self.app = self._serve
        self._request_s = request_s
        self._began_s = began_s
        self._received_bytes = 0
        self._deadline: asyncio.TimerHandle | None = self.loop.call_at(began_s + request_s, self._end_if_late)

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self.flow = _Flow(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        if self.flow.has_backlog:
            # The backlog may hold the end of a write.
            self.loop.call_soon(self.connection_lost, exc)
            return
        self._unwatch()
        super().connection_lost(exc)
        # uvicorn cancels this timer only after an orderly close.
        self._unset_keepalive_if_required()
        # End the cycle through `_serve`. The garbage collector skips what has lived for a while (host/memory.py), so
        # the connection would stay, with the 256 KiB of its TLS buffer.
        self.app = self._routes

    def data_received(self, data: bytes) -> None:
        self._received_bytes += len(data)
        super().data_received(data)
        self._watch()

    def on_response_complete(self) -> None:
        super().on_response_complete()
        self._watch()

    def handle_events(self) -> None:
        if self.flow.has_backlog:
            return
        self.conn.events_left = EVENTS_PER_ITERATION
        super().handle_events()
        if not self.conn.events_left:
            self.flow.has_backlog = True
            self.flow.pause_reading()
            self.loop.call_soon(self._handle_backlog)

    def send_400_response(self, msg: str) -> None:
        """Send the parser's refusal (400, 414 or 431) as JSON, and close the connection.

        The route is not known, and JSON suits every client.
        """
        status, message = self.conn.refusal
        body = json.dumps({"error": message}).encode()
        headers = [
            (b"content-type", b"application/json"),
            (b"content-length", b"%d" % len(body)),
            (b"connection", b"close"),
            *SECURITY_HEADERS.items(),
        ]
        head = h11.Response(status_code=status.value, headers=headers, reason=status.phrase)
        # h11 refuses to send if the request has its answer already.
        with suppress(h11.LocalProtocolError):
            for event in (head, h11.Data(data=body), h11.EndOfMessage()):
                self.transport.write(self.conn.send(event))
        self.conn.events_left = EVENTS_PER_ITERATION
        self.transport.close()

    def _handle_backlog(self) -> None:
        self.flow.has_backlog = False
        self.flow.resume_reading()
        self.handle_events()
        self._watch()

    def _serve(self, scope: Scope, receive: Receive, send: Send) -> Awaitable[None]:
        """Run the ASGI application, and deliver a complete body to it even if the client has disconnected.

        uvicorn alone would withhold the rest of that body, and the write would be lost.
        """
        cycle = self.cycle
        has_ended = False

        async def receive_whole() -> Message:
            nonlocal has_ended
            message = await receive()
            if message["type"] == "http.disconnect" and not has_ended and not cycle.more_body:
                message = {"type": "http.request", "body": bytes(cycle.body), "more_body": False}
            has_ended = not message.get("more_body", False)
            return message

        return self._routes(scope, receive_whole, send)

    def _watch(self) -> None:
        """Start the deadline timer if a request is arriving.

        Cancel it if the connection is idle, answering or closing.
        """
        is_idle = self.timeout_keep_alive_task is not None
        is_answered = self.cycle is not None and not self.cycle.response_complete and not self.cycle.more_body
        if is_idle or is_answered or self.transport.is_closing():
            self._unwatch()
        elif self._deadline is None:
            self._began_s, self._received_bytes = self.loop.time(), 0
            self._deadline = self.loop.call_later(self._request_s, self._end_if_late)

    def _unwatch(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None

    def _end_if_late(self) -> None:
        now_s = self.loop.time()
        if self.flow.read_paused:
            # The client is not late: this node is slow to read the body.
            self._began_s, self._received_bytes = now_s, 0
        end_s = self._began_s + self._request_s + self._received_bytes / BODY_BYTES_PER_S
        if end_s <= now_s:
            self._deadline = None
            self.transport.abort()
        else:
            self._deadline = self.loop.call_at(end_s, self._end_if_late)
