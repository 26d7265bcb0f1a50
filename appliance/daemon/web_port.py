"""Builds a node's web port from the data of the node, its peers and its machine.

Called by serve.py; loop thread.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from appliance.api.calls import Handlers
from appliance.api.page_calls import PageCalls
from appliance.config.load import Config
from appliance.consensus import EventLog
from appliance.daemon.mqtt import SourceReader
from appliance.daemon.web_tls import WebTls
from appliance.host.resources import read_resources
from appliance.ingest.http.tokens import HttpAccess, authorization_of
from appliance.ingest.influx.handler import Common, Writing
from appliance.ingest.influx.responses import HEADERS
from appliance.ingest.influx.routes import make_routes, plain_endpoints, refusal
from appliance.model import MemberId, Resources
from appliance.mqtt.broker.server.server import BrokerServer
from appliance.mqtt.source.subscriber import Subscriber
from appliance.node.access.access import Access
from appliance.node.core import NodeCore
from appliance.node.runtime import Node
from appliance.node.standby import StandbyNode
from appliance.node.status.observing import Observing
from appliance.peers.links import PeerLinks
from appliance.query.influxql.handler import Queries
from appliance.times.clock import system_clock
from appliance.web.app import make_app
from appliance.web.interfaces import ProcessInfo, describe
from appliance.web.server.plain_posts import PlainPosts
from appliance.web.server.port import WebServer
from appliance.web.views.authority import authority_route
from raftberry.internal.v1 import peer_pb2


@dataclass(frozen=True, slots=True)
class NodeProcessInfo:
    """Facts for the web port that the node itself does not have, about the machine and the client port."""

    config: Config
    counts: Mapping[tuple[str, str], int]
    certificate_ends: Callable[[], Mapping[str, float]]
    authority_pem: Callable[[], bytes] = bytes
    """The certificate of the cluster's CA, which is public."""

    ingest: Common = field(default_factory=Common)
    """Shared state of the ports that accept readings by HTTP."""

    source: SourceReader | None = None
    broker: BrokerServer | None = None

    @property
    def mqtt(self) -> Subscriber | None:
        return self.source.subscriber if self.source else None

    def resources(self) -> Resources:
        return read_resources(self.config.data)

    def request_counts(self) -> Mapping[tuple[str, str], int]:
        return {**self.counts, **self.ingest.tallies.requests}

    def left_out_counts(self) -> Mapping[tuple[str, str], int]:
        return self.ingest.tallies.left_out.counts

    def certificates(self) -> Mapping[str, float]:
        return self.certificate_ends()


class SideLinks:
    """Sends observations and alarms on the lane of the snapshots, so that they do not delay heartbeats."""

    def __init__(self, core: NodeCore, links: PeerLinks) -> None:
        self._core = core
        self._links = links

    def send(self, member: MemberId, frame: peer_pb2.Frame) -> bool:
        return not self._core.quarantine_reason and self._links.send(member, frame, bulk=True)

    def frame(self) -> peer_pb2.Frame:
        core = self._core
        return peer_pb2.Frame(
            from_member=core.me.member_id,
            boot_count=core.boot_count,
            term=core.log.term,
            high_index=core.log.high_index,
        )

    def peers(self) -> Mapping[MemberId, str]:
        me = self._core.me.member_id
        return {
            member.member_id: member.name for member in self._core.members.values() if member.member_id != me
        }


def make_observing(core: NodeCore, node: Node, links: PeerLinks, process_info: ProcessInfo) -> Observing:
    """Build the Observing of this node. PeerLinks must pass Observe and Observation frames to its `on_frame`."""
    return Observing(
        node.name,
        lambda: describe(node.status(), process_info),
        core.events,
        system_clock,
        SideLinks(core, links),
        node.pace.past,
    )


@asynccontextmanager
async def open_web(
    config: Config,
    node: Node | StandbyNode,
    process_info: NodeProcessInfo,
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
    writing = Writing(node, access, process_info.ingest)
    queries = Queries(node, HttpAccess(access, "read"), authorization_of, HEADERS)
    app = make_app(
        node,
        observing,
        process_info,
        access,
        is_any_host_allowed=config.security.insecure,
        others=[
            *make_routes(writing, process_info.ingest.tallies.requests, queries.respond),
            authority_route(process_info.authority_pem),
        ],
        refuse=refusal,
        calls=PageCalls(services or {}),
    )
    posts = PlainPosts(
        plain_endpoints(writing, process_info.ingest.tallies.requests),
        is_any_host_allowed=config.security.insecure or access.is_required,
    )
    server = WebServer(
        app, config.web.address, posts=posts, tls=tls.context_for if tls else None, arrivals=node.arrivals
    )
    await server.start()
    try:
        yield
    finally:
        observing.close()
        await server.stop()
