"""Transactions and locks of the SDK, in front of a node in memory. The holder's clock moves only with the test."""

from __future__ import annotations

import copy
import gc
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from unittest.mock import Mock

import grpc
import numpy as np
import pytest

import raftberry_client
from appliance.errors import NoLeader
from appliance.node.access.tokens import NO_FINGERPRINT, Secret, format_token
from raftberry.v1.cluster_pb2 import ListEndpointsResponse
from raftberry_grpc import (
    Client,
    ConditionFailed,
    LockTimeout,
    NotServed,
    OutcomeUnknown,
    Overloaded,
    connection,
    discovery,
    forks,
    locks,
)
from raftberry_grpc.members import Members
from tests.cli.served_node import served_cluster
from tests.process.support.nodes import wait_for

HOUR_S = 3_600

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=1_000.0)
    # This is the clock that also counts while the machine is suspended.
    monkeypatch.setattr(raftberry_client, "steady_ns", lambda: round(clock.now_s * 1e9))
    monkeypatch.setattr(locks, "CALL_TIMEOUT_S", 120)
    return clock


@pytest.fixture
def node():
    with served_cluster(1) as (served,):
        yield served


@pytest.fixture
def client(node):
    with Client(node.address, spool=None, timeout_s=120) as made:
        yield made


def test_a_transaction_changes_all_or_nothing_and_a_watch_marks_its_end(client):
    first = client.transact(put={"r/flow": b"10", "r/draft": "x"})
    with client.watch_keys("r/", prefix=True) as watch:
        assert [next(watch).is_last for _ in first] == [False, True]
        with pytest.raises(ConditionFailed):
            client.transact(if_revisions={**first, "r/temp": 7}, put={"r/flow": b"11"})
        second = client.transact(if_revisions=first, put={"r/flow": b"12", "r/temp": b"71"}, delete="r/draft")
        changes = [next(watch) for _ in range(3)]
    assert second == {"r/flow": 3, "r/temp": 4}
    assert changes == [
        ("r/flow", b"12", 3, "put"),
        ("r/temp", b"71", 4, "put"),
        ("r/draft", None, 5, "delete"),
    ]
    assert [change.is_last for change in changes] == [False, False, True]
    entry = copy.deepcopy(client.get("r/flow"))
    assert entry == ("r/flow", b"12", 3, 0)
    assert (entry.create_revision, entry.changed_by, entry.changed) == (1, "local", changes[0].changed)
    assert entry.changed.year > 2000


def test_a_waiter_takes_over_after_a_release_with_a_higher_token(client, node):
    with ThreadPoolExecutor() as pool:
        with client.lock("lock", ttl_s=HOUR_S) as first:
            waiter = pool.submit(client.lock, "lock", ttl_s=HOUR_S)
            wait_for("the waiter's watch", lambda: "Watch" in node.calls)
            assert not waiter.done()
            assert client.get("lock").create_revision == first.revision
        with waiter.result() as second:
            assert (first.is_held, second.is_held) == (False, True)
            assert second.revision > first.revision
    assert client.entries() == []


def test_an_old_holder_changes_nothing_and_leaves_its_successors_lock(client):
    with client.lock("lock", ttl_s=HOUR_S) as old:
        assert client.put("valve", b"open", lock=old, if_revision=0) == client.get("valve").revision
        assert not client.delete("missing", lock=old)
        client.delete("lock")
        new = client.lock("lock", ttl_s=HOUR_S)
        assert old.is_held
        for change in (
            lambda: client.put("valve", b"stale", lock=old),
            lambda: client.delete("valve", lock=old),
            lambda: client.transact(put={"valve": b"stale"}, lock=old),
            lambda: client.transact(put={"valve": b"stale"}, if_create_revisions={"lock": old.revision}),
        ):
            with pytest.raises(ConditionFailed):
                change()
    with new:
        assert client.get("valve").value == b"open"
        assert client.delete("valve", lock=new)


def test_a_holder_gives_up_by_its_own_clock_before_the_key_can_expire(client, clock):
    with client.lock("lock", ttl_s=HOUR_S) as lock:
        clock.now_s += 0.79 * HOUR_S
        assert lock.is_held
        clock.now_s += 0.02 * HOUR_S
        assert not lock.is_held
        with pytest.raises(ConditionFailed, match="no longer held"):
            client.put("valve", b"open", lock=lock)


def test_a_lock_that_is_lost_is_not_released(client, node, clock):
    with client.lock("lock", ttl_s=HOUR_S):
        clock.now_s += 0.81 * HOUR_S
        node.calls.clear()
    assert "Transact" not in node.calls


def test_a_signal_ends_a_release_that_has_begun_before_it(client, node, monkeypatch, caplog):
    lock = client.lock("lock", ttl_s=HOUR_S)
    lock._changing.timeout_s = HOUR_S
    node.answers["Transact"] = NoLeader("no majority")
    node.calls.clear()
    with ThreadPoolExecutor() as pool:
        release = pool.submit(lock.release)
        wait_for("a second attempt", lambda: node.calls.count("Transact") > 1)
        monkeypatch.setattr(raftberry_client.hooks, "_signalled_s", -HOUR_S)
        release.result(120)
    assert "left to expire: no answer came in time" in caplog.text


def test_a_renewal_counts_from_its_sending_and_a_late_one_brings_no_lock_back(client, clock, monkeypatch):
    terms, put, took_s = [], locks.Lock._put, iter([0.0, 3.0, 3.0])

    def slow_put(lock, revision):
        clock.now_s += next(took_s)
        return put(lock, revision)

    monkeypatch.setattr(locks.Lock, "_put", slow_put)
    lock = locks.Lock(client._connect, "lock", 5)
    lock.acquire(on_term=lambda _, until_s: terms.append(until_s))
    wait_for("the last renewal", lambda: "raftberry-lock" not in [one.name for one in threading.enumerate()])
    assert (terms, lock.is_held) == ([1_004.0, 1_004.0], False)


def test_a_renewal_notices_that_the_key_was_deleted(client):
    with client.lock("lock", ttl_s=5) as lock:
        wait_for("a renewal", lambda: client.get("lock").revision > lock.revision)
        client.delete("lock")
        wait_for("the loss", lambda: not lock.is_held)
    assert client.entries() == []


def test_a_fork_waits_for_a_renewal(client, monkeypatch):
    put, is_awaited = locks.Lock._put, []

    def noting_put(lock, revision):
        is_awaited.append(bool(forks._calls.background))
        return put(lock, revision)

    with client.lock("lock", ttl_s=5):
        monkeypatch.setattr(locks.Lock, "_put", noting_put)
        assert wait_for("a renewal", lambda: is_awaited)[0]


def test_an_interrupted_call_leaves_no_lock_that_nobody_can_release(client, monkeypatch):
    begin = locks.Lock._begin
    monkeypatch.setattr(
        locks.Lock, "_begin", lambda *given: begin(*given) or Mock(side_effect=KeyboardInterrupt)()
    )
    with pytest.raises(KeyboardInterrupt):
        client.lock("lock", ttl_s=HOUR_S)
    assert client.entries() == []


@pytest.mark.parametrize("timeout_s", [0, 0.3])
def test_a_waiter_that_has_given_up_names_the_holder_and_takes_no_lock(client, node, timeout_s):
    with client.lock("lock", ttl_s=HOUR_S, timeout_s=timeout_s):
        with pytest.raises(LockTimeout, match=f"pid {os.getpid()} holds it"):
            client.lock("lock", timeout_s=timeout_s)
        assert timeout_s or "Watch" not in node.calls
    with client.lock("lock", timeout_s=0) as third:
        assert third.is_held


@pytest.fixture
def opened(monkeypatch):
    channels = set()
    monkeypatch.setattr(connection, "note_opened", channels.add)
    return channels


def test_free_locks_use_the_channel_that_their_client_has(client, opened):
    client.put("valve", b"open")
    for _ in range(3):
        client.lock("lock", ttl_s=HOUR_S).release()
    with pytest.raises(LockTimeout):
        client.lock("valve", timeout_s=0)
    assert [entry.key for entry in client.entries()] == ["valve"]
    assert len(opened) == 1


def test_a_borrowed_channel_keeps_what_is_known_of_its_slow_link(node):
    with connection.Connection([node.address]) as lender, lender.clone() as borrower:
        channel = lender._channels[node.address] = lender._open_channel(node.address)
        lender._names[node.address] = node.address
        lender._watchdog.note_answer(channel, 3.0)
        borrower.take_channels(lender)
        assert borrower._watchdog._fastest_s[channel] == 3.0


def test_a_held_lock_shares_its_channel_with_no_other_call(client, opened):
    client.put("valve", b"open")
    with client.lock("lock", ttl_s=HOUR_S):
        client.put("valve", b"shut")
    assert len(opened) == 2


def test_a_free_lock_is_taken_at_once_although_the_idle_channel_has_broken(client, node, monkeypatch):
    client.put("valve", b"open")
    node.answers["ListEndpoints"] = grpc.StatusCode.UNAVAILABLE
    monkeypatch.setattr(connection, "note_opened", lambda _: node.answers.clear())
    with client.lock("lock", timeout_s=0) as lock:
        assert lock.is_held


def test_a_lock_that_is_released_after_its_client_leaves_no_channel_open(client):
    before = set(forks._open_channels)
    lock = client.lock("lock", ttl_s=HOUR_S)
    client.close()
    lock.release()
    assert set(forks._open_channels) <= before


def test_a_waiter_says_that_an_ordinary_key_is_no_lock(client, caplog):
    client.put("lock", "21")
    with pytest.raises(LockTimeout, match="an ordinary key has this name"):
        client.lock("lock", timeout_s=0)
    with ThreadPoolExecutor() as pool:
        waiter = pool.submit(client.lock, "lock", ttl_s=HOUR_S)
        wait_for("the warning", lambda: "an ordinary key has this name" in caplog.text)
        client.delete("lock")
        waiter.result().release()


def test_a_waiter_with_a_timeout_takes_over_in_time(client, node):
    with ThreadPoolExecutor() as pool:
        with client.lock("lock", ttl_s=HOUR_S):
            waiter = pool.submit(client.lock, "lock", timeout_s=1e30)
            wait_for("the waiter's watch", lambda: "Watch" in node.calls)
        with waiter.result() as lock:
            assert lock.is_held


def test_a_timeout_also_ends_the_wait_for_the_cluster():
    with Client("unix:/dev/null/s", spool=None) as client, pytest.raises(LockTimeout, match="/dev/null/s"):
        client.lock("lock", timeout_s=0)


def test_a_timeout_ends_the_wait_for_a_cluster_that_only_reads(client, monkeypatch):
    monkeypatch.setattr(locks.Lock, "_put", Mock(side_effect=[Overloaded("the disk is full")]))
    with pytest.raises(LockTimeout, match="the disk is full"):
        client.lock("lock", timeout_s=0)


@pytest.mark.parametrize("timeout_s", [-1, float("nan")])
def test_a_timeout_that_is_no_time_is_refused(client, timeout_s):
    with pytest.raises(ValueError, match="timeout_s"):
        client.lock("lock", timeout_s=timeout_s)


def test_a_dropped_reference_releases_no_lock(client):
    revision = client.lock("lock", ttl_s=5).revision
    gc.collect()
    wait_for("a renewal", lambda: client.get("lock").revision > revision)
    client.close()
    wait_for("the last renewal", lambda: "raftberry-lock" not in [one.name for one in threading.enumerate()])


def test_a_transaction_gives_its_keys_a_time_to_live_or_ends_it(client):
    client.transact(put={"a": b"1", "b": b"2"}, ttl_s=HOUR_S)
    client.transact(put={"b": b"3"})
    assert [entry.ttl_s for entry in client.entries()] == [HOUR_S, 0]


@pytest.mark.parametrize("value", [4, 4.5, True, None, np.float64(4.5), np.int64(4)])
def test_a_value_that_is_no_text_is_refused_with_the_way(client, value):
    for change in (lambda: client.put("limit", value), lambda: client.transact(put={"limit": value})):
        with pytest.raises(TypeError, match=r"value of limit .* str\(value\)"):
            change()


def test_a_waiter_whose_answer_was_lost_finds_its_own_key(client, monkeypatch):
    put, revisions = locks.Lock._put, []

    def lossy_put(lock, revision):
        revisions.append(put(lock, revision))
        if len(revisions) == 1:
            raise OutcomeUnknown("lost")
        return revisions[-1]

    monkeypatch.setattr(locks.Lock, "_put", lossy_put)
    monkeypatch.setattr(locks, "PAUSE_S_MAX", 0)
    with client.lock("lock", ttl_s=HOUR_S) as lock:
        assert revisions == [lock.revision] * 2


def list_nodes(nodes, endpoints):
    for number, node in enumerate(nodes, 1):
        node.answers["ListEndpoints"] = ListEndpointsResponse(
            endpoints=endpoints, member_id=number, voter_ids=[1, 2, 3]
        )


@pytest.mark.parametrize("cause", ["out of reach", "discover", "token in plain text"])
def test_a_lock_that_one_node_of_three_would_take_along_is_refused(monkeypatch, cause):
    monkeypatch.setattr(discovery, "SEARCH_PAUSE_S", 0)
    token = format_token(Secret(NO_FINGERPRINT, bytes(32))) if cause == "token in plain text" else ""
    with served_cluster(2) as nodes:
        addresses = [node.address for node in nodes]
        list_nodes(nodes, addresses[:1] if cause == "out of reach" else addresses)
        options = {"token": token, "spool": None, "discover": cause != "discover"}
        with Client(addresses[0], **options) as client, pytest.raises(NotServed, match="name all nodes"):
            client.lock("lock")
        assert (set(nodes[0].calls), nodes[1].calls) == ({"ListEndpoints"}, [])
        with Client(addresses, **options) as client, client.lock("lock") as lock:
            assert lock.is_held


def test_a_lock_is_taken_and_released_at_the_node_to_which_its_wait_has_moved():
    with (
        served_cluster(2) as nodes,
        Client(nodes[1].address, spool=None) as other,
        ThreadPoolExecutor() as pool,
    ):
        nodes[0].answers["Watch"] = NoLeader("cut off")
        with Client([node.address for node in nodes], spool=None) as client:
            with other.lock("lock", ttl_s=HOUR_S):
                waiter = pool.submit(client.lock, "lock", ttl_s=HOUR_S)
                wait_for("the waiter's watch", lambda: "Watch" in nodes[1].calls)
                nodes[0].calls.clear()
            waiter.result().release()
        assert nodes[0].calls == []


def test_a_lock_proves_its_second_node_by_a_channel_that_is_open():
    with served_cluster(2) as nodes, Client(nodes[0].address, spool=None) as client:
        client._members = Members([nodes[0].address], "", None)
        list_nodes(nodes, [nodes[1].address])
        client.lock("lock", ttl_s=HOUR_S).release()
        nodes[0].calls.clear()
        nodes[1].calls.clear()
        client.lock("lock", ttl_s=HOUR_S).release()
        assert [node.calls for node in nodes] == [
            ["ListEndpoints", "Transact", "Transact"],
            ["ListEndpoints"],
        ]


def test_a_lock_learns_of_a_node_that_joins_later(monkeypatch):
    monkeypatch.setattr(discovery, "LOCK_POLL_S", 0.05)
    with served_cluster(2) as nodes, Client(nodes[0].address, spool=None) as client:
        with client.lock("lock", ttl_s=HOUR_S) as lock:
            list_nodes(nodes, [nodes[1].address])
            wait_for("the list", lambda: nodes[1].address in lock._changing.members.endpoints)
            nodes[0].answers["Transact"] = NoLeader("cut off")
        assert client.entries() == []


@pytest.mark.parametrize("ttl_s", [0, 4, 5.5, float("inf"), float("nan")])
def test_a_time_to_live_that_cannot_work_is_refused(client, ttl_s):
    with pytest.raises(ValueError, match="at least 5"):
        client.lock("lock", ttl_s=ttl_s)


def test_a_node_without_transactions_stores_no_fenced_put(client, node):
    with client.lock("lock", ttl_s=HOUR_S) as lock:
        node.answers["Transact"] = grpc.StatusCode.UNIMPLEMENTED
        with pytest.raises(NotServed, match="older version"):
            client.put("valve", b"open", lock=lock)
        assert client.entries("valve") == []


def test_a_lock_says_why_it_is_lost_although_its_renewal_still_waits(client, clock, monkeypatch, caplog):
    is_sent, is_answered = threading.Event(), threading.Event()
    with client.lock("lock", ttl_s=5) as lock:
        monkeypatch.setattr(locks.Lock, "_put", lambda *_: is_sent.set() or is_answered.wait())
        is_sent.wait()
        clock.now_s += 4.5
        with pytest.raises(ConditionFailed, match=r"a renewal took at least 4\.5 s"):
            lock.fence()
    said = caplog.text
    is_answered.set()
    assert "the lock lock is lost: a renewal took at least 4.5 s" in said
    assert "a longer time to live" in said
    wait_for("the last renewal", lambda: "raftberry-lock" not in [one.name for one in threading.enumerate()])
    assert caplog.text.count("is lost") == 1


def test_a_holder_that_was_frozen_does_not_blame_the_cluster(client, clock, caplog):
    with client.lock("lock", ttl_s=HOUR_S):
        pass
    assert "is lost" not in caplog.text
    with client.lock("lock", ttl_s=HOUR_S):
        clock.now_s += HOUR_S
    assert "is lost: this process was suspended" in caplog.text
