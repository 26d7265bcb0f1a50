"""The broker while nodes die and stop, and the user's own broker as a setting of the cluster."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.mqtt.mosquitto import Mosquitto
from tests.process.support.alarm_steps import set_target
from tests.process.support.client import latest_of, values_of
from tests.process.support.membership import lead
from tests.process.support.mqtt import (
    ACCEPTED,
    Device,
    Refused,
    answer_to_connect,
    serving_node,
    set_broker,
    start_broker,
)
from tests.process.support.nodes import READY_TIMEOUT_S, Cluster, Node, free_address, wait_for
from tests.process.support.webhooks import Receiver


def test_all_that_was_acknowledged_survives_the_death_of_the_serving_node_and_of_all(
    cluster: Cluster,
) -> None:
    killed = start_broker(cluster)
    with Device(killed.broker_address, "away", is_persistent=True) as away:
        away.subscribe("plug/#")
    with Device(killed.broker_address) as plug:
        plug.publish("homeassistant/sensor/a/config", '{"state_topic":"heater/mode"}', retain=True)
        for count in range(20):
            plug.publish("plug/count", str(count), retain=True)
        killed.kill()

    successor = serving_node(cluster)
    assert values_of(successor, "plug", "count") == list(range(20))
    with Device(successor.broker_address) as heater:
        heater.publish("heater/mode", "heat")
    assert latest_of(successor, "heater") == {"heater/mode": "heat"}

    cluster.kill_all()
    cluster.start()
    address = serving_node(cluster).broker_address
    with Device(address, "away", is_persistent=True) as away, Device(address) as late:
        assert away.has_session
        assert [away.receive()[1] for _ in range(20)] == [str(count) for count in range(20)]
        late.subscribe("plug/count")
        assert late.receive() == ("plug/count", "19")
    cluster.wait_equal_state()


@pytest.mark.parametrize("end", ["stop", "off"])
def test_an_orderly_end_stores_the_messages_of_qos_0(cluster: Cluster, end: str) -> None:
    serving = start_broker(cluster)
    other = cluster.others(serving)[0]
    with Device(serving.broker_address) as device:
        device.subscribe("plug/#", qos=0)
        for count in range(50):
            device.send("plug/count", str(count), qos=0)
        for _ in range(50):
            device.receive()
        if end == "stop":
            assert serving.terminate() == 0
        else:
            set_broker(serving, on=False)
    wait_for("the readings", lambda: values_of(other, "plug", "count") == list(range(50)))


def test_a_node_that_stops_with_readings_that_no_disk_takes_notifies_the_targets(
    node: Node, receiver: Receiver
) -> None:
    set_target(node, receiver.url)
    node.command("alarm", "target", "set", "dead", f"http://{free_address()}/", "-e", node.socket)
    set_broker(node, on=True)
    assert node.terminate() == 0
    assert not receiver.messages
    node.settings["RAFTBERRY_STORAGE__DISK_FREE_MIN"] = "1000000GiB"
    (node.data / "spool/in the way").mkdir(parents=True)
    node.start()
    node.wait_problem("refusing writes")
    wait_for("a connection", lambda: answer_to_connect(node.broker_address) == ACCEPTED)
    with Device(node.broker_address) as device:
        device.subscribe("plug/#", qos=0)
        for count in range(4):
            device.send("plug/count", str(count), qos=0)
            device.receive()
    assert node.terminate() == 0
    assert sum("has stopped and lost 4 MQTT" in str(each["text"]) for each in receiver.messages) == 1
    assert "not every alarm target was told of the loss" in node.log


def test_a_client_keeps_its_connection_when_the_leader_changes_and_dies(cluster: Cluster) -> None:
    serving = start_broker(cluster)
    other = cluster.others(serving)[0]
    with Device(serving.broker_address) as plug:
        lead(cluster, other)
        plug.publish("plug/count", "1")
        other.kill()
        plug.publish("plug/count", "2")
    assert values_of(serving, "plug", "count") == [1, 2]
    assert "ended_serving" not in serving.log


def test_without_a_majority_messages_pass_and_acknowledgements_wait(cluster: Cluster) -> None:
    serving = start_broker(cluster)
    others = cluster.others(serving)
    for node in others:
        node.kill()
    with Device(serving.broker_address) as lamp, Device(serving.broker_address) as switch:
        assert lamp.subscribe("switch/#")
        sent = switch.send("switch/count", "1")
        assert lamp.receive() == ("switch/count", "1")
        assert not sent.is_published()
        others[0].start()
        sent.wait_for_publish(READY_TIMEOUT_S)
        assert sent.is_published()
    assert values_of(serving, "switch", "count") == [1]


def test_on_a_full_disk_messages_pass_and_acknowledgements_wait(start_cluster) -> None:
    [node] = cluster = start_cluster(size=1)
    set_broker(node, on=True)
    node.terminate()
    node.settings["RAFTBERRY_STORAGE__DISK_FREE_MIN"] = "1000000GiB"
    cluster.start()
    serving_node(cluster)
    with Device(node.broker_address) as device:
        assert device.subscribe("switch/#")
        sent = device.send("switch/count", "1")
        assert device.receive() == ("switch/count", "1")
        node.wait_problem("wait to be stored and acknowledged")
        assert not sent.is_published()


def test_a_client_that_comes_before_any_node_serves_is_not_refused(start_cluster) -> None:
    cluster = start_cluster(size=2)
    first = start_broker(cluster)
    first.checkpoint()
    cluster.kill_all()
    first.start()
    wait_for("the port", lambda: first.log.count("broker port opened") == 4)
    # It serves when it has waited for a majority. On a slow machine the connection is closed before.
    assert answer_to_connect(first.broker_address) in (ACCEPTED, b"")


def test_a_login_is_needed_where_a_token_is_unless_the_broker_is_anonymous(start_cluster) -> None:
    [node] = start_cluster(size=1, settings={"RAFTBERRY_SECURITY__REQUIRE_TOKENS": "true"})
    on = ("mqtt", "broker", "on", "-e", node.socket)
    node.command("mqtt", "broker", "on", status=1)
    assert node.row(*on)["login_required"]
    for login in (None, ("DVES_USER", "DVES_PASS")):
        with pytest.raises(Refused):
            Device(node.broker_address, login=login)
    assert not node.row(*on, "--anonymous")["login_required"]
    with Device(node.broker_address, login=("DVES_USER", "DVES_PASS")) as anonymous:
        node.command(*on)
        wait_for("the connection to end", lambda: not anonymous.client.is_connected())


def test_a_source_takes_effect_without_a_restart_and_hides_its_password(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    configured, chosen = Mosquitto(tmp_path / "configured"), Mosquitto(tmp_path / "chosen")
    [node] = cluster = make_cluster(size=1)
    node.settings |= {
        "RAFTBERRY_MQTT__URL": f"mqtt://127.0.0.1:{configured.port}",
        "RAFTBERRY_MQTT__TOPICS": "#",
    }

    def wait_until_read(broker: Mosquitto, times: int) -> None:
        line = f"reading from the MQTT broker host=127.0.0.1:{broker.port}"
        wait_for("the node to read", lambda: node.log.count(line) == times)

    try:
        configured.start()
        chosen.start()
        cluster.start()
        wait_until_read(configured, 1)
        url = f"mqtt://anna:hush-hush@127.0.0.1:{chosen.port}"
        shown = node.row("mqtt", "source", "set", url, "--topic", "in/#")
        assert shown.pop("changed")
        assert shown == {"url": f"mqtt://127.0.0.1:{chosen.port}", "user": "anna", "topics": ["in/#"]}
        wait_until_read(chosen, 1)
        chosen.publish_all([("out/count", "1"), ("in/count", "2")])
        wait_for("the reading", lambda: values_of(node, "in", "count") == [2])
        assert values_of(node, "out", "count") == []
        node.command("mqtt", "source", "delete", "--yes")
        wait_until_read(configured, 2)
        node.command("mqtt", "source", "delete", status=4)
        assert "hush" not in node.log
    finally:
        configured.stop()
        chosen.stop()
