"""Real nodes from a secret on their second day: an owner who types what `status` advises ends with one cluster."""

from __future__ import annotations

import re
import shlex
import shutil
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from appliance.config.load import load
from appliance.daemon.founding import by_secret
from appliance.errors import ConditionFailed
from appliance.limits import VOTERS_MAX
from appliance.model import ClusterId, Member, MemberId
from appliance.peers.founding import FounderResponse
from raftberry.v1 import cluster_pb2
from tests.process import test_secret
from tests.process.support.nodes import Cluster, Command, Node, raftberry, wait_for
from tests.process.test_secret import PATIENT, SECRET_FILE, make_secret, make_token, wipe

cluster = test_secret.cluster


def follow(node: Node, beginning: str, *options: str, on: Node | None = None, **placeholders: str) -> str:
    """Type the command that a problem of the node advises, and return its notes."""
    node.wait_problem(f"`sudo raftberry {beginning}")
    line = re.findall(f"`sudo raftberry ({beginning}[^`]*)`", node.problems())[0]
    return (
        (on or node).command(*(placeholders.get(word, word) for word in shlex.split(line)), *options).stderr
    )


def restore(node: Node, backup: Path) -> str:
    settings = node.settings | {"RAFTBERRY_CLUSTER__INITIAL_MEMBERS": node.initial_members}
    words = ("restore", str(backup), "--replace", "--name", node.name, "--data", str(node.data))
    with Command(*words, settings=settings) as command:
        return command.wait().stderr


def use_alone(node: Node) -> None:
    """Store a reading on a node that lacks the two files, and start it with them."""
    with Node(node.name, node.data, secured=True) as alone:
        alone.serve()
        alone.command("write", "early", "bar", "1")
    node.serve()


def sensors(node: Node) -> set[str]:
    return {row["sensor"] for row in node.rows("latest")}


def refusal(node: Node, *words: str) -> str:
    return node.command("join", *words, *PATIENT, status=5).stderr


def test_a_used_replacement_returns_with_its_reading(cluster: Cluster, tmp_path: Path) -> None:
    first, _, third = cluster
    cluster.start()
    first.command("write", "hall", "bar", "1")
    wipe(third)
    use_alone(third)
    assert "data of its own" in refusal(third, "n1")
    follow(third, "join", HOST=first.client_address)
    member_id = third.wait_voters(3).member_id
    assert "nothing was changed" in third.command("join", first.peer_address, "--discard-data").stderr
    follow(third, "backup", FILE=str(tmp_path / "early"))
    third.command("import", str(tmp_path / "early"), "--yes")
    (folder,) = third.data.glob("discarded.*")
    shutil.rmtree(folder)
    assert (sensors(first), third.wait_status().member_id) == ({"hall", "early"}, member_id)
    assert not re.search("secret|before its join", third.problems())


@pytest.mark.long
def test_a_used_device_becomes_the_first_member(cluster: Cluster, tmp_path: Path) -> None:
    first, *others = cluster
    use_alone(first)
    follow(first, "backup", FILE=str(tmp_path / "backup"))
    first.kill()
    restore(first, tmp_path / "backup")
    first.serve()
    for node in others:
        node.start()
        follow(first, "join", on=node)
        assert sensors(node) == {"early"}
    assert not re.search("secret|initial_members", first.problems())


@pytest.mark.long
def test_a_join_by_the_secret_deletes_no_settings(cluster: Cluster) -> None:
    first, second, _ = cluster
    with Node(second.name, second.data, secured=True) as alone:
        alone.serve()
        alone.command("alarm", "set", "thaw", "freezer/t", "--above", "0")
    listed, first.initial_members = first.initial_members, f"n1={first.peer_address}"
    first.serve()
    first.command("write", "hall", "bar", "1")
    first.kill()
    first.initial_members = listed
    first.serve()
    second.serve()
    said = second.command("join", "n1", *PATIENT).stderr
    (folder,) = second.data.glob("discarded.*")
    assert "own alarms end with the join" in said
    assert str(folder) in second.problems()


def test_only_a_listed_device_with_the_secret_gets_in(cluster: Cluster, tmp_path: Path) -> None:
    first, second, third = cluster
    listed = first.initial_members
    first.initial_members = f"n1={first.peer_address}"
    first.serve()
    first.command("write", "hall", "bar", "1")
    token = make_token(tmp_path)
    token.chmod(0o600)
    third.settings[SECRET_FILE] = make_secret(tmp_path / "other")
    third.start()
    for host in ("n1", first.client_address):
        assert "has another secret" in refusal(third, host)
    token.replace(tmp_path / "other")
    assert "holds no cluster's secret" in refusal(third, "n1")
    third.kill()
    with Node("n1", tmp_path / "twin/data", secured=True, settings=first.settings) as twin:
        twin.initial_members = f"n1={twin.peer_address}"
        twin.serve()
        assert "another device is running as n1" in refusal(twin, first.client_address)
    second.start()
    assert "lacks n2" in refusal(second, "n1")
    assert len(first.wait_status().peers) == 1
    first.kill()
    first.initial_members = listed
    first.serve()
    follow(second, "join")
    assert sensors(second) == {"hall"}
    first.wait_problem("but no member: n3.")
    assert "n2 can join again while a member lists it" in first.command("members", "remove", "n2").stderr


def test_a_restore_over_a_member_supersedes_its_cluster(cluster: Cluster, tmp_path: Path) -> None:
    first, second, third = cluster
    cluster.start()
    first.command("backup", str(tmp_path / "backup"))
    second.command("write", "late", "bar", "1")
    second.terminate()
    cluster.kill_all()
    assert "supersedes the cluster of n1" in restore(first, tmp_path / "backup")
    first.serve()
    second.start()
    second.wait_role(cluster_pb2.ROLE_REMOVED)
    first.wait_problem("n2 is back, and may hold readings")
    follow(second, "backup", FILE=str(tmp_path / "late"))
    first.command("import", str(tmp_path / "late"), "--yes")
    follow(second, "join", HOST="n1")
    served_count = third.log.count("serving name=")
    assert "see that the node runs" not in raftberry("join", "n1", "-e", third.socket, status=3).stderr
    raftberry("join", "n1", "--discard-data", "-e", third.socket)
    third.start()
    member_id = third.wait_voters(3).member_id
    assert (sensors(third), third.log.count("serving name=")) == ({"late"}, served_count + 1)
    assert not re.search("is back|initial_members", first.problems())
    third.kill()
    raftberry("join", "n1", "--discard-data", "-e", third.socket)
    third.start()
    assert third.wait_voters(3).member_id == member_id


async def test_a_member_that_does_not_say_that_it_serves_adds_no_name(tmp_path: Path, monkeypatch) -> None:
    members = tuple(Member(MemberId(one), f"n{one}", one, f"127.0.0.1:{one}", True) for one in (1, 2))
    answer = FounderResponse("n1", MemberId(1), (), cluster_id=ClusterId(7), members=members)
    monkeypatch.setattr(by_secret, "ask_founder", AsyncMock(return_value=answer))
    settings = {
        SECRET_FILE: make_secret(tmp_path / "secret"),
        "RAFTBERRY_CLUSTER__INITIAL_MEMBERS": "n1=127.0.0.1:1,n2=127.0.0.1:2,n3=127.0.0.1:3",
    }

    async def ask_as(name: str) -> FounderResponse:
        flags = {"node.name": name, "storage.data": str(tmp_path)}
        config = load(path=Path("/dev/null"), environment=settings, flags=flags)
        return await by_secret.cluster_at(config, "127.0.0.1", 1)

    assert await ask_as("n2") == answer
    with pytest.raises(ConditionFailed, match="does not serve now: nothing was changed"):
        await ask_as("n3")


@pytest.mark.long
def test_a_stopped_member_stays_out_after_a_refusal(cluster: Cluster, tmp_path: Path) -> None:
    first, second, _ = cluster
    cluster.start()
    first.command("backup", str(tmp_path / "backup"))
    cluster.kill_all()
    wipe(first)
    first.initial_members = f"n1={first.peer_address}"
    restore(first, tmp_path / "backup")
    first.serve()
    raftberry("join", "n1", "--discard-data", "-e", second.socket)
    for _ in range(2):
        second.kill()
        second.start()
        assert "serves nothing until" in refusal(second)
        assert "lacks n2" in refusal(second, "n1", "--discard-data")
        assert second.wait_status().role == cluster_pb2.ROLE_JOINING
    second.join(first, first.invite(), "--discard-data")
    first.wait_problem("a member, but not in cluster.initial_members: n2.")
    assert "`sudo raftberry members remove NAME`" in first.problems()
    first.kill()
    first.initial_members += f",n2={second.peer_address}"
    first.serve()
    assert "initial_members" not in first.problems()


@pytest.mark.long
def test_a_trial_over_a_copy_stops_nobody_and_both_clusters_report_it(
    cluster: Cluster, tmp_path: Path
) -> None:
    first, second, _ = cluster
    cluster.start()
    first.command("backup", str(tmp_path / "backup"))
    first.kill()
    first.data = shutil.copytree(first.data, tmp_path / "copy", ignore=shutil.ignore_patterns("*.sock"))
    assert "supersedes" not in restore(first, tmp_path / "backup")
    # Without a list it calls nobody, and must learn of the others from their calls.
    first.initial_members = f"n1={first.peer_address}"
    first.serve()
    for node in cluster:
        node.wait_problem("runs in another cluster with this one's CA")
        node.command("write", node.name, "bar", "1")
    (advised,) = re.findall(r"first stop all nodes.*?`sudo raftberry (backup[^`]*)`", second.problems())
    first.kill()
    refused = raftberry("backup", "--local", str(tmp_path / "other"), "-e", first.socket, status=3)
    assert f"backup --data {first.data} FILE" in refused.stderr
    placeholders = {"DIRECTORY": str(first.data), "FILE": str(tmp_path / "other")}
    raftberry(*(placeholders.get(word, word) for word in advised.split()))
    second.command("import", str(tmp_path / "other"), "--yes")
    raftberry("join", second.client_address, "--discard-data", "-e", first.socket)
    first.start()
    first.wait_voters(3)
    assert sensors(first) == {"n1", "n2", "n3"}
    wait_for("the problem to end", lambda: "another cluster" not in second.problems())


@pytest.mark.long
def test_a_long_list_founds_a_cluster_with_a_replica(start_cluster) -> None:
    many = start_cluster(size=VOTERS_MAX + 1)
    many["n1"].wait_voters(VOTERS_MAX)
    many["n1"].command("write", "hall", "bar", "1")
    many["n9"].wait_role(cluster_pb2.ROLE_LEARNER)
    assert sensors(many["n9"]) == {"hall"}
