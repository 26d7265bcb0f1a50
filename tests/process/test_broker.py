"""Real clients use the broker of three nodes: its commands, logins, ports, readings and alarms."""

from __future__ import annotations

import json
import socket
import ssl
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from appliance.util.addresses import read_address
from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.node.access.test_passwords import MOSQUITTO_HASHES
from tests.process.support.client import readings_of
from tests.process.support.mqtt import (
    Device,
    Refused,
    answer_to_connect,
    mosquitto,
    serving_node,
    set_broker,
)
from tests.process.support.nodes import Cluster, Node, free_port, wait_for
from tests.process.test_backup import raftberry, raftberry_rows, run_command

ACCEPTED = b"\x20\x02\x00\x00"
UNAVAILABLE = b"\x20\x02\x00\x03"


@pytest.fixture
def serving(shared_cluster: Cluster) -> Node:
    set_broker(shared_cluster.leader(), on=True)
    return serving_node(shared_cluster)


@pytest.fixture
def device(serving: Node) -> Iterator[Device]:
    with Device(serving.broker_address) as connected:
        yield connected


def latest_of(node: Node, sensor: str) -> dict[str, object]:
    request = reading_pb2.QueryRequest(sensor=sensor, metric="*", include_text=True)
    return {
        f"{readings.sensor}/{readings.metric}": (readings.value or readings.text_value)[-1]
        for response in reading_pb2_grpc.ReadingServiceStub(node.channel).Query(request, timeout=60)
        for readings in response.readings
    }


def problems_of(node: Node) -> str:
    status = node.status(timeout_s=60)
    assert status is not None
    return "\n".join(status.alarms)


def test_the_ports_are_open_only_while_the_broker_is_on_and_one_node_serves(shared_cluster: Cluster) -> None:
    where = ("-e", shared_cluster.followers()[0].client_address, "-o", "json")
    state = raftberry("mqtt", "broker", "on", *where)
    serving = shared_cluster[str(state["node"])]
    assert (state["broker"], state["address"]) == ("on", serving.broker_address)
    assert answer_to_connect(serving.broker_address) == ACCEPTED
    for other in (node for node in shared_cluster if node is not serving):
        wait_for("a refusal", lambda other=other: answer_to_connect(other.broker_address) == UNAVAILABLE)
    with Device(serving.broker_address) as connected:
        assert raftberry("mqtt", "broker", "off", *where)["broker"] == "off"
        wait_for("the connection to end", lambda: not connected.client.is_connected())
    for node in shared_cluster:
        wait_for("a closed port", lambda node=node: answer_to_connect(node.broker_address) is None)


def test_a_port_that_is_taken_is_a_problem_until_it_is_free(shared_cluster: Cluster) -> None:
    leader = shared_cluster.leader()
    set_broker(leader, on=False)
    wait_for("a closed port", lambda: answer_to_connect(leader.broker_address) is None)
    with socket.create_server(read_address(leader.broker_address)):
        set_broker(leader, on=True)
        wait_for("the problem", lambda: "another program uses the port" in problems_of(leader))
    wait_for("an open port", lambda: answer_to_connect(leader.broker_address))
    assert "another program" not in problems_of(leader)


def test_damaged_keys_close_only_the_tls_port(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(size=1)
    [node] = cluster
    cluster.start()
    keys = node.data / "security/broker/security"
    keys.mkdir(parents=True)
    (keys / "authority.pem").write_text("damaged")
    set_broker(node, on=True)
    wait_for("the problem", lambda: "is damaged" in problems_of(node))
    wait_for("a connection", lambda: answer_to_connect(node.broker_address) == ACCEPTED)
    (keys / "authority.pem").unlink()
    wait_for("the problem to end", lambda: "is damaged" not in problems_of(node))


@pytest.mark.parametrize(("version", "qos"), [("mqttv31", "1"), ("mqttv311", "2"), ("mqttv5", "1")])
def test_an_acknowledged_message_of_mosquitto_pub_is_retained_and_a_reading(
    serving: Node, version: str, qos: str
) -> None:
    topic = f"tele/{version}/SENSOR"
    payload = '{"AM2301":{"Temperature":21.5}}'
    options = ("-V", version, "-q", qos, "-t", topic)
    assert mosquitto("mosquitto_pub", serving.broker_address, *options, "-r", "-m", payload).returncode == 0
    assert [value for _, value in readings_of(serving.channel, topic, "AM2301.Temperature")] == [21.5]
    assert mosquitto("mosquitto_sub", serving.broker_address, *options, "-C", "1").stdout == f"{payload}\n"


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_the_tls_port_speaks_both_versions(serving: Node, version: ssl.TLSVersion) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(serving.data / "security/broker/ca.pem")
    context.minimum_version = context.maximum_version = version
    with Device(serving.broker_tls_address, tls=context) as connected:
        connected.publish(f"tls/{version.name}", "1")
    assert len(readings_of(serving.channel, "tls", version.name)) == 1


def test_text_is_stored_only_from_named_topics_and_all_is_delivered(serving: Node, device: Device) -> None:
    assert device.subscribe("text/#")
    device.publish("homeassistant/sensor/a/config", '{"~":"text/named","stat_t":"~/mode"}', retain=True)
    messages = [
        ("text/named/mode", "heat"),
        ("text/other/mode", "heat"),
        ("text/other/set", "1"),
        ("text/x", "{"),
    ]
    for message in messages:
        device.publish(*message)
    assert [device.receive() for _ in messages] == messages
    assert latest_of(serving, "text/*") == {"text/named/mode": "heat"}
    assert "set aside" not in problems_of(serving)


def test_topics_narrow_the_readings_without_ending_a_connection(serving: Node, device: Device) -> None:
    set_broker(serving, on=True, topics=["narrow/in/#"])
    for topic, payload in [("narrow/in/t", "1"), ("narrow/in/mode", "heat"), ("narrow/out/t", "2")]:
        device.publish(topic, payload)
    assert latest_of(serving, "narrow/*") == {"narrow/in/t": 1, "narrow/in/mode": "heat"}


def test_a_user_logs_in_with_its_password_and_keeps_to_its_filters(serving: Node) -> None:
    where = ("-e", serving.client_address, "-o", "json")
    filters = ("--publish", "wall/#", "--subscribe", "lamp/#")
    password = str(raftberry("mqtt", "user", "add", "wall", *filters, *where)["password"])
    assert "exists" in str(raftberry("mqtt", "user", "add", "wall", *where, status=5)["error"])
    assert password not in run_command("mqtt", "user", "list", *where, status=0).stdout
    with pytest.raises(Refused, match="Bad user name or password"):
        Device(serving.broker_address, login=("wall", "wrong"))
    with Device(serving.broker_address, login=("wall", password)) as wall:
        assert wall.subscribe("lamp/+")
        assert not wall.subscribe("door/#")
        raftberry("mqtt", "user", "set", "wall", "--all-topics", *where)
        wait_for("the connection to end", lambda: not wall.client.is_connected())
    with Device(serving.broker_address, login=("wall", password)) as wall:
        assert wall.subscribe("door/#")
        raftberry("mqtt", "user", "delete", "wall", *where)
        wait_for("the connection to end", lambda: not wall.client.is_connected())
    raftberry("mqtt", "user", "delete", "wall", *where, status=4)
    assert password not in serving.log


def test_imported_users_log_in_with_the_passwords_that_they_had(serving: Node, tmp_path: Path) -> None:
    file = tmp_path / "passwd"
    file.write_text("".join(f"{name}:{text}\n" for name, text in MOSQUITTO_HASHES.items()))
    rows = raftberry_rows("mqtt", "user", "import", str(file), "-e", serving.client_address, "-o", "json")
    assert [row["name"] for row in rows] == list(MOSQUITTO_HASHES)
    for name in MOSQUITTO_HASHES:
        with pytest.raises(Refused):
            Device(serving.broker_address, login=(name, "Secret"))
        Device(serving.broker_address, login=(name, "secret")).close()


def test_a_node_that_does_not_serve_publishes_at_the_one_that_does(
    shared_cluster: Cluster, serving: Node, device: Device
) -> None:
    other = next(node for node in shared_cluster if node is not serving)
    where = ("-e", f"unix:{other.data}/raftberry.sock")
    assert device.subscribe("home/alarms/#")
    run_command("alarm", "target", "set", "broker", "mqtt:home/alarms", *where, status=0)
    run_command("alarm", "test", "broker", *where, status=0)
    assert device.receive()[0] == "home/alarms"
    run_command("alarm", "set", "freezer", "freezer/temperature", "--above", "0", *where, status=0)
    device.publish("freezer/temperature", "5")
    topic, payload = device.receive()
    assert (topic, json.loads(payload)["ringing"]) == ("home/alarms/freezer", True)
    assert latest_of(serving, "home/*") == {}


def test_preview_connects_to_the_source_of_the_cluster(serving: Node) -> None:
    where = ("-e", serving.client_address, "-o", "json")
    assert "no broker is named" in run_command("mqtt", "preview", *where, status=2).stderr
    closed = f"127.0.0.1:{free_port()}"
    raftberry("mqtt", "source", "set", f"mqtt://anna:hush@{closed}", "--topic", "#", *where)
    assert f"{closed}: Connection refused" in run_command("mqtt", "preview", *where, status=1).stderr
    raftberry("mqtt", "source", "delete", *where)


def test_the_cluster_does_not_read_its_own_broker(serving: Node) -> None:
    where = ("-e", serving.client_address, "-o", "json")
    raftberry("mqtt", "source", "set", f"mqtt://{serving.broker_address}", "--topic", "#", *where)
    wait_for("the problem", lambda: "tries to read its own broker" in problems_of(serving))
    raftberry("mqtt", "source", "delete", *where)
    assert "tries to read its own broker" not in problems_of(serving)


def test_a_node_that_does_not_serve_lists_and_deletes_what_a_client_has_left(
    shared_cluster: Cluster, serving: Node
) -> None:
    other = next(node for node in shared_cluster if node is not serving)
    where = ("-e", other.client_address, "-o", "json")
    with Device(serving.broker_address, "left-behind", is_persistent=True) as script:
        script.client.publish("left/1", "old", qos=1, retain=True).wait_for_publish(60)
    (client,) = raftberry_rows("mqtt", "client", "list", "--search", "LEFT-", *where)
    assert (client["client_id"], client["address"]) == ("left-behind", "127.0.0.1")
    (message,) = raftberry_rows("mqtt", "retained", "list", "left/#", *where)
    assert (message["topic"], message["payload_start"]) == ("left/1", "old")
    assert raftberry("mqtt", "client", "delete", "left-behind", *where) == {"deleted_count": 1}
    assert raftberry("mqtt", "retained", "delete", "left/#", "--yes", *where) == {"deleted_count": 1}
