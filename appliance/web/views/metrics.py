"""Serves /metrics: the node's metrics in the text format of Prometheus.

Invariant: the number of time series depends on the members, receivers, methods, and kinds of events and problems,
never on what is stored. All metrics are read when Prometheus asks. Nothing is counted here.
Names follow prometheus.io/docs/practices/naming.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any, Final

from prometheus_client import CollectorRegistry
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    InfoMetricFamily,
    Metric,
)
from prometheus_client.exposition import choose_encoder
from prometheus_client.registry import Collector
from starlette.requests import Request
from starlette.responses import Response

from appliance.forwarding import ForwardStatus
from appliance.model import Role
from appliance.mqtt.broker.server.server import BrokerServer
from appliance.mqtt.source.subscriber import Subscriber
from appliance.node.standby import AnyNode
from appliance.node.status.metrics import NodeMetrics
from appliance.replication.status import NodeStatus, PeerStatus
from appliance.web.process_info import ProcessInfo
from appliance.web.views.process_metrics import PROCESS_METRICS

NS_PER_S: Final = 1e9

_GAUGES: Final = (
    ("term", "Raft's current term.", "term"),
    ("commit_index", "Highest log index known to be committed.", "commit_index"),
    ("applied_index", "Highest log index applied to the state.", "applied_index"),
    ("durable_index", "Highest log index on this node's disk.", "durable_index"),
    ("last_index", "Highest log index this node holds.", "last_index"),
    ("checkpoint_index", "Log index of the last checkpoint.", "checkpoint_index"),
    ("earliest_index", "Log index that a watch can resume behind at the earliest.", "earliest_index"),
    ("series", "Series of numbers in the state.", "series_count"),
    ("text_series", "Series of text in the state.", "text_series_count"),
    ("readings", "Readings in the state, those that overwrote another included.", "reading_count"),
    ("keys", "Keys in the state.", "key_count"),
    (
        "journal_size_bytes",
        "Size of the retained log, without the free pages of its file.",
        "journal_size_bytes",
    ),
    ("store_size_bytes", "Size of the checkpointed state on disk.", "store_size_bytes"),
    ("boots", "Starts of this node since its data directory was made.", "boot_count"),
    ("uptime_seconds", "Time since this node began to serve.", "uptime_seconds"),
)
"""The name, the help text and the field of NodeStatus of each gauge."""

_BROKER_GAUGES: Final = (
    ("serving", "1 while this node serves the MQTT broker.", "serving"),
    ("connections", "MQTT clients that are logged in.", "connection_count"),
    ("persistent_sessions", "Sessions that outlive their connections.", "persistent_session_count"),
    ("retained_messages", "Retained messages.", "retained_count"),
    ("queued_messages", "Messages that wait for clients.", "queued_count"),
    ("waiting_bytes", "Memory of the changes and readings that are not stored yet.", "waiting_bytes"),
)
"""The name, the help text and the key in `BrokerServer.describe` of each gauge. A node that does not serve has 0."""

_BROKER_COUNTERS: Final = (
    ("connects_total", "Connections that the broker accepted.", "connect_count"),
    ("messages_received_total", "Messages that clients published.", "received_count"),
    ("messages_sent_total", "Messages that the broker sent to clients.", "sent_count"),
    ("readings_total", "Readings that the broker stored.", "reading_count"),
)

_FORWARD_METRICS: Final = (
    ("waiting_readings", "Readings that a receiver of auto-forward has not taken yet.", "waiting_count"),
    ("waiting_since_timestamp_seconds", "Since when readings have waited. 0: none do.", "waiting_since_unix_nano"),
    ("last_success_timestamp_seconds", "When the receiver last took readings. 0: never.", "last_success_unix_nano"),
    ("failing", "1 if the last request to the receiver has failed.", "is_failing"),
    ("refused_series", "Series that the receiver refuses whole. Their readings wait.", "refused_series_count"),
    ("refused_readings_total", "Readings that the receiver has permanently refused.", "refused_count"),
    ("lost_readings_total", "Readings that were dropped or deleted before they were sent.", "lost_count"),
)  # fmt: skip
"""The name, the help text and the field of ForwardStatus of each metric of a receiver."""

_ELECTION_EVENTS: Final = {"started": "became_candidate", "won": "became_leader"}


async def get_metrics(request: Request) -> Response:
    """Answer GET /metrics, in the format that the header `accept` asks for."""
    registry = CollectorRegistry(auto_describe=False)
    registry.register(NodeCollector(request.app.state.node, request.app.state.process_info))
    registry.register(PROCESS_METRICS)
    encode, content_type = choose_encoder(request.headers.get("accept", ""))
    return Response(encode(registry), headers={"content-type": content_type, "cache-control": "no-store"})


class NodeCollector(Collector):
    """Collects the metrics of one node for one scrape."""

    def __init__(self, node: AnyNode, process_info: ProcessInfo) -> None:
        self._node = node
        self._process_info = process_info

    def collect(self) -> Iterator[Metric]:
        status = self._node.status()
        metrics = self._node.metrics()
        yield _info(status)
        for name, text, field in _GAUGES:
            yield GaugeMetricFamily(f"raftberry_{name}", text, value=getattr(status, field))
        yield from _health(status, metrics)
        yield from _peers(status)
        yield from _reading_alarms(metrics)
        yield from _forwarding(metrics.forwarding)
        yield from _counters(metrics)
        yield _histogram(metrics)
        yield from _loop_iterations(metrics)
        yield from self._resources()
        tallies = self._process_info.ingest.tallies
        yield _requests({**self._process_info.call_counts, **tallies.requests})
        yield _left_out(tallies.left_out.counts)
        if (source := self._process_info.source) and source.subscriber:
            yield from _mqtt(source.subscriber)
        if self._process_info.broker is not None and self._process_info.broker.is_on:
            yield from _broker(self._process_info.broker)
        yield _certificates(self._process_info.certificates())

    def _resources(self) -> Iterator[Metric]:
        """Yield the metrics of disk, memory and clock.

        Unreadable ones are left out: zero free bytes would fire an alert.
        """
        found = self._process_info.resources()
        if found.written_bytes is not None:
            yield CounterMetricFamily(
                "raftberry_written_bytes_total",
                "Bytes this process sent to disks: what wears an SD card with ext4 or XFS.",
                value=found.written_bytes,
            )
        if found.disk_free_bytes is not None and found.disk_size_bytes is not None:
            yield GaugeMetricFamily(
                "raftberry_disk_free_bytes", "Room on the data directory's disk.", value=found.disk_free_bytes
            )
            yield GaugeMetricFamily(
                "raftberry_disk_size_bytes", "Size of the data directory's disk.", value=found.disk_size_bytes
            )
        if found.memory_bytes is not None:
            yield GaugeMetricFamily(
                "raftberry_memory_anonymous_bytes",
                "Memory of this process that is backed by no file.",
                value=found.memory_bytes,
            )
        if found.clock_synchronized is not None:
            yield GaugeMetricFamily(
                "raftberry_clock_synchronized",
                "1 if the kernel says that a time service keeps the clock right.",
                value=float(found.clock_synchronized),
            )


def _labelled(
    kind: type[CounterMetricFamily | GaugeMetricFamily],
    name: str,
    text: str,
    labels: list[str],
    values: Mapping[Any, float],
) -> Metric:
    """Return a metric with a sample for each of `values`. A key is a label's value, or a tuple for several labels."""
    family = kind(name, text, labels=labels)
    for key, value in values.items():
        family.add_metric(key if len(labels) > 1 else [key], value)
    return family


def _info(status: NodeStatus) -> Metric:
    family = InfoMetricFamily("raftberry_node", "Who this node is.")
    labels = {
        "name": status.name,
        "version": status.version,
        "member_id": status.member_id,
        "cluster_id": status.cluster_id,
    }
    family.add_metric([], labels)
    return family


def _health(status: NodeStatus, metrics: NodeMetrics) -> Iterator[Metric]:
    yield _labelled(
        GaugeMetricFamily,
        "raftberry_role",
        "1 for the role this node has now.",
        ["role"],
        {role.value: status.role is role for role in Role},
    )
    yield GaugeMetricFamily(
        "raftberry_has_leader", "1 if this node knows a leader.", value=float(bool(status.leader))
    )
    yield GaugeMetricFamily(
        "raftberry_has_quorum",
        "1 if a majority has confirmed a leader within two election timeouts.",
        value=float(status.has_quorum),
    )
    is_writable = status.has_quorum and not metrics.write_refusal
    yield GaugeMetricFamily(
        "raftberry_writable", "1 if writes through this node are taken.", value=float(is_writable)
    )
    yield GaugeMetricFamily(
        "raftberry_alarms", "Problems that `raftberry status` shows for this node.", value=len(status.alarms)
    )
    yield _labelled(
        GaugeMetricFamily,
        "raftberry_problems",
        "Problems that this node has now, by kind.",
        ["code", "severity"],
        Counter((problem.code, problem.severity.value) for problem in status.problems),
    )
    yield GaugeMetricFamily("raftberry_members", "Members of the cluster.", value=len(status.peers))
    yield GaugeMetricFamily(
        "raftberry_storage_limit_bytes",
        "Quota for journal and store; writes are refused at 85% of it.",
        value=metrics.store_bytes_max,
    )
    yield GaugeMetricFamily(
        "raftberry_written_bytes_uncertain",
        "1 if the file system is neither ext4 nor XFS. The disk may then get many times the bytes counted.",
        value=float(status.written_bytes_uncertain),
    )
    if status.card_written_bytes:
        # No counter: it falls back a little at a power cut, which Prometheus would take for a reset to 0.
        yield GaugeMetricFamily(
            "raftberry_card_written_bytes",
            "Bytes that this node has written to its disk since it was made.",
            value=status.card_written_bytes,
        )
    if status.room_lasts_seconds is not None:
        yield GaugeMetricFamily(
            "raftberry_storage_room_seconds",
            "Time until the quota or the disk is full, at the pace of the last days. Missing if it is not known.",
            value=status.room_lasts_seconds,
        )
    yield GaugeMetricFamily(
        "raftberry_watches", "Watches of readings and keys that are open here.", value=metrics.watch_count
    )
    yield GaugeMetricFamily(
        "raftberry_origins_left_out",
        "Origins that series have not kept. Their readings are stored.",
        value=metrics.left_out_origin_count,
    )


def _reading_alarms(metrics: NodeMetrics) -> Iterator[Metric]:
    """Yield the metrics of the users' alarms and their notifications. The node's problems are in raftberry_alarms."""
    yield _labelled(
        GaugeMetricFamily,
        "raftberry_reading_alarms",
        "Series whose alarm is pending, firing, or firing and muted.",
        ["state"],
        {state: metrics.reading_alarm_counts.get(state, 0) for state in ("running", "ringing", "muted")},
    )
    yield _labelled(
        CounterMetricFamily,
        "raftberry_notices_total",
        "Messages about alarms that this node tried to send.",
        ["outcome"],
        {outcome: metrics.notification_counts.get(outcome, 0) for outcome in ("sent", "failed", "given_up")},
    )
    yield GaugeMetricFamily(
        "raftberry_notices_open",
        "Messages about alarms that are not sent yet.",
        value=metrics.open_notification_count,
    )


def _forwarding(statuses: Mapping[str, ForwardStatus]) -> Iterator[Metric]:
    """Yield the metrics of each receiver of `auto-forward`. Only the leader has any."""
    if not statuses:
        return
    for name, text, field in _FORWARD_METRICS:
        kind = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
        divisor = NS_PER_S if name.endswith("_seconds") else 1
        values = {receiver: getattr(status, field) / divisor for receiver, status in statuses.items()}
        yield _labelled(kind, f"raftberry_forward_{name}", text, ["receiver"], values)


def _peers(status: NodeStatus) -> Iterator[Metric]:
    """Yield the connection metrics of each other member. Only the leader knows their lag."""
    others = [peer for peer in status.peers if peer.name != status.name]
    connected = GaugeMetricFamily("raftberry_peer_connected", "1 if the link is up.", labels=["peer"])
    refused = GaugeMetricFamily(
        "raftberry_peer_refused", "1 if this node refuses the peer: it came back with less.", labels=["peer"]
    )
    heard = GaugeMetricFamily(
        "raftberry_peer_heard_seconds", "Time since the peer was last seen.", labels=["peer"]
    )
    lag = GaugeMetricFamily(
        "raftberry_peer_lag_entries",
        "Log entries that the peer has not acknowledged; on the leader only.",
        labels=["peer"],
    )
    for peer in others:
        connected.add_metric([peer.name], float(peer.connected))
        refused.add_metric([peer.name], float(bool(peer.refused)))
        if peer.heard_ms_ago is not None:
            heard.add_metric([peer.name], peer.heard_ms_ago / 1_000)
        if status.role is Role.LEADER:
            lag.add_metric([peer.name], lag_entries(status, peer))
    yield from (connected, refused, heard, lag)


def lag_entries(status: NodeStatus, peer: PeerStatus) -> int:
    return max(status.last_index - peer.match_index, 0)


def _counters(metrics: NodeMetrics) -> Iterator[Metric]:
    yield CounterMetricFamily(
        "raftberry_readings_applied_total",
        "Readings applied by this node since it started.",
        value=metrics.readings_applied_count,
    )
    yield _labelled(
        CounterMetricFamily,
        "raftberry_elections_total",
        "Elections this node stood in and won.",
        ["outcome"],
        {outcome: metrics.event_counts.get(kind, 0) for outcome, kind in _ELECTION_EVENTS.items()},
    )
    yield _labelled(
        CounterMetricFamily,
        "raftberry_consensus_events_total",
        "Decisions of consensus on this node.",
        ["kind"],
        dict(sorted(metrics.event_counts.items())),
    )
    yield _labelled(
        CounterMetricFamily,
        "raftberry_guard_dropped_frames_total",
        "Frames of peers that the guard dropped.",
        ["reason"],
        dict(sorted(metrics.dropped_counts.items())),
    )


def _histogram(metrics: NodeMetrics) -> Metric:
    family = HistogramMetricFamily(
        "raftberry_commit_duration_seconds", "How long a commit of the journal took: this node's fsync."
    )
    buckets = [(repr(bound / NS_PER_S), float(count)) for bound, count in metrics.commits.cumulative()]
    buckets.append(("+Inf", float(metrics.commits.count)))
    family.add_metric([], buckets, metrics.commits.total / NS_PER_S)
    return family


def _loop_iterations(metrics: NodeMetrics) -> Iterator[Metric]:
    yield _labelled(
        GaugeMetricFamily,
        "raftberry_loop_turn_seconds_max",
        "Longest that one piece of work held the node's loop, of the last one to two minutes.",
        ["kind"],
        {
            kind: duration_ns / NS_PER_S
            for kind, duration_ns in sorted(metrics.loop_latency_longest_ns.items())
        },
    )
    yield _labelled(
        CounterMetricFamily,
        "raftberry_loop_long_turns_total",
        "Turns of the loop that took more than 5 ms.",
        ["kind"],
        dict(sorted(metrics.loop_long_counts.items())),
    )


def _requests(counts: Mapping[tuple[str, str], int]) -> Metric:
    return _labelled(
        CounterMetricFamily,
        "raftberry_requests_total",
        "Calls at the client port that ended, and writes by HTTP with path and status.",
        ["method", "code"],
        dict(sorted(counts.items())),
    )


def _left_out(counts: Mapping[tuple[str, str], int]) -> Metric:
    return _labelled(
        CounterMetricFamily,
        "raftberry_left_out_total",
        "Values and lines of other programs that were not stored.",
        ["source", "reason"],
        dict(sorted(counts.items())),
    )


def _mqtt(mqtt: Subscriber) -> Iterator[Metric]:
    yield GaugeMetricFamily(
        "raftberry_mqtt_connected",
        "1 while this node reads the MQTT broker: the leader does.",
        value=float(mqtt.is_connected),
    )
    yield CounterMetricFamily(
        "raftberry_mqtt_messages_total",
        "Messages of the MQTT broker that this node acknowledged.",
        value=mqtt.message_count,
    )


def _certificates(ends: Mapping[str, float]) -> Metric:
    return _labelled(
        GaugeMetricFamily,
        "raftberry_certificate_expiry_timestamp_seconds",
        "When each certificate in use ends, in seconds since 1970.",
        ["certificate"],
        dict(sorted(ends.items())),
    )


def _broker(broker: BrokerServer) -> Iterator[Metric]:
    found = broker.describe()
    for name, text, key in _BROKER_GAUGES:
        yield GaugeMetricFamily(f"raftberry_broker_{name}", text, value=float(found.get(key, 0)))
    for name, text, key in _BROKER_COUNTERS:
        yield CounterMetricFamily(f"raftberry_broker_{name}", text, value=found.get(key, 0))
    yield _labelled(
        CounterMetricFamily,
        "raftberry_broker_refusals_total",
        "Connections, subscriptions and messages that the broker refused or dropped.",
        ["reason"],
        dict(sorted(found.get("refusal_counts", {}).items())),
    )
