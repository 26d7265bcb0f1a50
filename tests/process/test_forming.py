"""A secured cluster formed with invite and join as typed: joins that are refused, interrupted and repeated."""

from __future__ import annotations

import shutil

import pytest
from msgspec.structs import replace

from appliance.daemon.joining import JOIN_FILE
from appliance.model import Member, MemberId
from appliance.node.access.tokens import SECRET_BYTES, format_invite, parse_invite
from appliance.security.keyring import OPEN_FILE, SECURITY_DIRECTORY
from appliance.storage.identity import IDENTITY_FILE, decode_identity, encode_identity
from raftberry.v1 import cluster_pb2
from tests.process.support.client import values_of
from tests.process.support.nodes import Node, raftberry, wait_for


def assert_already_member(node: Node, host: Node, invite: str) -> None:
    for options in ((), ("--discard-data",)):
        refused = node.join(host, invite, *options, status=5)
        assert f"{node.name} is already a member" in refused.stderr
        assert "--discard-data" not in refused.stderr


def test_a_node_does_not_join_itself_and_returns_from_a_join_that_is_cancelled(start_cluster) -> None:
    (first,) = start_cluster(size=1, secured=True)
    first.command("write", "own", "m", "1")
    invite = first.invite()
    assert_already_member(first, first, invite)
    # An invite of this CA that the node does not know: an old one, or one from a recovered cluster.
    unknown = format_invite(replace(parse_invite(invite), secret=bytes(SECRET_BYTES)))
    assert "--discard-data" not in first.join(first, unknown, status=None).stderr
    assert "is not joining" in first.command("join", "--cancel", status=None).stderr
    stuck = first.join(first, unknown, "--discard-data", "--wait", "1s", status=None)
    assert "join --cancel" in stuck.stderr
    recovered = raftberry("recover", "--force-new-cluster", "--yes", "--data", str(first.data), status=None)
    assert "join --cancel" in recovered.stderr
    first.command("join", "--cancel")
    first.wait_voters(1)
    first.command("write", "own", "m", "2")
    assert values_of(first, "own", "m") == [1.0, 2.0]


def test_three_machines_form_a_cluster_and_a_used_invite_is_refused(start_cluster) -> None:
    first, second, third = start_cluster(size=3, secured=True)
    first.command("write", "kitchen", "temperature", "21.5")
    invite = first.invite()
    joined = second.join(first, invite)
    assert "voting member" in joined.stderr
    assert "two voters are worse than one" in joined.stderr
    # Both votes are needed, so neither node may leave to join its own cluster.
    assert_already_member(second, first, invite)
    replayed = third.join(first, invite, status=5)
    assert "used up" in replayed.stderr
    assert not third.wait_status().secured
    # Every member can invite and admit nodes, because it has been given the CA's key.
    wait_for(
        "n2 to hold the CA's key", lambda: bool(second.keyring.authority and second.keyring.authority.key)
    )
    again = third.join(second, second.invite())
    assert "two voters" not in again.stderr
    for node in (first, second, third):
        status = node.wait_voters(3)
        assert values_of(node, "kitchen", "temperature") == [21.5]
        assert status.secured
        assert status.certificate_expires_unix_nano
    third.kill()
    third.start()
    third.wait_voters(3)


def test_an_invite_does_not_call_tokens_refused_that_may_know_the_kept_ca(start_cluster, tmp_path) -> None:
    (first,), file = start_cluster(size=1, secured=True), str(tmp_path / "saved.backup")
    first.invite()
    first.token("pump", "--write", "pump")
    first.command("backup", file)
    first.terminate()
    # As on a new SD card, to which the owner has copied only the CA.
    (first.data / SECURITY_DIRECTORY / OPEN_FILE).unlink()
    raftberry("restore", file, "--replace", "--keep-ca", "--data", str(first.data), "--name", first.name)
    first.serve()
    assert not first.wait_status().secured
    said = first.command("invite", "--host", "127.0.0.1").stderr
    assert "refused from now on" not in said
    assert "keep working if they were made while the cluster was encrypted: pump." in said


def test_the_first_invite_names_old_tokens_and_one_for_a_new_host_awaits_its_certificate(
    start_cluster,
) -> None:
    (first,) = start_cluster(size=1, secured=True)
    first.token("early-pump", "--write", "pump")
    assert "refused from now on: early-pump." in first.command("invite", "--host", "127.0.0.1").stderr
    for host in ("127.0.0.2", "127.0.0.3", "127.0.0.4"):
        done = first.command("invite", "--host", host)
        assert f"encrypted, as {host}" in done.stderr
        assert "early-pump" not in done.stderr
        assert done.stdout.startswith(f"sudo raftberry join {host}:")


def test_a_node_with_data_of_its_own_joins_only_when_told_to_discard_it(start_cluster) -> None:
    first, second = start_cluster(size=2, secured=True)
    second.command("write", "own", "m", "1")
    invite = first.invite()
    refused = second.join(first, invite, status=5)
    assert "--discard-data" in refused.stderr
    assert values_of(second, "own", "m") == [1.0]
    accepted = second.join(first, invite, "--discard-data")
    assert values_of(second, "own", "m") == []
    # An owner who has saved nothing still gets the readings back.
    (folder,) = second.data.glob("discarded.*")
    assert f"backup --data {folder} FILE" in accepted.stderr
    assert str(folder) in second.command("status").stderr
    saved = str(second.data.parent / "own.backup")
    raftberry("backup", "--data", str(folder), saved)
    second.command("import", saved)
    assert values_of(first, "own", "m") == [1.0]
    shutil.rmtree(folder)
    assert str(folder) not in second.command("status").stderr


@pytest.mark.long
def test_a_node_with_the_data_of_another_machine_joins_with_one_command(start_cluster) -> None:
    first, second = start_cluster(size=2, secured=True)
    assert second.terminate() == 0
    identity_file = second.data / IDENTITY_FILE
    identity = decode_identity(identity_file.read_bytes())
    # A card that has heard of another member does not go on by itself.
    members = (*identity.members, Member(MemberId(9), "n9", 2, "127.0.0.1:9"))
    moved = replace(identity, machine="another", board="", members=members, members_version=99)
    identity_file.write_bytes(encode_identity(moved))
    second.start()
    (alarm,) = second.wait_role(cluster_pb2.ROLE_QUARANTINED).alarms
    assert "belongs to machine 'another'" in alarm
    assert "--discard-data" not in alarm, "the card may be the only copy"
    second.join(first, first.invite(), "--discard-data")
    second.wait_voters(2)


def test_a_join_continues_after_the_process_was_killed(start_cluster) -> None:
    first, second = start_cluster(size=2, secured=True)
    invite = first.invite()
    first.kill()
    began = second.join(first, invite, "--wait", "1s", status=1)
    assert "continues in the background" in began.stderr
    intent = second.data / SECURITY_DIRECTORY / JOIN_FILE
    assert intent.exists()
    second.kill()
    second.start()
    first.start()
    second.wait_voters(2)
    assert not intent.exists()


@pytest.mark.long
def test_a_second_join_corrects_a_mistyped_port(start_cluster) -> None:
    first, second = start_cluster(size=2, secured=True)
    invite = first.invite()
    advertised = ("--advertise", "127.0.0.1")
    second.command("join", "127.0.0.1:9", invite, *advertised, "--wait", "1s", "--timeout", "60s", status=1)
    joining = "joining the cluster of 127.0.0.1:9; `raftberry join` shows how far it is, and --cancel ends it"
    second.wait_status("say what it does", lambda status: status.alarms[:1] == [joining])
    watched = second.command("join", "--wait", "1s", status=1)
    assert "127.0.0.1:9" in watched.stderr
    assert "if that is the wrong place, give the right line now" in watched.stderr
    second.join(first, invite)
    second.wait_voters(2)
    idle = second.command("join", status=5)
    assert "this node is not joining a cluster" in idle.stderr


def test_an_invite_of_another_cluster_is_refused_by_its_fingerprint(start_cluster) -> None:
    first, second, other = start_cluster(size=3, secured=True)
    other.invite()
    refused = second.join(other, first.invite(), status=5)
    assert "fingerprint" in refused.stderr
    second.wait_serving(timeout_s=60)
