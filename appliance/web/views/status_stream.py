"""Serves /api/v1/live: server-sent events with the status and events of all nodes.

Invariant: a page costs one bounded queue (node/status/observing.py). A slow page loses the oldest events and learns
how many. An empty comment every KEEP_ALIVE_S shows each side that the other is still connected. Source: HTML Living
Standard, section 9.2.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Final, Generic, TypeVar

from msgspec import Struct, json
from msgspec.structs import replace
from starlette.requests import Request
from starlette.types import Send

from appliance.host.streamed_response import StreamedResponse
from appliance.node.standby import AnyNode
from appliance.node.status.observing import Observation, ObservedStatus, Observer, Observing
from appliance.node.yielding import maybe_yield
from appliance.web.logins.sessions import Sessions
from appliance.web.process_info import ProcessInfo, describe
from appliance.web.views.parameters import whole

KEEP_ALIVE_S: Final = 15.0
"""The interval of comments on an idle stream. It is well below the minute after which proxies commonly close one."""
RETRY_MS: Final = 1_000
"""The delay after which a browser reconnects. It is short, so that a page follows a restart at once."""

STREAM_HEADERS: Final = {
    "content-type": "text/event-stream; charset=utf-8",
    "cache-control": "no-store",
    "x-accel-buffering": "no",
}

Data = TypeVar("Data")


class ClusterAnswer(Struct):
    node: str
    status: ObservedStatus


class LiveHello(Struct):
    """The first event of a stream."""

    node: str


async def get_cluster(request: Request) -> ClusterAnswer:
    """Answer GET /api/v1/cluster with this node's own status."""
    node: AnyNode = request.app.state.node
    process_info: ProcessInfo = request.app.state.process_info
    return ClusterAnswer(node.name, describe(node.status(), process_info))


async def get_live(request: Request) -> _EventStream[LiveHello | Observation]:
    """Answer GET /api/v1/live with server-sent events about all nodes, until the token or login ends.

    With ?paced=1, events wait for the next status. That is a tenth of the work, for pages that show no events.
    """
    observing: Observing = request.app.state.observing
    sessions: Sessions = request.app.state.sessions
    observer = observing.observe(is_paced=whole(request, "paced", default=0, high=1) == 1)
    has_login_ended = sessions.follow_login(request)

    def is_allowed() -> bool:
        return not has_login_ended() and sessions.still_allows(request)

    return _EventStream(_lines(observer, request.app.state.node.name, is_allowed))


class _EventStream(StreamedResponse, Generic[Data]):
    """A response that sends lines until they end or the page disconnects. `Data` is the type of its events' data."""

    def __init__(self, lines: AsyncGenerator[bytes, None]) -> None:
        super().__init__(lines, headers=STREAM_HEADERS)
        self._lines = lines

    async def stream_response(self, send: Send) -> None:
        async with aclosing(self._lines):
            await super().stream_response(send)


async def _lines(
    observer: Observer, name: str, is_allowed: Callable[[], bool]
) -> AsyncGenerator[bytes, None]:
    async with aclosing(observer):
        yield b"retry: %d\nevent: hello\ndata: %b\n\n" % (RETRY_MS, json.encode(LiveHello(name)))
        while is_allowed():
            try:
                async with asyncio.timeout(KEEP_ALIVE_S):
                    taken = await observer.take()
            except TimeoutError:
                yield b": still here\n\n"
                continue
            if not taken:
                # The node stops.
                return
            if observer.missed_count:
                taken[0] = replace(taken[0], missed_count=taken[0].missed_count + observer.missed_count)
                observer.missed_count = 0
            yield b"".join(b"event: observation\ndata: %b\n\n" % one.as_json for one in taken)
            await maybe_yield()
