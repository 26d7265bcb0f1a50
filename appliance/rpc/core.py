"""The parts of gRPC's core that this package uses. No other module names grpc._cython.

grpc.aio is not used because it creates a task, about six futures and a socket write for every call. Measured with an
empty method and 64 clients, it takes four times the CPU of the same core driven directly. That is more than the rest
of a write costs. grpc's own blocking server (grpc/_server.py) drives the core in the same way as this package. The
names are private to grpc, so grpcio is pinned and `tests/rpc/test_contract.py` checks them.
"""

from __future__ import annotations

from typing import Any, Final

import grpc
from grpc._cython import cygrpc  # type: ignore[attr-defined]

NO_FLAGS: Final = 0
FOUND_NOTHING: Final[Any] = cygrpc.CompletionType.queue_timeout
SHUT_DOWN: Final[Any] = cygrpc.CompletionType.queue_shutdown
CODES: Final[dict[grpc.StatusCode, int]] = {code: code.value[0] for code in grpc.StatusCode}

CompletionQueue: Final[Any] = cygrpc.CompletionQueue
Server: Final[Any] = cygrpc.Server
ReceiveClose: Final[Any] = cygrpc.ReceiveCloseOnServerOperation
ReceiveMessage: Final[Any] = cygrpc.ReceiveMessageOperation
SendInitialMetadata: Final[Any] = cygrpc.SendInitialMetadataOperation
SendMessage: Final[Any] = cygrpc.SendMessageOperation
SendStatus: Final[Any] = cygrpc.SendStatusFromServerOperation
auth_context: Final[Any] = cygrpc.auth_context
peer_identities: Final[Any] = cygrpc.peer_identities
peer_identity_key: Final[Any] = cygrpc.peer_identity_key
NO_COMPRESSION: Final[int] = cygrpc.WriteFlag.no_compress
COMPRESSION_KEY: Final[str] = cygrpc.GRPC_COMPRESSION_REQUEST_ALGORITHM_MD_KEY
COMPRESSION_NAMES: Final = {
    grpc.Compression.NoCompression: "identity",
    grpc.Compression.Deflate: "deflate",
    grpc.Compression.Gzip: "gzip",
}
