"""What a real Mosquitto has queued reaches the cluster's successor, and no clone or trial takes it."""

from __future__ import annotations

import shutil

import pytest

from appliance.storage.identity import stored_identity
from tests.process.support.boards import change_board
from tests.process.support.mqtt_devices import Devices, broker, reading_from, wait_stored
from tests.process.support.nodes import Node, raftberry, wait_for

__all__ = ["broker"]

READING = "reading from the MQTT broker"


@pytest.fixture
def nodes(make_cluster, broker) -> list[Node]:
    """Return a node that reads the broker, and a second one that has never run."""
    cluster = make_cluster(size=2, secured=True, settings=reading_from(f"127.0.0.1:{broker.port}"))
    start_reading(cluster.nodes[0])
    cluster.nodes[0].command("write", "hall", "t", "1")
    return cluster.nodes


def start_reading(node: Node) -> None:
    count = node.log.count(READING)
    node.serve()
    wait_for(f"{node.name} to read", lambda: node.log.count(READING) > count)


def on_directory(node: Node, *words: str) -> str:
    return raftberry(*words, "--data", str(node.data), "--name", node.name).stderr


def test_the_session_outlasts_a_new_board_a_recovery_a_join_and_a_superseding_restore(
    nodes, broker, tmp_path
):
    (first, second), devices, file = nodes, Devices(broker), str(tmp_path / "saved.backup")
    change_board(first)
    devices.publish()
    first.serve()
    wait_stored(first, devices)

    first.terminate()
    devices.publish()
    on_directory(first, "recover", "--force-new-cluster", "--yes", "--peer-address", first.peer_address)
    first.serve()
    wait_stored(first, devices)

    second.serve()
    second.join(first, first.invite())
    second.wait_voters(2)
    wait_for("the new member to know the session", lambda: stored_identity(second.data).inheritance.session)
    first.command("backup", file)
    second.kill()
    said = on_directory(second, "restore", file, "--replace", "--keep-ca")
    assert "n1 will stand by permanently" in said
    first.kill()
    devices.publish()
    second.serve()
    wait_stored(second, devices)


def test_another_restore_leaves_the_session_alone_until_the_owner_takes_it(nodes, broker, tmp_path):
    (live, spare), devices, file = nodes, Devices(broker), str(tmp_path / "saved.backup")
    assert "knows no session" in live.command("mqtt", "source", "take", status=4).stderr
    live.command("mqtt", "source", "set", f"mqtt://127.0.0.1:{broker.port}", "--topic", "home/#")
    old_id = f"raftberry-{live.wait_status().cluster_id}"
    live.command("backup", file)
    live.terminate()
    devices.publish()
    assert "`sudo raftberry mqtt source take`" in on_directory(spare, "restore", file)
    start_reading(spare)
    broker.publish("home/later/count", "1")
    wait_for("a later message", lambda: "home/later" in spare.command("latest").stdout)
    assert "home/timed" not in spare.command("latest").stdout
    for is_new in (True, False):
        assert spare.row("mqtt", "source", "take") == {"client_id": old_id, "changed": is_new}
    wait_stored(spare, devices)


def test_a_clone_that_finds_its_original_never_connects_under_its_id(nodes, broker):
    original, clone = nodes
    original.terminate()
    clone.data = shutil.copytree(original.data, clone.data / "card", symlinks=True)
    clone.name = original.name
    change_board(clone)
    start_reading(original)
    start_reading(clone)
    assert "another cluster seems to read the broker" in clone.problems()
    clone.terminate()
    start_reading(clone)
    devices = Devices(broker)
    devices.publish()
    assert (wait_stored(original, devices), wait_stored(clone, devices)) == (0, 0)
    assert original.log.count(READING) == 2
