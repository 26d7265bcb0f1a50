"""Looks up the names of peers with the system's resolver, which knows mDNS (`pi-1.local`).

The lookup of a dead member's name takes many seconds, and cannot be cancelled. In a pool of threads, the retries would
queue up before the names of the living.

Invariant: a name has at most one pending lookup, which all its callers share. It has a thread of its own, so it delays
no other name, and not the end of the process. Loop thread only.
"""

from __future__ import annotations

import asyncio
import socket
from concurrent.futures import Future
from functools import partial
from typing import Any

from appliance.host.daemon_threads import start_in_daemon_thread

SocketAddress = tuple[socket.AddressFamily, tuple[Any, ...]]

_pending: dict[str, Future[list[SocketAddress]]] = {}


async def addresses_of(host: str, port: int) -> list[SocketAddress]:
    """Resolve a host to its socket addresses, IPv4 first. Raises OSError if there is none."""
    for name in [name for name, lookup in _pending.items() if lookup.done()]:
        del _pending[name]
    if host not in _pending:
        _pending[host] = start_in_daemon_thread(partial(_look_up, host), name="lookup")
    found = await asyncio.wrap_future(_pending[host])
    return [(family, (where[0], port, *where[2:])) for family, where in found]


def _look_up(host: str) -> list[SocketAddress]:
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except UnicodeError as error:
        raise OSError(f"{host!r} is no host name") from error
    resolved: list[SocketAddress] = [
        (item[0], item[4]) for item in found if item[0] in (socket.AF_INET, socket.AF_INET6)
    ]
    if not resolved:
        raise OSError(f"{host} has neither an IPv4 nor an IPv6 address")
    return sorted(resolved, key=lambda target: target[0] is not socket.AF_INET)
