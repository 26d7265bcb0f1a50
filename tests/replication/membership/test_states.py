"""The one state of each member, from what the asked node and its peers know."""

from __future__ import annotations

import pytest

from appliance.api.convert import status_message
from appliance.model import Role
from appliance.replication.membership.states import judge, judge_response
from appliance.replication.status import CatchUpStatus, MemberState, NodeStatus, PeerStatus

AT_47 = CatchUpStatus(progressing=True, percent=47, seconds_left=240)
FETCHING = CatchUpStatus(progressing=True)
CIRCLING = CatchUpStatus(snapshot_bytes=9, obstacle="restarts")


def node(name: str, *, leads: int = 0, off: str = "", mute: str = "", **behind: CatchUpStatus) -> NodeStatus:
    """Return a status. leads: its term as the leader. off: the peers without a link. mute: those that hang."""
    peers = tuple(
        PeerStatus(
            one, one, 1, "", one not in off, 0, 12_000 * (one in mute), True, "", catch_up=behind.get(one)
        )
        for one in "abc"
    )
    states = tuple(
        MemberState(
            one,
            "unreachable" if one in off + mute else "catching_up" if one in behind else "up",
            behind.get(one),
        )
        for one in "abc"
    )
    role = Role.LEADER if leads else Role.FOLLOWER
    return NodeStatus(name, leader="b", role=role, term=leads, peers=peers, member_states=states)


CASES = {
    "all answer": (node("a"), [node("b", leads=1), node("c")], "up up up"),
    "c has just frozen": (node("a"), [node("b", leads=1)], "up up unreachable"),
    "only the leader reaches c, which is behind": (
        node("a", off="c"),
        [node("b", leads=1, c=AT_47)],
        "up up catching_up",
    ),
    "only the leader reaches c": (node("a", off="c"), [node("b", leads=1)], "up up up"),
    "only the leader is linked to c, which hangs": (
        node("a", off="c"),
        [node("b", leads=1, mute="c")],
        "up up unreachable",
    ),
    "the status of c waits behind its data": (node("a"), [node("b", leads=1, c=AT_47)], "up up catching_up"),
    "only c knows that it is behind": (
        node("a"),
        [node("b", leads=1), node("c", c=FETCHING)],
        "up up catching_up",
    ),
    "the asked node's link is full": (node("a", a=FETCHING), [], "catching_up up up"),
    "no leader, and nobody answers": (node("a", off="b"), [], "up unreachable unreachable"),
    "a deposed leader is asked": (
        node("a", leads=1, off="c"),
        [node("b", leads=2, c=AT_47)],
        "up up catching_up",
    ),
}


@pytest.mark.parametrize(("own", "others", "expected"), CASES.values(), ids=CASES)
def test_each_member_has_one_state(own, others, expected):
    silent = sorted({"b", "c"} - {status.name for status in others})
    states = judge(own, others, silent)
    assert " ".join(member.state for member in states) == expected
    response = status_message(own)
    response.peer_statuses.extend(map(status_message, others))
    response.silent_peers.extend(silent)
    assert judge_response(response) == states


def test_the_obstacle_of_a_member_counts_under_a_leader_that_ignores_it():
    *_, member = judge(node("b", leads=1, c=AT_47), [node("c", c=CIRCLING)], ["a"])
    assert member.catch_up == CatchUpStatus(progressing=False, percent=47, obstacle="restarts")
