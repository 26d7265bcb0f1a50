"""Handles plain HTTP at a TLS port: a browser is redirected to HTTPS.

Invariant: no route sees such a request. A program that sends a token or a body gets a refusal and no redirect, so that
it does not go on sending them in the clear.
"""

from __future__ import annotations

import asyncio
import re
import socket
from typing import Final

import h11

from appliance.util.addresses import direct_host
from appliance.web.server.gate import HEADERS_BYTES_MAX, SECURITY_HEADERS

_TLS_HANDSHAKE: Final = b"\x16"
_HOST: Final = re.compile(rb"([A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(:[0-9]{1,5})?")


async def begins_with_tls(connection: socket.socket) -> bool:
    """Wait for a connection's first byte, and return whether it begins a TLS handshake. Raises OSError.

    The byte stays unread.
    """
    loop = asyncio.get_running_loop()
    connection.setblocking(False)
    is_readable = asyncio.Event()
    loop.add_reader(connection, is_readable.set)
    try:
        await is_readable.wait()
    finally:
        loop.remove_reader(connection)
    return connection.recv(1, socket.MSG_PEEK) == _TLS_HANDSHAKE


async def redirect_to_https(connection: socket.socket, public_url: str) -> bool:
    """Read a plain HTTP request from a TLS port, and redirect a browser to HTTPS, or refuse a program.

    Return whether a program was refused. Bytes that are not HTTP get no response. Raises OSError.
    """
    loop = asyncio.get_running_loop()
    parser = h11.Connection(h11.SERVER, max_incomplete_event_size=HEADERS_BYTES_MAX)
    try:
        while (request := parser.next_event()) is h11.NEED_DATA:
            parser.receive_data(await loop.sock_recv(connection, HEADERS_BYTES_MAX))
    except h11.RemoteProtocolError:
        return False
    if not isinstance(request, h11.Request):
        return False
    is_proxy = _is_proxy(request, public_url, connection.getsockname()[1])
    await loop.sock_sendall(connection, _answer(request, is_proxy=is_proxy))
    return is_proxy or not _is_browser(request)


def _is_proxy(request: h11.Request, public_url: str, port: int) -> bool:
    """Return whether a proxy has sent the request, to which a redirect would only lead back."""
    is_for_url = public_url.encode().startswith(b"https://%b/" % dict(request.headers).get(b"host", b""))
    return (is_for_url and not direct_host(public_url, port)) or (
        b"x-forwarded-proto",
        b"https",
    ) in request.headers


def _is_browser(request: h11.Request) -> bool:
    return request.method in (b"GET", b"HEAD") and b"authorization" not in dict(request.headers)


def _answer(request: h11.Request, *, is_proxy: bool) -> bytes:
    sent = dict(request.headers)
    host = sent.get(b"host", b"")
    status = b"400 Bad Request"
    text = b"this port is encrypted: use https://%b\n" % (
        b" from the proxy to the node too" if is_proxy else b""
    )
    headers = {**SECURITY_HEADERS, b"content-type": b"text/plain", b"content-length": b"%d" % len(text)}
    if _is_browser(request) and not is_proxy and _HOST.fullmatch(host) and request.target.startswith(b"/"):
        # Not permanent: a new installation at this address begins without encryption. A query may hold a token.
        status = b"307 Temporary Redirect"
        headers[b"location"] = b"https://" + host + request.target.partition(b"?")[0]
    lines = [b"HTTP/1.1 " + status, b"connection: close", *(b": ".join(header) for header in headers.items())]
    return b"\r\n".join([*lines, b"", b"" if request.method == b"HEAD" else text])
