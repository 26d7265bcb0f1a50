"""Answers a request without encryption at an encrypted port: a browser is led to https.

Invariant: no route sees such a request. A program that sends a token or a body gets a refusal and no redirect, so that
it does not go on sending them in the clear.
"""

from __future__ import annotations

import asyncio
import re
import socket
from typing import Final

import h11

from appliance.web.server.gate import SECURITY_HEADERS, URL_BYTES_MAX

HEAD_BYTES_MAX: Final = URL_BYTES_MAX + 4 * 1024

_TLS_HANDSHAKE: Final = b"\x16"
_HOST: Final = re.compile(rb"([A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(:[0-9]{1,5})?")


async def begins_with_tls(connection: socket.socket) -> bool:
    """Wait for the first byte, and leave it unread. Raise OSError."""
    loop = asyncio.get_running_loop()
    connection.setblocking(False)
    is_readable = asyncio.Event()
    loop.add_reader(connection, is_readable.set)
    try:
        await is_readable.wait()
    finally:
        loop.remove_reader(connection)
    return connection.recv(1, socket.MSG_PEEK) == _TLS_HANDSHAKE


async def lead_to_https(connection: socket.socket) -> bool:
    """Read the head of a request and answer it. Other bytes get no answer. Raise OSError.

    Return whether it was a program's request, which is refused.
    """
    loop = asyncio.get_running_loop()
    parser = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)
    try:
        while (request := parser.next_event()) is h11.NEED_DATA:
            parser.receive_data(await loop.sock_recv(connection, HEAD_BYTES_MAX))
    except h11.RemoteProtocolError:
        return False
    if not isinstance(request, h11.Request):
        return False
    await loop.sock_sendall(connection, _answer(request))
    return not _is_browser(request)


def _is_browser(request: h11.Request) -> bool:
    return request.method in (b"GET", b"HEAD") and b"authorization" not in dict(request.headers)


def _answer(request: h11.Request) -> bytes:
    sent = dict(request.headers)
    host = sent.get(b"host", b"")
    status = b"400 Bad Request"
    text = b"this port is encrypted: use https://\n"
    headers = {**SECURITY_HEADERS, b"content-type": b"text/plain", b"content-length": b"%d" % len(text)}
    if _is_browser(request) and _HOST.fullmatch(host) and request.target.startswith(b"/"):
        # Not permanent: a new installation at this address begins without encryption. A query may hold a token.
        status = b"307 Temporary Redirect"
        headers[b"location"] = b"https://" + host + request.target.partition(b"?")[0]
    lines = [b"HTTP/1.1 " + status, b"connection: close", *(b": ".join(header) for header in headers.items())]
    return b"\r\n".join([*lines, b"", b"" if request.method == b"HEAD" else text])
