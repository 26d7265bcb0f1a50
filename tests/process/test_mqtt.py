"""Devices publish to a real Mosquitto that three nodes read, while the leader, the broker and the network fail."""

from __future__ import annotations

import json
import random
import time
from collections.abc import Callable, Iterator

import pytest
from paho.mqtt import subscribe

from tests.mqtt.mosquitto import Mosquitto
from tests.process.support.alarm_steps import set_target
from tests.process.support.client import texts_of, values_of
from tests.process.support.membership import lead
from tests.process.support.mqtt_devices import Devices, broker, reading_from, wait_stored
from tests.process.support.nodes import Cluster, wait_for
from tests.system.cluster.proxy import Proxy

__all__ = ["broker"]

LINK = ("nodes", "broker")
TWICE_MAX = 20
"""The number of messages without a time that may be stored twice after a change of leader."""


@pytest.fixture
def link(broker: Mosquitto) -> Iterator[tuple[Proxy, str]]:
    """Put a proxy between the nodes and the broker. Yield it and the address at which it stands for the broker."""
    proxy = Proxy("127.0.0.1", random.Random(1), lambda _: LINK[0])
    yield proxy, proxy.listen(LINK[1], ("127.0.0.1", broker.port))
    proxy.close()


@pytest.fixture
def start_reading(start_cluster, broker: Mosquitto) -> Callable[..., Cluster]:
    """Return a function that starts a cluster, and waits until it reads the broker."""

    def start(*, size: int = 3, address: str = f"127.0.0.1:{broker.port}") -> Cluster:
        cluster = start_cluster(size=size, settings=reading_from(address))
        wait_for(
            "a node to read", lambda: any("reading from the MQTT broker" in node.log for node in cluster)
        )
        return cluster

    return start


def test_every_message_is_stored_though_the_leader_dies(start_reading, broker: Mosquitto) -> None:
    cluster, devices = start_reading(), Devices(broker)
    devices.publish()
    killed = cluster.leader()
    killed.kill()
    devices.publish()
    assert wait_stored(cluster.leader(), devices) <= TWICE_MAX
    killed.serve()
    cluster.wait_equal_state()


def test_no_message_is_lost_or_counted_again_when_broker_or_network_fail(
    start_reading, broker: Mosquitto, link: tuple[Proxy, str]
) -> None:
    network, address = link
    # A single node, because an election may store messages twice.
    (node,), devices = start_reading(size=1, address=address), Devices(broker)
    devices.publish()
    broker.stop()
    broker.start()
    devices.publish()
    assert wait_stored(node, devices) == 0

    network.path(*LINK).is_blocked = True
    devices.publish()
    assert network.cut([LINK])
    network.mend()
    assert wait_stored(node, devices) == 0


def test_an_alarm_reaches_the_broker_and_is_not_stored_as_a_reading(start_reading, broker: Mosquitto) -> None:
    cluster = start_reading()
    leader = cluster.leader()
    set_target(leader, "mqtt:home/alarms")
    for node in cluster:
        assert node.row("alarm", "test")["sent"] is True
    leader.command("alarm", "set", "freezer", "home/freezer/count", "--above", "5")
    broker.publish("home/freezer", '{"count": 7}')
    kept = subscribe.simple("home/alarms/freezer", hostname="127.0.0.1", port=broker.port)
    assert json.loads(kept.payload)["text"] == "home/freezer Count is 7, above 5"
    broker.publish("home/freezer", '{"count": 8}')
    wait_for("the next reading", lambda: values_of(leader, "home/freezer", "count") == [7, 8])
    assert leader.row("series", "list")["sensor"] == "home/freezer"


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
        return [row["found"] for row in first.rows("doctor", status=None) if row["what"] == "settings"]

    expected = [f"mqtt.{key} on {third.name} is not the same as on {first.name}" for key in ("url", "topics")]
    wait_for("both findings", lambda: findings() == expected)


def test_a_restart_loses_neither_qos_0_nor_values_under_a_time_that_stands_still(
    start_reading, broker: Mosquitto
) -> None:
    cluster = start_reading()
    seen_ms = time.time_ns() // 1_000_000 - 3_600_000

    def publish(*counts: int) -> None:
        payloads = [json.dumps({"count": count, "last_seen": seen_ms}) for count in counts]
        broker.publish_all([("home/pump", payload) for payload in payloads], qos=0)

    leader = cluster.leader()
    other = cluster.others(leader)[0]
    publish(5, 900)
    leader.terminate()
    publish(7)
    wait_for("all values", lambda: values_of(other, "home/pump", "count") == [5, 900, 7])


def test_status_says_that_the_leader_has_no_broker(cluster: Cluster, broker: Mosquitto) -> None:
    leader, other, _ = cluster
    other.terminate()
    other.settings |= reading_from(f"127.0.0.1:{broker.port}")
    other.serve()

    def is_told() -> bool:
        lead(cluster, leader)
        problem = f"a broker is set on {other.name}, but not on the leader {leader.name}"
        return all(
            problem in node.command("status", "-o", "json", status=None).stdout for node in (leader, other)
        )

    wait_for("the problem", is_told)


def test_a_late_text_is_compared_with_the_stored_text_and_not_with_the_number(
    start_reading, broker: Mosquitto
) -> None:
    (node,) = start_reading(size=1)
    first_s = int(time.time()) - 3_600

    def publish(count: int, *modes: tuple[int, object]) -> None:
        messages = [("home/valve", json.dumps({"mode": mode, "ts": first_s + at})) for at, mode in modes]
        broker.publish_all([*messages, ("home/done/count", str(count))])
        wait_for("the messages", lambda: count in values_of(node, "home/done", "count"))

    publish(1, (0, "heat"), (1, 5), (2, "idle"))
    publish(2, (0, "heat"), (1, "cool"))
    assert list(texts_of(node, "home/valve", "mode").values()) == ["heat", "cool", "idle"]
