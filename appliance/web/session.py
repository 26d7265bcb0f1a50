"""Identifies the reader of a page by a cookie, after one login with a token.

Programs send the token with each request.

Invariant: a token of the dashboard is in no URL, no log and no page. The cookie is a random number that only this
node knows, until it restarts. The token behind it is checked at every request, so that revoking it takes effect at
once.
"""

from __future__ import annotations

import asyncio
import ipaddress
import json
import re
import secrets
import time
from collections import OrderedDict
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlsplit

from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from appliance.errors import InvalidArgument, PermissionDenied, Unauthenticated
from appliance.node.access.access import Caller
from appliance.web.interfaces import Access

COOKIE: Final = "raftberry_session"
SESSIONS_MAX: Final = 256
"""The most sessions. Beyond it, the one that was unused for the longest time is removed."""

SESSION_S: Final = 12 * 3600
BODY_BYTES_MAX: Final = 4 * 1024
WRONG_TOKEN_PAUSE_S: Final = 1.0

TOKEN_NEEDED: Final = "a token is needed: log in, or send `Authorization: Bearer TOKEN`"

_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")
_PRIVATE_SUFFIXES: Final = (".local", ".lan", ".home", ".internal", ".home.arpa", ".localhost")


@dataclass(frozen=True, slots=True)
class Session:
    token: str
    ends_s: float


class Sessions:
    """The sessions of this node, in memory."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._sessions: OrderedDict[str, Session] = OrderedDict()

    @property
    def is_required(self) -> bool:
        return self._access.is_required

    def open(self, token: str) -> str:
        """Return a new cookie for a token that may read. Raise Unauthenticated, PermissionDenied or RateLimited."""
        self._access.reader(token)
        while len(self._sessions) >= SESSIONS_MAX:
            self._sessions.popitem(last=False)
        cookie = secrets.token_urlsafe(32)
        self._sessions[cookie] = Session(token, time.monotonic() + SESSION_S)
        return cookie

    def close(self, cookie: str) -> None:
        self._sessions.pop(cookie, None)

    def reader(self, request: Request) -> str | None:
        """Return the name of the reader, by the header Authorization or the cookie. Raise RateLimited.

        Return None if the request has no token that may read.
        """
        token = self._token(request)
        if not token:
            return None
        try:
            return self._access.reader(token)
        except (Unauthenticated, PermissionDenied):
            self.close(request.cookies.get(COOKIE, ""))
            return None

    def caller(self, request: Request) -> Caller:
        """Return the caller, for routes that check its rights for each series.

        Raise Unauthenticated or RateLimited.
        """
        token = self._token(request)
        if self.is_required and not token:
            raise Unauthenticated(TOKEN_NEEDED)
        return self._access.authorize(f"Bearer {token}")

    def _token(self, request: Request) -> str:
        """Return the token of a request. Empty if it has none."""
        scheme, _, token = request.headers.get("authorization", "").partition(" ")
        if scheme.lower() == "bearer" and token:
            return token.strip()
        cookie = request.cookies.get(COOKIE, "")
        session = self._sessions.get(cookie)
        if session is None:
            return ""
        if session.ends_s <= time.monotonic():
            self.close(cookie)
            return ""
        self._sessions.move_to_end(cookie)
        return session.token

    def allows(self, request: Request) -> bool:
        """Return whether the request may read. This counts as one request of the token. Raise RateLimited."""
        return not self.is_required or self.reader(request) is not None

    def still_allows(self, request: Request) -> bool:
        """Return whether an open answer may continue. This does not count as a request."""
        return not self.is_required or self._access.is_reader(self._token(request))

    def is_operator(self, request: Request) -> bool:
        """Return whether the request may change what the dashboard can change. This does not count as a request."""
        return not self.is_required or self._access.is_operator(self._token(request))


def is_own_host(host: str) -> bool:
    """Return whether a Host header can only mean a machine of this network: an address, a bare name or a local domain.

    This prevents DNS rebinding. Else a page of the internet could point its own name at this node, and read from it
    if the cluster has no tokens.
    """
    try:
        name = urlsplit(f"//{host}").hostname or ""
    except ValueError:
        return False
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return bool(name) and ("." not in name or name.endswith(_PRIVATE_SUFFIXES))
    return True


def origin_of(header: str) -> str | None:
    """Return host and port of a header Origin, or None if it is malformed."""
    try:
        return urlsplit(header).netloc if header.isascii() else None
    except ValueError:
        return None


async def get_session(request: Request) -> Response:
    sessions: Sessions = request.app.state.sessions
    return JSONResponse(
        {"required": sessions.is_required, "name": sessions.reader(request) if sessions.is_required else None}
    )


async def post_session(request: Request) -> Response:
    """Answer POST /api/v1/session. The body is {"token": ...}, and the answer sets the cookie."""
    sessions: Sessions = request.app.state.sessions
    body = b""
    async for part in request.stream():
        body += part
        if len(body) > BODY_BYTES_MAX:
            return JSONResponse({"error": f"the body has more than {BODY_BYTES_MAX} bytes"}, 413)
    try:
        cookie = sessions.open(_token_of(body))
    except (Unauthenticated, PermissionDenied) as error:
        await asyncio.sleep(WRONG_TOKEN_PAUSE_S)
        return JSONResponse({"error": error.message}, 401)
    response = JSONResponse({"required": sessions.is_required})
    response.set_cookie(
        COOKIE,
        cookie,
        max_age=SESSION_S,
        httponly=True,
        samesite="strict",
        secure=request.scope["scheme"] == "https",
    )
    return response


async def delete_session(request: Request) -> Response:
    sessions: Sessions = request.app.state.sessions
    sessions.close(request.cookies.get(COOKIE, ""))
    response = JSONResponse({"required": sessions.is_required})
    response.delete_cookie(COOKIE, httponly=True, samesite="strict")
    return response


def _token_of(body: bytes) -> str:
    """Return the token of a login. Raise InvalidArgument."""
    try:
        found = json.loads(body)
    except (ValueError, RecursionError):
        found = None
    token = found.get("token") if isinstance(found, dict) else None
    # JSON allows half of a surrogate pair, but it cannot be encoded as text.
    if not isinstance(token, str) or _SURROGATE.search(token):
        raise InvalidArgument("body", 'is not {"token": "TOKEN"}')
    return token.strip()
