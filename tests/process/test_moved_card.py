"""The card of a real node in another board: alone it goes on, and one of several still gives its readings."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import grpc
import pytest

from appliance.client.failures import from_call
from appliance.errors import Quarantined
from appliance.storage.directory import IDENTITY_FILE
from appliance.storage.identity import decode_identity, encode_identity
from raftberry.v1 import cluster_pb2, maintenance_pb2, maintenance_pb2_grpc, reading_pb2
from tests.process.support.nodes import CHANNEL_OPTIONS, wait_for
from tests.process.support.secured import SecuredCluster, SecuredNode, raftberry


@pytest.fixture
def cluster(tmp_path: Path, size: int) -> Iterator[SecuredCluster]:
    with SecuredCluster(tmp_path, size=size) as made:
        made.form()
        yield made


def succeeds(node: SecuredNode, *arguments: str) -> str:
    done = node.command(*arguments, "--timeout", "60s")
    assert done.returncode == 0, f"{done.stderr}\n{node.log[-3000:]}"
    return done.stdout


def move_card(node: SecuredNode) -> cluster_pb2.GetStatusResponse:
    """Cut the power after a write, and start the card in another board. Return the status before."""
    succeeds(node, "write", "kitchen", "temperature", "21.5")
    before = wait_for("the status", node.status)
    node.kill()
    file = node.data / IDENTITY_FILE
    file.write_bytes(encode_identity(replace(decode_identity(file.read_bytes()), machine="another")))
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
    move_card(node)
    other.kill()
    assert wait_for("the status", node.status).role == cluster_pb2.ROLE_QUARANTINED
    file = tmp_path / "saved.backup"
    # The client port of a node that stands by knows no tokens.
    request = maintenance_pb2.BackupRequest(consistency=reading_pb2.CONSISTENCY_LOCAL)
    with (
        grpc.insecure_channel(node.client_address, CHANNEL_OPTIONS) as channel,
        pytest.raises(grpc.RpcError) as refused,
    ):
        next(
            maintenance_pb2_grpc.MaintenanceServiceStub(channel).Backup(
                request, timeout=60, wait_for_ready=True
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
