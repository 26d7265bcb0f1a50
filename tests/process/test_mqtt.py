"""Devices publish to a real Mosquitto that three nodes read, while the leader, the broker and the network fail."""

from __future__ import annotations

import json
import random
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from paho.mqtt import subscribe

from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.mqtt.mosquitto import Mosquitto
from tests.process.support.client import readings_of
from tests.process.support.nodes import Cluster, Node, wait_for
from tests.process.test_backup import raftberry, run_command
from tests.system.cluster.proxy import Proxy

AT_ONCE = 100
LINK = ("nodes", "broker")
TWICE_MAX = 20
"""The number of messages without a time that may be stored twice after a change of leader."""


class Devices:
    """One device sends a time with each value, the other sends the value alone.

    `count` is the number of messages of each.
    """

    def __init__(self, broker: Mosquitto) -> None:
        self._broker, self.count = broker, 0
        self._first_ms = time.time_ns() // 1_000_000 - 3_600_000

    def publish(self) -> None:
        numbers = range(self.count, self.count + AT_ONCE)
        self._broker.publish_all(
            message
            for number in numbers
            for message in (
                ("home/timed", json.dumps({"count": number, "received_at": self._first_ms + number})),
                ("home/plain/count", str(number)),
            )
        )
        self.count += AT_ONCE


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[Mosquitto]:
    mosquitto = Mosquitto(tmp_path / "mosquitto")
    mosquitto.start()
    yield mosquitto
    mosquitto.stop()


@pytest.fixture
def link(broker: Mosquitto) -> Iterator[tuple[Proxy, str]]:
    """Put a proxy between the nodes and the broker. Yield it and the address at which it stands for the broker."""
    proxy = Proxy("127.0.0.1", random.Random(1), lambda _: LINK[0])
    yield proxy, proxy.listen(LINK[1], ("127.0.0.1", broker.port))
    proxy.close()


def values_of(node: Node, sensor: str) -> list[float]:
    return [value for _, value in readings_of(node.channel, sensor, "count")]


def test_every_message_is_stored_while_leader_broker_and_network_fail(
    make_cluster: Callable[..., Cluster], broker: Mosquitto, link: tuple[Proxy, str]
) -> None:
    network, address = link
    cluster = make_cluster()
    for node in cluster:
        node.settings |= {"RAFTBERRY_MQTT__URL": f"mqtt://{address}", "RAFTBERRY_MQTT__TOPICS": "home/#"}
    cluster.start()
    wait_for("a node to read", lambda: any("reading from the MQTT broker" in node.log for node in cluster))
    devices = Devices(broker)

    def wait_until_stored() -> None:
        """Wait until all messages are stored. Those with a time must be stored exactly once."""
        everything = list(range(devices.count))
        leader = cluster.leader()
        wait_for("timed messages", lambda: values_of(leader, "home/timed") == everything)
        wait_for("plain messages", lambda: set(values_of(leader, "home/plain")) == set(everything))

    devices.publish()
    killed = cluster.leader()
    killed.kill()
    devices.publish()
    wait_until_stored()
    killed.start()
    killed.wait_serving()
    leader = cluster.leader()
    twice = len(values_of(leader, "home/plain")) - devices.count
    assert twice <= TWICE_MAX

    devices.publish()
    broker.stop()
    broker.start()
    devices.publish()
    wait_until_stored()

    network.path(*LINK).is_blocked = True
    devices.publish()
    assert network.cut([LINK])
    network.mend()
    wait_until_stored()

    assert cluster.leader() is leader
    assert len(values_of(leader, "home/plain")) == devices.count + twice, (
        "counted again after a mere reconnect"
    )
    cluster.wait_equal_state()


def test_an_alarm_reaches_the_broker_and_is_not_stored_as_a_reading(
    make_cluster: Callable[..., Cluster], broker: Mosquitto
) -> None:
    cluster = make_cluster()
    for node in cluster:
        node.settings |= {
            "RAFTBERRY_MQTT__URL": f"mqtt://127.0.0.1:{broker.port}",
            "RAFTBERRY_MQTT__TOPICS": "home/#",
        }
    cluster.start()
    wait_for("a node to read", lambda: any("reading from the MQTT broker" in node.log for node in cluster))
    socket = f"unix:{cluster.nodes[0].data}/raftberry.sock"
    raftberry("alarm", "target", "set", "broker", "mqtt:home/alarms", "-e", socket, "-o", "jsonl")
    for node in cluster:
        assert raftberry("alarm", "test", "-e", node.client_address, "-o", "jsonl")["sent"] is True
    leader = cluster.leader()
    limit = ("home/freezer/count", "--above", "5")
    raftberry("alarm", "set", "freezer", *limit, "-e", leader.client_address, "-o", "jsonl")
    broker.publish("home/freezer", '{"count": 7}')
    kept = subscribe.simple("home/alarms/freezer", hostname="127.0.0.1", port=broker.port)
    assert json.loads(kept.payload)["text"] == "home/freezer Count is 7, above 5"
    broker.publish("home/freezer", '{"count": 8}')
    wait_for("the next reading", lambda: values_of(leader, "home/freezer") == [7, 8])
    listed = run_command("series", "list", "-e", leader.client_address, "-o", "jsonl", status=0).stdout
    assert [json.loads(line)["sensor"] for line in listed.splitlines()] == ["home/freezer"]


def test_doctor_names_the_node_with_other_settings(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster()
    first, second, third = cluster.nodes
    # Nothing listens at port 1.
    for node, login, topics in ((first, "a:b", "x,y"), (second, "a:b", "y,x"), (third, "a:c", "x")):
        node.settings |= {
            "RAFTBERRY_MQTT__URL": f"mqtt://{login}@127.0.0.1:1",
            "RAFTBERRY_MQTT__TOPICS": topics,
        }
    cluster.start()

    def findings() -> list[str]:
        command = run_command("doctor", "-e", first.client_address, "-o", "jsonl", status=None)
        rows = map(json.loads, command.stdout.splitlines())
        return [row["found"] for row in rows if row["what"] == "settings"]

    expected = [f"mqtt.{key} on {third.name} is not the same as on {first.name}" for key in ("url", "topics")]
    wait_for("both findings", lambda: findings() == expected)


def test_a_restart_loses_neither_qos_0_nor_values_under_a_time_that_stands_still(
    make_cluster: Callable[..., Cluster], broker: Mosquitto
) -> None:
    cluster = make_cluster()
    for node in cluster:
        node.settings |= {
            "RAFTBERRY_MQTT__URL": f"mqtt://127.0.0.1:{broker.port}",
            "RAFTBERRY_MQTT__TOPICS": "home/#",
        }
    cluster.start()
    wait_for("a node to read", lambda: any("reading from the MQTT broker" in node.log for node in cluster))
    seen_ms = time.time_ns() // 1_000_000 - 3_600_000

    def publish(*counts: int) -> None:
        payloads = [json.dumps({"count": count, "last_seen": seen_ms}) for count in counts]
        broker.publish_all([("home/pump", payload) for payload in payloads], qos=0)

    leader = cluster.leader()
    other = next(node for node in cluster if node is not leader)
    publish(5, 900)
    leader.terminate()
    publish(7)
    wait_for("all values", lambda: values_of(other, "home/pump") == [5, 900, 7])


def test_status_says_that_the_leader_has_no_broker(
    make_cluster: Callable[..., Cluster], broker: Mosquitto
) -> None:
    cluster = make_cluster()
    cluster.start()
    leader = cluster.leader()
    other = next(node for node in cluster if node is not leader)
    other.terminate()
    other.settings |= {
        "RAFTBERRY_MQTT__URL": f"mqtt://127.0.0.1:{broker.port}",
        "RAFTBERRY_MQTT__TOPICS": "#",
    }
    other.start()
    other.wait_serving()

    def is_told(node: Node) -> bool:
        shown = run_command("status", "-e", node.client_address, "-o", "json", status=None).stdout
        return f"a broker is set on {other.name}, but not on the leader {leader.name}" in shown

    wait_for("the problem", lambda: is_told(leader) and is_told(other))


def test_a_late_text_is_compared_with_the_stored_text_and_not_with_the_number(
    make_cluster: Callable[..., Cluster], broker: Mosquitto
) -> None:
    cluster = make_cluster(size=1)
    (node,) = cluster
    node.settings |= {
        "RAFTBERRY_MQTT__URL": f"mqtt://127.0.0.1:{broker.port}",
        "RAFTBERRY_MQTT__TOPICS": "home/#",
    }
    cluster.start()
    wait_for("the node to read", lambda: "reading from the MQTT broker" in node.log)
    first_s = int(time.time()) - 3_600

    def publish(count: int, *modes: tuple[int, object]) -> None:
        messages = [("home/valve", json.dumps({"mode": mode, "ts": first_s + at})) for at, mode in modes]
        broker.publish_all([*messages, ("home/done/count", str(count))])
        wait_for("the messages", lambda: count in values_of(node, "home/done"))

    publish(1, (0, "heat"), (1, 5), (2, "idle"))
    publish(2, (0, "heat"), (1, "cool"))
    request = reading_pb2.QueryRequest(sensor="home/valve", metric="mode", include_text=True)
    answers = reading_pb2_grpc.ReadingServiceStub(node.channel).Query(request, timeout=30)
    texts = [text for answer in answers for readings in answer.readings for text in readings.text_value]
    assert texts == ["heat", "cool", "idle"]
