"""Serves /api/v1/watch: the latest value of each series and then new readings, as server-sent events.

It runs gRPC's GetLatest and Watch, so rights, corrections and resuming are theirs.

Invariant: a stream sends nothing to a caller whose token or login has ended. A slow reader holds back only its own
watch, and no capacity of other reads. The port's TCP_USER_TIMEOUT ends one that takes nothing. Loop thread.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator
from contextlib import aclosing
from itertools import chain
from typing import Final, cast

from msgspec import json
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import Send

from appliance.api.access import calling_as
from appliance.api.calls import Context
from appliance.api.services.reading import ReadingService
from appliance.errors import (
    HistoryGone,
    IndexNotReached,
    InvalidArgument,
    Overloaded,
    RaftberryError,
    Unauthenticated,
)
from appliance.host.streamed_response import StreamedResponse
from appliance.limits import HTTP_WATCHES_MAX, KIB, MIB
from appliance.node.standby import AnyNode
from appliance.node.yielding import maybe_yield
from appliance.web.logins.sessions import Sessions
from appliance.web.views.parameters import check_names, is_true
from appliance.web.views.reading_events import COMMENT, ReadingEvents
from appliance.web.views.status_stream import STREAM_HEADERS
from raftberry.internal.v1.wire_pb2 import WatchResponseColumns
from raftberry.v1 import reading_pb2

PARAMETERS: Final = ("sensor", "metric", "text", "raw")

KEEP_ALIVE_S: Final = 5.0
"""The interval of comments on an idle stream. A page takes three missing ones for the death of its node."""

SENDERS_AT_ONCE: Final = 8
"""The streams that encode and send in one event-loop iteration. An entry wakes all of them at once."""

SENT_BYTES: Final = 16 * KIB
"""Small pieces are joined up to this size, so that a stream keeps up with many small entries."""

LATEST_BYTES_MAX: Final = 16 * MIB
"""The latest values that may wait for their readers, at some 50 bytes each. Above it, a new stream is refused."""

_INDEX_DIGITS_MAX: Final = 19
"""Every number of this length fits the 64 bits of an index."""

_KEEP_ALIVE: Final = COMMENT + b"\n"
_RESET: Final = (
    b'event: reset\ndata: {"reason":"the log no longer has this place; the latest values follow"}\n\n'
)


class _Call:
    """The part of gRPC's context that the two methods use. It holds the one message that a watch has in flight."""

    def __init__(self) -> None:
        self.has_news = asyncio.Event()
        self._in_flight: tuple[bytes, Callable[[bool], None]] | None = None

    def time_remaining(self) -> None:
        return None

    def reset_after(self, _seconds: float) -> None:
        """Leave a stalled reader to TCP_USER_TIMEOUT."""

    def send(self, message: bytes, then: Callable[[bool], None]) -> None:
        self._in_flight = message, then
        self.has_news.set()

    def messages(self) -> Iterator[bytes]:
        """Yield the watch's queued messages. Each counts as sent when the next one is asked for."""
        while self._in_flight:
            (message, then), self._in_flight = self._in_flight, None
            yield message
            then(True)
        self.has_news.clear()


class HttpWatches:
    """The streams of one web port, and what they share."""

    def __init__(self, node: AnyNode) -> None:
        self._node = node
        self._service = ReadingService(node)
        self._events = ReadingEvents()
        self._open: set[_Stream] = set()
        self._senders = asyncio.Semaphore(SENDERS_AT_ONCE)
        self._listing = asyncio.Lock()
        """Lets one stream at a time read its latest values, since all pages of a dead node arrive together."""

    async def get(self, request: Request) -> Response:
        """Answer GET /api/v1/watch?sensor&metric&text&raw, from the place in the header Last-Event-ID if it is set."""
        stream = _Stream(request, self._lines)
        with calling_as(stream.caller):
            self._service.search_of(stream.asked.sensor, stream.asked.metric)
        return Response(headers=STREAM_HEADERS) if request.method == "HEAD" else stream

    async def _lines(self, stream: _Stream) -> AsyncGenerator[bytes, None]:
        """Yield the body of a stream. Raises the error that refuses or ends it."""
        if len(self._open) >= HTTP_WATCHES_MAX:
            raise Overloaded(f"{HTTP_WATCHES_MAX} streams are open on this node; watch on another node")
        self._open.add(stream)
        try:
            # Also before a resume: a node that lags or is cut off would show old values as live ones.
            await self._node.read_barrier(reading_pb2.CONSISTENCY_LINEARIZABLE, deadline_ns=None)
            if stream.asked.HasField("after_index"):
                yield _KEEP_ALIVE
            while True:
                is_resuming = stream.asked.HasField("after_index")
                try:
                    async with aclosing((self._new if is_resuming else self._latest)(stream)) as lines:
                        async for some in lines:
                            yield some
                except (HistoryGone, IndexNotReached):
                    stream.asked.ClearField("after_index")
                    yield _RESET
        finally:
            self._open.remove(stream)

    async def _latest(self, stream: _Stream) -> AsyncGenerator[bytes, None]:
        """Yield the events of the latest values, and set the index after which the stream's watch begins."""
        asked = stream.asked
        request = reading_pb2.GetLatestRequest(
            sensor=asked.sensor,
            metric=asked.metric,
            include_text=asked.include_text,
            raw=asked.raw,
            consistency=reading_pb2.CONSISTENCY_LOCAL,
        )
        # All are read before the first is sent, because the read holds capacity that other clients need.
        messages: list[bytes] = []
        async with self._listing:
            if sum(other.latest_bytes for other in self._open) > LATEST_BYTES_MAX:
                raise Overloaded(
                    "other streams still wait to send their latest values; ask again, or another node"
                )
            with calling_as(stream.caller):
                async for response in self._service.GetLatest(request, cast(Context, _Call())):
                    asked.after_index = response.index
                    if response.readings:
                        messages.append(WatchResponseColumns(readings=response.readings).SerializeToString())
                    await maybe_yield()
            stream.latest_bytes = sum(map(len, messages))
        last = messages.pop() if messages else b""
        messages.append(WatchResponseColumns(index=asked.after_index).SerializeToString() + last)
        async for lines in self._encoded(messages):
            yield lines
        stream.latest_bytes = 0

    async def _new(self, stream: _Stream) -> AsyncGenerator[bytes, None]:
        """Yield the events of new readings, and comments in between, until the watch raises its error."""
        call = _Call()
        with calling_as(stream.caller):
            watch = asyncio.create_task(self._service.Watch(stream.asked, cast(Context, call)))
        watch.add_done_callback(lambda _: call.has_news.set())
        try:
            while not watch.done():
                try:
                    async with asyncio.timeout(KEEP_ALIVE_S):
                        await call.has_news.wait()
                except TimeoutError:
                    yield _KEEP_ALIVE
                async for lines in self._encoded(call.messages()):
                    yield lines
            watch.result()
        finally:
            watch.cancel()
            await asyncio.gather(watch, return_exceptions=True)

    async def _encoded(self, messages: Iterable[bytes]) -> AsyncGenerator[bytes, None]:
        """Yield the events of messages in portions, and give the other streams and consensus their turn before each."""
        pieces = chain.from_iterable(map(self._events.pieces, messages))
        while True:
            async with self._senders:
                await asyncio.sleep(0)
            lines = b""
            while len(lines) < SENT_BYTES and (piece := next(pieces, None)):
                lines += piece
            if lines:
                yield lines
            if len(lines) < SENT_BYTES:
                return


class _Stream(StreamedResponse):
    """One stream. An error before its first byte is an HTTP refusal, and a later one is its last event."""

    def __init__(self, request: Request, lines: Callable[[_Stream], AsyncGenerator[bytes, None]]) -> None:
        """Authenticate and parse a request. `lines` makes the body of a stream."""
        super().__init__((), headers=STREAM_HEADERS)
        sessions: Sessions = request.app.state.sessions
        self.caller = sessions.caller(request)
        self.asked = _watch_request(request)
        self.latest_bytes = 0
        """The size of the latest values that this stream holds for its reader."""

        self._has_login_ended = sessions.follow_login(request)
        self._lines = lines

    def _check_access(self) -> None:
        self.caller.check_valid()
        if self._has_login_ended():
            raise Unauthenticated("the login has ended")

    async def stream_response(self, send: Send) -> None:
        has_begun = False
        try:
            async with aclosing(self._lines(self)) as body:
                async for lines in body:
                    self._check_access()
                    if not has_begun:
                        has_begun = True
                        await send(
                            {"type": "http.response.start", "status": 200, "headers": self.raw_headers}
                        )
                    await send({"type": "http.response.body", "body": lines, "more_body": True})
        except RaftberryError as error:
            if not has_begun:
                raise
            last = b"event: end\ndata: %b\n\n" % json.encode({"error": error.message})
            await send({"type": "http.response.body", "body": last})


def _watch_request(request: Request) -> reading_pb2.WatchRequest:
    """Parse the parameters and the header Last-Event-ID. Raises InvalidArgument."""
    check_names(request, PARAMETERS)
    last_id = request.headers.get("last-event-id", "")
    if last_id and not (last_id.isascii() and last_id.isdigit() and len(last_id) <= _INDEX_DIGITS_MAX):
        raise InvalidArgument("Last-Event-ID", f"{last_id[:40]!r} is not the id of an event")
    return reading_pb2.WatchRequest(
        sensor=request.query_params.get("sensor"),
        metric=request.query_params.get("metric"),
        include_text=is_true(request, "text"),
        raw=is_true(request, "raw"),
        after_index=int(last_id) if last_id else None,
    )
