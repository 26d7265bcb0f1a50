"""Fetches the certificate of a cluster's CA from any of its nodes, by the fingerprint in a token or an invite.

Invariant: the returned certificate has that fingerprint. Until it is checked, only the request for it is sent.
Blocks.
"""

from __future__ import annotations

import hashlib
import socket
import ssl
from typing import Final

import grpc

from raftberry_grpc import failures
from raftberry_grpc.channels import NODE_NAME_OPTION, QUICK_RECONNECT_OPTION, open_channel
from raftberry_grpc.endpoints import host_and_port, target_of
from raftberry_grpc.errors import ConfigurationError, NoLeader
from raftberry_grpc.forks import call_in_progress, note_closed, note_opened
from raftberry_grpc.messages import GET_AUTHORITY

# Longer than for ordinary calls: a fetch is rare, and has no other endpoint to fall back on.
CONNECT_TIMEOUT_S: Final = 5.0
RESPONSE_TIMEOUT_S: Final = 20.0

FINGERPRINT_BYTES: Final = 16


class WrongAuthority(ConfigurationError):
    """The node that answers is not of the expected cluster."""


def fetch_authority(endpoint: str, fingerprint: bytes) -> bytes:
    """Fetch the cluster's CA certificate as PEM from a node at HOST:PORT, and verify it against `fingerprint`.

    The connection trusts any certificate, because nothing secret is sent. Raises WrongAuthority and Unreachable.
    """
    try:
        server_pem = _fetch_server_certificate(endpoint)
    except (ssl.SSLEOFError, ssl.SSLZeroReturnError, ssl.SSLSyscallError) as error:
        raise failures.ConnectionClosed(f"{endpoint}: no TLS connection: {error}") from error
    except OSError as error:
        kind = failures.Unreachable if isinstance(error, ssl.SSLError) else failures.NodeAbsent
        raise kind(f"{endpoint}: no TLS connection: {error}") from error
    # gRPC accepts a leaf certificate as a root (X509_V_FLAG_PARTIAL_CHAIN). This channel connects only to its holder.
    pinned = grpc.ssl_channel_credentials(server_pem.encode())
    channel = open_channel(target_of(endpoint), pinned, [NODE_NAME_OPTION, QUICK_RECONNECT_OPTION])
    note_opened(channel)
    try:
        with channel, call_in_progress():
            call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(GET_AUTHORITY.path)
            response = call(b"", timeout=RESPONSE_TIMEOUT_S)
    except grpc.RpcError as error:
        failure = failures.from_call(error, endpoint, is_read=True)
        if isinstance(failure, failures.Unanswered):
            # The caller's own request was not sent, so it may be tried again even if it cannot be repeated.
            raise NoLeader(str(failure)) from error
        raise failure from error
    finally:
        note_closed(channel)
    pem: bytes = GET_AUTHORITY.response.FromString(response).authority_pem
    try:
        first, footer, _ = pem.decode("ascii").partition(ssl.PEM_FOOTER)
        der = ssl.PEM_cert_to_DER_cert(first + footer)
    except ValueError as error:
        raise WrongAuthority(f"{endpoint}: what it gave is no certificate of a CA") from error
    found = hashlib.sha256(der).digest()[:FINGERPRINT_BYTES]
    if found != fingerprint:
        raise WrongAuthority(
            f"{endpoint}: its CA has the fingerprint {found.hex()}, the one that was meant {fingerprint.hex()}: it is "
            "another cluster, or somebody between here and there; nothing was sent. Check the host, and that the "
            "token or invite is of this cluster. After a restore, make a new token"
        )
    # The text may hold further certificates, which the hash does not cover and TLS would trust as well.
    return ssl.DER_cert_to_PEM_cert(der).encode()


def _fetch_server_certificate(endpoint: str) -> str:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.set_alpn_protocols(["h2"])
    address = host_and_port(endpoint)
    with (
        socket.create_connection(address, timeout=CONNECT_TIMEOUT_S) as plain,
        context.wrap_socket(plain) as connection,
    ):
        der = connection.getpeercert(binary_form=True)
    if der is None:
        raise OSError("it shows no certificate")
    return ssl.DER_cert_to_PEM_cert(der)
