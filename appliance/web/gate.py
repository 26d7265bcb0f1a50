"""Checks every request to an HTTP port, and adds security headers to every answer.

Invariant: every answer has the headers of SECURITY_HEADERS. A bug is logged once, and answered with status 500
without its text.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from appliance.errors import (
    ConditionFailed,
    InvalidArgument,
    NotFound,
    Overloaded,
    PermissionDenied,
    RaftberryError,
    Unauthenticated,
)
from appliance.web.session import TOKEN_NEEDED, is_own_host, is_same_origin

log = logging.getLogger(__name__)

SECURITY_HEADERS: Final = {
    b"content-security-policy": (
        b"default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
        b"manifest-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
    ),
    b"x-content-type-options": b"nosniff",
    b"x-frame-options": b"DENY",
    b"referrer-policy": b"no-referrer",
    b"cross-origin-opener-policy": b"same-origin",
    b"cross-origin-resource-policy": b"same-origin",
    b"permissions-policy": b"camera=(), geolocation=(), microphone=()",
}

URL_BYTES_MAX: Final = 12 * 1024
"""The greatest length of a URL. Grafana sends long ones."""


class Gate:
    """Wraps all routes. It refuses requests, adds headers, and turns errors into answers."""

    def __init__(self, app: ASGIApp, *, allows: Callable[[Request], bool], is_any_host_allowed: bool) -> None:
        """Wrap `app`. `allows` returns whether a request has the token that its path needs.

        `is_any_host_allowed` is true if the port needs tokens, or is meant to be reached by public names.
        """
        self._app = app
        self._allows = allows
        self._is_any_host_allowed = is_any_host_allowed

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return
        has_begun = False

        async def send_guarded(message: Message) -> None:
            nonlocal has_begun
            if message["type"] == "http.response.start":
                has_begun = True
                message["headers"] = [*message["headers"], *SECURITY_HEADERS.items()]
            await send(message)

        # Starlette tells an error handler the application only through its request.
        request = Request(scope)
        try:
            answer = self._refusal(request)
            await (answer or self._app)(scope, receive, send_guarded)
        except ClientDisconnect:
            # The client disconnected before its request was complete. No answer is needed, and nothing is
            # logged.
            return
        except Exception as error:  # noqa: BLE001
            log_bug(scope["path"], error)
            if not has_begun:
                await error_response(error)(scope, receive, send_guarded)

    def _refusal(self, request: Request) -> Response | None:
        path = request.url.path
        if len(request.scope.get("raw_path", b"")) + len(request.scope["query_string"]) > URL_BYTES_MAX:
            return PlainTextResponse(f"a URL has at most {URL_BYTES_MAX} bytes here\n", 414)
        if path in ("/healthz", "/readyz"):
            return None
        host = request.headers.get("host", "")
        if not self._is_any_host_allowed and not is_own_host(host):
            return PlainTextResponse(
                "this node has no tokens, and answers only to an address, a bare name or a local domain; ask for it "
                "by one of these\n",
                421,
            )
        if request.method not in ("GET", "HEAD") and not is_same_origin(request):
            return PlainTextResponse("requests of other sites are not taken\n", 403)
        if self._allows(request):
            return None
        return error_response(Unauthenticated(TOKEN_NEEDED))


def log_bug(path: str, error: Exception) -> None:
    """Log the error of a request, unless it is an ordinary refusal."""
    if not isinstance(error, RaftberryError):
        log.error("web request failed path=%s error=%r", path[:100], error, exc_info=error)


def error_response(error: Exception) -> Response:
    """Return the answer for an error. Only a RaftberryError shows its text."""
    if not isinstance(error, RaftberryError):
        return JSONResponse({"error": "this node has a bug here; its journal says more"}, 500)
    if isinstance(error, Unauthenticated):
        return JSONResponse({"error": error.message}, 401, {"www-authenticate": 'Bearer realm="raftberry"'})
    status = 503
    if isinstance(error, InvalidArgument):
        status = 400
    elif isinstance(error, PermissionDenied):
        status = 403
    elif isinstance(error, NotFound):
        status = 404
    elif isinstance(error, ConditionFailed):
        status = 409
    elif isinstance(error, Overloaded):
        status = 429
    return JSONResponse({"error": error.message}, status)
