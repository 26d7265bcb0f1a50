"""Mutual TLS between members, and the check that a certificate belongs to its sender.

Invariant: with credentials, no stream is served and no frame sent unless both ends have a certificate of the
cluster's CA, over TLS 1.3, that names the member that each claims to be. A changed certificate is used from the next
connection on, without a restart.

gRPC's Python has no setting for the version. TLS 1.2 is excluded by a list of its ciphers that no P-256 certificate
can be used with (RESTRICTED_CIPHERS), and the negotiated version is checked again here. The connections that do not
use gRPC get the same certificate and CA through Python's ssl. gRPC's threads call `_fetch` at each handshake;
everything else runs on the loop.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

import grpc

from appliance.model import NODE_HOST, ClusterId, MemberId, TlsMaterial, member_host, member_uri
from appliance.util.memory_file import memory_file

TLS_VERSION: Final = b"TLSv1.3"

_URI: Final = "peer_uri"
_VERSION: Final = "ssl_tls_version"


class NotWhoItClaims(Exception):
    """The peer's certificate does not belong to the member that the peer claims to be."""


class PeerCredentials:
    """The credentials of one node for both sides of mutual TLS."""

    def __init__(
        self,
        material: Callable[[], TlsMaterial],
        cluster_id: ClusterId,
        *,
        superseded: Sequence[ClusterId] = (),
    ) -> None:
        """Prepare mutual TLS with the key and certificates that `material` returns at each connection.

        `superseded` are the ids of this node's former clusters. Their members are accepted, so that they can learn that
        their cluster was superseded.
        """
        self._material = material
        self._cluster_id = cluster_id
        self._superseded = superseded
        self._served = material()
        self._contexts: tuple[TlsMaterial, ssl.SSLContext, ssl.SSLContext] | None = None
        self.server: grpc.ServerCredentials = grpc.dynamic_ssl_server_credentials(
            _configuration(self._served),
            self._fetch,  # type: ignore[arg-type] # None is allowed: nothing has changed
            require_client_authentication=True,
        )

    def channel(self) -> grpc.ChannelCredentials:
        """Return gRPC's credentials for one dial, with the present certificate."""
        material = self._material()
        return grpc.ssl_channel_credentials(material.authority_pem, material.key_pem, material.chain_pem)

    def server_context(self) -> ssl.SSLContext:
        """Return the TLS context for an accepted connection without gRPC, with the present certificate."""
        return self._contexts_of(self._material())[1]

    def client_context(self) -> ssl.SSLContext:
        """Return the TLS context for dialling without gRPC. The caller names the expected host (host_of)."""
        return self._contexts_of(self._material())[2]

    def _contexts_of(self, material: TlsMaterial) -> tuple[TlsMaterial, ssl.SSLContext, ssl.SSLContext]:
        """Return `material` with its server and client TLS contexts, which are cached until the certificate changes."""
        if self._contexts is None or self._contexts[0] is not material:
            contexts = (
                _context(material, ssl.PROTOCOL_TLS_SERVER),
                _context(material, ssl.PROTOCOL_TLS_CLIENT),
            )
            self._contexts = (material, *contexts)
        return self._contexts

    def host_of(self, member_id: MemberId | None) -> str:
        """Return the TLS host name that a dialled member's certificate must have. With None, any member matches."""
        return NODE_HOST if member_id is None else member_host(self._cluster_id, member_id)

    def check(
        self, context: Mapping[str, Iterable[bytes]], member_id: MemberId, claimed: ClusterId | None = None
    ) -> None:
        """Raise NotWhoItClaims unless the connection uses TLS 1.3 and its certificate names `member_id`.

        `context` is the connection's auth context. `claimed` is the cluster id that the sender states, which counts
        only if it is a superseded one.
        """
        cluster_id = claimed if claimed and claimed in self._superseded else self._cluster_id
        self._check_uri(context, member_uri(cluster_id, member_id))

    def check_blank(self, context: Mapping[str, Iterable[bytes]], member_id: MemberId) -> None:
        """Do as `check` for a node of no cluster. No member issues such a certificate: it proves the CA's key."""
        self._check_uri(context, member_uri(ClusterId(0), member_id))

    def _check_uri(self, context: Mapping[str, Iterable[bytes]], wanted: str) -> None:
        uris = [uri.decode("utf-8", "replace") for uri in context.get(_URI, ())]
        if uris != [wanted]:
            raise NotWhoItClaims(
                f"its certificate is of {', '.join(uris) or 'no member'}, it says it is {wanted}"
            )
        if list(context.get(_VERSION, ())) != [TLS_VERSION]:
            raise NotWhoItClaims("it speaks an older TLS than 1.3")

    def member_of(self, context: Mapping[str, Iterable[bytes]]) -> MemberId:
        """Return the member id in the other end's certificate.

        Raises NotWhoItClaims if the certificate is not that of a member of this cluster.
        """
        uri = next((uri.decode("utf-8", "replace") for uri in context.get(_URI, ())), "")
        try:
            member_id = MemberId(int(uri.rpartition("/")[2], 16))
        except ValueError as error:
            raise NotWhoItClaims(f"its certificate is of {uri or 'no member'}") from error
        self.check(context, member_id)
        return member_id

    def _fetch(self) -> grpc.ServerCertificateConfiguration | None:
        """Return the new certificate configuration for gRPC's server, or None if it is unchanged. gRPC's threads."""
        material = self._material()
        if material is self._served:
            return None
        self._served = material
        return _configuration(material)


def _configuration(material: TlsMaterial) -> grpc.ServerCertificateConfiguration:
    pair = (material.key_pem, material.chain_pem)
    return grpc.ssl_server_certificate_configuration([pair], root_certificates=material.authority_pem)


def _context(material: TlsMaterial, protocol: int) -> ssl.SSLContext:
    """Return a TLS 1.3 context that presents this node's certificate, and requires one of the cluster's CA."""
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.verify_mode = ssl.CERT_REQUIRED
    if protocol == ssl.PROTOCOL_TLS_SERVER:
        # A resumed session is not verified again, so sessions are not resumed: each connection shows its certificate.
        context.num_tickets = 0
    context.load_verify_locations(cadata=material.authority_pem.decode())
    # Python's ssl reads a certificate and its key from a file only. This file is in memory and has no name.
    with memory_file("raftberry-certificate", material.key_pem + material.chain_pem) as path:
        context.load_cert_chain(path)
    return context
