"""The Join call of a new machine, over TLS that is checked against the CA in its invite. Blocks: run it in a thread."""

from __future__ import annotations

from typing import Final

import grpc

from appliance.errors import NoLeader, NotApplied, Overloaded, Quarantined, RaftberryError
from raftberry.v1 import join_pb2
from raftberry_grpc import failures
from raftberry_grpc.authority import WrongAuthority
from raftberry_grpc.credentials import ClientCredentials

RESPONSE_TIMEOUT_S: Final = 20.0
"""Generous, because the answer waits for the cluster to commit the new member."""


_JOIN: Final = "/raftberry.v1.JoinService/Join"


def join(endpoint: str, authority_pem: bytes, request: join_pb2.JoinRequest) -> join_pb2.JoinResponse:
    """Ask the node at `endpoint` to admit this one, over TLS verified by the CA.

    It is idempotent. Raises RaftberryError.
    """
    with ClientCredentials(authority_pem=authority_pem).channel(endpoint) as channel:
        call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(_JOIN)
        try:
            response = call(request.SerializeToString(), timeout=RESPONSE_TIMEOUT_S)
        except grpc.RpcError as error:
            raise failures.from_call(error, endpoint) from error
    return join_pb2.JoinResponse.FromString(response)


def is_final(error: RaftberryError) -> bool:
    """Return whether a failed join is permanent, so that a retry is pointless."""
    if isinstance(error, WrongAuthority):
        return True
    return isinstance(error, NotApplied) and not isinstance(error, NoLeader | Overloaded | Quarantined)
