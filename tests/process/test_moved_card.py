"""The card of a real node in another board: it goes on alone, is rebuilt, returns with its cluster, or stays out."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import grpc
import pytest

from appliance.client.failures import from_call
from appliance.errors import Quarantined
from appliance.storage.directory import IDENTITY_FILE
from appliance.storage.identity import decode_identity, encode_identity
from appliance.storage.spool_file import SPOOL_FILE
from appliance.storage.spool_frames import encode_frames
from raftberry.internal.v1.spool_pb2 import SpooledReading, SpoolRecord
from raftberry.v1 import cluster_pb2, maintenance_pb2, maintenance_pb2_grpc, reading_pb2
from tests.process.support.nodes import free_port, wait_for
from tests.process.support.secured import SecuredCluster, SecuredNode, raftberry, token_of


@pytest.fixture
def cluster(tmp_path: Path, size: int) -> Iterator[SecuredCluster]:
    with SecuredCluster(tmp_path, size=size) as made:
        made.form()
        yield made


def succeeds(node: SecuredNode, *arguments: str) -> str:
    done = node.command(*arguments, "--timeout", "60s")
    assert done.returncode == 0, f"{done.stderr}\n{node.log[-3000:]}"
    return done.stdout


def change_board(node: SecuredNode) -> None:
    """Let the node's board die, and prepare its card to start in another, at another address."""
    node.kill()
    file = node.data / IDENTITY_FILE
    file.write_bytes(encode_identity(replace(decode_identity(file.read_bytes()), machine="another")))
    node.peer_address = f"127.0.0.1:{free_port()}"


def wait_for_problem(node: SecuredNode, text: str) -> None:
    def has_it() -> bool:
        status = node.status()
        return status is not None and any(text in alarm for alarm in status.alarms)

    wait_for(f"{node.name} to say {text}", has_it, timeout_s=60)


def confirm(node: SecuredNode) -> str:
    done = raftberry("recover", "--moved-card", "--data", str(node.data))
    assert done.returncode == 0, f"{done.stderr}\n{node.log[-3000:]}"
    return done.stdout


def member_ids(node: SecuredNode) -> dict[str, str]:
    return {peer.name: peer.member_id for peer in wait_for("the status", node.status).peers}


def move_card(node: SecuredNode) -> cluster_pb2.GetStatusResponse:
    """Cut the power after a write, and start the card in another board. Return the status before."""
    succeeds(node, "write", "kitchen", "temperature", "21.5")
    before = wait_for("the status", node.status)
    change_board(node)
    node.start()
    return before


@pytest.mark.parametrize("size", [1])
def test_a_cluster_of_one_goes_on_in_another_board_with_its_ca(cluster: SecuredCluster) -> None:
    (node,) = cluster.nodes
    before = move_card(node)
    assert "21.5" in succeeds(node, "latest")
    after = wait_for("the status", node.status)
    assert after.cluster_id != before.cluster_id
    assert after.authority_fingerprint == before.authority_fingerprint != ""
    assert any(alarm.startswith("the board changed") for alarm in after.alarms)


@pytest.mark.parametrize("size", [2])
def test_the_card_of_a_member_stays_out_gives_a_backup_and_can_be_recovered(
    cluster: SecuredCluster, tmp_path: Path
) -> None:
    node, other = cluster.nodes
    operator = token_of(node, "operator", "--operator")
    move_card(node)
    other.kill()
    assert wait_for("the status", node.status).role == cluster_pb2.ROLE_QUARANTINED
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
    succeeds(node, "backup", "--local", str(file))
    restored = raftberry("restore", str(file), "--data", str(tmp_path / "new"), "-o", "json")
    assert '"readings":1,' in restored.stdout.replace(" ", ""), restored

    node.kill()
    recovered = raftberry("recover", "--force-new-cluster", "--yes", "--data", str(node.data))
    assert recovered.returncode == 0, recovered.stderr
    node.start()
    assert "21.5" in succeeds(node, "latest")


@pytest.mark.parametrize("size", [3])
def test_two_moved_cards_return_by_a_command_and_one_is_rebuilt_without(cluster: SecuredCluster) -> None:
    old, first, second = cluster.nodes
    succeeds(old, "write", "kitchen", "temperature", "21.5")
    before = member_ids(old)
    for node in (first, second):
        change_board(node)
    for node in (first, second):
        node.start()
    wait_for_problem(old, "type `sudo raftberry recover --moved-card` on n2 and on n3")
    wait_for_problem(first, "type `sudo raftberry recover --moved-card` here")
    confirm(first)
    wait_for_problem(first, "Now type `sudo raftberry recover --moved-card` on n3")
    confirm(second)
    for node in cluster.nodes:
        wait_for(f"{node.name} to vote", lambda node=node: node.is_voter_of(3), timeout_s=60)
    assert member_ids(second) == before
    assert "nothing to confirm" in confirm(old)

    change_board(second)
    reading = SpooledReading(sensor="door", metric="open", time_unix_nano=10**18, number=7.25)
    record = SpoolRecord(writer=1, number=1, readings=[reading])
    (second.data / SPOOL_FILE).write_bytes(encode_frames([record.SerializeToString()], 0))
    second.start()
    wait_for_problem(second, "has messages that are only on this disk")
    wait_for_problem(second, "it waits for you (cluster.rebuild_after is 0)")
    second.kill()
    second.rebuild_after = "1s"
    second.start()
    wait_for("n3 to be rebuilt", lambda: second.is_voter_of(3), timeout_s=60)
    assert member_ids(second)["n3"] != before["n3"]
    wait_for("the spool to be stored", lambda: not (second.data / SPOOL_FILE).exists(), timeout_s=60)
    latest = succeeds(second, "latest")
    assert "21.5" in latest
    assert "7.25" in latest


@pytest.mark.parametrize("size", [2])
def test_moved_cards_that_cannot_find_each_other_are_told_an_address(cluster: SecuredCluster) -> None:
    first, second = cluster.nodes
    succeeds(first, "write", "kitchen", "temperature", "21.5")
    for node in cluster.nodes:
        change_board(node)
    for node in cluster.nodes:
        node.start()
    for node in cluster.nodes:
        assert "members update" in confirm(node)
    told = succeeds(first, "members", "update", "n2", "--peer-address", second.peer_address, "-o", "json")
    assert '"pending":true' in told.replace(" ", "")
    for node in cluster.nodes:
        wait_for(f"{node.name} to vote", lambda node=node: node.is_voter_of(2), timeout_s=60)
    assert "21.5" in succeeds(second, "latest")


@pytest.mark.parametrize("size", [2])
def test_a_clone_stays_out_for_good_once_its_original_has_run(
    cluster: SecuredCluster, tmp_path: Path
) -> None:
    _, original = cluster.nodes
    original.kill()
    clone = SecuredNode(name=original.name, data=tmp_path / "clone" / original.name)
    cluster.nodes.append(clone)
    shutil.copytree(original.data, clone.data, ignore=shutil.ignore_patterns("*.sock"))
    change_board(clone)
    original.start()
    clone.start()
    wait_for_problem(clone, "its original has run meanwhile")
    original.kill()
    clone.kill()
    clone.start()
    refused = raftberry("recover", "--moved-card", "--data", str(clone.data))
    assert "this card cannot vote again" in refused.stderr
    assert refused.returncode == 5
