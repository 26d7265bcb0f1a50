"""The protocol of a peer link: preludes, frames, and gRPC's methods and options.

Invariant: only protobuf's parser turns bytes from a peer into messages; nothing is unpickled. Source: gRPC
core's channel arguments (grpc/impl/channel_arg_names.h), RFC 9113 section 6.7 (PING).
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from enum import StrEnum
from typing import Final, TypeVar

import grpc
import grpc.aio
from google.protobuf.message import DecodeError, Message
from msgspec import Struct

from appliance.limits import ENTRY_BYTES_MAX, KIB, MESSAGE_BYTES_MAX, MIB, PEER_IN_FLIGHT_BYTES_MAX
from appliance.model import MemberId
from appliance.peers.credentials import PeerCredentials
from appliance.peers.lookups import addresses_of
from appliance.util.addresses import join_address, read_address
from raftberry.internal.v1 import peer_pb2
from raftberry_grpc.channels import Option, connect_timeout, keepalive, open_aio_channel

SERVICE: Final = "raftberry.internal.v1.PeerService"
FOUND: Final = f"/{SERVICE}/Found"
REPLACE: Final = f"/{SERVICE}/Replace"
ROLL_CALL: Final = f"/{SERVICE}/RollCall"
FETCH_AUTHORITY: Final = f"/{SERVICE}/FetchAuthority"

FRAME_BYTES_MAX: Final = ENTRY_BYTES_MAX + 1 * MIB
"""The largest frame: an entry of the largest size and its envelope."""

CONNECTIONS_MAX: Final = 256
"""The most connections. Sixteen members take four each; more are strangers, and refused before they are read."""

R = TypeVar("R")


class Lane(StrEnum):
    """One of the two connections to a peer.

    LIVE carries Raft, and BULK snapshots, so no heartbeat waits for a chunk. While a large frame occupies LIVE,
    heartbeats overtake it on BULK.
    """

    LIVE = "live"
    BULK = "bulk"


LANE_OF_PRELUDE: Final = {f"raftberry 1 {lane.value}\n".encode(): lane for lane in Lane}
"""The first bytes of a direct connection: the version of what follows, and the lane."""

PRELUDE_BYTES: Final = 17

assert all(len(prelude) == PRELUDE_BYTES for prelude in LANE_OF_PRELUDE)


class PeerAddress(Struct, frozen=True):
    """A peer's address, HOST:PORT. The host may be a name, which is looked up at each dial."""

    member_id: MemberId
    name: str
    address: str


class PeerOptions(Struct, frozen=True):
    """Limits and times of the links. The defaults suit a cluster on a LAN."""

    in_flight_bytes_max: int = PEER_IN_FLIGHT_BYTES_MAX
    credit_bytes: int = 64 * KIB
    """The bytes after which the receiver reports what it has consumed. Smaller steps would cost more messages."""
    reconnect_delay_s_min: float = 0.05
    reconnect_delay_s_max: float = 1.0
    """The cap of the backoff. A peer that returns dials this node itself, which ends the delay."""

    hello_timeout_s: float = 3.0
    """The time from the dial, or the accept, to the answer to Hello."""
    keepalive_s: float = 2.0
    """The idle time before TCP probes a connection. Between two followers, nothing else notices a dead peer."""

    keepalive_timeout_s: float = 4.0
    """The time without a TCP acknowledgement. A paused process keeps its connections while the buffers have room."""

    def __post_init__(self) -> None:
        assert 0 < self.credit_bytes < self.in_flight_bytes_max
        assert 0 < self.reconnect_delay_s_min <= self.reconnect_delay_s_max


class BadFrame(Exception):
    """A peer sent bytes that are no valid frame, or a frame in another member's name. Its stream is ended."""


def prelude_of(lane: Lane) -> bytes:
    return next(prelude for prelude, named in LANE_OF_PRELUDE.items() if named is lane)


def decode_frame(data: bytes, *, sender: MemberId | None) -> peer_pb2.Frame:
    """Return one frame. Raises BadFrame if it does not parse, or is not from sender (None: from anyone)."""
    try:
        frame = peer_pb2.Frame.FromString(data)
    except DecodeError as error:
        raise BadFrame(f"{len(data)} bytes that are no Frame") from error
    if sender is not None and frame.from_member != sender:
        raise BadFrame(f"a frame in the name of {frame.from_member:016x}")
    return frame


def decode_response(data: bytes) -> peer_pb2.ExchangeResponse:
    """Return a response from the receiving end of a stream. Raises BadFrame."""
    try:
        return peer_pb2.ExchangeResponse.FromString(data)
    except DecodeError as error:
        raise BadFrame(f"{len(data)} bytes that are no ExchangeResponse") from error


def _keepalive(options: PeerOptions) -> list[Option]:
    return [
        ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
        ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
        *keepalive(options.keepalive_s, options.keepalive_timeout_s, is_without_calls=True),
    ]


def server_options(options: PeerOptions) -> list[Option]:
    """Return the server's options: a port in use is an error, and pings at the keepalive's rate are accepted."""
    return [
        *_keepalive(options),
        ("grpc.so_reuseport", 0),
        ("grpc.http2.min_ping_interval_without_data_ms", int(options.keepalive_s * 500)),
        ("grpc.http2.max_ping_strikes", 0),
        # A client that connects and sends nothing, or a byte per second, is disconnected after this time.
        ("grpc.server_handshake_timeout_ms", int(options.hello_timeout_s * 1_000)),
        ("grpc.max_allowed_incoming_connections", CONNECTIONS_MAX),
    ]


async def call_peer(
    address: str,
    method: str,
    request: Message,
    *,
    timeout_s: float,
    credentials: PeerCredentials | None,
    member_id: MemberId | None = None,
    options: PeerOptions | None = None,
) -> bytes:
    """Make one unary gRPC call to a peer port, and return the encoded response. Raises AioRpcError and OSError.

    `timeout_s` includes the lookup of the name. With credentials, the other end must be `member_id` (None: any member),
    wherever the address leads.
    """
    async with (
        asyncio.timeout(timeout_s),
        await _open_channel(address, options or PeerOptions(), credentials, member_id) as channel,
    ):
        call: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(method)
        return await call(request.SerializeToString())


async def _open_channel(
    address: str, options: PeerOptions, credentials: PeerCredentials | None, member_id: MemberId | None
) -> grpc.aio.Channel:
    """Open a gRPC channel to a peer, with its own TCP connection. Raises OSError if the host has no address.

    The system's resolver looks the name up (gRPC's own knows no mDNS). A channel serves one attempt, so gRPC's own
    reconnecting and its backoff are never used.
    """
    host, port = read_address(address)
    target = await _resolve(host, port)
    arguments: list[Option] = [
        *_keepalive(options),
        connect_timeout(options.hello_timeout_s),
        # gRPC checks this against the certificate too, which need not name the address.
        ("grpc.default_authority", credentials.host_of(member_id) if credentials else address),
    ]
    if credentials is None:
        return open_aio_channel(target, options=arguments)
    arguments.append(("grpc.ssl_target_name_override", credentials.host_of(member_id)))
    return open_aio_channel(target, credentials.channel(), arguments)


async def _resolve(host: str, port: int) -> str:
    """Resolve a host to a gRPC target such as `ipv4:A:PORT,B:PORT`, with the addresses of one family."""
    resolved = await addresses_of(host, port)
    family = resolved[0][0]
    targets = [join_address(str(where[0]), port) for kind, where in resolved if kind is family]
    return f"{'ipv4' if family is socket.AF_INET else 'ipv6'}:{','.join(targets)}"


def call_node(call: Callable[..., R], *arguments: object) -> R:
    """Call one of the node's LinkEvents. An exception is a bug: it is reported to the loop's handler, and raised."""
    try:
        return call(*arguments)
    except Exception as error:
        context = {"message": f"peer links: the node failed in {call.__name__}", "exception": error}
        asyncio.get_running_loop().call_exception_handler(context)
        raise
