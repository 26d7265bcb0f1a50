"""Opens the spool that the arguments of `Client` ask for."""

from __future__ import annotations

import os
import secrets
import socket
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import raftberry_client as base
from raftberry_client import DefaultSpool, DirectorySpool, ExclusiveSpool, Spool
from raftberry_grpc import endpoints


def open_default_spool(nodes: Sequence[str], bytes_max: int) -> Spool:
    return DefaultSpool(
        [_spool_address(node) for node in nodes], lambda: any(map(_is_trial, nodes)), bytes_max
    )


def _spool_address(endpoint: str) -> str:
    # While this machine's node is down, it has no socket, and the default is its port.
    if isinstance(endpoint, endpoints.DefaultEndpoint) or endpoint == f"unix:{endpoints.LOCAL_SOCKET}":
        endpoint = endpoints.DEFAULT_ENDPOINT
    if endpoint.startswith(endpoints.UNIX_PREFIX):
        return os.path.abspath(endpoint.removeprefix(endpoints.UNIX_PREFIX))
    return base.spool_address(*endpoints.host_and_port(endpoint))


def _is_trial(endpoint: str) -> bool:
    """Return whether an endpoint that may also lead to a real node leads to `raftberry dev` now."""
    chosen = endpoints.chosen_now(endpoint)
    if chosen.startswith(endpoints.UNIX_PREFIX):
        return chosen == endpoints.dev_endpoint()
    return base.is_trial(*endpoints.host_and_port(chosen))


@contextmanager
def marked_as_trial(addresses: Iterable[str]) -> Iterator[None]:
    """Tell the clients on this machine that these ports are a trial's, so that they send it no spool of a real node."""
    with ExitStack() as stack:
        for address in addresses:
            mark = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
            mark.bind(base.trial_mark(endpoints.host_and_port(address)[1]))
        yield


def open_spool(path: str | os.PathLike[str], bytes_max: int) -> Spool:
    """Open a directory, if the path is one or ends with a slash, and else a file. Raises OSError."""
    given = os.path.expanduser(path)
    whole = os.path.abspath(given)
    # Up to 0.6.0, a path with a slash at its end made a file.
    if not (os.path.isdir(whole) or (given.endswith(("/", os.sep)) and not os.path.exists(whole))):
        return ExclusiveSpool(whole, bytes_max)
    # A client's own file is sent last, so it takes the newest.
    for file in reversed(base.spools_in(whole)):
        with suppress(OSError, sqlite3.Error, UnicodeError):
            if base.count_if_unlocked(file, with_refused=False) is not None:
                return DirectorySpool(file, bytes_max)
    return DirectorySpool(os.path.join(whole, f"spool-{secrets.token_hex(6)}.db"), bytes_max)


def members_path(spool: Spool) -> Path:
    """Return the file for the addresses of the cluster's members. The clients of a directory share it."""
    if isinstance(spool, DirectorySpool):
        return Path(spool.path).with_name("spool.members")
    return Path(f"{spool.path}.members")
