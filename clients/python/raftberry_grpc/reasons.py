"""Explains why no node answers at an endpoint and what to do, from gRPC's message about the connection.

Invariant: an unknown message is returned as gRPC wrote it. Pure functions.
"""

from __future__ import annotations

from typing import Final

UNRESOLVED: Final = "the name does not resolve; check its spelling, or give an address"
_OTHER_CLUSTER: Final = (
    "its certificate is not of the CA that --ca or the token names: it is of another cluster. If the cluster was "
    "restored, make a new token, or fetch the new certificate"
)
_NO_TLS: Final = (
    "what listens there does not speak TLS: a node's web port, a node without encryption (then omit --ca and the "
    "token), or another program"
)
_WEB_PORT: Final = "what listens there speaks no gRPC: a node's web port, or another program"
NO_PLAINTEXT: Final = (
    "it seems to be a secured node: use sudo on the node itself (without --endpoint), or give --ca or a token"
)
EARLY_TOKEN: Final = (
    "it seems to be a secured node, and the token names no CA, as one from before the first `invite`: make a new one "
    "with `sudo raftberry token create`"
)
_ENDED: Final = (
    "what listens there ended the encrypted connection: a node's peer port (clients have another, 7440), or another "
    "program"
)
_CLOSED: Final = "the node closed the connection, as it does when it starts or stops; try again"
_DENIED: Final = "permission denied; be root or in the group raftberry"

_REASONS: Final = (
    ("Permission denied", _DENIED),
    ("No such file or directory", "there is no such socket; see that the node runs"),
    ("Connection refused", "refused: nothing listens there; see that the node runs"),
    ("No route to host", "no route to this host; check its power, its cable and the network"),
    ("Network is unreachable", "this machine has no network that leads there"),
    ("timed out", "the host does not answer; check its power, its cable and firewalls between"),
    ("errors resolving", UNRESOLVED),
    ("DNS resolution failed", UNRESOLVED),
    ("Name or service not known", UNRESOLVED),
    ("CERTIFICATE_VERIFY_FAILED", _OTHER_CLUSTER),
    ("Hostname Verification", _OTHER_CLUSTER),
    ("WRONG_VERSION_NUMBER", _NO_TLS),
    ("missing selected ALPN", _WEB_PORT),
    ("Failed parsing HTTP/2", _WEB_PORT),
)
"""Pairs of (part of gRPC's message, explanation). The first match counts."""

_BROKEN: Final = (
    "Socket closed",
    "Connection reset",
    "Broken pipe",
    "recvmsg",
    "Endpoint closing",
    "SSL_ERROR",
)


_ABSENT: Final = (
    "No such file or directory",
    "Connection refused",
    "No route to host",
    "Network is unreachable",
    "timed out",
    "errors resolving",
    "DNS resolution failed",
    "Name or service not known",
)


def is_absence(details: str) -> bool:
    """Return whether a gRPC connection error means that nothing listens, as opposed to the wrong kind of server."""
    return any(part in details for part in _ABSENT)


def is_lasting(details: str) -> bool:
    """Return whether a gRPC connection error shows a wrong endpoint or wrong rights, which no waiting mends.

    gRPC has many messages for a connection that ends, so those that last are listed instead.
    """
    return any(
        part in details
        for part, reason in _REASONS
        if reason in (_DENIED, _OTHER_CLUSTER, _NO_TLS, _WEB_PORT)
    )


def reason_of(details: str, *, is_encrypted: bool, is_local_socket: bool = False) -> str:
    """Translate gRPC's message about a failed connection into an explanation with advice for the user."""
    for part, reason in _REASONS:
        if part in details:
            return reason
    if any(part in details for part in _BROKEN):
        # The local socket takes plain text on a secured node too.
        if is_local_socket:
            return _CLOSED
        return _ENDED if is_encrypted else NO_PLAINTEXT
    return details.rpartition("last error: ")[2] or "no connection"
