"""The commands backup, restore and verify on real nodes, and what comes through a backup."""

from __future__ import annotations

import json
from pathlib import Path

from appliance.storage.directory import QUARANTINE_FILE
from raftberry.v1 import reading_pb2
from tests.process.support.client import put, readings_of, send, texts_of, write
from tests.process.support.membership import restored, wait_rebuilt
from tests.process.support.nodes import Cluster, Node, raftberry
from tests.process.support.writers import FIRST_TIME, wait_more, writing


def test_a_backup_under_load_restores_every_acknowledged_write(cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "cluster.backup"
    with writing(cluster.endpoints) as writer:
        wait_more([writer], "before the backup")
        acknowledged = writer.acknowledged
        made = cluster.followers()[0].row("backup", str(file))
        assert made["series"] == 1
        wait_more([writer], "after the backup")

    restore = ("restore", str(file), "-o", "json")
    assert json.loads(raftberry(*restore, "--check").stdout)["index"] == made["index"]
    refused = raftberry(*restore, "--data", str(cluster.nodes[0].data), "--name", "n1", status=1)
    assert "is not empty" in refused.stderr
    with Node("n9", tmp_path / "restored") as single:
        row = json.loads(raftberry(*restore, "--data", str(single.data), "--name", "n9").stdout)
        assert row["index"] == made["index"]
        assert row["readings"] >= acknowledged
        single.serve()
        held = readings_of(single.channel, "faults", "timed")
        assert held == [(FIRST_TIME + number, float(number)) for number in range(1, row["readings"] + 1)]
        put(single, "after")
        assert single.wait_status().cluster_id == row["cluster_id"] != made["cluster_id"]


def test_verify_compares_all_nodes_at_one_index(cluster: Cluster) -> None:
    put(cluster, "k")
    rows = cluster["n2"].rows("verify")
    assert [row["name"] for row in rows] == ["n1", "n2", "n3"]
    assert len({(row["index"], row["hash"]) for row in rows}) == 1
    assert rows[0]["hash"]


def write_texts(cluster: Cluster, times: range) -> dict[int, str]:
    texts = {one: ("on", "unavailable", f"message {one} " * 20)[one % 3] for one in times}
    send(
        cluster,
        reading_pb2.Readings(sensor="door", metric="state", time_unix_nano=texts, text_value=texts.values()),
    )
    return texts


def descriptions_of(node: Node) -> list[tuple[object, ...]]:
    rows = node.rows("series", "describe", "zigbee2mqtt/Hall")
    return [(row["device_name"], row["room"], row["name"], row["unit"], row["flags"]) for row in rows]


def test_texts_and_descriptions_come_through_a_crash_a_snapshot_and_a_backup(
    cluster: Cluster, tmp_path: Path
) -> None:
    rebuilt = cluster.followers()[0]
    texts = write_texts(cluster, range(1, 3_000))
    for metric in ("temperature", "humidity"):
        write(cluster, "zigbee2mqtt/Hall", metric, [21])
    rebuilt.command("device", "set", "Hall", "--name", "Wine rack", "--room", "Cellar")
    for node in cluster:
        node.checkpoint()
    texts |= write_texts(cluster, range(2_900, 3_100))
    rebuilt.command("series", "set", "*", "temperature", "--name", "Air", "--unit", "K", "--pinned")
    rebuilt.command("series", "set", "*", "temperature", "--kind", "net")
    described = [
        ("Wine rack", "Cellar", "Humidity", "%", []),
        ("Wine rack", "Cellar", "Air", "K", ["pinned"]),
    ]
    old_id = rebuilt.wait_status().member_id
    cluster.kill_all()
    (rebuilt.data / QUARANTINE_FILE).write_text("what it had acknowledged is gone\n")
    rebuilt.rebuild_after = "1s"
    cluster.start()
    wait_rebuilt(rebuilt, old_id)
    cluster.wait_equal_state()
    assert [texts_of(node, "door", "state") for node in cluster] == [texts] * 3
    assert descriptions_of(rebuilt) == described

    file = tmp_path / "cluster.backup"
    assert rebuilt.row("backup", str(file))["series"] == 3
    with restored(file, tmp_path / "restored") as single:
        assert texts_of(single, "door", "state") == texts
        assert descriptions_of(single) == described
        assert single.rows("series", "describe", "*", "temperature")[0]["meter_kind"] == "net"
        devices = [(device["series_count"], device["owner_fields"]) for device in single.rows("device")]
        assert sorted(devices) == [(1, []), (2, ["name", "room"])]
