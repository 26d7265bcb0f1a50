"""The fast path: recognises the small, *plain* POST requests of sensors, and answers them without h11 and Starlette.

Invariant: a head that is recognised here has the same meaning for h11, and passes the checks of gate.py. Nothing is
refused here: every other request is left to them. Loop thread only.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from functools import lru_cache
from http import HTTPStatus
from typing import Final, NamedTuple
from urllib.parse import parse_qsl

from starlette.responses import Response

from appliance.web.server.gate import SECURITY_HEADERS, error_response, log_bug
from appliance.web.server.origins import is_own_host, is_proxied

HEAD_BYTES_MAX: Final = 2 * 1024
"""The largest head on the fast path. It bounds the memory of the cache of heads."""
BODY_BYTES_MAX: Final = 64 * 1024
"""The largest body that is buffered before the token is checked. uvicorn buffers as much."""

_HEAD: Final = re.compile(
    r"POST (/[a-z0-9/]*+)(?:\?([!-~]*+))? HTTP/1\.([01])\r\n((?:[A-Za-z0-9-]++:[ -~]*+\r\n)++)\r\n"
)
_NOT_PLAIN: Final = frozenset({"transfer-encoding", "content-encoding", "expect", "upgrade", "origin"})
_LENGTH_DIGITS_MAX: Final = len(str(BODY_BYTES_MAX))
_STATUS_LINES: Final = {one.value: f"HTTP/1.1 {one.value} {one.phrase}".encode() for one in HTTPStatus}
_SECURITY_LINES: Final = b"\r\n".join(map(b": ".join, SECURITY_HEADERS.items()))

_is_own_host: Final = lru_cache(maxsize=16)(is_own_host)


class PostHead(NamedTuple):
    """The head of a plain request. The names of its headers are in lower case."""

    path: str
    query_params: Mapping[str, str]
    headers: Mapping[str, str]
    body_bytes: int
    is_last: bool
    """Whether the connection ends with the answer."""


Endpoint = Callable[[PostHead, bytes, tuple[str, int]], Awaitable[Response]]
"""Takes the head, the body and the client's host and port."""


class PlainPosts:
    """The endpoints of a port that take plain requests, by path. They check the token themselves."""

    def __init__(self, endpoints: Mapping[str, Endpoint], *, is_any_host_allowed: bool) -> None:
        self._endpoints = endpoints
        self._is_any_host_allowed = is_any_host_allowed
        self.recognise = lru_cache(maxsize=128)(self._recognise)
        """A program sends the same few heads again and again."""

    def _recognise(self, head: str) -> PostHead | None:
        """Parse a complete request head. Return None unless it is a small, simple POST to a known endpoint."""
        found = _HEAD.fullmatch(head)
        if found is None or found[1] not in self._endpoints:
            return None
        path, query, minor_version, block = found.groups("")
        lines = block.splitlines()
        headers = {}
        for line in lines:
            name, _, value = line.partition(":")
            headers[name.lower()] = value.strip()
        if len(headers) < len(lines) or not _NOT_PLAIN.isdisjoint(headers):
            return None
        length = headers.get("content-length", "")
        if not length.isdigit() or len(length) > _LENGTH_DIGITS_MAX or int(length) > BODY_BYTES_MAX:
            return None
        if minor_version == "1" and "host" not in headers:
            return None
        if not self._is_any_host_allowed and (
            not _is_own_host(headers.get("host", ""))
            or is_proxied(f"1.{minor_version}", headers, is_read=False)
        ):
            return None
        connection = headers.get("connection", "keep-alive").lower()
        if connection not in ("keep-alive", "close"):
            return None
        is_last = connection == "close" or minor_version == "0"
        return PostHead(path, _parameters(query), headers, int(length), is_last)

    async def answer(self, head: PostHead, body: bytes, client: tuple[str, int]) -> bytes:
        """Run the endpoint of a request, and return the whole HTTP response as bytes, also for an error."""
        try:
            response = await self._endpoints[head.path](head, body, client)
        except Exception as error:  # noqa: BLE001
            log_bug(head.path, error)
            response = error_response(error)
        lines = [_STATUS_LINES[response.status_code], *map(b": ".join, response.raw_headers), _SECURITY_LINES]
        if head.is_last:
            lines.append(b"connection: close")
        return b"\r\n".join((*lines, b"", response.body))


@lru_cache(maxsize=64)
def _parameters(query: str) -> Mapping[str, str]:
    return dict(parse_qsl(query, keep_blank_values=True))
