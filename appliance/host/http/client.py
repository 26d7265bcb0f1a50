"""The HTTP client of notifications, forwarding and the import from InfluxDB, on urllib3. Its calls block.

Invariant: a request goes only to the socket that the caller's `connect` returns, so an address that it has checked is
the one that is used. Nothing is repeated, no redirect is followed, and no proxy is asked. Every failure is an OSError.
"""

from __future__ import annotations

import http.client
import io
import logging
import socket
import ssl
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import Final

from msgspec import Struct
from urllib3 import HTTPResponse, Retry
from urllib3.connection import HTTPConnection
from urllib3.exceptions import HTTPError, InvalidHeader, ReadTimeoutError

from appliance import __version__

CONTENT_BYTES_MAX: Final = 64 << 10
"""The most that is read of an answer's body. Only an error message or a small JSON object is needed."""

_RETRY: Final = Retry(retry_after_max=10**9)
"""Parses Retry-After. Each caller has a limit of its own."""

# Its warning about a malformed header quotes the URL, which may hold a token.
logging.getLogger("urllib3").propagate = False


class Answer(Struct, frozen=True):
    """The answer of a server. The names of the headers are in lower case."""

    status: int
    headers: Mapping[str, str]
    content: bytes = b""

    @property
    def retry_after_s(self) -> int:
        """The time that the server asks to wait before the next request, or 0."""
        try:
            return int(_RETRY.parse_retry_after(self.headers.get("retry-after", "0")))
        except (InvalidHeader, ValueError, OverflowError):
            return 0


class _FinalResponse(http.client.HTTPResponse):
    """Skips all interim answers. urllib3 skips only 100, and would take a proxy's 103 for the result."""

    def begin(self) -> None:
        super().begin()
        while self.status < http.client.OK:
            self.headers = None  # type: ignore[assignment]
            super().begin()


class HttpConnection:
    """A connection to one server, which stays open between requests as long as the server allows."""

    def __init__(
        self, host: str, port: int, connect: Callable[[], socket.socket], trusted: ssl.SSLContext | None
    ) -> None:
        """Prepare a connection, which uses TLS if there is a context `trusted`."""
        self._host = host
        self._connect = connect
        self._trusted = trusted
        self._http = HTTPConnection(host, port)
        self._http.default_port = 443 if trusted else 80  # type: ignore[misc]
        self._http.response_class = _FinalResponse
        # Its own reconnect would bypass `connect`.
        self._http.auto_open = False

    @property
    def is_open(self) -> bool:
        return not self._http.is_closed

    def open(self) -> None:
        """Connect unless it is open. The timeout of the new socket bounds the handshake of TLS."""
        if not self.is_open:
            link = self._connect()
            self._http.sock = (
                self._trusted.wrap_socket(link, server_hostname=self._host) if self._trusted else link
            )

    def close(self) -> None:
        """End the connection. The next request makes a new one."""
        self._http.close()

    def send(
        self, method: str, path: str, headers: Mapping[str, str], body: bytes | None, timeout_s: float
    ) -> None:
        """Send a request. Its answer must be read, or the connection closed, before the next."""
        self.open()
        self._http.timeout = timeout_s
        with self._failures(), _corked(self._http.sock):
            self._http.request(
                method,
                path,
                body,
                {"User-Agent": f"raftberry/{__version__}", **headers},
                preload_content=False,
                decode_content=False,
                enforce_content_length=False,
            )

    def answer(self, timeout_s: float, *, content_s: float | None = None) -> Answer:
        """Read the answer within `timeout_s`, with up to CONTENT_BYTES_MAX of its body.

        With `content_s` the status is what counts: the body gets that much time of its own, and is empty if it fails.
        """
        link = self._http.sock
        self._http.timeout = timeout_s
        with self._failures(), _deadline(link, timeout_s):
            response = self._http.getresponse()
            content = self._content(response) if content_s is None else b""
        if content_s is not None:
            with closing(self), closing(response):
                if content_s:
                    with suppress(OSError), self._failures(), _deadline(link, content_s):
                        content = self._content(response)
        headers = {name.lower(): value for name, value in response.headers.items()}
        return Answer(response.status, headers, content)

    def _content(self, response: HTTPResponse) -> bytes:
        with closing(response):
            content = response.read(CONTENT_BYTES_MAX, decode_content=False)
        if len(content) == CONTENT_BYTES_MAX:
            self.close()
        return content

    def lines(self, bytes_max: int) -> tuple[int, Iterator[bytes]]:
        """Return the status and the lines of a long answer. The request's timeout holds for each read."""
        with self._failures():
            response = self._http.getresponse()
        return response.status, self._lines(response, bytes_max)

    def _lines(self, response: HTTPResponse, bytes_max: int) -> Iterator[bytes]:
        response.auto_close = False
        with self._failures(), io.BufferedReader(response) as reader:
            yield from iter(partial(reader.readline, bytes_max), b"")

    @contextmanager
    def _failures(self) -> Iterator[None]:
        """Close the connection at a failure, and raise that as an OSError that quotes neither request nor answer."""
        try:
            yield
        except (OSError, HTTPError, http.client.HTTPException) as error:
            self.close()
            if isinstance(error, ReadTimeoutError):
                raise TimeoutError("timed out") from error
            if isinstance(error, http.client.RemoteDisconnected):
                raise ConnectionError("the connection ended without an answer") from error
            if isinstance(error, HTTPError):
                raise ConnectionError("the answer broke off") from error
            if isinstance(error, http.client.HTTPException):
                raise ConnectionError("the answer is no HTTP") from error
            raise


@contextmanager
def _corked(link: socket.socket) -> Iterator[None]:
    """Hold back partly filled packets, so that the headers do not get one of their own."""
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, True)
    yield
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, False)


@contextmanager
def _deadline(link: socket.socket, timeout_s: float) -> Iterator[None]:
    """Raise TimeoutError if the block reads for longer. urllib3's timeouts begin anew with each byte."""
    is_late = threading.Event()

    def cut() -> None:
        is_late.set()
        with suppress(OSError):
            # That of SSLSocket would take the TLS session away from the thread that reads.
            socket.socket.shutdown(link, socket.SHUT_RDWR)

    timer = threading.Timer(timeout_s, cut)
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        if is_late.is_set():
            raise TimeoutError("timed out")
