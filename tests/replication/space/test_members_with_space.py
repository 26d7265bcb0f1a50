"""Full disks on other nodes: the leader refuses writes that a majority could not store."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance.errors import ConditionFailed, Overloaded
from appliance.model import Member, MemberId
from appliance.node.status.metrics import write_refusal
from appliance.replication.space.refusals import MembersWithSpace
from appliance.replication.writes.outcome import Outcome
from appliance.state.operations import delete_series
from raftberry.internal.v1 import command_pb2, peer_pb2
from tests.replication.harness import Cluster, FakeClock, Machine, cluster
from tests.replication.retention.writing import submit, write

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("is_leader_full", [True, False])
def test_every_node_refuses_writes_if_a_majority_has_no_space(is_leader_full: bool) -> None:
    with cluster() as made:
        leader, (one, other) = made.elect(), made.followers
        full, asked = ([leader, other], one) if is_leader_full else ([one, other], leader)
        for machine in full:
            machine.core.housekeeping.observe_disk(0)
        made.run_for(25_000)
        assert "the disk has 0 MiB free" in refused(made, asked, write([1], [1.0]))
        submit(made, asked, delete_series("s", "t"))
        for machine in full:
            machine.core.housekeeping.observe_disk(None)
        made.run_for(25_000)
        submit(made, asked, write([1], [1.0]))


@pytest.mark.parametrize("places", [(0,), (1,), (1, 2), (1, 0)])
def test_a_full_node_says_whether_the_others_take_writes(places: tuple[int, ...]) -> None:
    with cluster() as made:
        machines = [made.elect(), *made.followers]
        full = [machines[place] for place in places]
        for machine in full:
            machine.core.housekeeping.observe_disk(0)
        made.run_for(12_000)
        for machine in full:
            problem = machine.core.housekeeping.space_problem()
            assert problem.startswith("the disk has 0 MiB free")
            assert problem.endswith("no other node takes writes either") == (len(full) == 2)
            assert write_refusal(machine.core) == problem


def are_ready(made: Cluster, *machines: Machine) -> list[bool]:
    return [not write_refusal(machine.core) for machine in machines]


def fill_all(made: Cluster) -> tuple[Machine, Machine]:
    """Fill the disks until every node knows of it. Return the leader and a follower."""
    made.elect()
    for machine in (*made.followers, made.leader):
        machine.core.housekeeping.observe_disk(0)
    made.run_for(12_000)
    return made.leader, made.followers[0]


def test_the_leader_learns_at_once_that_a_follower_has_space_again() -> None:
    with cluster() as made:
        leader, follower = fill_all(made)
        for machine in (leader, follower):
            machine.core.housekeeping.observe_disk(None)
        made.run_for(200)
        assert are_ready(made, leader, follower) == [True, True]
        submit(made, follower, write([1], [1.0]))


def test_a_follower_with_space_is_not_ready_while_the_leader_has_none() -> None:
    with cluster() as made:
        leader, follower = fill_all(made)
        follower.core.housekeeping.observe_disk(None)
        made.run_for(200)
        assert write_refusal(follower.core).startswith("the leader has no space: the disk has 0 MiB free")
        leader.core.housekeeping.observe_disk(None)
        made.run_for(200)
        assert are_ready(made, follower) == [True]


def test_a_follower_learns_at_once_whether_the_leaders_quota_is_used_up() -> None:
    with cluster() as made:
        leader, follower = made.elect(), made.followers[0]
        options = leader.core.options
        leader.core.reconfigure(replace(options, store_bytes_max=1))
        made.run_for(200)
        assert write_refusal(follower.core).startswith("the leader has no space: store is")
        leader.core.reconfigure(options)
        made.run_for(200)
        assert are_ready(made, follower) == [True]


def test_a_follower_with_space_is_not_ready_while_no_majority_has_some() -> None:
    with cluster(size=5) as made:
        made.elect()
        asked, *full = made.followers[:4]
        for machine in full:
            machine.core.housekeeping.observe_disk(0)
        made.run_for(1_000)
        assert write_refusal(asked.core).startswith("no majority of the nodes has room")
        full[0].core.housekeeping.observe_disk(None)
        made.run_for(1_000)
        assert are_ready(made, asked) == [True]


def test_one_full_follower_of_three_stops_no_writes() -> None:
    with cluster() as made:
        leader = made.elect()
        made.followers[0].core.housekeeping.observe_disk(0)
        made.run_for(25_000)
        submit(made, leader, write([1], [1.0]))


def test_a_leader_with_a_full_disk_hands_over_to_the_majority_with_space() -> None:
    with cluster() as made:
        old = made.elect()
        term = old.core.engine.term
        old.core.housekeeping.observe_disk(0)
        made.run_for(25_000)
        assert made.leader is not old
        assert made.leader.core.engine.term == term + 1
        submit(made, made.leader, write([1], [1.0]))


def test_the_leader_stays_while_all_disks_are_full() -> None:
    with cluster() as made:
        leader = made.elect()
        made.run_for(15_000)
        for machine in (leader, *made.followers):
            machine.core.housekeeping.observe_disk(0)
        # Reports of space that are older than the full disks may still move the leadership.
        made.run_for(25_000)
        term = made.leader.core.engine.term
        made.run_for(45_000)
        assert made.leader.core.engine.term == term


def test_a_full_follower_is_no_target_of_a_transfer() -> None:
    with cluster() as made:
        leader = made.elect()
        for full, other in (made.followers, made.followers[::-1]):
            full.core.housekeeping.observe_disk(0)
            other.core.housekeeping.observe_disk(None)
            made.run_for(25_000)
            for refuse in (
                leader.core.membership.leadership_transfer.begin,
                full.core.membership.leadership_transfer.check_target,
            ):
                with pytest.raises(ConditionFailed, match="has no space"):
                    refuse(full.core.me.name)
            assert (
                leader.core.membership.leadership_transfer._choose_follower(None) == other.core.me.member_id
            )


@pytest.mark.parametrize(("full", "count"), [(1, 2), (2, 4), (2, 3)])
def test_writes_are_refused_if_half_of_the_nodes_are_full(full: int, count: int) -> None:
    rooms = MembersWithSpace(FakeClock())
    names = [MemberId(number) for number in range(1, count + 1)]
    members = {name: Member(name, f"n{name}", name, "x:1") for name in names}
    for name in names[:full]:
        assert rooms.refusal(members, "") == ""
        rooms.on_report(name, peer_pb2.ClockSample(no_room="full"))
    told = "; ".join(f"n{name}: full" for name in names[:full])
    assert rooms.refusal(members, "") == f"no majority of the nodes has room: refusing writes ({told})"


def refused(made: Cluster, machine: Machine, operation: command_pb2.Operation) -> str:
    """Return the error that the caller gets, at once or from the leader."""
    heard: list[Outcome] = []
    try:
        machine.core.submit(operation, made.clock.now_ns + 10**10, heard.append)
    except Overloaded as error:
        return str(error)
    made.run_for(1_000)
    assert isinstance(heard[0], Overloaded), heard
    return str(heard[0])
