"""The peer port's server. It answers gRPC's calls from the start, and serves lanes once the links exist.

Invariant: the port is bound once, before the cluster exists, and stays bound until `stop`. A lane that is dialled
before the links exist is ended, and the peer dials again.
"""

from __future__ import annotations

import logging
import secrets
from collections.abc import Awaitable, Callable
from typing import Final
from urllib.parse import unquote

import grpc
from google.protobuf.message import DecodeError

from appliance.errors import ConfigurationError
from appliance.model import MemberId
from appliance.peers.credentials import NotWhoItClaims, PeerCredentials
from appliance.peers.lanes import IncomingLane
from appliance.peers.port import PeerPort
from appliance.peers.wire import SERVICE, PeerOptions, server_options
from appliance.rpc import Call, Server
from appliance.util.addresses import read_address
from raftberry.internal.v1 import peer_pb2

log = logging.getLogger(__name__)

_ALONE: Final = "this node is a cluster of one, and takes no peers before it is opened to the network"

Exchange = Callable[[IncomingLane], Awaitable[None]]
AnswerReplace = Callable[[peer_pb2.ReplaceRequest], Awaitable[peer_pb2.ReplaceResponse]]
AnswerRollCall = Callable[[peer_pb2.RollCallRequest], peer_pb2.RollCallResponse | None]


class PeerServer:
    """Serves the peer port: the unary calls of PeerService, and the lanes. `start` raises ConfigurationError."""

    def __init__(
        self,
        listen_address: str,
        answer_found: Callable[[peer_pb2.FoundRequest], peer_pb2.FoundResponse],
        *,
        credentials: PeerCredentials | None = None,
        options: PeerOptions | None = None,
        expects_peers: Callable[[], bool] = lambda: True,
    ) -> None:
        """Create the server. While `expects_peers` is false, it refuses every lane, and every call but Found."""
        self._expects_peers = expects_peers
        self._listen_address = listen_address
        self.answer_found = answer_found
        self.credentials = credentials
        self.options = options or PeerOptions()
        self._server: Server | None = None
        self._port: PeerPort | None = None
        self._exchange: Exchange | None = None
        self.answer_authority: Callable[[MemberId], bytes] | None = None
        """Returns the CA with its key for that member, or raises NotWhoItClaims.

        None if this node does not hold the key.
        """

        self.answer_replace: AnswerReplace | None = None
        """Re-admits a member under a new id. None while this node takes no part in a cluster."""

        self.answer_roll_call: AnswerRollCall | None = None
        """Answers the roll call of a moved SD card. None while this node has no data that it trusts."""

        self.port = 0

    async def start(self) -> None:
        """Bind and serve. `port` is then the bound port (useful if port 0 was asked for)."""
        assert self._server is None
        handlers = {
            # This only names the node and its cluster. A clone finds its running original by it.
            "Found": grpc.unary_unary_rpc_method_handler(self._found),
            "Replace": self._handler(self._replace),
            "RollCall": self._handler(self._roll_call),
            "FetchAuthority": self._handler(self._fetch_authority),
        }
        service = grpc.method_handlers_generic_handler(SERVICE, handlers)
        server = Server((service,), options=server_options(self.options))
        try:
            self._bind(server)
        except ConfigurationError:
            await server.stop(None)
            raise
        server.start()
        self._server = server

    async def stop(self) -> None:
        """Close the port and end all calls."""
        if self._port is not None:
            await self._port.close()
            self._port = None
        if self._server is not None:
            await self._server.stop(None)
            self._server = None

    def route_exchange(self, exchange: Exchange | None) -> None:
        """Set the function that serves incoming lanes from now on, or None to refuse them."""
        self._exchange = exchange

    def _bind(self, server: Server) -> None:
        """Bind the peer port, and gRPC's Unix socket behind it. Raises ConfigurationError.

        gRPC's socket is abstract and has a random name, so that no other process can have taken it.
        """
        address = self._listen_address
        name = f"raftberry-peers-{secrets.token_hex(16)}"
        port = PeerPort(
            address,
            serve=self._serve_lane,
            grpc_socket=f"\0{name}",
            credentials=self.credentials,
            options=self.options,
        )
        try:
            read_address(address)
            server.listen(f"unix-abstract:{name}", self.credentials.server if self.credentials else None)
            self.port = port.open()
        except (OSError, ValueError) as error:
            raise ConfigurationError(
                f"cannot listen for peers on {address}: {error}; "
                "another process, such as script/run, may hold the port, or the address is not of this machine; "
                "set --peer-address"
            ) from error
        self._port = port

    def _handler(
        self, answer: Callable[[bytes, Call], Awaitable[bytes]]
    ) -> grpc.RpcMethodHandler[bytes, bytes]:
        async def answer_peer(data: bytes, context: Call) -> bytes:
            if not self._expects_peers():
                await context.abort(grpc.StatusCode.UNAVAILABLE, _ALONE)
            return await answer(data, context)

        return grpc.unary_unary_rpc_method_handler(answer_peer)

    async def _found(self, data: bytes, context: Call) -> bytes:
        try:
            request = peer_pb2.FoundRequest.FromString(data)
        except DecodeError:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "not a FoundRequest")
        return self.answer_found(request).SerializeToString()

    async def _fetch_authority(self, _data: bytes, context: Call) -> bytes:
        """Return the CA with its key to a member that its certificate identifies."""
        if self.credentials is None or self.answer_authority is None:
            await context.abort(grpc.StatusCode.FAILED_PRECONDITION, "this node holds no key of a CA")
        try:
            member_id = self.credentials.member_of(context.auth_context())
            full_pem = self.answer_authority(member_id)
        except NotWhoItClaims as error:
            log.warning(
                "refused a stranger that asked for the CA: peer=%s reason=%s", _origin_of(context), error
            )
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, str(error))
        return peer_pb2.FetchAuthorityResponse(authority_pem=full_pem).SerializeToString()

    async def _replace(self, data: bytes, context: Call) -> bytes:
        """Handle Replace: check that the caller has the old certificate or the secret, then call `answer_replace`.

        In a plaintext cluster, any caller that claims to be that member may ask.
        """
        try:
            request = peer_pb2.ReplaceRequest.FromString(data)
            if self.credentials is not None and request.blank_id:
                self.credentials.check_blank(context.auth_context(), MemberId(request.blank_id))
            elif self.credentials is not None:
                self.credentials.check(context.auth_context(), MemberId(request.member_id))
        except DecodeError:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "not a ReplaceRequest")
        except NotWhoItClaims as error:
            log.warning(
                "refused to replace a member for a stranger: peer=%s reason=%s", _origin_of(context), error
            )
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, str(error))
        if self.answer_replace is None:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "this node takes no part in its cluster now")
        return (await self.answer_replace(request)).SerializeToString()

    async def _roll_call(self, data: bytes, context: Call) -> bytes:
        """Handle RollCall: check the caller's certificate, if there is TLS, then call `answer_roll_call`."""
        try:
            request = peer_pb2.RollCallRequest.FromString(data)
            read_address(request.peer_address)
            if self.credentials is not None:
                self.credentials.check(context.auth_context(), MemberId(request.member_id))
        except (DecodeError, ValueError):
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "not a RollCallRequest")
        except NotWhoItClaims as error:
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, str(error))
        answer = self.answer_roll_call(request) if self.answer_roll_call else None
        if answer is None:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "this node takes no part in that cluster now")
        return answer.SerializeToString()

    async def _serve_lane(self, lane: IncomingLane) -> None:
        if not self._expects_peers():
            lane.end(_ALONE)
        elif self._exchange is None:
            lane.end("the peer has not joined its cluster yet")
        else:
            await self._exchange(lane)


def _origin_of(call: Call) -> str:
    """Return the caller's HOST:PORT on the peer port: the relay's end of gRPC's socket is named for it (port.py)."""
    return unquote(call.peer().rpartition("/")[2])
