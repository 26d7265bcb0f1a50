"""The paths of this package, for the web port and the port of the devices."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from starlette.applications import Starlette
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route
from starlette.types import ASGIApp, Receive, Scope, Send

from appliance.intake import compatibility
from appliance.intake.tokens import RequestHead
from appliance.intake.writing import Writing

Respond = Callable[[Request], Awaitable[Response]]

WRITE_PATHS: Final = ("/write", "/api/v2/write")


def make_routes(
    writing: Writing, requests: Counter[tuple[str, str]], query: Respond = compatibility.query
) -> list[BaseRoute]:
    """Return the routes. They check the token themselves.

    requests: counts them by path and status. query: answers `/query`; by default only what programs ask before they
    write.
    """
    reading = ["GET", "HEAD"]
    return [
        *(Route(path, _Counted(writing.respond, path, requests), methods=["POST"]) for path in WRITE_PATHS),
        Route("/ping", _Counted(compatibility.ping, "/ping", requests), methods=reading),
        Route("/health", _Counted(compatibility.health, "/health", requests), methods=reading),
        Route("/ready", _Counted(compatibility.ready, "/ready", requests), methods=reading),
        Route("/query", _Counted(query, "/query", requests), methods=["GET", "POST"]),
    ]


def plain_endpoints(
    writing: Writing, requests: Counter[tuple[str, str]]
) -> dict[str, Callable[[RequestHead, bytes], Awaitable[Response]]]:
    """Return the endpoints for small writes that have arrived whole, by path."""

    async def respond(path: str, head: RequestHead, body: bytes) -> Response:
        response = await writing.respond_plain(head, body)
        requests[path, str(response.status_code)] += 1
        return response

    return {path: partial(respond, path) for path in WRITE_PATHS}


def make_app(writing: Writing, requests: Counter[tuple[str, str]]) -> ASGIApp:
    """Return the same routes for a port that has no others."""
    return Starlette(routes=make_routes(writing, requests))


class _Counted:
    """An endpoint whose answers are counted."""

    def __init__(self, respond: Respond, path: str, requests: Counter[tuple[str, str]]) -> None:
        self._respond = respond
        self._path = path
        self._requests = requests

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            response = await self._respond(Request(scope, receive, send))
        except ClientDisconnect:
            # The client left before its whole body had arrived, so no answer is needed.
            return
        self._requests[self._path, str(response.status_code)] += 1
        await response(scope, receive, send)
