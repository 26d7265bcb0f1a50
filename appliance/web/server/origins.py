"""Checks the headers Host and Origin, against DNS rebinding and cross-site requests, and those of proxies."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from typing import Final
from urllib.parse import SplitResult, urlsplit

from starlette.datastructures import MutableHeaders
from starlette.requests import Request
from starlette.types import Scope

from appliance.errors import PermissionDenied

_PRIVATE_SUFFIXES: Final = (".local", ".lan", ".home", ".internal", ".home.arpa", ".localhost")

_PROXY_HEADERS: Final = ("x-forwarded-host", "x-forwarded-proto")
_VISITOR_HEADERS: Final = ("forwarded", "x-forwarded-for", "x-real-ip", "via")
"""Grafana sends these too, for the browsers that it has admitted itself. It removes _PROXY_HEADERS."""


def is_proxied(http_version: str, headers: Mapping[str, str], *, is_read: bool) -> bool:
    """Return whether a request shows that a proxy has passed it on. The names of `headers` are in lower case."""
    # With nothing but `proxy_pass`, nginx adds no header, and replaces Host by the node's own address. It speaks
    # HTTP/1.0 and yet asks to close the connection, which a program of that version need not do.
    if http_version == "1.0" and headers.get("connection") == "close":
        return True
    # Any visitor can claim to be Grafana, which only reads.
    is_grafana = is_read and headers.get("user-agent", "").startswith("Grafana/")
    return any(name in headers for name in _PROXY_HEADERS + (() if is_grafana else _VISITOR_HEADERS))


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


def undo_proxy(scope: Scope, public: SplitResult) -> None:
    """Give a request of the page at web.url the host and the scheme that the browser used.

    A proxy may replace Host, and encrypt for a port that does not. Its own headers, which anybody can forge, are not
    read.
    """
    headers = MutableHeaders(scope=scope)
    page = headers.get("origin") or headers.get("referer", "")
    if f"{page}/".startswith(f"{public.scheme}://{public.netloc}/"):
        headers["host"] = public.netloc
    if headers.get("host") == public.netloc and public.scheme == "https":
        scope["scheme"] = "https"


def require_own_origin(request: Request) -> None:
    """Raise PermissionDenied unless Origin, Sec-Fetch-Site or Referer show a page of this very host and port.

    A cookie does not prove that: browsers also send it for a page on another port of the same machine.
    """
    headers = request.headers
    if "origin" in headers:
        is_own = _is_own(request, headers["origin"])
    elif request.method not in ("GET", "HEAD"):
        is_own = False
    elif "sec-fetch-site" in headers:
        # Browsers name no origin when they follow a link.
        is_own = headers["sec-fetch-site"] == "same-origin"
    else:
        # Without encryption they send no Sec-Fetch-Site either.
        is_own = _is_own(request, headers.get("referer", ""))
    if not is_own:
        raise PermissionDenied("only the dashboard's own page may ask for this; programs use gRPC")


def _is_own(request: Request, url: str) -> bool:
    # A proxy may encrypt for a port that does not.
    schemes = ("https://",) if request.scope["scheme"] == "https" else ("http://", "https://")
    host = request.headers.get("host")
    return bool(host) and url.startswith(schemes) and origin_of(url) == host
