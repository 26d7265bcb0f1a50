"""Real nodes join, leave, are replaced and are recovered, and no acknowledged write is lost."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

from raftberry.v1 import cluster_pb2
from tests.process.support.client import key_of, put
from tests.process.support.membership import join, lead, remove
from tests.process.support.nodes import Cluster, Node, raftberry, wait_for
from tests.process.support.writers import longest_gap_s, wait_more, writing


def names_known_to(node: Node) -> list[str]:
    return sorted(peer.name for peer in node.wait_status().peers)


def test_growing_to_five_nodes_and_shrinking_to_three_loses_no_write(start_cluster, tmp_path: Path) -> None:
    (first,) = cluster = start_cluster(size=1)
    with writing(cluster.endpoints) as writer:
        for name in ("n2", "n3", "n4", "n5"):
            wait_more([writer], f"before {name} joins")
            join(cluster, first, name, tmp_path / name)
        # Remove the leader, and a member that was killed and learns of its removal when it returns.
        leader, dead = cluster["n3"], cluster["n4"]
        lead(cluster, leader)
        remove(leader, leader.name)
        leader.wait_role(cluster_pb2.ROLE_REMOVED)
        dead.kill()
        remove(first, dead.name)
        wait_more([writer], "that go on")
    print(
        f"1 -> 5 -> 3 under load: {writer.acknowledged} writes, longest gap {longest_gap_s([writer]):.2f} s"
    )

    with leader, dead:
        cluster.nodes = cluster.others(leader, dead)
        dead.start()
        told = dead.wait_role(cluster_pb2.ROLE_REMOVED)
        assert "was removed from its cluster" in told.alarms[0]
        assert "--discard-data" in told.alarms[0]
        leader.kill()
        leader.start()
        leader.wait_role(cluster_pb2.ROLE_REMOVED)
        cluster.wait_equal_state()
        for node in cluster:
            writer.check(node.channel)
        assert names_known_to(first) == ["n1", "n2", "n5"]


def test_a_node_is_recovered_without_a_majority_and_an_old_member_stands_by(cluster: Cluster) -> None:
    node, old, _ = cluster
    put(node, "kept")
    cluster.wait_equal_state()
    cluster.kill_all()
    recover = ("recover", "--force-new-cluster", "--data", str(node.data), "--name", node.name)
    recover += ("--peer-address", node.peer_address, "-o", "json")
    assert json.loads(raftberry(*recover, status=1).stdout)["members"] == "n1, n2, n3"
    cluster_id = json.loads(raftberry(*recover, "--yes").stdout)["cluster_id"]
    node.serve()
    assert (node.wait_status().cluster_id, names_known_to(node)) == (cluster_id, ["n1"])
    assert key_of(node.channel, "kept").value == b"1"
    put(node, "after")

    old.start()
    assert f"was superseded by {cluster_id}" in old.wait_role(cluster_pb2.ROLE_REMOVED).alarms[0]
    assert names_known_to(node) == ["n1"]


def test_errors_name_an_unknown_member_and_a_missing_majority(cluster: Cluster) -> None:
    cluster.wait_equal_state()
    first, *others = cluster
    assert (
        "n9 is no member of this cluster; its members are n"
        in first.command("transfer", "n9", status=4).stderr
    )
    for node in others:
        node.kill()

    def heard_of(*command: str) -> subprocess.CompletedProcess[str] | None:
        """Run the command. Return None while the leader does not know yet that it is alone."""
        done = first.command(*command, "--timeout", "4s", status=None)
        assert "Deadline Exceeded" not in done.stderr
        return done if "has heard no leader for" in done.stderr else None

    for command in (("transfer", "2"), ("members", "remove", "n2", "--force")):
        done = wait_for(f"{command} to be refused", lambda command=command: heard_of(*command))
        assert done.returncode == 3
