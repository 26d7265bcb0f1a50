"""The only node with acknowledged readings keeps them when the others go on without them, and says how to save them."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

import pytest

from appliance.storage.directory import DIVERGED_FILE, QUARANTINE_FILE
from raftberry.v1 import cluster_pb2, reading_pb2
from tests.process.support.alarm_steps import set_target
from tests.process.support.client import RotatingClient, readings_of
from tests.process.support.nodes import Cluster, Node, wait_for
from tests.process.support.webhooks import Receiver
from tests.process.test_backup import raftberry, run_command


def write(node: Node, sensor: str, count: int) -> None:
    """Write readings, each in an entry of its own."""
    client = RotatingClient([node.client_address])
    for number in range(1, count + 1):
        readings = reading_pb2.Readings(sensor=sensor, metric="m", value=[number], time_unix_nano=[number])
        client.write(reading_pb2.WriteRequest(readings=[readings]), end=time.monotonic() + 60)
    client.close()


def wait_diverged(node: Node) -> cluster_pb2.GetStatusResponse:
    def diverged() -> cluster_pb2.GetStatusResponse | None:
        status = node.status(timeout_s=2)
        return status if status and any(text.startswith("diverged: ") for text in status.alarms) else None

    return wait_for(f"{node.name} to stand by as diverged", diverged)


@pytest.mark.timeout(600)
def test_the_only_node_with_acknowledged_readings_stays_up_and_hands_them_out(
    cluster: Cluster, receiver: Receiver, tmp_path: Path
) -> None:
    set_target(cluster, receiver.url)
    forgetful = cluster.leader()
    sound, behind = cluster.followers()
    cluster.wait_equal_state()
    behind.terminate()
    shutil.copytree(forgetful.data / "journal", tmp_path / "flushed")
    write(forgetful, "meter", 5)
    forgetful.kill()
    sound.kill()
    shutil.copytree(tmp_path / "flushed", forgetful.data / "journal", dirs_exist_ok=True)
    forgetful.start()
    behind.start()
    # The sound node would notice a forgetful one that is still behind what it had acknowledged.
    write(behind, "hall", 20)

    sound.rebuild_after = "1ms"
    sound.start()
    status = wait_diverged(sound)
    assert status.role == cluster_pb2.ROLE_QUARANTINED
    assert "`sudo raftberry backup --local FILE`" in status.alarms[0]
    wait_for("a message", lambda: any("has diverged" in str(one["text"]) for one in receiver.messages))
    sound.kill()
    sound.start()
    assert wait_diverged(sound).member_id == status.member_id

    file = str(tmp_path / "saved.backup")
    raftberry("backup", "--local", file, "-e", f"unix:{sound.data / 'raftberry.sock'}", "-o", "jsonl")
    run_command("import", file, "-e", behind.client_address, status=0)
    assert len(readings_of(behind.channel, "meter", "m")) == 5
    assert "rebuilt from its peers" not in sound.log

    # A node that is in quarantine for another reason never meets the leader's entries. Its rebuild is refused.
    sound.kill()
    (sound.data / DIVERGED_FILE).rename(sound.data / QUARANTINE_FILE)
    sound.start()
    assert wait_diverged(sound).member_id == status.member_id
    assert "not rebuilt: the cluster lacks entries" in sound.log
