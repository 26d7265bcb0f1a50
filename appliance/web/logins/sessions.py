"""Identifies the sender of a request: a browser by a cookie, a program by its token.

A browser has a *login*, which the cluster keeps (node/access/logins.py), or a *session* for a token, which only this
node knows, until it restarts.

Invariant: only a login makes an owner, and a request with a token is never an owner's. A token of the dashboard is in
no URL, no log and no page. Login and token are checked at every request, so that ending them takes effect at once.
"""

from __future__ import annotations

import secrets
import time
from collections import OrderedDict
from dataclasses import dataclass
from typing import Final

from starlette.requests import Request

from appliance.errors import InvalidArgument, PermissionDenied, Unauthenticated
from appliance.node.access.access import EVERYONE, Access, Caller
from appliance.node.access.logins import VIEWER, Logins
from appliance.state.logins import Login
from appliance.web.server.origins import require_own_origin

COOKIE: Final = "raftberry_session"
LOGIN_COOKIE: Final = "raftberry_login"
SESSIONS_MAX: Final = 256
"""The most sessions. Beyond it, the one that was unused for the longest time is removed."""

SESSION_S: Final = 12 * 3600
BODY_BYTES_MAX: Final = 4 * 1024

TOKEN_NEEDED: Final = "a token is needed: log in, or send `Authorization: Bearer TOKEN`"
OWNER_NEEDED: Final = "this needs an owner's login; `sudo raftberry login` on a node makes one"


@dataclass(frozen=True, slots=True)
class Session:
    token: str
    ends_s: float


class Sessions:
    """The senders of requests to this node."""

    def __init__(self, access: Access, logins: Logins) -> None:
        self.logins = logins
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

    def login(self, request: Request) -> Login | None:
        """Return the login of the browser, or None if it has none that is valid."""
        cookie = request.cookies.get(login_cookie(request))
        return self.logins.use(cookie) if cookie and not _bearer(request) else None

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
        if login := self.login(request):
            return VIEWER if login.read_only else EVERYONE
        token = self._token(request)
        if self.is_required and not token:
            raise Unauthenticated(TOKEN_NEEDED)
        return self._access.authorize(f"Bearer {token}")

    def viewer(self, request: Request) -> Caller:
        """Return the caller as `caller` does, but give a browser without login or token only the right to read."""
        return self.caller(request) if self.is_required or self.login(request) else VIEWER

    def _token(self, request: Request) -> str:
        """Return the token of a request. Empty if it has none."""
        if token := _bearer(request):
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
        return self._needs_no_token(request) or self.reader(request) is not None

    def still_allows(self, request: Request) -> bool:
        """Return whether an open answer may continue. This does not count as a request."""
        return self._needs_no_token(request) or self._access.is_reader(self._token(request))

    def is_operator(self, request: Request) -> bool:
        """Return whether the request may mute alarms. This does not count as a request."""
        if login := self.login(request):
            return not login.read_only
        return not self.is_required or self._access.is_operator(self._token(request))

    def _needs_no_token(self, request: Request) -> bool:
        return self.login(request) is not None or not self.is_required


def require_owner(request: Request) -> Login:
    """Return the login of an owner whose own page sent the request. Raise Unauthenticated or PermissionDenied."""
    require_own_origin(request)
    sessions: Sessions = request.app.state.sessions
    login = sessions.login(request)
    if login is None:
        raise Unauthenticated(OWNER_NEEDED)
    if login.read_only:
        raise PermissionDenied(f"this login may only read: {OWNER_NEEDED}")
    return login


def login_cookie(request: Request) -> str:
    """Return the name of the login's cookie. Browsers let no page without encryption set one with this prefix."""
    return f"__Host-{LOGIN_COOKIE}" if request.scope["scheme"] == "https" else LOGIN_COOKIE


async def read_body(request: Request, bytes_max: int) -> bytes:
    """Return the body of a request. Raise BodyTooLarge."""
    body = bytearray()
    async for part in request.stream():
        body += part
        if len(body) > bytes_max:
            raise BodyTooLarge("body", f"has more than {bytes_max} bytes")
    return bytes(body)


class BodyTooLarge(InvalidArgument):
    """The body of a request is beyond the limit of its route."""


def _bearer(request: Request) -> str:
    scheme, _, token = request.headers.get("authorization", "").partition(" ")
    return token if scheme.lower() == "bearer" else ""
