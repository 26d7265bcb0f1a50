"""Asks a member to re-admit this quarantined node under a new id, over mutual TLS unless the cluster is plaintext.

Invariant: the successor's id is derived from the old id and the certificate request. So what a member grants to the
holder of a certificate, it grants only to that holder's successor.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import struct
from collections.abc import Iterable
from typing import Final

import grpc.aio
from google.protobuf.message import DecodeError

from appliance.model import MemberId
from appliance.peers.credentials import PeerCredentials
from appliance.peers.wire import REPLACE, PeerAddress, call_peer
from raftberry.internal.v1 import peer_pb2

log = logging.getLogger(__name__)

RESPONSE_TIMEOUT_S: Final = 15.0
"""The timeout for an answer. It is long, because the cluster first commits a change of the membership."""


def successor_of(member_id: MemberId, request_der: bytes) -> MemberId:
    """Return the new member id of a rebuilt node, derived from its old id and its certificate request.

    It is the first 8 bytes of the SHA-256 over "raftberry replace 1", a zero byte, the old id as `>Q`, and the request.
    """
    digest = hashlib.sha256(b"raftberry replace 1\0" + struct.pack(">Q", member_id) + request_der).digest()
    return MemberId(int.from_bytes(digest[:8], "big") or 1)


async def ask_replacement(
    peer: PeerAddress, credentials: PeerCredentials | None, request: peer_pb2.ReplaceRequest
) -> peer_pb2.ReplaceResponse:
    """Call Replace on a member and return its response. A failed call becomes a refusal that is not final."""
    try:
        data = await call_peer(
            peer.address,
            REPLACE,
            request,
            timeout_s=RESPONSE_TIMEOUT_S,
            credentials=credentials,
            # A blank node's credentials are of no cluster, so they cannot name a member.
            member_id=None if request.blank_id else peer.member_id,
        )
        return peer_pb2.ReplaceResponse.FromString(data)
    except (grpc.aio.AioRpcError, OSError, DecodeError) as error:
        reason = error.details() if isinstance(error, grpc.aio.AioRpcError) else str(error)
        return peer_pb2.ReplaceResponse(refusal=f"{peer.name} at {peer.address}: {reason or 'no answer'}")


async def ask_leader(
    members: Iterable[PeerAddress], credentials: PeerCredentials | None, request: peer_pb2.ReplaceRequest
) -> peer_pb2.ReplaceResponse | None:
    """Send a blank node's request to all members at once. Return the leader's verdict, or None if there is none."""
    responses = await asyncio.gather(*(ask_replacement(peer, credentials, request) for peer in members))
    # A deposed leader may refuse what its successor has granted.
    return min((one for one in responses if one.from_leader), key=lambda one: bool(one.refusal), default=None)
