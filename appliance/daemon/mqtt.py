"""The user's MQTT broker: the leader reads it, and tells it about alarms.

Called by serve.py and assembly.py; loop thread.
"""

from __future__ import annotations

import asyncio
import hashlib
import secrets
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager

from appliance.config_sections import MqttOptions
from appliance.intake.left_out import LeftOut
from appliance.intake.mqtt.broker import parse_broker
from appliance.intake.mqtt.connection import Connection
from appliance.intake.mqtt.subscriber import Subscriber
from appliance.model import ClusterId, Role, hex_id
from appliance.node.core import NodeCore
from appliance.node.runtime import Node
from appliance.notices.mqtt import MqttSender, is_notice
from raftberry.v1 import reading_pb2


def hash_settings(options: MqttOptions, cluster_id: ClusterId) -> dict[str, bytes]:
    """Return hashes of the settings that all nodes must share, by name. They do not reveal the password."""
    topics = "\n".join(sorted(options.topics)).encode()
    found = {"mqtt.url": b"", "mqtt.topics": hashlib.sha256(topics).digest()}
    if options.url:
        broker = parse_broker(options.url)
        login = repr((broker.host, broker.port, broker.is_encrypted, broker.user, broker.password)).encode()
        # Slow on purpose: a plain hash would let others try many passwords.
        found["mqtt.url"] = hashlib.scrypt(
            login, salt=hex_id(cluster_id).encode(), n=2**14, r=8, p=1, dklen=32
        )
    return found


def make_subscriber(options: MqttOptions, core: NodeCore, node: Node, left_out: LeftOut) -> Subscriber | None:
    """Return the subscriber for the configured broker, or None if there is no broker."""
    if not options.url:
        return None
    broker = parse_broker(options.url, options.ca)
    # The same on all nodes: the broker keeps one queue for the cluster.
    client_id = f"raftberry-{hex_id(core.me.cluster_id)}"
    return Subscriber(
        node,
        left_out,
        host=broker.address,
        connect=lambda: Connection(broker, client_id, options.topics),
        is_leading=lambda: core.role is Role.LEADER and node.is_serving(),
        confirm=lambda: node.read_barrier(reading_pb2.CONSISTENCY_LINEARIZABLE, deadline_ns=None),
        topics=options.topics,
        is_own=lambda arrival: is_notice(arrival.topic, arrival.payload, core.state.alarms.targets.values()),
    )


def make_alarm_sender(options: MqttOptions, ringing: Callable[[], Collection[str]]) -> MqttSender | None:
    """Return the sender of alarms to the configured broker, or None without a broker. For `ringing` see MqttSender."""
    if not options.url:
        return None
    broker = parse_broker(options.url, options.ca)
    # Use a new client id each time: a broker closes a connection when another one has the same id.
    return MqttSender(
        lambda: Connection(broker, f"raftberry-{secrets.token_hex(4)}", (), is_remembered=False), ringing
    )


@asynccontextmanager
async def reading_mqtt(subscriber: Subscriber | None, node: Node) -> AsyncIterator[None]:
    """Read the broker while the body runs and this node leads."""
    if subscriber is None:
        yield
        return
    node.other_problems.append(subscriber.describe)
    task = asyncio.create_task(subscriber.run(), name="mqtt")
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])
