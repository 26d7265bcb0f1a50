"""Finds nodes: the endpoints that a user names, the local service, or a running `raftberry dev`.

Logins and alarm targets need a node's local socket, which lies in a data directory that the user chose. So `dev` keeps
a symbolic link to it at a fixed place. It does that only for the node on the default port: a command then reaches the
same cluster as without the link. The other nodes have their directories beside that node's.
"""

from __future__ import annotations

import ipaddress
import os
import re
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final
from urllib.parse import quote, urlsplit

from raftberry_grpc.errors import ConfigurationError
from raftberry_grpc.failures import NodeAbsent
from raftberry_grpc.reasons import UNRESOLVED

UNIX_PREFIX: Final = "unix:"
CLIENT_PORT: Final = 7440
DEFAULT_ENDPOINT: Final = f"127.0.0.1:{CLIENT_PORT}"
LOCAL_SOCKET: Final = Path("/run/raftberry/raftberry.sock")
"""The socket of the node that runs as a service here. Root and the group raftberry need no token."""

_WORD: Final = r"[^,\s]+"
_NEXT_ENDPOINT: Final = rf"{UNIX_PREFIX}|{_WORD}:\d+(?!{_WORD})"
LISTED_ENDPOINT: Final = re.compile(rf"{UNIX_PREFIX}{_WORD}(?:\s+(?!{_NEXT_ENDPOINT}){_WORD})*|{_WORD}")
"""One endpoint of a list. Commas separate, and so do spaces. A path goes on over spaces, up to the next endpoint."""

DEV_LINK: Final = "~/.local/state/raftberry/dev.sock"


class DefaultEndpoint(str):
    """The endpoint of the node on this machine, as it was when it was chosen.

    Without a socket, each new connection chooses again: at a boot, a program may start before its node. A socket stays
    chosen, so that the sensor of a stopped service does not write into a dev cluster. That of `dev` stands for all
    its nodes.
    """

    __slots__ = ()


def default_endpoint() -> str:
    """Return the local service's socket if this user may use it, else that of `raftberry dev`, else loopback."""
    if os.access(LOCAL_SOCKET, os.W_OK):
        return DefaultEndpoint(f"{UNIX_PREFIX}{LOCAL_SOCKET}")
    return DefaultEndpoint(dev_endpoint() if _dev_nodes() else DEFAULT_ENDPOINT)


def chosen_now(endpoint: str) -> str:
    """Return the one node that an endpoint names now. Only a DefaultEndpoint may have changed."""
    if isinstance(endpoint, DefaultEndpoint) and not endpoint.startswith(UNIX_PREFIX):
        return str(default_endpoint())
    return str(endpoint)


def host_and_port(endpoint: str) -> tuple[str, int]:
    """Split `HOST`, `HOST:PORT` or `[IPV6]:PORT`. Raises ConfigurationError."""
    with suppress(ValueError):
        parts = urlsplit(f"//{endpoint}")
        if parts.netloc == endpoint and parts.hostname and parts.port != 0:
            return parts.hostname.encode("idna").decode(), parts.port or CLIENT_PORT
    raise ConfigurationError(f"{endpoint!r} is not HOST or HOST:PORT, as in pi-1.local or [::1]:7440")


def needs_lookup(endpoint: str) -> bool:
    """Return whether an endpoint has a host name, for which `addresses_of` may block."""
    if endpoint.startswith(UNIX_PREFIX):
        return False
    try:
        ipaddress.ip_address(endpoint.rpartition(":")[0].strip("[]"))
    except ValueError:
        return True
    return False


def addresses_of(endpoint: str) -> list[str]:
    """Return the endpoints without a name for which this one stands now. May block, and raise NodeAbsent."""
    if isinstance(endpoint, DefaultEndpoint):
        chosen = chosen_now(endpoint)
        dev_nodes = _dev_nodes() if chosen == dev_endpoint() else []
        return dev_nodes or [chosen]
    if not needs_lookup(endpoint):
        return [endpoint]
    try:
        host, port = host_and_port(endpoint)
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        # Unlike the address itself, its numeric name has the interface of a link-local address.
        hosts = [socket.getnameinfo(info[4], socket.NI_NUMERICHOST)[0] for info in found]
    except (OSError, ConfigurationError) as error:
        raise NodeAbsent(f"{endpoint}: {UNRESOLVED}") from error
    return [f"[{address}]:{port}" if ":" in address else f"{address}:{port}" for address in hosts]


def target_of(endpoint: str) -> str:
    """Return an endpoint as the URI that gRPC reads. May block to resolve a name, and raise NodeAbsent.

    gRPC's own resolver knows no mDNS. Only a variable for the whole process selects the system's, as the commands do.
    A library cannot rely on that, so it hands gRPC the addresses.
    """
    if endpoint.startswith(UNIX_PREFIX):
        # A bare `?` or `#` would end a socket's path.
        return endpoint.replace("?", "%3F").replace("#", "%23")
    is_resolved_by_grpc = os.environ.get("GRPC_DNS_RESOLVER") == "native" or not needs_lookup(endpoint)
    if is_resolved_by_grpc and "%" not in endpoint:
        return endpoint
    # A URI has one address family. gRPC reaches a mapped IPv4 address also on a machine without IPv6.
    return "ipv6:" + ",".join(
        quote(address, ":[]") if address.startswith("[") else "[::ffff:" + address.replace(":", "]:")
        for address in addresses_of(endpoint)
    )


@contextmanager
def dev_socket_linked(target: Path) -> Iterator[None]:
    """Point the well-known symlink DEV_LINK at a socket for the duration of the block. Raises OSError."""
    link = Path(os.path.expanduser(DEV_LINK))
    link.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    link.unlink(missing_ok=True)
    link.symlink_to(target)
    try:
        yield
    finally:
        with suppress(OSError):
            link.unlink()


def dev_endpoint() -> str:
    return f"{UNIX_PREFIX}{os.path.expanduser(DEV_LINK)}"


def _dev_nodes() -> list[str]:
    """Return the endpoints of the nodes of `dev` that accept connections, as a paused one does too."""
    link = Path(os.path.expanduser(DEV_LINK))
    others: list[Path] = []
    with suppress(OSError):
        first = link.parent / link.readlink()
        others = sorted(first.parent.parent.glob(f"node-[2-9]/{first.name}"))
    return [f"{UNIX_PREFIX}{path}" for path in (link, *others) if _is_listening(path)]


def _is_listening(path: Path) -> bool:
    """Try a socket. Its existence proves nothing: a power cut leaves both link and socket behind."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        probe.connect(str(path))
        return True
    return False
