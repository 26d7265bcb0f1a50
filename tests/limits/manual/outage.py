"""Limits that show only while a node is busy, or has no majority."""

from __future__ import annotations

import os
import select
import signal
from contextlib import closing

from tests.limits.broker_client import CONNACK, PUBACK, Client
from tests.limits.broker_packets import COMMAND, publish, publish_all
from tests.limits.manual.http2 import Connection
from tests.limits.manual.limit import Rig, count, parts, refuse_unless, size
from tests.mqtt.broker.codec import client_packets as packets
from tests.process.support.mqtt import start_broker
from tests.process.support.nodes import Node, Program, wait_for


@size("Connections by gRPC", "20,000 calls", margin=0.01, is_long=True)
def waiting_calls(rig, size):
    node, pipe = rig.node, rig.node.data.with_name(f"pipe-{size}")
    os.mkfifo(pipe)
    node.kill()
    node.program = Program.variant("held_loop", str(pipe))
    node.serve()
    node.signal(signal.SIGUSR1)
    connections = []
    with pipe.open("wb"):
        for call_count in parts(size, 500):
            connections.append(rig.held.enter_context(closing(Connection(node.client_address))))
            connections[-1].begin_calls(call_count)
        # The cancellations may follow the answer to the first ping.
        connections[-1].ping()
        refuse_unless(sum(len(connection.waiting) for connection in connections) == size)
    assert connections[0].finish_calls() == 500


def lone_broker(rig: Rig) -> tuple[Node, Client]:
    """Return the serving node, whose peers are dead, and its client."""
    if not rig.clients:
        node = start_broker(rig.cluster, anonymous=True, acknowledge_alone=True)
        client = rig.held.enter_context(closing(Client(node.broker_address)))
        client.ask(packets.connect("device", version=5), CONNACK)
        rig.clients.append(client)
        for other in rig.cluster.others(node):
            other.kill()
    (node,) = (node for node in rig.cluster if node.is_running)
    return node, rig.clients[0]


def hold(node: Node, client: Client, topic: str, payload: bytes) -> None:
    """Publish a retained message, and wait until the broker acknowledges it or reports that it will not."""

    def is_answered() -> bool:
        return bool(select.select([client.socket], [], [], 0.5)[0])

    client.send(publish(topic, payload, qos=1, retain=True))
    wait_for("the broker's decision", lambda: is_answered() or "was not acknowledged" in node.problems())
    assert is_answered() or "holding file: it is full" in node.problems()
    refuse_unless(is_answered())
    assert client.expect(PUBACK)[2:3] < b"\x80"


@count("Holding file", "128 MiB", margin=0.01, is_long=True, node_count=3)
def bytes_of_the_holding_file(rig, numbers):
    node, client = lone_broker(rig)
    for part in parts(len(numbers), 500_000):
        hold(node, client, COMMAND, os.urandom(part))


@count("Holding file", "60,000 retained topics", is_long=True, node_count=3)
def topics_of_the_holding_file(rig, numbers):
    """Delete most of the messages again, because the broker retains fewer than the file has topics."""
    node, client = lone_broker(rig)
    messages = [(f"lamp/{number}/set", b"on") for number in numbers]
    deleted, kept = messages[:-10_000], messages[-10_000:-1]
    changes = [change for topic, payload in deleted for change in ((topic, payload), (topic, b""))]
    assert all(reason < 0x80 for reason in publish_all(client, changes + kept, retain=True))
    hold(node, client, *messages[-1])
