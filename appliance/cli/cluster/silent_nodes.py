"""Matches unreachable client endpoints to cluster members, by their peer addresses. Pure functions.

Invariant: no endpoint and no member is matched twice, and ambiguous ones are not matched.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from ipaddress import ip_address
from typing import Final

from appliance.errors import ConfigurationError
from appliance.util.addresses import DEFAULT_PORTS, SOCKET_NAME, split_address
from raftberry.v1 import cluster_pb2

PORT_DISTANCE: Final = DEFAULT_PORTS["peer"] - DEFAULT_PORTS["client"]

Fits = Callable[[str, cluster_pb2.Peer], bool]


def nodes_behind(endpoints: Sequence[str], peers: Sequence[cluster_pb2.Peer]) -> dict[str, cluster_pb2.Peer]:
    """Guess which member each unreachable endpoint belongs to, by host and port. Ambiguous endpoints are left out.

    `peers` are the members that did not answer, as another node reports them.
    """
    found: dict[str, cluster_pb2.Peer] = {}
    # From the strongest evidence to the weakest.
    for fits in (_is_in_its_directory, _is_at_usual_port, _is_lost_on_same_host, _is_lost_on_unknown_host):
        taken = {peer.name for peer in found.values()}
        left = [peer for peer in peers if peer.name not in taken]
        found |= _only_pairs([one for one in endpoints if one not in found], left, fits)
    return found


def _only_pairs(
    endpoints: Sequence[str], peers: Sequence[cluster_pb2.Peer], fits: Fits
) -> dict[str, cluster_pb2.Peer]:
    """Return the pairs of endpoint and peer that `fits` matches one-to-one."""
    pairs = [
        (endpoint, peer) for endpoint in dict.fromkeys(endpoints) for peer in peers if fits(endpoint, peer)
    ]
    silent = [endpoint for endpoint, _ in pairs]
    names = [peer.name for _, peer in pairs]
    return {
        endpoint: peer
        for endpoint, peer in pairs
        if silent.count(endpoint) == 1 and names.count(peer.name) == 1
    }


def _is_in_its_directory(endpoint: str, peer: cluster_pb2.Peer) -> bool:
    """Return whether a socket lies in a directory with the peer's name, as those of `dev` do."""
    return endpoint.endswith(f"/{peer.name}/{SOCKET_NAME}")


def _is_at_usual_port(endpoint: str, peer: cluster_pb2.Peer) -> bool:
    return (
        _is_same_host(endpoint, peer) and _split(peer.peer_address)[1] == _split(endpoint)[1] + PORT_DISTANCE
    )


def _is_lost_on_same_host(endpoint: str, peer: cluster_pb2.Peer) -> bool:
    return not peer.connected and _is_same_host(endpoint, peer)


def _is_lost_on_unknown_host(endpoint: str, peer: cluster_pb2.Peer) -> bool:
    """Return whether the peer is disconnected, and its host cannot be compared with the endpoint's.

    That is so if one is a name and the other an IP address. The name is not resolved: with the machine off, that takes
    seconds.
    """
    host = _split(endpoint)[0]
    other = _split(peer.peer_address)[0]
    return not peer.connected and bool(host and other) and _is_address(host) != _is_address(other)


def _is_same_host(endpoint: str, peer: cluster_pb2.Peer) -> bool:
    host = _normalize_host(_split(endpoint)[0])
    return bool(host) and host in (_normalize_host(_split(peer.peer_address)[0]), peer.name.lower())


def _normalize_host(host: str) -> str:
    """Return the first label of a host name in lower case, or an IP address in its canonical form."""
    return str(ip_address(host)) if _is_address(host) else host.partition(".")[0].lower()


def _is_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def _split(address: str) -> tuple[str, int]:
    """Split HOST:PORT. Return ("", 0) for the path of a socket."""
    try:
        return split_address(address, what="endpoint")
    except ConfigurationError:
        return "", 0
