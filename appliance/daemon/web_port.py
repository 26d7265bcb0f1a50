"""Builds a node's web port from the data of the node, its peers and its machine.

Called by serve.py; loop thread.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

from appliance.api.calls import Handlers
from appliance.config.load import Config
from appliance.consensus import EventLog
from appliance.daemon.web_tls import WebTls
from appliance.model import MemberId
from appliance.node.access.access import Access
from appliance.node.runtime import Node
from appliance.node.standby import StandbyNode
from appliance.node.status.observing import Observing
from appliance.peers.links import PeerLinks
from appliance.replication.core import NodeCore
from appliance.times.clock import system_clock
from appliance.web.app import make_web_server
from appliance.web.process_info import ProcessInfo, describe
from raftberry.internal.v1 import peer_pb2


class SideLinks:
    """Sends frames that are not Raft's, such as statuses, on the bulk lane, where they delay no heartbeat."""

    def __init__(self, core: NodeCore, links: PeerLinks) -> None:
        self._core = core
        self._links = links

    def send(self, member: MemberId, frame: peer_pb2.Frame) -> bool:
        """Queue a frame for a member. Return False if it is not sent, as in a quarantine."""
        return not self._core.out_of_service_reason and self._links.send(member, frame, bulk=True)

    def frame(self) -> peer_pb2.Frame:
        """Return an empty frame with this node's envelope."""
        core = self._core
        return peer_pb2.Frame(
            from_member=core.me.member_id,
            boot_count=core.boot_count,
            term=core.log.term,
            high_index=core.log.high_index,
        )

    def peers(self) -> Mapping[MemberId, str]:
        """Return the names of the other members, by id."""
        me = self._core.me.member_id
        return {
            member.member_id: member.name for member in self._core.members.values() if member.member_id != me
        }


def make_observing(core: NodeCore, node: Node, links: PeerLinks, process_info: ProcessInfo) -> Observing:
    """Build the Observing, which exchanges statuses and Raft events with the peers for the dashboard.

    The caller must route Observe and Observation frames to its `on_frame`.
    """
    return Observing(
        node.name,
        lambda: describe(node.status(), process_info),
        core.events,
        core.cluster_clock,
        SideLinks(core, links),
        node.pace.past,
        node.forward_reports.for_peers,
    )


@asynccontextmanager
async def open_web(
    config: Config,
    node: Node | StandbyNode,
    process_info: ProcessInfo,
    access: Access,
    observing: Observing | None = None,
    tls: WebTls | None = None,
    services: Handlers | None = None,
) -> AsyncIterator[None]:
    """Serve the web port while the body runs. Raises ConfigurationError if it cannot be opened.

    `observing` is None if the node stands by and has no peers. `services` are the gRPC handlers for pages.
    """
    observing = observing or Observing(
        node.name, lambda: describe(node.status(), process_info), EventLog(system_clock.wall_ns), system_clock
    )
    async with make_web_server(
        config.web.address,
        node,
        process_info,
        access,
        observing,
        services or {},
        tls=tls.context_for if tls else None,
        is_tls_optional=bool(tls and tls.is_optional),
        public_url=config.web.url,
        allowed_origins=config.web.allow_origins,
        is_insecure=config.security.insecure,
    ):
        try:
            yield
        finally:
            observing.close()
