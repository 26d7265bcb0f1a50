"""The founding rule without a network: every kind of answer that a founder can give."""

from __future__ import annotations

import logging
from unittest.mock import patch

import grpc.aio
import pytest
from google.protobuf.message import DecodeError
from msgspec.structs import replace

from appliance.errors import ConfigurationError, DataDirectoryRefused
from appliance.limits import VOTERS_MAX
from appliance.model import ClusterId, Member, MemberId
from appliance.peers import founding_exchange
from appliance.peers.blank import next_step
from appliance.peers.founding import (
    Founder,
    FounderResponse,
    Founding,
    FoundingDesk,
    decide_founding,
    decode_founder_response,
    derive_cluster_id,
)
from raftberry.internal.v1 import command_pb2, peer_pb2

ADDRESSES = {"node-1": "pi-1.local:7441", "node-2": "pi-2.local:7441", "node-3": "pi-3.local:7441"}
IDS = {"node-1": MemberId(0x11), "node-2": MemberId(0x22), "node-3": MemberId(0x33)}
CLUSTER = derive_cluster_id(IDS)
MEMBERS = tuple(
    Member(IDS[name], name, number, ADDRESSES[name]) for number, name in enumerate(sorted(IDS), start=1)
)


def founder(name: str) -> Founder:
    return Founder(name=name, member_id=IDS[name], addresses=ADDRESSES)


def answer(name: str) -> FounderResponse:
    return FounderResponse(name=name, member_id=IDS[name], founders=tuple(sorted(ADDRESSES)))


def joined(name: str, knows: int) -> FounderResponse:
    known = MemberId(knows)
    return replace(answer(name), cluster_id=CLUSTER, known_member_id=known, members=MEMBERS)


def decide(name: str, *answers: FounderResponse) -> Founding | None:
    return decide_founding(founder(name), {one.name: one for one in answers})


def test_every_founder_decides_the_same_cluster() -> None:
    decisions = {decide(name, *(answer(other) for other in ADDRESSES if other != name)) for name in ADDRESSES}
    assert decisions == {Founding(CLUSTER, MEMBERS)}


def test_nothing_is_decided_while_a_founder_has_not_answered() -> None:
    assert decide("node-1", answer("node-2")) is None
    assert decide("node-1") is None


def test_a_cluster_of_one_founds_itself() -> None:
    own = Founder(name="pi", member_id=MemberId(7), addresses={"pi": "pi.local:7441"})
    founding = decide_founding(own, {})
    assert founding is not None
    assert founding.members == (Member(MemberId(7), "pi", 1, "pi.local:7441"),)


def test_the_cluster_id_has_golden_bytes() -> None:
    assert f"{CLUSTER:016x}" == "7ca3c5c8f2f8fe90"


def test_the_cluster_id_changes_with_a_name_or_an_id() -> None:
    assert derive_cluster_id({**IDS, "node-3": MemberId(0x34)}) != CLUSTER
    assert (
        derive_cluster_id({"node-1": IDS["node-1"], "node-2": IDS["node-2"], "node-4": MemberId(0x33)})
        != CLUSTER
    )


def test_a_node_that_crashed_before_it_was_durable_takes_the_cluster_from_one_peer() -> None:
    assert decide("node-2", joined("node-1", 0x22)) == Founding(CLUSTER, MEMBERS)


def test_a_node_whose_directory_was_wiped_is_refused_with_instructions() -> None:
    with pytest.raises(DataDirectoryRefused) as caught:
        decide("node-2", joined("node-1", 0x99), answer("node-3"))
    text = str(caught.value)
    assert f"node-1 knows the cluster {CLUSTER:016x} with node-2 as 0000000000000099" in text
    assert "lost its data" in text
    assert "It does not vote" in text
    assert "remove node-2 from the cluster and add it again" in text


def test_one_peer_that_knows_another_id_outweighs_one_that_knows_ours() -> None:
    with pytest.raises(DataDirectoryRefused, match="lost its data"):
        decide("node-2", joined("node-1", 0x22), joined("node-3", 0x99))


def test_a_node_unknown_to_the_cluster_is_refused() -> None:
    with pytest.raises(DataDirectoryRefused, match="has no member node-2: a node is not added by"):
        decide("node-2", joined("node-1", 0))


def test_peers_of_two_clusters_are_refused() -> None:
    other = replace(joined("node-3", 0x22), cluster_id=ClusterId(5))
    with pytest.raises(DataDirectoryRefused, match="different clusters"):
        decide("node-2", joined("node-1", 0x22), other)


def test_a_different_list_of_initial_members_is_reported() -> None:
    other = replace(answer("node-2"), founders=("node-1", "node-2", "node-4"))
    with pytest.raises(ConfigurationError, match="only here: node-3; only there: node-4"):
        decide("node-1", other)


def test_an_address_that_leads_to_the_wrong_node_is_reported() -> None:
    with pytest.raises(ConfigurationError, match=r"at pi-2\.local:7441 answers node-3, not node-2"):
        decide_founding(founder("node-1"), {"node-2": answer("node-3")})


def test_a_copied_data_directory_is_refused() -> None:
    copy = replace(answer("node-3"), member_id=IDS["node-2"])
    with pytest.raises(DataDirectoryRefused, match="node-2 and node-3 have the same member id"):
        decide("node-1", answer("node-2"), copy)


def test_a_name_outside_the_initial_members_is_refused() -> None:
    with pytest.raises(ConfigurationError, match=r"this node is node-9, but .* node-1, node-2, node-3"):
        Founder(name="node-9", member_id=MemberId(1), addresses=ADDRESSES)


def test_the_desk_names_the_cluster_and_the_members_id_once_joined() -> None:
    desk = FoundingDesk("node-1", IDS["node-1"], list(ADDRESSES))
    request = FoundingDesk("node-2", IDS["node-2"], list(ADDRESSES)).request()
    assert decode_founder_response(desk.answer(request)) == answer("node-1")
    desk.joined(CLUSTER, MEMBERS)
    assert decode_founder_response(desk.answer(request)) == joined("node-1", 0x22)


def test_the_desk_reports_a_wiped_node_once(caplog: pytest.LogCaptureFixture) -> None:
    desk = FoundingDesk("node-1", IDS["node-1"], list(ADDRESSES))
    desk.joined(CLUSTER, MEMBERS)
    with caplog.at_level(logging.WARNING):
        for _ in range(3):
            desk.answer(peer_pb2.FoundRequest(name="node-2", member_id=0x99))
    assert [record.getMessage() for record in caplog.records] == [
        "a founding node has a new id, so it lost its data: "
        "peer=node-2 member=0000000000000099 known=0000000000000022"
    ]


@pytest.mark.parametrize(
    "wrong",
    [
        peer_pb2.FoundResponse(name="b"),
        peer_pb2.FoundResponse(name="b", member_id=2, members=[command_pb2.Member(name="a")]),
        peer_pb2.FoundResponse(name="b", member_id=2, members=[command_pb2.Member(member_id=1)]),
        peer_pb2.FoundResponse(
            name="b", member_id=2, members=[command_pb2.Member(member_id=1, name="a")] * 2
        ),
        peer_pb2.FoundResponse(name="b", member_id=2, cluster_id=5, known_member_id=1),
    ],
    ids=["no id", "a member without id", "a member without name", "a member twice", "the asker is missing"],
)
def test_an_impossible_answer_is_rejected(wrong: peer_pb2.FoundResponse) -> None:
    with pytest.raises(DecodeError):
        decode_founder_response(wrong)


def test_a_differing_list_hides_no_other_reason_to_wait() -> None:
    results = {
        "node-2": replace(answer("node-2"), founders=("node-1", "node-2")),
        "node-3": "has another secret",
    }
    desk = FoundingDesk("node-1", IDS["node-1"], sorted(ADDRESSES))
    reason = next_step(founder("node-1"), desk, results, pytest.fail)
    assert "node-2 bootstraps with other initial members" in reason
    assert "node-3 at pi-3.local:7441 has another secret" in reason


async def test_another_grpc_port_is_told_from_a_silent_one() -> None:
    server = grpc.aio.server()
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        with patch.object(founding_exchange, "RESPONSE_TIMEOUT_S", 600):
            reason = await founding_exchange.ask_founder(f"127.0.0.1:{port}", peer_pb2.FoundRequest(), None)
    finally:
        await server.stop(None)
    assert "not its peer port" in reason


@pytest.mark.parametrize("count", [VOTERS_MAX - 1, VOTERS_MAX, VOTERS_MAX + 1])
def test_founders_beyond_the_limit_of_voters_are_replicas(count: int) -> None:
    names = tuple(f"pi-{number:02}" for number in range(count))
    own = Founder(names[0], MemberId(1), {name: f"{name}:7441" for name in names})
    others = {
        name: FounderResponse(name, MemberId(number), names) for number, name in enumerate(names[1:], 2)
    }
    founding = decide_founding(own, others)
    assert founding is not None
    assert tuple(one.name for one in founding.members) == names
    assert (
        tuple(one.name for one in founding.members if one.is_voter or one.is_promotable) == names[:VOTERS_MAX]
    )
