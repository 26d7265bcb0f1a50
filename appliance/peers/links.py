"""The links to all peers: one live and one bulk stream in each direction.

Invariant: a link is up exactly while the live streams in both directions are accepted; frames are sent and delivered
only then. A newer stream of the same member and lane replaces the older, whose remaining frames are dropped. This
module knows nothing of Raft. Everything runs on the loop. After `stop` has begun, no event is delivered.
"""

from __future__ import annotations

import asyncio
import logging
import random
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from appliance.model import ClusterId, MemberId, hex_id
from appliance.peers.credentials import NotWhoItClaims
from appliance.peers.events import LinkEvents
from appliance.peers.inbound import InboundLane, PeerLeft, read_hello
from appliance.peers.lanes import IncomingLane
from appliance.peers.outbound import LaneEvents, OutboundLane
from appliance.peers.route import Route
from appliance.peers.server import PeerServer
from appliance.peers.unknown_host_limits import LogLimiter
from appliance.peers.wire import BadFrame, Lane, PeerAddress, call_node
from appliance.util.addresses import read_address
from raftberry.internal.v1 import peer_pb2

log = logging.getLogger(__name__)


class PeerLinks:
    """The links of this node to all its peers."""

    def __init__(
        self,
        server: PeerServer,
        peers: Sequence[PeerAddress],
        events: LinkEvents,
        *,
        rng: random.Random,
        other_addresses: Callable[[MemberId], Sequence[str]] = lambda _: (),
        on_caller: Callable[[MemberId, str], None] = lambda *_: None,
        on_reached: Callable[[MemberId, str], None] = lambda *_: None,
    ) -> None:
        """Prepare the links, without dialling yet.

        `other_addresses` returns further addresses to try for a peer that does not answer. `on_caller` gets the host
        from which an accepted peer has dialled, and `on_reached` the address to which a link has come up.
        """
        self._on_caller = on_caller
        self._on_reached = on_reached
        self._other_addresses = other_addresses
        self._server = server
        self._events = events
        self._rng = rng
        self._links: dict[MemberId, _Link] = {}
        self._initial_peers = tuple(peers)
        self._ending: set[asyncio.Task[None]] = set()
        self._is_stopped = False
        self._log_limiter = LogLimiter(time.monotonic)

    async def start(self) -> None:
        """Dial every peer and serve the streams that they dial. The server's owner starts the server."""
        self._server.route_exchange(self._exchange)
        self.set_peers(self._initial_peers)

    async def stop(self) -> None:
        """End every stream. The server's owner stops the server."""
        self._is_stopped = True
        self._server.route_exchange(None)
        tasks = set(self._ending)
        for link in self._links.values():
            tasks |= link.close("the peer stops", announce=False)
        self._links.clear()
        await asyncio.gather(*tasks, return_exceptions=True)

    def set_peers(self, peers: Sequence[PeerAddress]) -> None:
        """Keep links to exactly these peers. A peer whose address changed is dialled again."""
        wanted = {peer.member_id: peer for peer in peers}
        for member_id, link in list(self._links.items()):
            if wanted.get(member_id) != link.peer:
                del self._links[member_id]
                for task in link.close("the peer's address changed or it left", announce=True):
                    self._ending.add(task)
                    task.add_done_callback(self._ending.discard)
        for peer in peers:
            if peer.member_id not in self._links:
                route = Route(peer.address, partial(self._other_addresses, peer.member_id))
                self._links[peer.member_id] = _Link(
                    peer,
                    route,
                    self._server,
                    self._events,
                    self._rng,
                    partial(self._on_reached, peer.member_id),
                )

    def send(self, member_id: MemberId, frame: peer_pb2.Frame, *, bulk: bool = False) -> bool:
        """Queue a frame for a peer, on the bulk lane if `bulk`. Never blocks, never raises.

        Return False if the link is not up or the lane is full.
        """
        link = self._links.get(member_id)
        if link is None or not link.up.is_set():
            return False
        return link.outbound[Lane.BULK if bulk else Lane.LIVE].send(frame.SerializeToString())

    def pending_bytes(self, member_id: MemberId, *, bulk: bool = False) -> int:
        """Return the bytes sent that the peer has not reported as taken, exact to 64 KiB; 0 if the link is not up."""
        link = self._links.get(member_id)
        return link.outbound[Lane.BULK if bulk else Lane.LIVE].pending_bytes if link else 0

    async def _exchange(self, stream: IncomingLane) -> None:
        """Serve a connection that a peer dialled: read its Hello, check its certificate, and receive until it ends."""
        reason = "the peer closed the connection"
        inbound: InboundLane | None = None
        try:
            hello = await read_hello(stream, timeout_s=self._server.options.hello_timeout_s)
            if self._server.credentials is not None:
                cluster_id = ClusterId(hello.hello.cluster_id)
                self._server.credentials.check(stream.auth_context(), MemberId(hello.from_member), cluster_id)
            credit_bytes = self._server.options.credit_bytes
            inbound = InboundLane(stream, hello, credit_bytes=credit_bytes)
            reason = await self._serve(inbound, hello)
        except BadFrame as error:
            reason = f"bad frame: {error}"
            name = inbound.name if inbound else stream.peer()
            host = stream.peer().rpartition(":")[0]
            if self._log_limiter.should_log(host, str(error)):
                log.warning("ended a stream that carried no valid frame: peer=%s reason=%s", name, error)
        except NotWhoItClaims as error:
            reason = f"refused: {error}"
            log.warning("refused a stranger: peer=%s reason=%s", stream.peer(), error)
        except PeerLeft:
            reason = "the peer left before it was answered"
        except Exception as error:
            reason = f"{type(error).__name__} while serving the stream"
            log.exception("ended a stream: peer=%s", inbound.name if inbound else stream.peer())
        finally:
            link = self._links.get(inbound.member_id) if inbound else None
            if inbound is not None and link is not None:
                link.detach(inbound, reason)
        stream.end(reason)

    async def _serve(self, inbound: InboundLane, hello: peer_pb2.Frame) -> str:
        """Accept or refuse a peer's Hello. If accepted, deliver its frames until the stream ends.

        Return the reason of the end, or an empty string after a refusal.
        """
        member_id = inbound.member_id
        if self._is_stopped:
            return "the peer stops"
        # The Hello may tell the node of a new member or another address, and the node may then set the peers anew.
        refusal = call_node(self._events.check_hello, hello)
        link = self._links.get(member_id)
        if link is None and refusal is None:
            refusal = _not_a_member(inbound)
        if link is None or refusal is not None:
            log.warning(
                "refused a peer: peer=%s member=%s lane=%s reason=%s",
                inbound.name,
                hex_id(member_id),
                inbound.lane.value,
                refusal.message if refusal else "",
            )
            inbound.answer(refusal)
            return ""
        with suppress(ValueError):
            # A connection that has ended has no address.
            self._on_caller(member_id, read_address(inbound.source)[0])
        link.claim(inbound)
        inbound.answer(None)
        link.attach(inbound)
        if inbound.lane is Lane.LIVE:
            inbound.report_parts(link.up, partial(call_node, self._events.on_receiving, member_id))
        return await inbound.receive(link.up, partial(call_node, self._events.on_frame, member_id))


class _Link:
    """The link to one peer: both directions of its two lanes."""

    def __init__(
        self,
        peer: PeerAddress,
        route: Route,
        server: PeerServer,
        events: LinkEvents,
        rng: random.Random,
        on_reached: Callable[[str], None],
    ) -> None:
        self.peer = peer
        self._route = route
        self._on_reached = on_reached
        self.up = asyncio.Event()
        self._events = events
        self._is_closed = False
        self._claimed: dict[Lane, InboundLane] = {}
        self._is_attached = False
        self.outbound: dict[Lane, OutboundLane] = {}
        gate: asyncio.Event | None = None
        for lane in (Lane.LIVE, Lane.BULK):
            lane_events = LaneEvents(
                hello=partial(call_node, events.hello, peer.member_id),
                on_connected=self._update if lane is Lane.LIVE else _ignore,
                on_down=self._lost if lane is Lane.LIVE else _ignore,
                on_refused=self._refused if lane is Lane.LIVE else _ignore,
            )
            self.outbound[lane] = OutboundLane(
                peer,
                route,
                lane,
                lane_events,
                options=server.options,
                credentials=server.credentials,
                rng=rng,
                gate=gate,
            )
            # A peer that does not answer is dialled for its live lane only.
            gate = self.outbound[lane].connected
        self._tasks = {asyncio.create_task(lane.run()) for lane in self.outbound.values()}

    def claim(self, inbound: InboundLane) -> None:
        """Register `inbound` as the current stream of its lane, and end the one that it replaces.

        A new live stream also ends the bulk stream. A peer dials its bulk lane after its live lane, so that one is from
        the peer's previous run.
        """
        replaced_lanes = (Lane.LIVE, Lane.BULK) if inbound.lane is Lane.LIVE else (Lane.BULK,)
        for lane in replaced_lanes:
            older = self._claimed.get(lane)
            if older is not None:
                self.detach(older, "replaced by a newer stream of the peer")
        self._claimed[inbound.lane] = inbound

    def attach(self, inbound: InboundLane) -> None:
        """Mark the peer's live stream as accepted, and dial back at once. The link is up when both directions are."""
        if self._claimed.get(inbound.lane) is inbound and inbound.lane is Lane.LIVE:
            self._is_attached = True
            self.outbound[Lane.LIVE].dial_now()
            self._update()

    def detach(self, inbound: InboundLane, reason: str) -> None:
        """Remove an inbound stream that ended or was replaced.

        The link goes down if it was the live one. Idempotent.
        """
        if self._claimed.get(inbound.lane) is not inbound:
            return
        del self._claimed[inbound.lane]
        inbound.end(reason)
        if inbound.lane is Lane.LIVE:
            self._is_attached = False
            self._lost(reason)

    def close(self, reason: str, *, announce: bool) -> set[asyncio.Task[None]]:
        """End all streams of this link, and return its cancelled dialling tasks. `announce` also calls `on_down`."""
        if announce:
            self._lost(reason)
        self._is_closed = True
        self.up.clear()
        for inbound in list(self._claimed.values()):
            self.detach(inbound, reason)
        for lane in self.outbound.values():
            lane.stop()
        for task in self._tasks:
            task.cancel()
        return self._tasks

    def _update(self) -> None:
        """Bring the link up and notify the node, if the live streams in both directions are now accepted."""
        is_dialled = self.outbound[Lane.LIVE].connected.is_set()
        if is_dialled and self._is_attached and not self.up.is_set() and not self._is_closed:
            self.up.set()
            log.info("link up: peer=%s", self.peer.name)
            self._on_reached(self._route.address)
            call_node(self._events.on_up, self.peer.member_id)

    def _lost(self, reason: str) -> None:
        """Bring the link down and notify the node, if it was up."""
        if self.up.is_set() and not self._is_closed:
            self.up.clear()
            log.warning("link down: peer=%s reason=%s", self.peer.name, reason)
            call_node(self._events.on_down, self.peer.member_id, reason)

    def _refused(self, refusal: peer_pb2.Refusal) -> None:
        if not self._is_closed:
            call_node(self._events.on_refused, self.peer.member_id, refusal)


def _ignore(*_arguments: object) -> None:
    """Ignore the bulk lane's events: only the live lane decides whether the link is up."""


def _not_a_member(inbound: InboundLane) -> peer_pb2.Refusal:
    return peer_pb2.Refusal(
        reason=peer_pb2.Refusal.REASON_NOT_A_MEMBER,
        message=f"{inbound.name} with member id {hex_id(inbound.member_id)} is not a member of this cluster",
    )
