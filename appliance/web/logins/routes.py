"""The routes at /api/v1/session: who is logged in, logging in by a link or a token, and logging out.

Invariant: a browser keeps one cookie, that of its last login. A cookie that this node does not know is left alone,
because the node may only lag behind.
"""

from __future__ import annotations

import asyncio
import json
import re
from typing import Final, Literal

from msgspec import Struct, field
from starlette.requests import Request
from starlette.responses import Response

from appliance.api.change_log import log_change
from appliance.errors import InvalidArgument, NotApplied, OutcomeUnknown, PermissionDenied, Unauthenticated
from appliance.host.container import own_command
from appliance.limits import LOGIN_IDLE_S
from appliance.model import Role
from appliance.node.access.logins import label_of
from appliance.node.standby import AnyNode, StandbyNode
from appliance.times.text import format_time
from appliance.web.logins.cookies import cookie_of
from appliance.web.logins.sessions import (
    BODY_BYTES_MAX,
    COOKIE,
    SECURE_LOGIN_COOKIE,
    SESSION_S,
    BodyTooLarge,
    Sessions,
    login_cookie,
    page_key_of,
    peer_of,
    read_body,
    require_own_page,
)
from appliance.web.server.gate import error_response
from appliance.web.server.origins import require_own_origin
from appliance.web.server.responses import JsonResponse

WRONG_TOKEN_PAUSE_S: Final = 1.0
"""The delay before a wrong token or link is refused, which slows down guessing."""

_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")

# A User-Agent names the browsers and systems that it imitates too, so the more special words come first.
_BROWSERS: Final = {
    "Edg": "Edge",
    "OPR/": "Opera",
    "SamsungBrowser": "Samsung Internet",
    "Firefox": "Firefox",
    "FxiOS": "Firefox",
    "CriOS": "Chrome",
    "Chrom": "Chrome",
    "Safari": "Safari",
}
_SYSTEMS: Final = {
    "iPhone": "iPhone",
    "iPad": "iPad",
    "Android": "Android",
    "Windows": "Windows",
    "Macintosh": "Mac",
    "CrOS": "ChromeOS",
    "Linux": "Linux",
}


NO_STORE: Final = {"cache-control": "no-store"}


class SessionAnswer(Struct):
    required: bool
    """Whether the cluster has tokens, so that a browser must log in."""

    name: str | None
    role: Literal["owner", "read-only", "token"] | None
    login_id: str | None
    command: str = field(default_factory=own_command)
    """The words that begin a command for this node, at its machine's shell."""

    obstacle: str = ""
    """The reason why this node can neither accept the browser's login nor make a new one. Its name is a JSON key."""


async def get_session(request: Request) -> JsonResponse[SessionAnswer]:
    """Answer GET /api/v1/session with the name and role of the browser's login or token.

    The cookie of a login is renewed for another 90 days.
    """
    sessions: Sessions = request.app.state.sessions
    login = sessions.login(request)
    if login is None:
        name = sessions.reader(request) if sessions.is_required else None
        answer = SessionAnswer(sessions.is_required, name, "token" if name else None, login_id=None)
        answer.obstacle = "" if name else _refusal_reason(request, sessions)
        return JsonResponse(answer, headers=NO_STORE)
    answer = SessionAnswer(
        sessions.is_required, login.name, "owner" if sessions.is_owner(request) else "read-only", login.id
    )
    response = JsonResponse(answer, headers=NO_STORE)
    cookie = login_cookie(request)
    _set_cookie(request, response, cookie, cookie_of(request, cookie), LOGIN_IDLE_S)
    return response


def _refusal_reason(request: Request, sessions: Sessions) -> str:
    """Return why this node cannot log the browser in, or an empty string if it has a majority.

    The text reveals no more to a stranger than /readyz does.
    """
    node: AnyNode = request.app.state.node
    if node.has_quorum():
        return ""
    advice = f"Open another node, or type “{own_command()} status” on {node.name} to see what to do."
    if isinstance(node, StandbyNode):
        status = node.status()
        if status.role is Role.STARTING:
            return f"{node.name} is {status.alarms[0]}. This page returns automatically."
        return f"{node.name} takes no part in a cluster now: it stores nothing, and cannot make a login. {advice}"
    if sessions.logins.is_expired(cookie_of(request, login_cookie(request))):
        today = format_time(node.cluster_clock.wall_ns())[:10]
        return (
            f"{node.name} has no majority, and by its clock it is {today}, after the end of this browser's login. If "
            f"that date is wrong, the login works again when the clock is right. {advice}"
        )
    return f"{node.name} has no majority, so it cannot make a login until other nodes are back. {advice}"


async def post_session(request: Request) -> Response:
    """Answer POST /api/v1/session: log in with {"link": SECRET} or {"token": TOKEN}, and set the cookie.

    An owner's browser takes a link that may only read only with ?give_up_owner. Otherwise the link stays unused.
    """
    sessions: Sessions = request.app.state.sessions
    try:
        kind, secret = _secret_of(await read_body(request, BODY_BYTES_MAX))
    except BodyTooLarge:
        return JsonResponse({"error": f"the body has more than {BODY_BYTES_MAX} bytes"}, 413)
    response = _answer(sessions)
    try:
        if kind == "link":
            keeps_owner = sessions.is_owner(request) and "give_up_owner" not in request.query_params
            if keeps_owner and (await sessions.logins.find_link(secret)).read_only:
                return JsonResponse(
                    {"error": "this link would revoke the owner's login of this browser"}, 409
                )
            browser = describe_browser(request.headers.get("user-agent", ""))
            cookie = await sessions.logins.redeem(
                secret, browser=browser, replaces=sessions.login(request), page_key=page_key_of(request)
            )
            if login := sessions.logins.use(cookie):
                log_change("LogIn", label_of(login), peer_of(request))
            _set_cookie(request, response, login_cookie(request), cookie, LOGIN_IDLE_S)
            sessions.close(cookie_of(request, COOKIE))
            _remove_cookie(request, response, COOKIE)
        else:
            _set_cookie(request, response, COOKIE, sessions.open(secret, page_key_of(request)), SESSION_S)
            _remove_cookie(request, response, login_cookie(request))
    except (Unauthenticated, PermissionDenied) as error:
        await asyncio.sleep(WRONG_TOKEN_PAUSE_S)
        return JsonResponse({"error": error.message}, 401)
    return response


async def delete_session(request: Request) -> Response:
    """Answer DELETE /api/v1/session: end the browser's login or session, and remove its cookies.

    The cookies are removed even if the login cannot be ended, for lack of a majority or of the page key.
    """
    sessions: Sessions = request.app.state.sessions
    response = _answer(sessions)
    if login := sessions.login(request):
        require_own_origin(request)
        try:
            require_own_page(request)
            await sessions.logins.end(login.id)
            log_change("LogOut", label_of(login), peer_of(request))
        except (NotApplied, OutcomeUnknown) as error:
            response = error_response(error)
    if sessions.has_page_key(request, page_key_of(request)):
        sessions.close(cookie_of(request, COOKIE))
    _remove_cookie(request, response, COOKIE)
    _remove_cookie(request, response, login_cookie(request))
    return response


def describe_browser(user_agent: str) -> str:
    """Summarise a User-Agent header as in "Safari on iPhone". Empty for a client that is not known."""
    found = (
        next((name for word, name in names.items() if word in user_agent), "")
        for names in (_BROWSERS, _SYSTEMS)
    )
    return " on ".join(filter(None, found))


def _answer(sessions: Sessions) -> Response:
    return JsonResponse({"required": sessions.is_required}, headers=NO_STORE)


def _set_cookie(request: Request, response: Response, name: str, value: str, seconds: int) -> None:
    is_secure = login_cookie(request) == SECURE_LOGIN_COOKIE
    response.set_cookie(name, value, max_age=seconds, httponly=True, samesite="strict", secure=is_secure)


def _remove_cookie(request: Request, response: Response, name: str) -> None:
    if cookie_of(request, name):
        _set_cookie(request, response, name, "", 0)


def _secret_of(body: bytes) -> tuple[str, str]:
    """Parse the JSON body of a login request into ("link" or "token", the secret). Raises InvalidArgument."""
    try:
        found = json.loads(body)
    except (ValueError, RecursionError):
        found = None
    if isinstance(found, dict):
        kind = "link" if "link" in found else "token"
        secret = found.get(kind)
        # JSON allows half of a surrogate pair, but it cannot be encoded as text.
        if isinstance(secret, str) and not _SURROGATE.search(secret):
            return kind, secret.strip()
    raise InvalidArgument("body", 'is not {"token": "TOKEN"} or {"link": "SECRET"}')
