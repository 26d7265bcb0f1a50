"""When a client uses the members that it has learned, and when it forgets them."""

from __future__ import annotations

import threading

import pytest

import raftberry_client as base
from appliance import errors
from raftberry.v1.cluster_pb2 import ListEndpointsResponse
from raftberry_grpc import Client, connection, discovery, failures, rounds
from raftberry_grpc.credentials import ClientCredentials
from raftberry_grpc.members import Members
from tests.cli.served_node import served_cluster
from tests.process.support.nodes import wait_for

LONG_S = 120


@pytest.fixture
def nodes(monkeypatch):
    """Two nodes that name each other. Their ports pass for encrypted ones."""
    monkeypatch.setattr(base.hooks, "_close_on_signals", lambda: None)
    monkeypatch.setattr(rounds, "SILENT_S", LONG_S)
    monkeypatch.setattr(discovery, "POLL_S", 3_600)
    monkeypatch.setattr(ClientCredentials, "is_encrypted", lambda *_: True)
    monkeypatch.setattr(ClientCredentials, "_channel_arguments", lambda _self, _to, options: (None, options))
    with served_cluster(2) as served:
        for node in served:
            node.answers["ListEndpoints"] = ListEndpointsResponse(endpoints=[one.address for one in served])
        yield served


def write(client):
    client.write("pump", {"bar": 1})
    return client.flush(LONG_S)


def test_a_learned_node_serves_only_after_the_given_one_has_failed(nodes):
    with Client(nodes[0].address, timeout_s=LONG_S) as client:
        watch = client.watch()
        assert write(client)
        assert next(watch)
        wait_for("the list", lambda: client._members.endpoints)
        nodes[0].answers["Write"] = errors.PermissionDenied("no right")
        assert not write(client)
        assert nodes[1].calls == []
        nodes[0].answers["Write"] = errors.NoLeader("cut off")
        assert write(client)
        assert next(watch)
        nodes[0].stop()
        assert write(client)
        assert next(watch)
        assert client.latest()
        with pytest.raises(errors.NoLeader):
            client.latest(local=True)


def test_a_short_program_keeps_the_members_for_its_next_run(nodes, tmp_path):
    with Client(nodes[0].address, spool=tmp_path / "s", timeout_s=LONG_S) as client:
        client.latest()
    nodes[0].stop()
    with (
        Client(nodes[0].address, spool=tmp_path / "s", discover=False) as client,
        pytest.raises(errors.NoLeader),
    ):
        client.latest()
    with Client(nodes[0].address, spool=tmp_path / "s") as client:
        assert write(client)


def test_the_first_list_delays_no_confirmation_and_a_close_waits_for_it(nodes, tmp_path, monkeypatch):
    fetch, is_confirmed = discovery._fetch, threading.Event()
    monkeypatch.setattr(discovery, "SLOW_CONNECT_TIMEOUT_S", LONG_S)
    monkeypatch.setattr(discovery, "_fetch", lambda *given: is_confirmed.wait() and fetch(*given))
    with Client(nodes[0].address, spool=tmp_path / "s") as client:
        assert write(client)
        is_confirmed.set()
        client.close(LONG_S)
    assert nodes[1].address in (tmp_path / "s.members").read_text()


def test_reads_do_not_wait_again_for_a_silent_member_until_it_has_answered(nodes, monkeypatch):
    is_back, has_timed_out = threading.Event(), threading.Event()
    connect = connection.Connection._connect

    def connect_behind_a_tunnel(self, endpoint, address):
        if address == nodes[1].address:
            if not has_timed_out.is_set():
                has_timed_out.wait(2 * rounds.HEAD_START_S)
                has_timed_out.set()
                raise failures.Unreachable("no answer")
            is_back.wait(LONG_S)
        return connect(self, endpoint, address)

    monkeypatch.setattr(rounds, "HEAD_START_S", 0.01)
    monkeypatch.setattr(connection.Connection, "_connect", connect_behind_a_tunnel)
    with Client(nodes[0].address, timeout_s=LONG_S) as client:
        client._members.replace([nodes[1].address])
        nodes[0].stop()
        for _ in range(2):
            with pytest.raises(errors.NoLeader):
                client.latest()
        is_back.set()
        assert write(client)
        assert client.latest()


@pytest.mark.parametrize(("interval_ms", "poll_s"), [(0, 3_600), (7_200_000, 7_200)])
def test_a_node_may_lengthen_the_interval_of_polls(nodes, monkeypatch, interval_ms, poll_s):
    nodes[0].answers["ListEndpoints"].poll_interval_ms = interval_ms
    transports, ask = [], discovery.DiscoveringTransport._ask
    monkeypatch.setattr(
        discovery.DiscoveringTransport,
        "_ask",
        lambda own, *given: ask(own, *given) or transports.append(own),
    )
    with Client(nodes[0].address, timeout_s=LONG_S) as client:
        client.latest()
        assert transports[0]._poll_s == poll_s


@pytest.mark.parametrize("silent", ["given", "learned"])
def test_a_silent_address_holds_up_no_other(monkeypatch, silent):
    monkeypatch.setattr(rounds, "HEAD_START_S", 0.01)
    monkeypatch.setattr(rounds, "SILENT_S", 0.02)
    is_over, refusals = threading.Event(), [1, 2]

    def connect(_endpoint, address):
        if address == f"unix:{silent}":
            is_over.wait()
        elif address == "unix:given" and refusals:
            raise failures.NodeAbsent(str(refusals.pop()))

    order = rounds.Rounds(["unix:given"], connect, LONG_S)
    order.learn(["unix:learned"])
    offers = order.offers(lambda _: False, is_patient=lambda: True, is_denied=lambda: False)
    assert next(offer for offer in offers if not offer.failure).address != f"unix:{silent}"
    is_over.set()


@pytest.mark.parametrize(("given", "authority"), [(["c:1"], "ca"), (["a:1", "b:1"], "other")])
def test_a_list_replaces_the_last_and_goes_with_the_given_nodes_or_the_ca(tmp_path, given, authority):
    path = tmp_path / "members"
    members = Members(["a:1", "b:1"], "ca", path)
    members.replace(["x:1"])
    members.replace(["y:1", "unix:7440", "dns:///z"])
    assert (
        path.read_text() == '{"version": 1, "given": ["a:1", "b:1"], "authority": "ca", "endpoints": ["y:1"]}'
    )
    inode = path.stat().st_ino
    again = Members(["b:1", "a:1"], "ca", path)
    assert again.endpoints == ("y:1",)
    again.replace(["y:1"])
    assert path.stat().st_ino == inode
    assert Members(given, authority, path).endpoints == ()
    assert not path.exists()


@pytest.mark.parametrize("data", [b"", b"\xff\0", b"[]", b"7", b'{"version": 1}'])
def test_a_damaged_list_counts_as_none(tmp_path, data):
    (tmp_path / "members").write_bytes(data)
    assert Members(["a:1"], "ca", tmp_path / "members").endpoints == ()


def test_a_list_that_the_disk_refuses_is_used_and_written_later(tmp_path, caplog):
    members = Members(["a:1"], "ca", tmp_path / "later/members")
    members.replace(["b:1"])
    assert members.endpoints == ("b:1",)
    assert "cannot be kept" in caplog.text
    (tmp_path / "later").mkdir()
    members.replace(["b:1"])
    assert (tmp_path / "later/members").exists()
