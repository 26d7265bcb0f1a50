"""Identifies the sender of a request: a browser by a cookie, a program by its token.

A browser has a *login*, which the cluster keeps (node/access/logins.py), or a *session* for a token, which only this
node knows, until it restarts.

Browsers send a cookie to every port of a host, so other programs on the machine get it too. The page therefore keeps a
second secret, the *page key*, where only its own origin can read it, and sends it in a header.

Invariant: a cookie without its page key may only read. Only a login makes an owner, and a request with a token is
never an owner's. A token of the dashboard is in no URL, no log and no page. Login and token are checked at every
request, so that ending them takes effect at once.
"""

from __future__ import annotations

import secrets
import time
from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from msgspec import Struct
from starlette.requests import Request

from appliance.errors import InvalidArgument, PermissionDenied, Unauthenticated
from appliance.node.access.access import Access, Caller, Everyone
from appliance.node.access.logins import VIEWER, Logins, Muter, label_of
from appliance.node.access.tokens import hash_token
from appliance.web.logins.cookies import cookie_of
from appliance.web.server.cross_origin import page_caller
from appliance.web.server.origins import require_own_origin
from raftberry.internal.v1.login_pb2 import LoginRecord

COOKIE: Final = "raftberry_session"
LOGIN_COOKIE: Final = "raftberry_login"
SECURE_LOGIN_COOKIE: Final = f"__Host-{LOGIN_COOKIE}"
PAGE_KEY_HEADER: Final = "x-raftberry-page-key"
SESSIONS_MAX: Final = 256
"""The most sessions. Beyond it, the one that was unused for the longest time is removed."""

SESSION_S: Final = 12 * 3600
"""The lifetime of a token's session: a day's work, after which a browser that was left open needs the token again."""
BODY_BYTES_MAX: Final = 4 * 1024
"""The limit of a login request's body, which anybody may send. It holds only one secret."""

TOKEN_NEEDED: Final = "a token is needed: log in, or send `Authorization: Bearer TOKEN`"
OWNER_NEEDED: Final = "this needs an owner's login; `sudo raftberry login` on a node makes one"
PAGE_KEY_NEEDED: Final = (
    "this request lacks the key of the page that logged in, so it may only read; `sudo raftberry login` on a node "
    "makes a new login"
)


class Session(Struct, frozen=True):
    token: str
    ends_s: float
    page_key_hash: bytes


class Sessions:
    """Authenticates requests by login cookie, session cookie or bearer token, and keeps the sessions of tokens."""

    def __init__(self, access: Access, logins: Logins) -> None:
        self.logins = logins
        self._access = access
        self._sessions: OrderedDict[str, Session] = OrderedDict()

    @property
    def is_required(self) -> bool:
        return self._access.is_required

    def open(self, token: str, page_key: str) -> str:
        """Start a session for a token that may read, and return its cookie.

        Raises Unauthenticated, PermissionDenied or RateLimited.
        """
        self._access.reader(token)
        while len(self._sessions) >= SESSIONS_MAX:
            self._sessions.popitem(last=False)
        cookie = secrets.token_urlsafe(32)
        self._sessions[cookie] = Session(
            token, time.monotonic() + SESSION_S, hash_token(page_key) if page_key else b""
        )
        return cookie

    def close(self, cookie: str) -> None:
        self._sessions.pop(cookie, None)

    def login(self, request: Request) -> LoginRecord | None:
        """Return the login of the browser, or None if it has none that is valid."""
        cookie = cookie_of(request, login_cookie(request))
        if not cookie or _bearer(request) or page_caller(request):
            return None
        return self.logins.use(cookie, page_key_of(request))

    def is_owner(self, request: Request) -> bool:
        """Return whether the request has an owner's login, and that login's page key."""
        login = self.login(request)
        return login is not None and not login.read_only and self.has_page_key(request, page_key_of(request))

    def has_page_key(self, request: Request, page_key: str) -> bool:
        """Return whether `page_key` belongs to the request's login or session.

        Also True if no key is needed: with a bearer token, without a known cookie, or if its login has no key.
        """
        holder = self.login(request) or self._sessions.get(cookie_of(request, COOKIE))
        if holder is None or not holder.page_key_hash or _bearer(request):
            return True
        return secrets.compare_digest(holder.page_key_hash, hash_token(page_key))

    def follow_login(self, request: Request) -> Callable[[], bool]:
        """Return a function that tests whether the request's login has ended since this call, for long responses."""
        had_login = self.login(request) is not None
        return lambda: had_login and self.login(request) is None

    def reader(self, request: Request) -> str | None:
        """Return the name of the request's token, from the header Authorization or its session. Raises RateLimited.

        Return None if there is no token that may read. Its session is then closed.
        """
        token = self.token(request)
        if not token:
            return None
        try:
            return self._access.reader(token)
        except (Unauthenticated, PermissionDenied):
            self.close(cookie_of(request, COOKIE))
            return None

    def caller(self, request: Request) -> Caller:
        """Authenticate a request by login or token, and return its rights as a Caller.

        Raises Unauthenticated or RateLimited.
        """
        if caller := page_caller(request):
            return caller
        if login := self.login(request):
            return Everyone(label_of(login)) if self.is_owner(request) else VIEWER
        token = self.token(request)
        if self.is_required and not token:
            raise Unauthenticated(TOKEN_NEEDED)
        return self._access.authorize(f"Bearer {token}")

    def muter(self, request: Request) -> Caller:
        """Return the Caller as `caller` does, if it may mute alarms. The request must have its page key."""
        what = "muting an alarm"
        if login := self.login(request):
            if login.may_mute:
                return Muter(label_of(login))
            caller = self.caller(request)
            caller.check_operator(what)
            return caller
        token = self.token(request)
        if not token and not self._access.trusts_everybody:
            raise Unauthenticated(TOKEN_NEEDED if self.is_required else OWNER_NEEDED)
        return self._access.authorize_operator(f"Bearer {token}", what, is_mute=True)

    def viewer(self, request: Request) -> Caller:
        """Return the Caller as `caller` does, but let an anonymous browser on a node without tokens only read."""
        return self.caller(request) if self.is_required or self.login(request) else VIEWER

    def token(self, request: Request) -> str:
        """Return the token of a request. Empty if it has none."""
        if token := _bearer(request):
            return token.strip()
        cookie = cookie_of(request, COOKIE)
        session = self._sessions.get(cookie)
        if session is None:
            return ""
        if session.ends_s <= time.monotonic():
            self.close(cookie)
            return ""
        self._sessions.move_to_end(cookie)
        return session.token

    def allows(self, request: Request) -> bool:
        """Return whether the request may read. This counts as one request of the token. Raises RateLimited."""
        return self._needs_no_token(request) or self.reader(request) is not None

    def still_allows(self, request: Request) -> bool:
        """Return whether an open stream's request may still read. This does not count towards the token's rate."""
        return self._needs_no_token(request) or self._access.is_reader(self.token(request))

    def may_mute(self, request: Request) -> bool:
        """Return whether the request has the right to mute alarms, and its page key.

        This does not count towards the token's rate.
        """
        if not self.has_page_key(request, page_key_of(request)):
            return False
        if login := self.login(request):
            return login.may_mute or not login.read_only
        return self._access.may_mute(self.token(request))

    def _needs_no_token(self, request: Request) -> bool:
        return self.login(request) is not None or not self.is_required


def peer_of(request: Request) -> str:
    """Name the sender's address for the log."""
    return f"web:{request.client.host}" if request.client else "web"


def page_key_of(request: Request) -> str:
    return request.headers.get(PAGE_KEY_HEADER, "")


def require_own_page(request: Request, page_key: str = "") -> None:
    """Raise PermissionDenied unless the request has this site's origin, and the page key of its cookie.

    `page_key` is for a download, which cannot send the header.
    """
    require_own_origin(request)
    sessions: Sessions = request.app.state.sessions
    if not sessions.has_page_key(request, page_key or page_key_of(request)):
        raise PermissionDenied(PAGE_KEY_NEEDED)


def require_owner(request: Request, page_key: str = "") -> LoginRecord:
    """Return the login of an owner whose own page sent the request. Raises Unauthenticated or PermissionDenied."""
    require_own_page(request, page_key)
    sessions: Sessions = request.app.state.sessions
    login = sessions.login(request)
    if login is None:
        raise Unauthenticated(OWNER_NEEDED)
    if login.read_only:
        raise PermissionDenied(f"this login may only read: {OWNER_NEEDED}")
    return login


def login_cookie(request: Request) -> str:
    """Return the name of the login cookie: with the prefix `__Host-` over HTTPS, which no plain page can set."""
    # Behind a proxy that replaces Host, only the cookie shows that a GET began as HTTPS.
    is_secure = request.scope["scheme"] == "https" or cookie_of(request, SECURE_LOGIN_COOKIE)
    return SECURE_LOGIN_COOKIE if is_secure else LOGIN_COOKIE


async def read_body(request: Request, bytes_max: int) -> bytes:
    """Return the body of a request. Raises BodyTooLarge."""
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
