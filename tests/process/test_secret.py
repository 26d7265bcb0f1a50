"""Real nodes with one secret and one list: they found one secured cluster, and blank ones replace the dead."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from appliance.storage.directory import mark_diverged
from appliance.storage.identity import IDENTITY_FILE, decode_identity, encode_identity
from raftberry.v1 import cluster_pb2
from tests.process.support.network import SUBNET, in_network, make_pi
from tests.process.support.nodes import Cluster, Command, Node, raftberry, wait_for

SECRET_FILE = "RAFTBERRY_CLUSTER__SECRET_FILE"
PATIENT = ("--timeout", "120s")


def make_secret(file: Path) -> str:
    raftberry("secret", "create", str(file))
    return str(file)


def make_token(folder: Path) -> Path:
    file = folder / "pump.token"
    file.write_text(raftberry("secret", "token", str(folder / "secret")).stdout)
    return file


def give_rights(node: Node, token: Path) -> bool:
    return node.row("token", "create", "pump", "--write", "pump/*", "--from-file", str(token))["changed"]


def write_as_sensor(node: Node, token: Path, address: str = "") -> None:
    # A node checks a token by the entries that it has applied.
    node.command("token", "list")
    node.command(
        "write",
        "pump",
        "bar",
        "2.5",
        "--token",
        token.read_text().strip(),
        "-e",
        address or node.client_address,
    )


def wipe(node: Node) -> None:
    node.kill()
    shutil.rmtree(node.data)


@pytest.fixture
def cluster(make_cluster, tmp_path: Path) -> Cluster:
    made = make_cluster(size=3, secured=True, settings={SECRET_FILE: make_secret(tmp_path / "secret")})
    for node in made:
        node.initial_members = ",".join(f"{one.name}={one.peer_address}" for one in made)
        node.rebuild_after = "500ms"
    return made


def test_devices_found_a_cluster_and_a_blank_one_replaces_the_dead(cluster: Cluster, tmp_path: Path) -> None:
    first, second, third = cluster
    token = make_token(tmp_path)
    third.start()
    third.wait_problem(f"n1 at {first.peer_address} does not answer; n2 at")
    # A sensor must try again, and not take its token for a revoked one.
    sensor = ("--token", token.read_text().strip(), "-e", third.client_address, "--timeout", "300ms")
    third.command("write", "pump", "bar", "1", *sensor, status=3)
    cluster.start()
    assert give_rights(first, token)
    assert not give_rights(second, token)
    write_as_sensor(third, token)
    before = third.wait_status()
    wipe(third)
    third.start()
    after = third.wait_voters(3)
    assert (after.cluster_id, after.secured) == (before.cluster_id, True)
    assert after.member_id != before.member_id
    assert third.row("latest")["value"] == 2.5


@pytest.mark.long
@in_network
def test_pis_that_have_run_alone_found_a_cluster_once_the_files_come(tmp_path: Path) -> None:
    ports = dict.fromkeys(("client_address", "peer_address", "web_address"), "auto")
    pis = [make_pi(tmp_path, number, **ports) for number in (1, 2, 3)]
    secret = make_secret(tmp_path / "secret")
    for number, pi in enumerate(pis):
        pi.serve()
        pi.command("write", f"wired/28-00000000000{number}", "temperature", "20")
        pi.kill()
        pi.settings[SECRET_FILE] = secret
        pi.initial_members = ",".join(f"pi-{n}={SUBNET}.{n}:7451" for n in (1, 2, 3))
        pi.start()
    for pi in pis:
        pi.wait_voters(3)
        wait_for("all wired readings", lambda pi=pi: len(pi.rows("series", "list")) == 3)
        assert "before its join" not in pi.problems()
    token = make_token(tmp_path)
    give_rights(pis[0], token)
    write_as_sensor(pis[1], token, f"{SUBNET}.2:7440")


@pytest.mark.long
def test_a_wrong_secret_and_another_list_are_named_and_can_be_mended(
    cluster: Cluster, tmp_path: Path
) -> None:
    first, second, third = cluster
    second.settings[SECRET_FILE] = make_secret(tmp_path / "other")
    first.start()
    second.start()
    first.wait_problem(f"n2 at {second.peer_address} has another secret")
    second.wait_problem(f"n1 at {first.peer_address} has another secret")
    third.initial_members = third.initial_members.replace("n2=", "n4=")
    third.start()
    first.wait_problem("n3 bootstraps with other initial members: only here: n2; only there: n4")
    for node in (second, third):
        node.kill()
        node.settings, node.initial_members = dict(first.settings), first.initial_members
    cluster.start()
    fingerprint = first.wait_status().authority_fingerprint
    for file, problem in (("other", "is not the secret of this node's cluster"), ("gone", "cannot be read")):
        first.kill()
        first.settings[SECRET_FILE] = str(tmp_path / file)
        first.serve()
        assert first.wait_problem(problem).authority_fingerprint == fingerprint


@pytest.mark.long
def test_two_blank_devices_wait_for_the_third_and_after_its_recovery_for_a_join(cluster: Cluster) -> None:
    first, *others = cluster
    cluster.start()
    first.command("write", "hall", "temperature", "21.5")
    for node in cluster:
        node.kill()
    # A member that only stands by must hold them back too.
    mark_diverged(first.data, "test")
    first.start()
    for node in others:
        wipe(node)
        node.start()
    for node in others:
        assert node.wait_problem("no majority without it").cluster_id == ""
    first.kill()
    raftberry("recover", "--force-new-cluster", "--yes", "--data", str(first.data))
    first.serve()
    for node in others:
        node.wait_problem(f"has no member {node.name}; to add it, type `sudo raftberry join n1`")
        node.command("join", "n1")
        assert node.row("latest")["value"] == 21.5


@pytest.mark.long
def test_a_twin_displaces_nobody_and_a_removed_device_stays_out(cluster: Cluster, tmp_path: Path) -> None:
    cluster.start()
    node = cluster.leader()
    other = cluster.others(node)[0]
    member_id = node.wait_status().member_id
    with Node(
        node.name, tmp_path / "twin/data", node.initial_members, secured=True, settings=node.settings
    ) as twin:
        twin.start()
        twin.wait_problem(f"another device is running as {node.name}")
        node.kill()
        twin.wait_problem("the leader does not reach this device")
        node.start()
        assert node.wait_voters(3).member_id == member_id
    other.command("members", "remove", node.name)
    node.wait_role(cluster_pb2.ROLE_REMOVED)
    assert "raftberry invite" in node.problems()
    assert "--discard-data" in node.command("join", other.name, *PATIENT, status=5).stderr
    other.wait_problem(f"but no member: {node.name}.")
    wipe(node)
    node.start()
    node.wait_problem(f"has no member {node.name}")


@pytest.mark.long
def test_a_token_outlives_a_restore_and_the_other_devices_wait(cluster: Cluster, tmp_path: Path) -> None:
    first, second, _ = cluster
    token, backup = make_token(tmp_path), str(tmp_path / "backup")
    cluster.start()
    give_rights(first, token)
    first.command("backup", backup)
    for node in cluster:
        wipe(node)
    settings = first.settings | {"RAFTBERRY_CLUSTER__INITIAL_MEMBERS": first.initial_members}
    with Command("restore", backup, "--name", "n1", "--data", str(first.data), settings=settings) as restore:
        said = restore.wait().stderr
    assert "the CA stays" in said
    assert "A theft needs a new secret" in said
    first.serve()
    write_as_sensor(first, token)
    assert "secret:" not in first.problems()
    second.start()
    second.wait_problem("has no member n2")
    second.join(first, first.invite())


@pytest.mark.long
def test_a_member_that_stands_by_keeps_its_place(cluster: Cluster, tmp_path: Path) -> None:
    first, _, node = cluster
    token = make_token(tmp_path)
    cluster.start()
    give_rights(first, token)
    node.kill()
    mark_diverged(node.data, "test")
    node.start()
    node.wait_role(cluster_pb2.ROLE_QUARANTINED)
    endpoints = ("-e", node.client_address, "-e", first.client_address)
    node.command("write", "pump", "bar", "1", "--token", token.read_text().strip(), *endpoints)
    with Node(node.name, tmp_path / "twin/data", secured=True, settings=node.settings) as twin:
        twin.initial_members = node.initial_members.replace(node.peer_address, twin.peer_address)
        twin.start()
        twin.wait_problem(f"another device is running as {node.name}")
        assert "another device is running" in twin.command("join", "n1", *PATIENT, status=5).stderr
    assert "`sudo raftberry join HOST --discard-data`" in node.problems()
    node.command("join", "n1", "--discard-data")
    assert node.row("latest")["value"] == 1


@pytest.mark.long
@pytest.mark.parametrize("machine", ["", "another"])
def test_a_clone_of_a_used_image_is_told_how_to_join(make_cluster, machine: str) -> None:
    first, second = cluster = make_cluster(size=2, secured=True)
    first.serve()
    first.command("write", "hall", "temperature", "21.5")
    first.kill()
    first.keyring.open_to_network("127.0.0.1")
    shutil.copytree(first.data, second.data, ignore=shutil.ignore_patterns("*.sock"))
    file = second.data / IDENTITY_FILE
    identity = decode_identity(file.read_bytes())
    file.write_bytes(
        encode_identity(
            replace(identity, name="n2", founders=("n2",), machine=machine or identity.machine, board="")
        )
    )
    cluster.start()
    invite = first.invite()
    assert "--discard-data" in second.join(first, invite, status=5).stderr
    second.join(first, invite, "--discard-data")
    cluster.wait_voters()
