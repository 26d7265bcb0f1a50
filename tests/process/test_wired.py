"""Wired sensors of real nodes: stored by themselves, shown by the command, and carried into a cluster."""

from __future__ import annotations

import base64
from pathlib import Path

import grpc

from appliance.config.load import load
from appliance.daemon.joining import Intent, complete, save_wired_readings, write_intent
from appliance.host.machine_id import machine_id
from appliance.ingest.wired import carried
from appliance.limits import WIRED_SENSORS_MAX
from appliance.storage.directory import discard
from raftberry.v1 import cluster_pb2, cluster_pb2_grpc, join_pb2, reading_pb2, reading_pb2_grpc
from tests.host.fake_sys import BAD_CRC, PROBE, FakeSys, w1_slave
from tests.process.support.client import readings_of
from tests.process.support.nodes import HOST, Cluster, Node, wait_for

SENSOR = f"wired/{PROBE}"
PAST = [(1_750_000_000 * 10**9 + number * 30 * 10**9, 10 + number % 160 / 16) for number in range(20_000)]


def write_past(node: Node, rows: list[tuple[int, float]], sensor: str = SENSOR) -> None:
    times, values = zip(*rows, strict=True)
    readings = reading_pb2.Readings(sensor=sensor, metric="temperature", time_unix_nano=times, value=values)
    reading_pb2_grpc.ReadingServiceStub(node.channel).Write(reading_pb2.WriteRequest(readings=[readings]))


def seen_by(channel: grpc.Channel, token: str) -> list[str]:
    """Return the wired sensors that a token sees. It must be told that n2 has others."""
    status = cluster_pb2_grpc.ClusterServiceStub(channel).GetStatus(
        cluster_pb2.GetStatusRequest(asks_peers=True), metadata=[("authorization", f"Bearer {token}")]
    )
    statuses = status, *status.peer_statuses
    assert [one.name for one in statuses if one.has_unreadable_wired_sensors] == ["n2"]
    return [sensor.sensor for one in statuses for sensor in one.wired_sensors]


def test_wired_readings_go_with_their_node_into_a_cluster_through_a_crash(
    make_cluster, tmp_path: Path
) -> None:
    fake = FakeSys(tmp_path / "sys")
    fake.probe(w1_slave(23.125))
    fake.probe(BAD_CRC, "28-0000000000aa")
    first, second = cluster = make_cluster(size=2, secured=True)
    first.settings = {"RAFTBERRY_WIRED__SYS": str(FakeSys(tmp_path / "bare").root)}
    second.settings = {"RAFTBERRY_WIRED__SYS": str(fake.root), "RAFTBERRY_WIRED__EVERY": "1s"}
    cluster.start()
    assert "no wired sensor was found" in first.command("wired", status=None).stderr
    wait_for("a reading", lambda: readings_of(second.channel, SENSOR, "temperature"))
    write_past(second, PAST)
    before = readings_of(second.channel, SENSOR, "temperature")
    assert before[len(PAST)][1] == 23.125

    second.command("alarm", "set", "warm", f"{SENSOR}/temperature", "--above", "30")
    invite = first.invite()
    status = first.wait_status()
    assert (status.series_count, status.reading_count) == (0, 0)
    first.kill()
    began = second.join(first, invite, "--wait", "1ms", status=None)
    assert "continues in the background" in began.stderr
    assert "this node's own alarms end with the join" in began.stderr
    second.kill()
    second.start()
    first.start()
    second.wait_voters(2)
    wait_for("the file to be stored", lambda: not carried.files_in(second.data), timeout_s=90)
    assert readings_of(first.channel, SENSOR, "temperature")[: len(before)] == before

    fake.probe(w1_slave(-3))
    wait_for("a new reading", lambda: readings_of(first.channel, SENSOR, "temperature")[-1][1] == -3)
    rows = wait_for("n2's answer", lambda: first.rows("wired", status=None))
    assert [(row["node"], row["sensor"], row["reading"], row["problem"][:12]) for row in rows] == [
        ("n2", "wired/28-0000000000aa", "", "its checksum"),
        ("n2", SENSOR, "-3 °C", ""),
    ]
    with second.remote() as channel:
        # The node that makes a token knows it at once. The others learn of it from the log.
        assert seen_by(channel, second.token("one", "--read", f"{SENSOR}/*")) == [SENSOR]
        assert seen_by(channel, second.token("writer", "--write", "*")) == []


def test_readings_that_no_checkpoint_holds_are_saved_and_survive_each_step_of_a_join(
    secured_node: Node, tmp_path: Path
) -> None:
    with secured_node as node:
        write_past(node, PAST[:15_000])
        node.checkpoint()
        write_past(node, PAST[15_000:-1])
        # A client's first reading can be acknowledged after `join` has found no data, while the node still stops.
        write_past(node, PAST[-1:], "zone/1")
    config = load(path=None, environment={}, flags={"storage.data": str(node.data)}, directory=tmp_path)
    member = {"member_id": f"{7:016x}", "name": node.name, "number": 2, "peer_address": "127.0.0.1:1"}
    welcome = join_pb2.JoinResponse(cluster_id="9", members=[member], members_version=2)
    answer = base64.b64encode(welcome.SerializeToString()).decode()
    intent = Intent(HOST, 1, "", 7, HOST, "", "", answer=answer, carries_wired=True)
    file = carried.path_of(node.data, 7)
    # A power cut in the middle of the file, after it, after the data was given up, and before the last step.
    file.with_name(f"{file.name}.tmp").write_bytes(carried.MAGIC)
    save_wired_readings(config, intent, machine_id())
    discard(node.data)
    for _ in range(2):
        write_intent(node.data, intent)
        complete(config, intent, machine_id())
    with file.open("rb") as opened:
        records = list(carried.records(opened))
    assert [pair for one in records for pair in zip(one.time_unix_nano, one.value, strict=True)] == PAST
    assert list(node.data.glob("wired-*")) == [file]


def test_the_problem_of_the_backups_comes_before_those_of_the_sensors(tmp_path: Path) -> None:
    fake = FakeSys(tmp_path / "sys")
    for number in range(WIRED_SENSORS_MAX + 1):
        fake.probe(w1_slave(20), f"28-{number:012x}")
    with Cluster(tmp_path, size=1) as cluster:
        (node,) = cluster
        node.settings = {
            "RAFTBERRY_WIRED__SYS": str(fake.root),
            "RAFTBERRY_BACKUP__FOLDER": str(tmp_path / "missing"),
        }
        cluster.start()

        def both() -> list[str] | None:
            alarms = status.alarms if (status := node.status()) else ()
            found = [word for alarm in alarms for word in ("no fresh backup", "not read") if word in alarm]
            return found if len(found) == 2 else None

        assert wait_for("both problems", both) == ["no fresh backup", "not read"]
