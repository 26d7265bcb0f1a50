"""Real clients use the broker of three nodes: its commands, logins, ports, readings and alarms."""

from __future__ import annotations

import json
import socket
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest

from appliance.util.addresses import read_address
from tests.node.access.mosquitto_hashes import MOSQUITTO_HASHES
from tests.process.support.client import latest_of, values_of
from tests.process.support.mqtt import (
    ACCEPTED,
    UNAVAILABLE,
    Device,
    Refused,
    answer_to_connect,
    mosquitto,
    set_broker,
    start_broker,
)
from tests.process.support.nodes import Cluster, Node, free_port, wait_for


@pytest.fixture
def serving(shared_cluster: Cluster) -> Node:
    return start_broker(shared_cluster)


@pytest.fixture
def device(serving: Node) -> Iterator[Device]:
    with Device(serving.broker_address) as connected:
        yield connected


def test_the_ports_are_open_only_while_the_broker_is_on_and_one_node_serves(shared_cluster: Cluster) -> None:
    follower = shared_cluster.followers()[0]
    state = follower.row("mqtt", "broker", "on")
    serving = shared_cluster[str(state["node"])]
    assert (state["broker"], state["address"]) == ("on", serving.broker_address)
    assert answer_to_connect(serving.broker_address) == ACCEPTED
    for other in shared_cluster.others(serving):
        wait_for("a refusal", lambda other=other: answer_to_connect(other.broker_address) == UNAVAILABLE)
    with Device(serving.broker_address) as connected:
        assert follower.row("mqtt", "broker", "off", "--yes")["broker"] == "off"
        wait_for("the connection to end", lambda: not connected.client.is_connected())
    for node in shared_cluster:
        wait_for("a closed port", lambda node=node: answer_to_connect(node.broker_address) is None)


def test_a_port_that_is_taken_is_a_problem_until_it_is_free(shared_cluster: Cluster) -> None:
    leader = shared_cluster.leader()
    set_broker(leader, on=False)
    wait_for("a closed port", lambda: answer_to_connect(leader.broker_address) is None)
    with socket.create_server(read_address(leader.broker_address)):
        set_broker(leader, on=True)
        leader.wait_problem("another program uses the port")
    wait_for("an open port", lambda: answer_to_connect(leader.broker_address))
    assert "another program" not in leader.problems()


def test_damaged_keys_close_only_the_tls_port(node: Node) -> None:
    keys = node.data / "security/broker/security"
    keys.mkdir(parents=True)
    (keys / "authority.pem").write_text("damaged")
    set_broker(node, on=True)
    node.wait_problem("is corrupt")
    wait_for("a connection", lambda: answer_to_connect(node.broker_address) == ACCEPTED)
    (keys / "authority.pem").unlink()
    wait_for("the problem to end", lambda: "is corrupt" not in node.problems())


@pytest.mark.parametrize(("version", "qos"), [("mqttv31", "1"), ("mqttv311", "2"), ("mqttv5", "1")])
def test_an_acknowledged_message_of_mosquitto_pub_is_retained_and_a_reading(
    serving: Node, version: str, qos: str
) -> None:
    topic = f"tele/{version}/SENSOR"
    payload = '{"AM2301":{"Temperature":21.5}}'
    options = ("-V", version, "-q", qos, "-t", topic)
    assert mosquitto("mosquitto_pub", serving.broker_address, *options, "-r", "-m", payload).returncode == 0
    assert values_of(serving, topic, "AM2301.Temperature") == [21.5]
    assert mosquitto("mosquitto_sub", serving.broker_address, *options, "-C", "1").stdout == f"{payload}\n"


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_the_tls_port_speaks_both_versions(serving: Node, version: ssl.TLSVersion) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(serving.data / "security/broker/ca.pem")
    context.minimum_version = context.maximum_version = version
    with Device(serving.broker_tls_address, tls=context) as connected:
        connected.publish(f"tls/{version.name}", "1")
    assert values_of(serving, "tls", version.name) == [1]


def test_a_bare_text_is_stored_unlike_one_in_json_and_all_is_delivered(serving: Node, device: Device) -> None:
    assert device.subscribe("text/#")
    device.publish("homeassistant/sensor/a/config", '{"~":"text/named","stat_t":"~/mode"}', retain=True)
    messages = [
        ("text/named/mode", "heat"),
        ("text/other/mode", "heat"),
        ("text/json", '{"mode":"heat"}'),
        ("text/other/set", "1"),
        ("text/x", "{"),
    ]
    for message in messages:
        device.publish(*message)
    assert [device.receive() for _ in messages] == messages
    assert latest_of(serving, "text/*") == {"text/named/mode": "heat", "text/other/mode": "heat"}
    assert "mqtt: messages were not stored" not in serving.problems()


def test_topics_narrow_the_readings_without_ending_a_connection(serving: Node, device: Device) -> None:
    set_broker(serving, on=True, topics=["narrow/in/#"])
    for topic, payload in [("narrow/in/t", "1"), ("narrow/in/mode", "heat"), ("narrow/out/t", "2")]:
        device.publish(topic, payload)
    assert latest_of(serving, "narrow/*") == {"narrow/in/t": 1, "narrow/in/mode": "heat"}


def test_a_user_logs_in_with_its_password_and_keeps_to_its_filters(serving: Node) -> None:
    filters = ("--publish", "wall/#", "--subscribe", "lamp/#")
    password = serving.row("mqtt", "user", "add", "wall", *filters)["password"]
    assert "exists" in serving.command("mqtt", "user", "add", "wall", status=5).stderr
    assert password not in serving.command("mqtt", "user", "list").stdout
    with pytest.raises(Refused, match="Bad user name or password"):
        Device(serving.broker_address, login=("wall", "wrong"))
    with Device(serving.broker_address, login=("wall", password)) as wall:
        assert wall.subscribe("lamp/+")
        assert not wall.subscribe("door/#")
        serving.command("mqtt", "user", "set", "wall", "--all-topics")
        wait_for("the connection to end", lambda: not wall.client.is_connected())
    with Device(serving.broker_address, login=("wall", password)) as wall:
        assert wall.subscribe("door/#")
        serving.command("mqtt", "user", "delete", "wall")
        wait_for("the connection to end", lambda: not wall.client.is_connected())
    serving.command("mqtt", "user", "delete", "wall", status=4)
    assert password not in serving.log


def test_imported_users_log_in_with_the_passwords_that_they_had(serving: Node, tmp_path: Path) -> None:
    file = tmp_path / "passwd"
    file.write_text("".join(f"{name}:{text}\n" for name, text in MOSQUITTO_HASHES.items()))
    rows = serving.rows("mqtt", "user", "import", str(file))
    assert [row["name"] for row in rows] == list(MOSQUITTO_HASHES)
    for name in MOSQUITTO_HASHES:
        with pytest.raises(Refused):
            Device(serving.broker_address, login=(name, "Secret"))
        Device(serving.broker_address, login=(name, "secret")).close()


def test_a_node_that_does_not_serve_publishes_at_the_one_that_does(
    shared_cluster: Cluster, serving: Node, device: Device
) -> None:
    other = shared_cluster.others(serving)[0]
    where = ("-e", other.socket)
    assert device.subscribe("home/alarms/#")
    other.command("alarm", "target", "set", "broker", "mqtt:home/alarms", *where)
    other.command("alarm", "test", "broker", *where)
    assert device.receive()[0] == "home/alarms"
    other.command("alarm", "set", "freezer", "freezer/temperature", "--above", "0", *where)
    device.publish("freezer/temperature", "5")
    topic, payload = device.receive()
    assert (topic, json.loads(payload)["ringing"]) == ("home/alarms/freezer", True)
    assert latest_of(serving, "home/*") == {}


def test_preview_connects_to_the_source_of_the_cluster(serving: Node) -> None:
    assert "no broker is named" in serving.command("mqtt", "preview", status=2).stderr
    closed = f"127.0.0.1:{free_port()}"
    serving.command("mqtt", "source", "set", f"mqtt://anna:hush@{closed}", "--topic", "#")
    assert f"{closed}: Connection refused" in serving.command("mqtt", "preview", status=1).stderr
    serving.command("mqtt", "source", "delete", "--yes")


def test_the_cluster_does_not_read_its_own_broker(serving: Node) -> None:
    serving.command("mqtt", "source", "set", f"mqtt://{serving.broker_address}", "--topic", "#")
    serving.wait_problem("tries to read its own broker")
    serving.command("mqtt", "source", "delete", "--yes")
    assert "tries to read its own broker" not in serving.problems()


def test_a_node_that_does_not_serve_lists_and_deletes_what_a_client_has_left(
    shared_cluster: Cluster, serving: Node
) -> None:
    other = shared_cluster.others(serving)[0]
    with Device(serving.broker_address, "left-behind", is_persistent=True) as script:
        script.client.publish("left/1", "old", qos=1, retain=True).wait_for_publish(60)
    (client,) = other.rows("mqtt", "client", "list", "--search", "LEFT-")
    assert (client["client_id"], client["address"]) == ("left-behind", "127.0.0.1")
    (message,) = other.rows("mqtt", "retained", "list", "left/#")
    assert (message["topic"], message["payload_start"]) == ("left/1", "old")
    assert other.row("mqtt", "client", "delete", "left-behind") == {"deleted_count": 1}
    assert other.row("mqtt", "retained", "delete", "left/#", "--yes") == {"deleted_count": 1}
