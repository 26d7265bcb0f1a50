"""Founding over the network: ask every founder repeatedly until the rule decides.

Invariant: nothing is decided here; each round's answers go to founding.decide_founding. Runs on the loop, before
consensus exists. The peer port must already be served, because the other founders ask this node.
"""

from __future__ import annotations

import asyncio
import logging
import random
import socket

import grpc
import grpc.aio
from google.protobuf.message import DecodeError

from appliance.peers import roll_call
from appliance.peers.credentials import PeerCredentials
from appliance.peers.founding import (
    Founder,
    FounderResponse,
    Founding,
    FoundingDesk,
    decide_founding,
    decode_founder_response,
)
from appliance.peers.wire import FOUND, PeerOptions, call_peer
from raftberry.internal.v1 import peer_pb2

log = logging.getLogger(__name__)

RESPONSE_TIMEOUT_S = 2.0
"""The longest wait for an answer, so that an address that drops packets does not delay the round."""

ROUND_PAUSE_S = 0.25
"""The pause between two rounds. Founders are started by hand, or boot within seconds of each other."""

ROUND_PAUSE_WITH_SECRET_S = 1.0
"""The same for a node with a secret. It may wait for days, and each round costs the members a TLS handshake."""

# gRPC has the cause of a failed handshake only in its text.
_CAUSES = {
    "CERTIFICATE_VERIFY_FAILED": "has another secret than this node, or a cluster with a CA of its own",
    "WRONG_VERSION_NUMBER": "has no secret in use (see `raftberry status` there), or that is not its peer port",
    "UNIMPLEMENTED": "answers, but that is not its peer port, which is 7441 by default",
}


async def found_cluster(
    own: Founder,
    desk: FoundingDesk,
    *,
    rng: random.Random,
    credentials: PeerCredentials | None = None,
    options: PeerOptions | None = None,
) -> Founding:
    """Poll the other founders until their answers decide the cluster, and return it. There is no timeout.

    The caller stores the result, then calls `desk.joined`. Raises DataDirectoryRefused or ConfigurationError.
    """
    waiting_for: list[str] = []
    while True:
        results = await ask_founders(own, desk, credentials, options)
        responses = {name: one for name, one in results.items() if isinstance(one, FounderResponse)}
        founding = decide_founding(own, responses)
        if founding is not None:
            return founding
        missing = [name for name in results if name not in responses]
        if missing != waiting_for:
            waiting_for = missing
            missing_text = ", ".join(f"{name} at {own.addresses[name]}" for name in missing)
            log.info("bootstrapping the cluster: waiting for %s", missing_text)
        await asyncio.sleep(ROUND_PAUSE_S * rng.uniform(0.5, 1.0))


async def ask_founders(
    own: Founder, desk: FoundingDesk, credentials: PeerCredentials | None, options: PeerOptions | None = None
) -> dict[str, FounderResponse | str]:
    """Ask all other founders at once. Return by name what `ask_founder` does."""
    others = sorted(name for name in own.addresses if name != own.name)
    asked = (ask_founder(own.addresses[name], desk.request(), credentials, options) for name in others)
    return dict(zip(others, await asyncio.gather(*asked), strict=True))


async def ask_founder(
    address: str,
    request: peer_pb2.FoundRequest,
    credentials: PeerCredentials | None,
    options: PeerOptions | None = None,
) -> FounderResponse | str:
    """Call Found at `address`. Return the answer, or why there is none, in words that follow the node's name."""
    # Without a secret, no proposal confirms the answers, so they must be recent.
    timeout_s = roll_call.RESPONSE_TIMEOUT_S if credentials else RESPONSE_TIMEOUT_S
    try:
        data = await call_peer(
            address, FOUND, request, timeout_s=timeout_s, credentials=credentials, options=options
        )
        return decode_founder_response(peer_pb2.FoundResponse.FromString(data))
    except socket.gaierror:
        return "has a host name that does not resolve"
    except (grpc.aio.AioRpcError, OSError, DecodeError) as error:
        log.debug("no founding answer: address=%s reason=%s", address, error)
        return next((cause for sign, cause in _CAUSES.items() if sign in str(error)), "does not answer")
