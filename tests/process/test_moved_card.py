"""The card of a real node in another board: it goes on alone, is rebuilt, returns with its cluster, or stays out."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest
from msgspec.structs import replace

from appliance.errors import Quarantined
from appliance.host.machine_id import machine_id
from appliance.storage.identity import IDENTITY_FILE, encode_identity, stored_identity
from appliance.storage.spool_file import SPOOL_FILE
from appliance.storage.spool_frames import encode_frames
from raftberry.internal.v1.spool_pb2 import SpooledReading, SpoolRecord
from raftberry.v1 import cluster_pb2, maintenance_pb2, maintenance_pb2_grpc, reading_pb2
from raftberry_grpc.failures import from_call
from tests.host.roots import make_root
from tests.process.support.boards import change_board
from tests.process.support.nodes import Cluster, Node, Program, raftberry, wait_for


@pytest.fixture
def cluster(tmp_path: Path, size: int) -> Iterator[Cluster]:
    with Cluster(tmp_path, size=size, secured=True) as made:
        made.form()
        yield made


def confirm(node: Node) -> str:
    return raftberry("recover", "--moved-card", "--data", str(node.data)).stdout


def member_ids(node: Node) -> dict[str, str]:
    return {peer.name: peer.member_id for peer in node.wait_status().peers}


def move_card(node: Node) -> cluster_pb2.GetStatusResponse:
    """Cut the power after a write, and start the card in another board. Return the status before."""
    node.command("write", "kitchen", "temperature", "21.5")
    before = node.wait_status()
    change_board(node)
    node.start()
    return before


def test_nodes_go_on_under_new_roots_and_only_another_board_is_noticed(tmp_path: Path) -> None:
    def boot(node: Node, system: str, board: str) -> Path:
        root = make_root(tmp_path / f"{system}-{board}", machine=system, serial=f"10000000abc{board}")
        node.program = Program.variant("on_board", str(root))
        return root

    with Cluster(tmp_path, size=2) as cluster:
        for node in cluster:
            boot(node, "old", node.name)
        cluster.start()
        cluster.kill_all()
        first, second = cluster.nodes
        # The previous release records no board.
        file = first.data / IDENTITY_FILE
        file.write_bytes(encode_identity(replace(stored_identity(first.data), board="")))
        cluster.start()
        cluster.kill_all()
        roots = [boot(node, "new", node.name) for node in cluster]
        cluster.start()

        cluster.command("write", "kitchen", "temperature", "21.5")
        # The previous release compares only this.
        assert stored_identity(first.data).machine == machine_id(roots[0]).system
        second.kill()
        boot(second, "new", "n3")
        second.start()
        second.wait_role(cluster_pb2.ROLE_QUARANTINED)


@pytest.mark.parametrize("size", [1])
def test_a_cluster_of_one_goes_on_in_another_board_with_its_ca(cluster: Cluster) -> None:
    (node,) = cluster.nodes
    before = move_card(node)
    assert "21.5" in node.command("latest").stdout
    after = node.wait_status()
    assert after.cluster_id != before.cluster_id
    assert after.authority_fingerprint == before.authority_fingerprint != ""
    assert any(alarm.startswith("the board changed") for alarm in after.alarms)


@pytest.mark.parametrize("size", [2])
def test_the_card_of_a_member_stays_out_gives_a_backup_and_can_be_recovered(
    cluster: Cluster, tmp_path: Path
) -> None:
    node, other = cluster.nodes
    operator = node.token("operator", "--operator")
    move_card(node)
    other.kill()
    assert node.wait_status().role == cluster_pb2.ROLE_QUARANTINED
    file = tmp_path / "saved.backup"
    # The tokens of a node that stands by may be out of date.
    token = (("authorization", f"Bearer {operator}"),)
    request = maintenance_pb2.BackupRequest(consistency=reading_pb2.CONSISTENCY_LOCAL)
    with (
        node.remote() as channel,
        pytest.raises(grpc.RpcError) as refused,
    ):
        next(
            maintenance_pb2_grpc.MaintenanceServiceStub(channel).Backup(
                request, timeout=60, wait_for_ready=True, metadata=token
            )
        )
    assert isinstance(from_call(refused.value, node.client_address), Quarantined)
    node.command("backup", "--local", str(file))
    restored = raftberry("restore", str(file), "--data", str(tmp_path / "new"), "-o", "json")
    assert '"readings":1,' in restored.stdout.replace(" ", ""), restored

    node.kill()
    raftberry("recover", "--force-new-cluster", "--yes", "--data", str(node.data))
    node.start()
    assert "21.5" in node.command("latest").stdout


@pytest.mark.parametrize("size", [3])
def test_two_moved_cards_return_by_a_command_and_one_is_rebuilt_without(cluster: Cluster) -> None:
    old, first, second = cluster.nodes
    old.command("write", "kitchen", "temperature", "21.5")
    before = member_ids(old)
    for node in (first, second):
        change_board(node)
    for node in (first, second):
        node.start()
    old.wait_problem("type `sudo raftberry recover --moved-card` on n2 and on n3")
    first.wait_problem("type `sudo raftberry recover --moved-card` here")
    confirm(first)
    first.wait_problem("Now type `sudo raftberry recover --moved-card` on n3")
    confirm(second)
    cluster.wait_voters()
    assert member_ids(second) == before
    assert "nothing to confirm" in confirm(old)

    change_board(second)
    reading = SpooledReading(sensor="door", metric="open", time_unix_nano=10**18, number=7.25)
    record = SpoolRecord(writer=1, number=1, readings=[reading])
    (second.data / SPOOL_FILE).write_bytes(encode_frames([record.SerializeToString()], 0))
    second.start()
    second.wait_problem("has messages that are only on this disk")
    second.wait_problem("it waits for you (cluster.rebuild_after is 0)")
    second.kill()
    second.rebuild_after = "1s"
    second.start()
    second.wait_voters(3)
    assert member_ids(second)["n3"] != before["n3"]
    wait_for("the spool to be stored", lambda: not (second.data / SPOOL_FILE).exists(), timeout_s=60)
    latest = second.command("latest").stdout
    assert "21.5" in latest
    assert "7.25" in latest


@pytest.mark.parametrize("size", [2])
@pytest.mark.long
def test_moved_cards_that_cannot_find_each_other_are_told_an_address(cluster: Cluster) -> None:
    first, second = cluster.nodes
    first.command("write", "kitchen", "temperature", "21.5")
    for node in cluster.nodes:
        change_board(node)
    for node in cluster.nodes:
        node.start()
    for node in cluster.nodes:
        assert "members update" in confirm(node)
    told = first.row("members", "update", "n2", "--peer-address", second.peer_address)
    assert told["pending"] is True
    cluster.wait_voters()
    assert "21.5" in second.command("latest").stdout


@pytest.mark.parametrize("size", [2])
def test_a_clone_stays_out_for_good_once_its_original_has_run(cluster: Cluster, tmp_path: Path) -> None:
    _, original = cluster.nodes
    original.kill()
    clone = Node(original.name, tmp_path / "clone" / original.name, secured=True)
    cluster.nodes.append(clone)
    shutil.copytree(original.data, clone.data, ignore=shutil.ignore_patterns("*.sock"))
    change_board(clone)
    original.start()
    clone.start()
    clone.wait_problem("its original has run meanwhile")
    original.kill()
    clone.kill()
    clone.start()
    refused = raftberry("recover", "--moved-card", "--data", str(clone.data), status=5)
    assert "this card cannot vote again" in refused.stderr
