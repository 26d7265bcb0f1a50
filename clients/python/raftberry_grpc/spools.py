"""Opens the spool that the arguments of `Client` ask for."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import raftberry_client as base
from raftberry_client import AnySpool, DefaultFolder, SpoolDirectory, SpoolFolder
from raftberry_grpc import endpoints


def open_default_spool(nodes: Sequence[str], token: str, bytes_max: int) -> AnySpool:
    addresses = [_spool_address(node) for node in nodes]
    return SpoolDirectory(
        DefaultFolder(addresses, token, lambda: any(map(_is_dev_cluster, nodes))), bytes_max
    )


def _spool_address(endpoint: str) -> str:
    # While this machine's node is down, it has no socket, and the default is its port.
    if isinstance(endpoint, endpoints.DefaultEndpoint) or endpoint == f"unix:{endpoints.LOCAL_SOCKET}":
        endpoint = endpoints.DEFAULT_ENDPOINT
    if endpoint.startswith(endpoints.UNIX_PREFIX):
        return os.path.abspath(endpoint.removeprefix(endpoints.UNIX_PREFIX))
    return base.spool_address(*endpoints.host_and_port(endpoint))


def _is_dev_cluster(endpoint: str) -> bool:
    """Return whether an endpoint that may also lead to a real node leads to `raftberry dev` now."""
    chosen = endpoints.chosen_now(endpoint)
    if chosen.startswith(endpoints.UNIX_PREFIX):
        return chosen == endpoints.dev_endpoint()
    return base.is_dev_cluster(*endpoints.host_and_port(chosen))


@contextmanager
def marked_as_dev_cluster(addresses: Iterable[str]) -> Iterator[None]:
    """Tell local clients that these ports are a dev cluster's, so that they send it no spool of a real node."""
    with ExitStack() as stack:
        for address in addresses:
            mark = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
            mark.bind(base.dev_cluster_mark(endpoints.host_and_port(address)[1]))
        yield


def open_spool(path: str | os.PathLike[str], token: str, bytes_max: int) -> AnySpool:
    """Open a directory, if the path is one or ends with a slash, and else a file. Raises OSError."""
    given = os.path.expanduser(path)
    whole = os.path.abspath(given)
    # Up to 0.6.0, a path with a slash at its end made a file.
    if not (os.path.isdir(whole) or (given.endswith(("/", os.sep)) and not os.path.exists(whole))):
        return base.open_exclusive(whole, bytes_max)
    return SpoolDirectory(SpoolFolder(whole, token), bytes_max)


def members_path(spool: AnySpool) -> Path:
    """Return the file for the addresses of the cluster's members. The clients of a directory share it."""
    if isinstance(spool, SpoolDirectory):
        return Path(spool.folder.path, "spool.members")
    return Path(f"{spool.path}.members")
