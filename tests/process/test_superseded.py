"""A lost majority that returns after the remaining node was made a new cluster: it stands by, and can join."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from appliance.cli.cluster import own_service
from appliance.cli.main import run
from appliance.config.load import load
from appliance.host import service
from appliance.model import MachineId
from appliance.node.recovery.force_new_cluster import force_new_cluster
from appliance.node.recovery.jump import JUMP_MIN
from appliance.storage.batch import SetHardState
from appliance.storage.directory import DataDirectory
from raftberry.v1 import cluster_pb2
from tests.process.support.client import values_of
from tests.process.support.nodes import Node, raftberry, wait_for


def test_superseded_members_stand_by_and_join_with_one_command(make_cluster, tmp_path: Path) -> None:
    cluster = make_cluster(secured=True)
    cluster.form()
    first, second, third = cluster.nodes
    first.command("kv", "put", "kept", "1")
    first.command("write", "hall", "t", "1", "--time", "2026-01-02T12:00:00Z")
    first.kill()
    second.command("write", "hall", "t", "2")
    second.kill()
    third.kill()
    superseded = recover(first)
    first.serve()
    # The two lost nodes are a majority of the old cluster.
    second.start()
    third.start()
    for node in (second, third):
        told = node.wait_role(cluster_pb2.ROLE_REMOVED)
        assert f"its cluster {superseded} was superseded by" in told.alarms[0]
        assert "`sudo raftberry invite` on a member" in told.alarms[0]
        assert "--discard-data" in told.alarms[0]
        assert (node.data / "identity").exists()
        # The node has no connections any more, so it disturbs no other.
        wait_for("its links to end", lambda node=node: "listening anew" in node.log)
    # The state is durable: the node stands by even where no other node can tell it.
    first.kill()
    second.kill()
    second.start()
    told = second.wait_role(cluster_pb2.ROLE_REMOVED)
    assert "was superseded by" in told.alarms[0]
    first.serve()
    assert "n2 is back, and may hold readings" in first.command("status").stderr
    saved = str(tmp_path / "old.backup")
    second.command("backup", "--local", saved)
    imported = first.command("import", saved)
    assert "1 written now" in imported.stdout, imported.stderr
    assert values_of(first, "hall", "t") == [1.0, 2.0]
    for node in (second, third):
        node.join(first, first.invite(), "--discard-data")
    cluster.wait_voters()
    assert "1" in third.command("kv", "get", "kept").stdout
    assert "may hold readings" not in first.command("status").stderr


def test_a_start_makes_the_jump_of_an_interrupted_recovery(make_cluster) -> None:
    cluster = make_cluster(size=1, secured=True)
    cluster.form()
    (node,) = cluster.nodes
    node.command("write", "hall", "t", "1")
    node.kill()
    with DataDirectory.open_as_found(node.data) as directory:
        machine = MachineId(directory.identity.machine, directory.identity.board)
        force_new_cluster(
            directory, draw_cluster_id=lambda: 7, peer_address=node.peer_address, machine_id=machine
        )
    node.serve()
    assert node.wait_status().commit_index > JUMP_MIN
    assert values_of(node, "hall", "t") == [1.0]


def test_the_question_of_a_running_node_names_the_reading_that_the_recovery_keeps(
    make_cluster, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster = make_cluster(size=2, secured=True)
    cluster.form()
    first = cluster.nodes[0]
    first.command("write", "hall", "t", "1", "--time", "2026-01-02T12:00:00Z")
    for node in cluster.nodes:
        node.kill()
    forget_commits(first)
    first.start()
    first.wait_status()
    config = load(path=None, environment={}, flags={"storage.data": str(first.data)})
    monkeypatch.setattr(own_service, "is_at_terminal", lambda: True)
    monkeypatch.setattr(service, "is_running", lambda: True)
    monkeypatch.setattr(own_service, "service_config", lambda: config)
    monkeypatch.setattr(service, "stopped", lambda _: pytest.fail("the node was stopped"))
    assert run(["recover", "--force-new-cluster", "--data", str(first.data), "--name", first.name]) == 1
    asked = capsys.readouterr().err
    assert "has readings up to 2026-01-0" in asked
    assert "(hall t), and none after that" in asked


def forget_commits(node: Node) -> None:
    """Set the commit index on disk back, as a power cut may leave it."""
    with DataDirectory.open_as_found(node.data) as directory:
        stored = directory.journal.recover().hard_state
        directory.journal.commit([SetHardState(replace(stored, commit_index=0))])


def recover(node: Node) -> str:
    """Make a new cluster of the node, and return the id of the old one."""
    status = raftberry(
        *("recover", "--force-new-cluster", "--yes", "--data", str(node.data), "--name", node.name),
        *("--peer-address", node.peer_address, "-o", "json"),
    )
    assert "has readings up to 2026-01-0" in status.stderr
    words = [line for line in node.log.splitlines() if "founded cluster=" in line]
    return words[0].partition("founded cluster=")[2].split()[0]
