"""The rules for pages of the origins that web.allow_origins lists. Source: the Fetch Standard, "CORS protocol".

Invariant: such a page gets CORS headers only at the paths that read readings. It has the rights of the token in its
Authorization header and no others, also on a node that asks for no token.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from starlette.requests import Request
from starlette.responses import Response

from appliance.errors import Unauthenticated
from appliance.ingest.http.tokens import HttpAccess, header_authorization
from appliance.node.access.access import Access, Caller

PATHS: Final = frozenset({"/api/v1/readings", "/api/v1/watch", "/query"})

_CALLER_KEY: Final = "raftberry.page_caller"
_PREFLIGHT_HEADERS: Final = {
    "access-control-allow-methods": "GET, POST",
    "access-control-allow-headers": "Authorization, Content-Type, Last-Event-ID, Raftberry-Consistency",
    "access-control-max-age": "600",
}


class ListedOrigins:
    """Recognises and authenticates the requests of listed origins."""

    def __init__(self, origins: Iterable[str], access: Access) -> None:
        self._origins = frozenset(origins)
        self._access = HttpAccess(access.requiring_tokens(), "read")

    def headers_for(self, request: Request) -> list[tuple[bytes, bytes]]:
        """Return the CORS headers of any answer to a request, or none unless its origin and path are listed."""
        origin = request.headers.get("origin")
        if origin not in self._origins or request.scope["path"] not in PATHS:
            return []
        return [
            (b"access-control-allow-origin", origin.encode()),
            (b"access-control-expose-headers", b"Raftberry-Caveats, Raftberry-Time-Zone"),
            (b"vary", b"Origin"),
        ]

    def admit(self, request: Request) -> Response | None:
        """Return the answer to a preflight. Authenticate any other request for `page_caller`, and return None.

        Raises Unauthenticated, RateLimited and NoLeader.
        """
        if request.method == "OPTIONS":
            return Response(status_code=204, headers=_PREFLIGHT_HEADERS)
        authorization = header_authorization(request.headers)
        if not authorization:
            raise Unauthenticated(
                "a page of another origin must send a token in the header `Authorization: Bearer TOKEN`; on a node, "
                "`sudo raftberry token create NAME --read 'SENSOR/*'` makes one"
            )
        request.scope[_CALLER_KEY] = self._access.authorize(authorization)
        return None


def page_caller(request: Request) -> Caller | None:
    """Return the caller of a request from a listed origin, or None for any other request."""
    caller: Caller | None = request.scope.get(_CALLER_KEY)
    return caller
