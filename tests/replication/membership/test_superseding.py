"""A new cluster made from one node: its old members stand by, unless they have had a majority for long."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance.limits import OUTLIVED_AFTER_NS
from appliance.model import ClusterId, MemberId, Role
from appliance.state.alarms.operations import set_alarm_target
from raftberry.internal.v1 import peer_pb2
from tests.alarms.clusters import PHONE, notifications, report_own_problems, submit
from tests.replication.harness import MILLISECOND_NS, RARE_HEARTBEATS, Cluster, Machine, cluster

NEW = ClusterId(6)
LONG_MS = OUTLIVED_AFTER_NS // MILLISECOND_NS + 1_000


def told_by_first(made: Cluster, machine: Machine) -> peer_pb2.Refusal:
    """Make n1 the cluster NEW, let the machine dial it, and return the refusal."""
    first = made.machines[MemberId(1)].core
    first.me = replace(first.me, cluster_id=NEW, superseded=(ClusterId(5),))
    refusal = first.check_hello(machine.core.hello(first.me.member_id))
    assert refusal is not None
    machine.core.on_refused(refusal)
    return refusal


def test_two_old_members_that_come_back_stand_by_before_they_are_a_cluster() -> None:
    with cluster() as made:
        second, third = list(made.machines.values())[1:]
        refusal = told_by_first(made, second)
        assert refusal.reason == peer_pb2.Refusal.REASON_SUPERSEDED
        assert "n1 was made the new cluster 0000000000000006" in refusal.message
        assert second.core.role is Role.REMOVED
        assert "its cluster 0000000000000005 was superseded by 0000000000000006" in second.told.removed[0]
        made.connect((2, 3))
        made.run_for(30_000)
        assert not third.core.engine.is_leader
        assert third.core.state.position.index == 1


def test_a_majority_that_came_back_a_moment_ago_stands_by_too() -> None:
    with cluster() as made:
        made.connect((2, 3))
        made.run_for(10_000)
        assert made.leader.core.me.member_id in (2, 3)
        told_by_first(made, made.leader)
        assert [machine.core.role for machine in made.machines.values()].count(Role.REMOVED) == 1


@pytest.mark.slow
def test_a_majority_that_has_long_worked_continues_and_raises_an_alarm() -> None:
    with cluster() as made:
        made.connect((2, 3))
        made.run_for(LONG_MS)
        for machine in list(made.machines.values())[1:]:
            told_by_first(made, machine)
            told_by_first(made, machine)
            assert machine.core.role in (Role.LEADER, Role.FOLLOWER)
            assert (
                "this cluster continues, and there are two now"
                in machine.core.membership.superseding.problem()
            )
        assert [machine.told.outlived for machine in made.machines.values()] == [[], [NEW], [NEW]]
        # The alarm ends when no peer repeats it: the member was removed, or its node ended.
        made.run_for(31_000)
        assert not made.leader.core.membership.superseding.problem()


@pytest.mark.slow
def test_both_clusters_report_a_majority_that_goes_on_and_the_targets_are_notified() -> None:
    with cluster(consensus=RARE_HEARTBEATS) as made:
        made.elect(LONG_MS)
        submit(made, set_alarm_target(PHONE))
        made.disconnect(1, 2)
        made.disconnect(1, 3)
        made.run_for(2 * LONG_MS)
        for machine in made.machines.values():
            report_own_problems(machine)
        recovered = made.machines[MemberId(1)].core.membership.superseding
        name = made.leader.member.name
        for second in range(12):
            assert bool(recovered.problem()) == (second > 10)
            told_by_first(made, made.leader)
            made.run_for(1_000)
        assert recovered.problem().startswith(
            f"{name} continues with the cluster from which n1 was recovered"
        )
        made.run_for(100_000)
        begun, ended = (text for text, _ in notifications(made) if text.startswith(f"Node {name}:"))
        assert begun.startswith(f"Node {name}: n1 was made the new cluster")
        assert ended == f"Node {name}: it no longer meets a second cluster."


@pytest.mark.slow
def test_the_decision_to_continue_survives_a_restart() -> None:
    with cluster() as made:
        made.connect((2, 3))
        made.run_for(LONG_MS)
        told_by_first(made, made.machines[MemberId(2)])
        restarted = made.restart(2)
        told_by_first(made, restarted)
        assert restarted.core.role is not Role.REMOVED


def test_a_refusal_about_another_cluster_removes_no_node() -> None:
    with cluster() as made:
        core = made.elect().core
        for superseded, successor in ((7, NEW), (5, 5)):
            core.on_refused(
                peer_pb2.Refusal(
                    reason=peer_pb2.Refusal.REASON_SUPERSEDED,
                    superseded_cluster_id=superseded,
                    cluster_id=successor,
                )
            )
        assert core.role is Role.LEADER
        hello = core.hello(MemberId(2))
        hello.hello.cluster_id = 99
        refusal = made.machines[MemberId(2)].core.check_hello(hello)
        assert refusal is not None
        assert refusal.reason == peer_pb2.Refusal.REASON_OTHER_CLUSTER
