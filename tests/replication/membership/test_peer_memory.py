"""A peer that lost data it had acknowledged, or that runs twice, is refused and told why."""

from __future__ import annotations

from appliance.model import ClusterId, Member, MemberId, PeerMemory
from appliance.replication.hooks import NodeHooks
from appliance.replication.identity import Self
from appliance.replication.membership.contacts import Contacts
from appliance.replication.membership.peer_memory import PROTOCOL, PeerHistory
from appliance.state.configuration import founding_configuration
from raftberry.internal.v1 import peer_pb2
from tests.replication.harness import cluster, put

ME, PEER, CLUSTER = MemberId(1), MemberId(2), ClusterId(5)
MEMBERS = tuple(Member(member_id, f"node-{member_id}", member_id, "127.0.0.1:1") for member_id in (ME, PEER))
HOOKS = NodeHooks(send=lambda *_: False, wake=lambda: None)
Reason = peer_pb2.Refusal.Reason


def make(memory: PeerMemory | None = None) -> PeerHistory:
    founders = founding_configuration(MEMBERS)
    contacts = Contacts(Self(ME, "node-1", CLUSTER, MEMBERS, 1, "test"), founders, founders, HOOKS)
    return PeerHistory(CLUSTER, ME, contacts.introduce, {PEER: memory} if memory else {})


def hello(
    *,
    boot: int = 1,
    high: int = 10,
    nonce: int = 77,
    cluster: int = CLUSTER,
    member: int = PEER,
    protocol: int = PROTOCOL,
) -> peer_pb2.Frame:
    body = peer_pb2.Hello(
        protocol=protocol, cluster_id=cluster, name="node-2", to_member=ME, boot_nonce=nonce
    )
    return peer_pb2.Frame(from_member=member, boot_count=boot, high_index=high, hello=body)


def reason(people: PeerHistory, frame: peer_pb2.Frame) -> int | None:
    refusal = people.check_hello(frame)
    return None if refusal is None else refusal.reason


def test_a_member_that_has_all_it_acknowledged_is_accepted() -> None:
    people = make(PeerMemory(boot_count=3, high_index=100))
    assert reason(people, hello(boot=4, high=100)) is None
    assert people.memory()[PEER] == PeerMemory(3, 100)


def test_a_peer_with_fewer_entries_than_it_acknowledged_has_amnesia() -> None:
    people = make(PeerMemory(boot_count=3, high_index=100))
    refusal = people.check_hello(hello(boot=4, high=99))
    assert refusal is not None
    assert refusal.reason == Reason.REASON_AMNESIA
    assert "acknowledged up to index 100" in refusal.message
    assert PEER in people.refused


def test_a_peer_with_an_earlier_boot_count_has_amnesia() -> None:
    assert (
        reason(make(PeerMemory(boot_count=3, high_index=100)), hello(boot=2, high=200))
        == Reason.REASON_AMNESIA
    )


def test_the_progress_in_a_peers_frames_is_remembered() -> None:
    people = make()
    assert reason(people, hello(high=10)) is None
    people.observe(peer_pb2.Frame(from_member=PEER, boot_count=1, high_index=500))
    assert people.is_dirty
    assert reason(people, hello(boot=2, high=400)) == Reason.REASON_AMNESIA


def test_a_hello_that_a_frame_on_another_stream_overtook_is_accepted() -> None:
    people = make()
    assert reason(people, hello(high=10, nonce=1)) is None
    people.observe(peer_pb2.Frame(from_member=PEER, boot_count=1, high_index=500))
    assert reason(people, hello(high=11, nonce=1)) is None


def test_a_second_process_with_the_same_identity_is_refused() -> None:
    people = make()
    assert reason(people, hello(boot=4, nonce=1)) is None
    assert reason(people, hello(boot=4, nonce=1)) is None
    refusal = people.check_hello(hello(boot=4, nonce=2))
    assert refusal is not None
    assert refusal.reason == Reason.REASON_TWO_HOLDERS
    assert "a copy of the data directory runs as well, or the card lost a boot" in refusal.message


def test_strangers_are_told_why_they_are_refused() -> None:
    assert reason(make(), hello(cluster=6)) == Reason.REASON_OTHER_CLUSTER
    assert reason(make(), hello(member=9)) == Reason.REASON_NOT_A_MEMBER
    assert reason(make(), hello(protocol=PROTOCOL + 1)) == Reason.REASON_VERSION


def test_the_progress_that_peers_showed_during_single_writes_survives_a_restart() -> None:
    with cluster() as made:
        leader = made.elect().core
        follower = made.followers[0].core.me.member_id
        for _ in range(10):
            leader.submit(put(), made.clock.now_ns + 10**9, lambda _: None)
            made.run_for(20)
        restarted = made.restart(leader.me.member_id).core
        assert restarted.membership.peer_history.memory_of(follower).high_index >= leader.log.last_index - 1
