"""Opens connections to receivers, behind the address check. It blocks, so it needs its own thread.

The connection goes to the same address that was checked. No proxy is used.
"""

from __future__ import annotations

import socket
import ssl
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final

REQUEST_TIMEOUT_S: Final = 10.0
"""The time to open a connection and to write an HTTP request."""

ANSWER_TIMEOUT_S: Final = 60.0
"""The time to wait for the response. The receiver has the message by then, so a retry would duplicate it."""

CONNECT_TIMEOUT_S: Final = 3.0
"""The timeout for each address but the last. A name may have addresses that do not answer."""

Resolve = Callable[[str, int], Sequence[str]]


class NotSent(Exception):
    """The request was not sent, or the answer was not understood. The text is for a person."""


class AddressRefused(NotSent):
    """The host has only addresses that the address check forbids."""


class Withheld(Exception):
    """The caller withdrew the request when the connection was open."""


def resolve(host: str, port: int) -> list[str]:
    """Return the addresses of a host. Raises OSError."""
    return [str(found[4][0]) for found in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)]


def allowed_addresses(resolve: Resolve, host: str, port: int, refusal_of: Callable[[str], str]) -> list[str]:
    """Return the addresses of a host against which `refusal_of` has no reason. Raises NotSent if there is none."""
    try:
        found = list(dict.fromkeys(resolve(host, port)))
    except (OSError, UnicodeError) as error:
        raise NotSent(f"{host} has no address here") from error
    reasons = {address: refusal_of(address) for address in found}
    allowed = [address for address, reason in reasons.items() if not reason]
    if not found:
        raise NotSent(f"{host} has no address here")
    if not allowed:
        raise AddressRefused(reasons[found[0]])
    return allowed


def connect(
    resolve: Resolve, host: str, port: int, deadline: float, refusal_of: Callable[[str], str]
) -> socket.socket:
    """Connect to the first allowed address that answers, and leave it the rest of the time. Raises NotSent, OSError."""
    addresses = allowed_addresses(resolve, host, port, refusal_of)
    for address in addresses[:-1]:
        with suppress(OSError):
            link = socket.create_connection((address, port), min(CONNECT_TIMEOUT_S, time_left(deadline)))
            break
    else:
        link = socket.create_connection((addresses[-1], port), time_left(deadline))
    link.settimeout(time_left(deadline))
    return link


def time_left(deadline: float) -> float:
    """Return the seconds until a deadline. Raises TimeoutError."""
    left = deadline - time.monotonic()
    if left <= 0:
        raise TimeoutError
    return left


@contextmanager
def plain_failures(host: str, timeout_s: float) -> Iterator[None]:
    """Turn network and TLS errors inside the context into NotSent, with a reason for people."""
    try:
        yield
    except TimeoutError as error:
        raise NotSent(f"no answer within {timeout_s:g} s") from error
    except ssl.SSLCertVerificationError as error:
        raise NotSent(f"the certificate of {host} is not trusted: {error.verify_message}") from error
    except ssl.SSLError as error:
        raise NotSent(f"no encrypted connection: {error.reason or error}") from error
    except OSError as error:
        raise NotSent((error.strerror or "").lower() or str(error) or type(error).__name__) from error
