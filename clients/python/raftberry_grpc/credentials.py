"""A client's credentials: its token, and the CA by which it verifies the cluster.

Invariant: a token that names a CA is sent only to nodes of that CA, and never in plain text. Without a CA file the CA
is fetched from the node by the fingerprint in the token. A node's certificate is checked against the CA and one name
that all nodes share, because addresses change and the CA does not.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Sequence
from typing import Final

import grpc

from raftberry_grpc.authority import FINGERPRINT_BYTES, fetch_authority
from raftberry_grpc.channels import NODE_NAME_OPTION, Option, open_aio_channel, open_channel
from raftberry_grpc.endpoints import UNIX_PREFIX, target_of


class ClientCredentials:
    """A well-formed token and the certificate of the cluster's CA. Each may be empty."""

    def __init__(self, token: str = "", authority_pem: bytes = b"") -> None:
        self.token = token
        self.authority_pem = authority_pem

    def metadata(self) -> tuple[tuple[str, str], ...]:
        """Return the gRPC metadata with the bearer token, or none without a token."""
        return (("authorization", f"Bearer {self.token}"),) if self.token else ()

    def channel(self, endpoint: str, options: Sequence[Option] = ()) -> grpc.Channel:
        """Open a channel to HOST:PORT or unix:PATH."""
        return open_channel(target_of(endpoint), *self._channel_arguments(endpoint, options))

    def aio_channel(self, endpoint: str, options: Sequence[Option] = ()) -> grpc.aio.Channel:
        """Open an asyncio channel to HOST:PORT or unix:PATH. It may block to fetch the CA."""
        return open_aio_channel(target_of(endpoint), *self._channel_arguments(endpoint, options))

    def is_encrypted(self, endpoint: str) -> bool:
        """Return whether TLS is used for an endpoint: over TCP, with a CA or a token that has its fingerprint."""
        return not endpoint.startswith(UNIX_PREFIX) and (bool(self.authority_pem) or any(self._fingerprint()))

    def authority_id(self) -> str:
        """Return a text that changes with the CA, and not with the token. Call it before the CA is fetched."""
        return (
            hashlib.sha256(self.authority_pem).hexdigest()
            if self.authority_pem
            else self._fingerprint().hex()
        )

    def _channel_arguments(
        self, endpoint: str, options: Sequence[Option]
    ) -> tuple[grpc.ChannelCredentials | None, Sequence[Option]]:
        """Return the TLS credentials, or None for plain text, and the matching channel options."""
        if endpoint.startswith(UNIX_PREFIX):
            return None, [*options, ("grpc.default_authority", "localhost")]
        if not self.is_encrypted(endpoint):
            return None, options
        self.authority_pem = self.authority_pem or fetch_authority(endpoint, self._fingerprint())
        secured = grpc.ssl_channel_credentials(self.authority_pem)
        return secured, [*options, NODE_NAME_OPTION]

    def _fingerprint(self) -> bytes:
        """Return the fingerprint of the CA in the token. It is all zeros for a cluster without encryption."""
        return base64.urlsafe_b64decode(self.token.partition("_")[2])[:FINGERPRINT_BYTES]


NO_CREDENTIALS: Final = ClientCredentials()
