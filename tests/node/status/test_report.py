"""The problems in a node's status. A node that refuses readings has one that stops writes."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance.errors import NotApplied, Overloaded
from appliance.model import MemberId
from appliance.node.links import CoreLinks
from appliance.node.status.waiting_writes import LONG_WAIT_NS
from appliance.replication.status import Problem, SecurityStatus
from appliance.state.membership import AddLearner
from raftberry.internal.v1 import peer_pb2
from tests.memory_node import MemoryNode, memory_cluster, memory_node


def stopping(node: MemoryNode) -> list[str]:
    return [problem.code for problem in node.status().problems or () if problem.stops_writes]


async def test_a_problem_names_its_node_and_programs_get_its_text() -> None:
    async with memory_cluster(3) as (node, *_):
        node.other_problems.append(lambda: [Problem("hot", "it is hot"), Problem("cold", "")])
        node.core.on_down(MemberId(3))
        status = node.status()
    advice = "if it is permanently gone, replace it, or type `sudo raftberry members remove node-3`"
    absent = Problem("not_connected", f"node-3 is not connected; tried node-3:7441; {advice}", node="node-3")
    assert status.problems == (absent, Problem("hot", "it is hot", node="node-1"))
    assert status.alarms == (absent.text, "it is hot")


async def test_both_ends_show_the_last_refusal_until_they_have_had_a_link() -> None:
    async with memory_cluster(3) as (member, _, spare):
        member_links, spare_links = CoreLinks(member.core, member), CoreLinks(spare.core, spare)
        member_links.on_down(MemberId(3), "")
        spare_links.on_down(MemberId(1), "")
        frame = spare.core.hello(MemberId(1))
        frame.hello.version, frame.hello.feature_level = "0.1.0", 1
        refusal = member_links.check_hello(frame)
        assert refusal is not None
        spare_links.on_refused(MemberId(1), refusal)
        assert "it was refused: node-3 runs version 0.1.0" in str(member.status().alarms)
        assert "it refused this node: node-3 runs version 0.1.0" in str(spare.status().alarms)
        assert not any(peer.refused for peer in member.status().peers), "monitors take that for lost data"
        member_links.on_up(MemberId(3))
        member_links.on_down(MemberId(3), "")
        frame.from_member = 99
        assert member_links.check_hello(frame) is not None
        assert not member.core.contacts.last_refusals


@pytest.mark.parametrize(("voters", "codes"), [(1, []), (2, ["two_voters"]), (3, [])])
async def test_two_voters_are_a_problem_and_a_learner_does_not_count(voters: int, codes: list[str]) -> None:
    async with memory_cluster(voters) as (node, *_):
        learner = AddLearner(MemberId(9), "node-9", "node-9:7441", promote=False)
        await node.change_members(learner, deadline_ns=None)
        assert [one.code for one in node.status().problems or ()] == [*codes, "copy_off"]


async def test_the_problems_of_security_come_before_those_of_heartbeats_and_the_address() -> None:
    async with memory_node() as node:
        node._security = lambda: SecurityStatus(problems=(Problem("certificate", "security"),))
        node.alarm_jobs.heartbeats.problem = lambda: "heartbeat"
        node.core.serving.problem = lambda: "address"
        assert node.status().alarms == (
            "cluster of one: no copy elsewhere",
            "security",
            "heartbeat",
            "address",
        )


async def test_a_lack_of_space_on_the_disk_or_in_the_quota_stops_writes() -> None:
    async with memory_node() as node:
        node.core.housekeeping.observe_disk(1)
        assert stopping(node) == ["no_space"]
        node.core.housekeeping.observe_disk(None)
        assert stopping(node) == []
        node.core.reconfigure(replace(node.core.options, store_bytes_max=1, is_quota_of_disk=False))
        node.core.scheduler.run()
        assert stopping(node) == ["no_space"]


async def test_a_leader_with_space_says_that_the_others_have_none() -> None:
    async with memory_cluster(3) as (node, *_):
        for member in (2, 3):
            node.core.on_clock_sample(MemberId(member), peer_pb2.ClockSample(no_room="full"))
        with pytest.raises(Overloaded):
            await node.store("a", "b", {1: 1.0})
        assert stopping(node) == ["no_space"]


async def test_a_lost_majority_stops_writes() -> None:
    async with memory_node() as node:
        with node.without_majority():
            assert stopping(node) == ["no_majority"]


async def test_a_long_wait_of_writes_is_an_outage_unless_a_lost_majority_explains_it() -> None:
    async with memory_node() as node:
        node.core.writes.delayed_ns = lambda: LONG_WAIT_NS - 1
        assert stopping(node) == []
        node.core.writes.delayed_ns = lambda: LONG_WAIT_NS
        assert stopping(node) == ["writes_waiting"]
        with node.without_majority():
            assert stopping(node) == ["no_majority"]


async def test_a_clock_that_is_not_set_stops_writes() -> None:
    async with memory_node() as node:
        node.clock.now_ns = 0
        with pytest.raises(NotApplied):
            node.wall_ns()
        assert stopping(node) == ["clock_not_set"]


async def test_a_peer_that_was_refused_while_it_stopped_is_not_called_quarantined() -> None:
    async with memory_cluster(3) as (member, _, stopping_node):
        links = CoreLinks(member.core, member)
        links.on_down(MemberId(3), "")
        stopping_node.core.retire()
        expected = ": one of the two nodes is stopping or quarantined; "
        assert links.check_hello(stopping_node.core.hello(MemberId(1))) is not None
        assert expected in member.status().alarms[0]
        refusal = stopping_node.core.check_hello(member.core.hello(MemberId(3)))
        assert refusal is not None
        links.on_refused(MemberId(3), refusal)
        assert expected in member.status().alarms[0]


async def test_a_refused_replica_is_not_promised_to_catch_up() -> None:
    async with memory_cluster(1) as (node,):
        await node.change_members(
            AddLearner(MemberId(9), "node-9", "node-9:7441", promote=False), deadline_ns=None
        )
        assert node.status().alarms[0].endswith("on node-1 only, and it catches up when it is back")
        node.core.contacts.note_refusal(MemberId(9), "it was refused: too old")
        assert (
            node.status()
            .alarms[0]
            .endswith("it was refused: too old; new readings are stored on node-1 only")
        )


@pytest.mark.parametrize("member_count", [1, 2])
async def test_a_joining_node_does_not_judge_the_cluster_by_its_past_members(member_count: int) -> None:
    async with memory_cluster(3) as (*_, node):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(
                node.core.contacts, "members", dict(sorted(node.core.members.items())[:member_count])
            )
            assert not {"no_copy", "two_voters"} & {problem.code for problem in node.status().problems or ()}
