"""One HTTP request that ends after a fixed time, whatever the receiver does. It blocks, so it needs its own thread.

No proxy and no redirect is used. The connection goes to the same address that was checked.
"""

from __future__ import annotations

import socket
import ssl
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from email.utils import parsedate_to_datetime
from typing import Final

import h11

from appliance import __version__
from appliance.notify.address_check import refusal
from appliance.notify.requests import Body
from appliance.state.alarms.urls import TargetUrl

REQUEST_TIMEOUT_S: Final = 10.0
CONNECT_TIMEOUT_S: Final = 3.0
"""The timeout for each address but the last. A name may have addresses that do not answer."""

RESPONSE_BYTES_MAX: Final = 64 * 1024

Resolve = Callable[[str, int], Sequence[str]]


class NotSent(Exception):
    """The request was not sent, or the answer was not understood. The text is for a person."""


class Withheld(Exception):
    """The caller withdrew the request when the connection was open."""


@dataclass(frozen=True, slots=True)
class Answer:
    """The answer of a receiver. The names of the headers are in lower case."""

    status: int
    headers: Mapping[str, str]
    content: bytes = b""

    @property
    def retry_after_ns(self) -> int:
        """Return the time that the receiver asks to wait before the next request. 0 if it names none."""
        text = self.headers.get("retry-after", "")
        if text.isascii() and text.isdigit():
            return int(text[:9]) * 1_000_000_000
        try:
            return max(0, int(parsedate_to_datetime(text).timestamp() - time.time())) * 1_000_000_000
        except (ValueError, TypeError, OverflowError):
            return 0


def resolve(host: str, port: int) -> list[str]:
    """Return the addresses of a host. Raises OSError."""
    return [str(found[4][0]) for found in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)]


@dataclass(frozen=True, slots=True)
class HttpPost:
    """The settings that all requests share. trusted: checks the certificates of receivers."""

    trusted: ssl.SSLContext
    resolve: Resolve = resolve
    timeout_s: float = REQUEST_TIMEOUT_S

    def send(
        self,
        url: TargetUrl,
        body: Body,
        *,
        is_loopback_allowed: bool,
        may_send: Callable[[], bool],
        wants_content: bool = False,
    ) -> Answer:
        """Post a body. Calls `may_send` when the connection is open. Raises NotSent or Withheld.

        wants_content: waits for the whole answer. Without it the status is enough.
        """
        deadline = time.monotonic() + self.timeout_s
        try:
            with self._connect(url, is_loopback_allowed, deadline) as connection:
                if not may_send():
                    raise Withheld
                connection.settimeout(_left(deadline))
                client = h11.Connection(h11.CLIENT, max_incomplete_event_size=RESPONSE_BYTES_MAX)
                connection.sendall(_request(client, url, body))
                response = _read_head(client, connection, deadline)
                if not wants_content:
                    return response
                return replace(response, content=_read_content(client, connection, deadline))
        except TimeoutError as error:
            raise NotSent(f"no answer within {self.timeout_s:g} s") from error
        except ssl.SSLCertVerificationError as error:
            raise NotSent(f"the certificate of {url.host} is not trusted: {error.verify_message}") from error
        except ssl.SSLError as error:
            raise NotSent(f"no encrypted connection: {error.reason or error}") from error
        except OSError as error:
            raise NotSent((error.strerror or str(error) or type(error).__name__).lower()) from error

    def _connect(self, url: TargetUrl, is_loopback_allowed: bool, deadline: float) -> socket.socket:
        try:
            found = list(dict.fromkeys(self.resolve(url.host, url.port)))
        except (OSError, UnicodeError) as error:
            raise NotSent(f"{url.host} has no address here") from error
        reasons = {
            address: refusal(address, is_encrypted=url.is_encrypted, is_loopback_allowed=is_loopback_allowed)
            for address in found
        }
        allowed = [address for address, reason in reasons.items() if not reason]
        if not allowed:
            raise NotSent(next(iter(reasons.values()), f"{url.host} has no address here"))
        connection = _connect_to_one(allowed, url.port, deadline)
        if not url.is_encrypted:
            return connection
        connection.settimeout(_left(deadline))
        try:
            return self.trusted.wrap_socket(connection, server_hostname=url.host)
        except BaseException:
            connection.close()
            raise


def _connect_to_one(addresses: Sequence[str], port: int, deadline: float) -> socket.socket:
    """Connect to the first address that answers. The last one may use all the time that is left."""
    for address in addresses[:-1]:
        try:
            return socket.create_connection((address, port), min(CONNECT_TIMEOUT_S, _left(deadline)))
        except OSError:
            continue
    return socket.create_connection((addresses[-1], port), _left(deadline))


def _left(deadline: float) -> float:
    left = deadline - time.monotonic()
    if left <= 0:
        raise TimeoutError
    return left


def _request(client: h11.Connection, url: TargetUrl, body: Body) -> bytes:
    headers = {
        "Host": url.host_header,
        "User-Agent": f"raftberry/{__version__}",
        "Content-Type": body.content_type,
        "Content-Length": str(len(body.content)),
        "Connection": "close",
        **({"Authorization": url.authorization} if url.authorization else {}),
        **body.headers,
    }
    request = h11.Request(method="POST", target=url.path, headers=list(headers.items()))
    return b"".join(
        client.send(event) or b"" for event in (request, h11.Data(body.content), h11.EndOfMessage())
    )


def _read_head(client: h11.Connection, connection: socket.socket, deadline: float) -> Answer:
    """Read the status and the headers. Skips interim answers (1xx)."""
    while not isinstance(event := _next_event(client, connection, deadline), h11.Response):
        _left(deadline)
    return Answer(
        event.status_code, {name.decode(): value.decode("latin-1") for name, value in event.headers}
    )


def _read_content(client: h11.Connection, connection: socket.socket, deadline: float) -> bytes:
    """Read the content up to RESPONSE_BYTES_MAX, or as much as comes. The status has said that the message arrived."""
    content = b""
    with suppress(NotSent, OSError):
        while len(content) < RESPONSE_BYTES_MAX and isinstance(
            event := _next_event(client, connection, deadline), h11.Data
        ):
            content += event.data
    return content[:RESPONSE_BYTES_MAX]


def _next_event(client: h11.Connection, connection: socket.socket, deadline: float) -> object:
    """Return the next part of the answer. Raises NotSent, OSError."""
    has_ended = False
    try:
        while (event := client.next_event()) is h11.NEED_DATA:
            connection.settimeout(_left(deadline))
            received = connection.recv(16_384)
            has_ended = not received
            client.receive_data(received)
    except h11.RemoteProtocolError as error:
        raise NotSent(
            "the connection ended without an answer" if has_ended else "the answer is no HTTP"
        ) from error
    return event
