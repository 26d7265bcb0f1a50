"""The only node with acknowledged readings keeps them when the others go on without them, and says how to save them."""

from __future__ import annotations

import shutil
from pathlib import Path

from appliance.storage.directory import DIVERGED_FILE, QUARANTINE_FILE
from raftberry.v1 import cluster_pb2
from tests.process.support.alarm_steps import set_target
from tests.process.support.client import readings_of, write
from tests.process.support.nodes import Cluster, Node, wait_for
from tests.process.support.webhooks import Receiver


def write_singly(node: Node, sensor: str, count: int) -> None:
    """Write readings, each in an entry of its own."""
    for number in range(1, count + 1):
        write(node, sensor, "m", [number], [number])


def wait_diverged(node: Node) -> cluster_pb2.GetStatusResponse:
    return node.wait_status(
        "diverge", lambda status: any(text.startswith("diverged: ") for text in status.alarms)
    )


def test_the_only_node_with_acknowledged_readings_stays_up_and_hands_them_out(
    cluster: Cluster, receiver: Receiver, tmp_path: Path
) -> None:
    set_target(cluster.nodes[0], receiver.url)
    forgetful = cluster.leader()
    sound, behind = cluster.followers()
    cluster.wait_equal_state()
    behind.terminate()
    shutil.copytree(forgetful.data / "journal", tmp_path / "flushed")
    write_singly(forgetful, "meter", 5)
    forgetful.kill()
    sound.kill()
    shutil.copytree(tmp_path / "flushed", forgetful.data / "journal", dirs_exist_ok=True)
    forgetful.start()
    behind.start()
    # The sound node would notice a forgetful one that is still behind what it had acknowledged.
    write_singly(behind, "hall", 20)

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
    sound.command("backup", "--local", file, "-e", sound.socket)
    behind.command("import", file)
    assert len(readings_of(behind.channel, "meter", "m")) == 5
    assert "rebuilt from its peers" not in sound.log

    # A node that is in quarantine for another reason never meets the leader's entries. Its rebuild is refused.
    sound.kill()
    (sound.data / DIVERGED_FILE).rename(sound.data / QUARANTINE_FILE)
    sound.start()
    assert wait_diverged(sound).member_id == status.member_id
    assert "not rebuilt: the cluster lacks entries" in sound.log
