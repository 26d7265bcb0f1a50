"""Real nodes join, leave, are replaced and are recovered, and no acknowledged write is lost."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import grpc
import pytest

from raftberry.v1 import cluster_pb2, key_value_pb2
from tests.process.support.client import RotatingClient
from tests.process.support.joining import CALL_TIMEOUT_S, join, remove, stub_of, wait_role, wait_voter
from tests.process.support.nodes import Cluster, wait_for
from tests.process.support.secured import raftberry as typed
from tests.process.support.writers import TimedWriter, longest_gap_s
from tests.process.test_backup import raftberry

GAP_S_MAX = 30.0
"""The longest time without an acknowledged write. The goal is 2 s, and the test prints the time; a busy machine must
not fail it."""


def test_growing_to_five_nodes_and_shrinking_to_three_loses_no_write(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    cluster = make_cluster(size=1)
    cluster.start()
    first = cluster.nodes[0]
    writer = TimedWriter("timed", cluster.endpoints, first=0)
    writer.start()
    begun = time.monotonic()
    wait_for("some writes", lambda: writer.acknowledged >= 50)
    for name in ("n2", "n3", "n4", "n5"):
        join(cluster, first, name, tmp_path / name)
        wait_voter(cluster, name)
    # Remove the leader, and a member that was killed and learns of its removal when it returns.
    leader, dead = cluster["n3"], cluster["n4"]
    stub_of(first).TransferLeadership(
        cluster_pb2.TransferLeadershipRequest(target="n3"), timeout=CALL_TIMEOUT_S
    )
    remove(leader, leader.name)
    wait_role(leader, cluster_pb2.ROLE_REMOVED)
    dead.kill()
    remove(first, dead.name)
    acknowledged = writer.acknowledged
    wait_for("writes that go on", lambda: writer.acknowledged > acknowledged + 50)
    ended = time.monotonic()
    writer.stop()
    gap_s = longest_gap_s([writer], start=begun, end=ended)
    print(f"1 -> 5 -> 3 under load: {writer.acknowledged} writes, longest gap {gap_s:.2f} s")
    assert gap_s < GAP_S_MAX

    dead.start()
    told = wait_role(dead, cluster_pb2.ROLE_REMOVED)
    assert "was removed from its cluster" in told.alarms[0]
    assert "--discard-data" in told.alarms[0]
    leader.kill()
    leader.start()
    wait_role(leader, cluster_pb2.ROLE_REMOVED)
    cluster.nodes = [node for node in cluster if node not in (leader, dead)]
    try:
        cluster.wait_equal_state(timeout_s=120)
        for node in cluster:
            writer.check(node.channel)
        status = first.status(timeout_s=10)
        assert status is not None
        assert sorted(peer.name for peer in status.peers) == ["n1", "n2", "n5"]
    finally:
        cluster.nodes += [leader, dead]


def test_a_node_is_recovered_without_a_majority_and_an_old_member_stands_by(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    cluster = make_cluster(size=3)
    cluster.start()
    client = RotatingClient([cluster.nodes[0].client_address])
    client.put(key_value_pb2.PutRequest(key="kept", value=b"1"), end=float("inf"))
    client.close()
    cluster.wait_equal_state()
    cluster.kill_all()
    node, old, _ = cluster.nodes
    arguments = (
        "recover",
        "--force-new-cluster",
        "--data",
        str(node.data),
        "--name",
        node.name,
        "-o",
        "json",
    )
    arguments = (*arguments, "--peer-address", node.peer_address)
    told = raftberry(*arguments, status=1)
    assert told["members"] == "n1, n2, n3"
    row = raftberry(*arguments, "--yes")
    node.start()
    node.wait_serving()
    status = node.status(timeout_s=10)
    assert status is not None
    assert status.cluster_id == row["cluster_id"]
    assert [peer.name for peer in status.peers] == ["n1"]
    stub = RotatingClient([node.client_address])
    stub.put(key_value_pb2.PutRequest(key="after", value=b"2"), end=float("inf"))
    stub.close()

    old.start()
    told = wait_role(old, cluster_pb2.ROLE_REMOVED)
    assert f"was superseded by {row['cluster_id']}" in told.alarms[0]
    status = node.status(timeout_s=10)
    assert status is not None
    assert [peer.name for peer in status.peers] == ["n1"]


def test_errors_name_an_unknown_member_and_a_missing_majority(
    make_cluster: Callable[..., Cluster],
) -> None:
    cluster = make_cluster(size=3)
    cluster.start()
    cluster.wait_equal_state()
    first = cluster.nodes[0]
    here = ("-e", first.client_address, "--timeout", "4s")
    told = raftberry("transfer", "n9", *here, status=4)
    assert "n9 is no member of this cluster; its members are n" in str(told["error"])
    for node in cluster.nodes[1:]:
        node.kill()

    def heard_of(*command: str) -> subprocess.CompletedProcess[str] | None:
        """Run the command. Return None while the leader does not know yet that it is alone."""
        done = typed(*command, *here)
        assert "Deadline Exceeded" not in done.stderr
        return done if "has heard no leader for" in done.stderr else None

    for command in (("transfer", "2"), ("members", "remove", "n2", "--force")):
        done = wait_for(f"{command} to be refused", lambda command=command: heard_of(*command))
        assert done.returncode == 3


def test_the_last_voter_and_an_unknown_member_cannot_be_removed(
    make_cluster: Callable[..., Cluster],
) -> None:
    cluster = make_cluster(size=1)
    cluster.start()
    first = cluster.nodes[0]
    with pytest.raises(grpc.RpcError, match="is the last voter"):
        remove(first, "n1")
    with pytest.raises(grpc.RpcError, match="is no member of this cluster"):
        remove(first, "n9")
    raftberry("members", "remove", "n9", "-e", first.client_address, status=4)
    raftberry("members", "remove", "n1", "-e", first.client_address, status=5)
    row = raftberry("members", "list", "-e", first.client_address, "-o", "jsonl")
    assert (row["name"], row["voter"]) == ("n1", True)
