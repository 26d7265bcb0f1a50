"""recover as root: the files that it writes belong to the service's user."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from appliance.cli.cluster.own_service import OwnService
from appliance.cli.main import run
from appliance.daemon.joining import write_intent
from appliance.host.machine_id import machine_id
from appliance.model import ClusterId, Member, MemberId
from appliance.node.recovery.jump import JUMP_MIN
from appliance.storage.directory import DataDirectory, discard
from raftberry.v1 import cluster_pb2
from tests.daemon.test_lifecycle import MISTYPED

CLUSTER, MEMBER = ClusterId(7), MemberId(5)


def test_files_recovered_by_root_belong_to_the_owner_of_the_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    place = tmp_path / "data"
    with DataDirectory.open(
        place, name="n1", machine_id=machine_id(), founders=(), draw_member_id=lambda: MEMBER
    ) as directory:
        directory.set_cluster(CLUSTER, (Member(MEMBER, "n1", 1, "127.0.0.1:7441", is_voter=True),), 1)
    owner = (place.stat().st_uid, place.stat().st_gid)
    given: dict[str, tuple[int, int]] = {}
    monkeypatch.setattr(os, "geteuid", lambda: owner[0] + 1)
    monkeypatch.setattr(
        os, "chown", lambda path, user, group, **_: given.update({Path(path).name: (user, group)})
    )
    assert run(["recover", "--force-new-cluster", "--yes", "--name", "n1", "--data", str(place)]) == 0
    assert given["identity"] == owner
    assert set(given) >= {path.name for path in place.rglob("*")}


def test_the_log_of_a_recovered_cluster_jumps_ahead(tmp_path):
    with DataDirectory.open(
        tmp_path, name="n1", machine_id=machine_id(), founders=(), draw_member_id=lambda: MEMBER
    ) as directory:
        directory.set_cluster(CLUSTER, (Member(MEMBER, "n1", 1, "127.0.0.1:7441", is_voter=True),), 1)
    for count in (1, 2):
        assert run(["recover", "--force-new-cluster", "--yes", "--name", "n1", "--data", str(tmp_path)]) == 0
        with DataDirectory.open_as_found(tmp_path) as directory:
            assert directory.store.checkpoint().index // JUMP_MIN == count


@pytest.mark.parametrize("further", [(), ("--yes",)])
def test_a_directory_without_a_node_is_refused_and_unchanged(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], further: tuple[str, ...]
) -> None:
    missing, empty, discarded = (tmp_path / name for name in ("missing", "empty", "discarded"))
    empty.mkdir()
    DataDirectory.open(
        discarded, name="n1", machine_id=machine_id(), founders=(), draw_member_id=lambda: MEMBER
    ).close()
    discard(discarded)
    before = sorted(tmp_path.rglob("*"))
    for place, words in ((missing, "does not exist"), (empty, "holds no node"), (discarded, "holds no node")):
        assert run(["recover", "--force-new-cluster", "--name", "n1", "--data", str(place), *further]) == 1
        told = capsys.readouterr()
        assert f"{place} {words}: nothing was changed; name the node's data directory with --data" in told.err
        assert not told.out
    assert sorted(tmp_path.rglob("*")) == before


def test_a_copy_that_is_catching_up_with_its_leader_is_not_recovered(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    status = cluster_pb2.GetStatusResponse(role=cluster_pb2.ROLE_LEARNER, leader="pi-1", has_quorum=False)
    monkeypatch.setattr(OwnService, "status", lambda _: status)
    assert run(["recover", "--force-new-cluster", "--yes", "--name", "nas", "--data", str(tmp_path)]) != 0
    assert "this node follows pi-1" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("answer", "advice"),
    [("", "`sudo raftberry join --cancel` ends"), ("00", "that cluster has admitted it")],
)
def test_a_joining_node_is_refused_with_the_advice_that_works(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], answer: str, advice: str
) -> None:
    write_intent(tmp_path, replace(MISTYPED, answer=answer))
    assert run(["recover", "--force-new-cluster", "--yes", "--data", str(tmp_path)]) != 0
    assert advice in capsys.readouterr().err
