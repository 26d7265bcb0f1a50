"""The metrics of the cluster's MQTT broker. A node has them while the broker is on."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from appliance.mqtt.broker.server.server import BrokerServer

_GAUGES: Final = (
    ("serving", "1 while this node serves the MQTT broker.", "serving"),
    ("connections", "MQTT clients that are logged in.", "connection_count"),
    ("persistent_sessions", "Sessions that outlive their connections.", "persistent_session_count"),
    ("retained_messages", "Retained messages.", "retained_count"),
    ("queued_messages", "Messages that wait for clients.", "queued_count"),
    ("waiting_bytes", "Memory of the changes and readings that are not stored yet.", "waiting_bytes"),
)
"""The name, the help text and the key in `Broker.describe` of each gauge. They are 0 on a node that does not serve."""

_COUNTERS: Final = (
    ("connects_total", "Connections that the broker accepted.", "connect_count"),
    ("messages_received_total", "Messages that clients published.", "received_count"),
    ("messages_sent_total", "Messages that the broker sent to clients.", "sent_count"),
    ("readings_total", "Readings that the broker stored.", "reading_count"),
)


def broker_metrics(broker: BrokerServer) -> Iterator[Metric]:
    found: Mapping[str, Any] = broker.describe()
    for name, text, key in _GAUGES:
        yield GaugeMetricFamily(f"raftberry_broker_{name}", text, value=float(found.get(key, 0)))
    for name, text, key in _COUNTERS:
        yield CounterMetricFamily(f"raftberry_broker_{name}", text, value=found.get(key, 0))
    refused = CounterMetricFamily(
        "raftberry_broker_refusals_total",
        "Connections, subscriptions and messages that the broker refused or dropped.",
        labels=["reason"],
    )
    for reason, count in sorted(found.get("refusal_counts", {}).items()):
        refused.add_metric([reason], count)
    yield refused
