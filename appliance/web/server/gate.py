"""Checks every request to an HTTP port, and adds security headers to every answer.

Invariant: every answer has the headers of SECURITY_HEADERS. A bug is logged once, and answered with status 500
without its text.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final
from urllib.parse import urlsplit

from starlette.requests import ClientDisconnect, Request
from starlette.responses import PlainTextResponse, Response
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
from appliance.ingest.influx.routes import refusal as influx_refusal
from appliance.node.budget import OverBudget
from appliance.web.logins.sessions import TOKEN_NEEDED
from appliance.web.server.cross_origin import ListedOrigins
from appliance.web.server.origins import is_own_host, is_proxied, origin_of, undo_proxy
from appliance.web.server.responses import JsonResponse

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

HEADERS_BYTES_MAX: Final = URL_BYTES_MAX + 4 * 1024
"""The greatest size of a request's head: the longest URL, and the headers of a browser."""

_STATUSES: Final = {
    InvalidArgument: 400,
    OverBudget: 400,
    PermissionDenied: 403,
    NotFound: 404,
    ConditionFailed: 409,
    Overloaded: 429,
}


class Gate:
    """ASGI middleware around all routes.

    It refuses requests, adds security headers, and turns errors into responses.
    """

    def __init__(
        self,
        app: ASGIApp,
        *,
        allows: Callable[[Request], bool] = lambda _: True,
        public_url: str = "",
        origins: ListedOrigins | None = None,
        is_any_host_allowed: bool,
    ) -> None:
        """Wrap `app`. `allows` returns whether a request has the token that its path needs.

        `is_any_host_allowed` is true if the port needs tokens, or is meant to be reached by public names.
        """
        self._app = app
        self._allows = allows
        self._origins = origins
        self._public = urlsplit(public_url) if public_url else None
        self._is_any_host_allowed = is_any_host_allowed

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return
        if self._public:
            undo_proxy(scope, self._public)
        # Starlette gives an error handler the application only through its request.
        request = Request(scope)
        cors_headers = self._origins.headers_for(request) if self._origins else []
        has_begun = False

        async def send_guarded(message: Message) -> None:
            nonlocal has_begun
            if message["type"] == "http.response.start":
                has_begun = True
                message["headers"] = [*message["headers"], *SECURITY_HEADERS.items(), *cors_headers]
            await send(message)

        try:
            response = self._own_answer(request, is_listed=bool(cors_headers))
            await (response or self._app)(scope, receive, send_guarded)
        except ClientDisconnect:
            # The client disconnected before its request was complete. No answer is needed, and nothing is
            # logged.
            return
        except Exception as error:  # noqa: BLE001
            log_bug(scope["path"], error)
            if not has_begun:
                await error_response(error)(scope, receive, send_guarded)

    def _own_answer(self, request: Request, *, is_listed: bool) -> Response | None:
        """Return a refusal or the answer to a preflight, or None if the request may go on to its route."""
        # Not `request.url.path`: Starlette builds that URL from the header Host, which the client chooses.
        path = request.scope["path"]
        if objection := self._objection(request, path, is_listed=is_listed):
            status, message = objection
            return influx_refusal(path, status, message) or PlainTextResponse(f"{message}\n", status)
        if self._origins and is_listed:
            return self._origins.admit(request)
        return None if self._allows(request) else error_response(Unauthenticated(TOKEN_NEEDED))

    def _objection(self, request: Request, path: str, *, is_listed: bool) -> tuple[int, str] | None:
        """Return (HTTP status, message) for too long a URL, a foreign Host or Origin, or a proxy. Otherwise None."""
        if len(request.scope.get("raw_path", b"")) + len(request.scope["query_string"]) > URL_BYTES_MAX:
            return 414, long_url_message(request.method, path)
        if path in ("/healthz", "/readyz"):
            return None
        host = request.headers.get("host", "")
        if not self._is_any_host_allowed and not is_own_host(host):
            return 421, (
                "this node has no tokens, and answers only to an address, a bare name or a local domain; ask for it "
                "by one of these, or set web.url"
            )
        is_read = request.method in ("GET", "HEAD") or path == "/query"
        if not self._is_any_host_allowed and is_proxied(
            request.scope["http_version"], request.headers, is_read=is_read
        ):
            return 421, (
                "this node has no tokens, and a proxy would let everybody read and write; set web.url to the proxy's "
                "address, so that visitors must log in"
            )
        # Browsers name the origin of a request that changes something.
        if is_listed or request.method in ("GET", "HEAD") or "origin" not in request.headers:
            return None
        origin = origin_of(request.headers["origin"])
        if origin is None:
            return 400, "the header Origin is not SCHEME://HOST:PORT"
        return None if origin == host else (403, "requests of other sites are not taken")


def long_url_message(method: str, path: str) -> str:
    """Return the text of the refusal of a URL above URL_BYTES_MAX. For an InfluxQL query, it says what to do."""
    message = f"a URL has at most {URL_BYTES_MAX} bytes here"
    if (method, path) == ("GET", "/query"):
        return f"{message}: send a long query by POST (in Grafana: HTTP method)"
    return message


def log_bug(path: str, error: Exception) -> None:
    """Log the error of a request, unless it is a RaftberryError, which is an ordinary refusal."""
    if not isinstance(error, RaftberryError):
        log.error("web request failed path=%s error=%r", path[:100], error, exc_info=error)


def error_response(error: Exception) -> Response:
    """Return the JSON response with the HTTP status for an error. Only a RaftberryError reveals its text."""
    if not isinstance(error, RaftberryError):
        return JsonResponse({"error": "this node has a bug here; its system log says more"}, 500)
    if isinstance(error, Unauthenticated):
        return JsonResponse({"error": error.message}, 401, {"www-authenticate": 'Bearer realm="raftberry"'})
    status = next((status for kind, status in _STATUSES.items() if isinstance(error, kind)), 503)
    return JsonResponse({"error": error.message}, status)
