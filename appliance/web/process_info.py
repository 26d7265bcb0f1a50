"""The facts about a node's process that the node itself does not have. Loop thread only."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import asdict

from appliance.host.resources import read_resources
from appliance.ingest.influx.handler import SharedIngest
from appliance.model import Resources
from appliance.mqtt.broker.server.server import BrokerServer
from appliance.mqtt.source.reader import SourceReader
from appliance.node.status.observing import ObservedStatus
from appliance.replication.status import NodeStatus


class ProcessInfo(Struct, frozen=True):
    """The parts of the process about which the web port reports."""

    data_directory: Path
    call_counts: Mapping[tuple[str, str], int] = field(default_factory=dict)
    """The numbers of calls at the client port by method and code, since the start."""

    certificates: Callable[[], Mapping[str, float]] = dict
    """Returns the end of each certificate in use, in seconds since 1970, by its name."""

    authority_pem: Callable[[], bytes] = bytes
    """Returns the certificate of the cluster's CA, which is public. Empty without TLS."""

    ingest: SharedIngest = field(default_factory=SharedIngest)
    """The shared state of the ports that accept readings by HTTP."""

    source: SourceReader | None = None
    broker: BrokerServer | None = None
    """A node that stands by has neither a source nor a broker."""

    own_url: Callable[[str], str] = lambda _: ""
    """Returns the URL of this node's dashboard, given its peer address."""

    local_socket: str = ""
    configuration: str = ""
    """The configuration at the start, as text without secrets."""

    def resources(self) -> Resources:
        return read_resources(self.data_directory)


def describe(status: NodeStatus, process_info: ProcessInfo) -> ObservedStatus:
    broker = process_info.broker
    peer_address = next((peer.peer_address for peer in status.peers if peer.name == status.name), "")
    return ObservedStatus(
        **asdict(status),
        resources=process_info.resources(),
        certificates=process_info.certificates(),
        broker=broker.describe() if broker is not None and broker.is_on else None,
        dashboard_url=process_info.own_url(peer_address) if peer_address else "",
    )
