"""Serves /api/v1/live: server-sent events with the status and events of all nodes.

Invariant: a page costs one bounded queue (node/status/observing.py). A slow page loses the oldest events and is told
how many. An empty comment every KEEP_ALIVE_S shows each side that the other is still connected. Source: HTML Living
Standard, section 9.2.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from typing import Final, Generic, TypeVar

from msgspec import Struct, json
from msgspec.structs import replace
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from appliance.node.standby import AnyNode
from appliance.node.status.observing import Observation, ObservedStatus, Observer, Observing
from appliance.web.logins.sessions import Sessions
from appliance.web.process_info import ProcessInfo, describe
from appliance.web.views.parameters import whole

KEEP_ALIVE_S: Final = 15.0
RETRY_MS: Final = 1_000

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
    """Answer GET /api/v1/live. The stream ends when its token or login does. Then the page asks who it is.

    With ?paced=1, events wait for the next status. That is a tenth of the work, for pages that show no events.
    """
    observing: Observing = request.app.state.observing
    sessions: Sessions = request.app.state.sessions
    observer = observing.observe(is_paced=whole(request, "paced", default=0, high=1) == 1)
    has_login_ended = sessions.follow_login(request)

    def is_allowed() -> bool:
        return not has_login_ended() and sessions.still_allows(request)

    return _EventStream(_lines(observer, request.app.state.node.name, is_allowed))


class _EventStream(Response, Generic[Data]):
    """A response that sends lines until they end or the page disconnects. `Data` is the type of its events' data.

    The one of Starlette would load the backend of anyio, which takes 6 MiB of memory.
    """

    def __init__(self, lines: AsyncGenerator[bytes, None]) -> None:
        super().__init__(
            media_type="text/event-stream", headers={"cache-control": "no-store", "x-accel-buffering": "no"}
        )
        del self.headers["content-length"]
        self._lines = lines

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await send({"type": "http.response.start", "status": self.status_code, "headers": self.raw_headers})
        sending = asyncio.ensure_future(self._send_all(send))
        leaving = asyncio.ensure_future(_left(receive))
        try:
            await asyncio.wait({sending, leaving}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            leaving.cancel()
            sending.cancel()
            await asyncio.wait({sending, leaving})
        if not sending.cancelled():
            sending.result()

    async def _send_all(self, send: Send) -> None:
        try:
            async for line in self._lines:
                await send({"type": "http.response.body", "body": line, "more_body": True})
            await send({"type": "http.response.body", "body": b"", "more_body": False})
        finally:
            await self._lines.aclose()


async def _left(receive: Receive) -> None:
    while (await receive())["type"] != "http.disconnect":
        # This message is the end of a request without a body.
        pass


async def _lines(
    observer: Observer, name: str, is_allowed: Callable[[], bool]
) -> AsyncGenerator[bytes, None]:
    try:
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
            await asyncio.sleep(0)
    finally:
        await observer.aclose()
