"""Connects to the address of a system: `HOST:PORT`, or `tls://[TOKEN@]HOST:PORT`. The load client reads the same.

Every address is a server that the benchmark has started, so certificates are not checked. The server's work is the
same either way.
"""

from __future__ import annotations

import http.client
import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache, partial
from typing import Any, Final, NamedTuple

from raftberry_grpc.credentials import ClientCredentials
from tests.process.support.nodes import CHANNEL_OPTIONS

TLS: Final = "tls://"
TIMEOUT_S: Final = 120


class Address(NamedTuple):
    host_and_port: str
    tls: ssl.SSLContext | None
    token: str

    @classmethod
    def parse(cls, text: str) -> Address:
        token, _, host_and_port = text.removeprefix(TLS).rpartition("@")
        return cls(host_and_port, _unchecked_tls() if text.startswith(TLS) else None, token)


def with_tls(host_and_port: str, token: str = "") -> str:
    return f"{TLS}{token}@{host_and_port}" if token else f"{TLS}{host_and_port}"


def connect_http(text: str, *, timeout_s: float = TIMEOUT_S) -> http.client.HTTPConnection:
    """Return a connection that sends the address's token with each request."""
    address = Address.parse(text)
    if address.tls is None:
        return http.client.HTTPConnection(address.host_and_port, timeout=timeout_s)
    return _TokenConnection(address, timeout_s)


@contextmanager
def grpc_writer(text: str) -> Iterator[Callable[[bytes], object]]:
    """Yield a function that calls Raftberry's Write with a serialised request."""
    address = Address.parse(text)
    # The token names the cluster's CA.
    credentials = ClientCredentials(address.token)
    with credentials.channel(address.host_and_port, CHANNEL_OPTIONS) as channel:
        write: Callable[..., bytes] = channel.unary_unary("/raftberry.v1.ReadingService/Write")
        yield partial(write, timeout=TIMEOUT_S, metadata=credentials.metadata())


class _TokenConnection(http.client.HTTPSConnection):
    def __init__(self, address: Address, timeout_s: float) -> None:
        super().__init__(address.host_and_port, timeout=timeout_s, context=address.tls)
        self._token = address.token

    def putrequest(self, *arguments: Any, **options: Any) -> None:
        super().putrequest(*arguments, **options)
        if self._token:
            self.putheader("Authorization", f"Bearer {self._token}")


@cache
def _unchecked_tls() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
