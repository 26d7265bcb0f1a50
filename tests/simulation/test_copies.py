"""Members that stay without a vote: how they come about, follow, get a vote, and take over."""

from __future__ import annotations

import pytest

from appliance.consensus.log import LogImage
from appliance.errors import NoLeader
from appliance.model import Role
from appliance.state.membership import DemoteMember, PromoteAll
from tests.simulation.boards import NEW_CLUSTER, recover_in_new_board
from tests.simulation.bugs import Bug, stubbing
from tests.simulation.member_changes import ask, change, is_voter, join, role_of
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import calm_world, finish, leader_of, process_of, stage


def test_the_first_goes_on_without_its_copy_which_catches_up_by_a_snapshot_and_gets_no_vote() -> None:
    with calm_world(size=2) as world:
        copy = leader_of(world)
        (first,) = (machine for machine in world.machines if machine is not copy)
        change(world, copy, DemoteMember(copy.member_id))
        last_index = process_of(copy).core.log.last_index
        copy.crash()
        first.crash()
        world.restart(first)
        world.run_until(lambda: process_of(first).core.log.anchor.index > last_index, bound_ns=60 * SECOND_NS)
        world.restart(copy)
        finish(world)
        assert process_of(copy).core.state.position == process_of(first).core.state.position
        assert role_of(copy) is Role.LEARNER


def test_no_copy_gets_a_vote_until_all_can() -> None:
    with calm_world(size=1) as world:
        (first,) = world.machines
        second, third = (join(world, first, name, promote=False) for name in ("b", "c"))
        away = max(second, third, key=lambda machine: machine.member_id)
        away.crash()
        heard = ask(world, first, PromoteAll(), patience_s=2)
        world.run_until(lambda: bool(heard))
        assert isinstance(heard[0], NoLeader)
        assert f"{away.name}: the learner is not connected" in str(heard[0])
        world.restart(away)
        assert len(change(world, away, PromoteAll()).voters) == 3
        world.run_until(lambda: all(map(is_voter, world.machines)))
        finish(world)


def the_leader_loses_the_entry_that_makes_the_other_voter_a_copy() -> None:
    with stage(2) as play:
        first, second = play.nodes
        play.elect(first)
        play.wait(500)
        play.stall(first, 100)
        ask(play.world, first, DemoteMember(second.member_id))
        play.wait(80)
        assert process_of(first).core.log.configuration.copies
        play.crash(first)
        play.start(first)
        assert not process_of(first).core.log.configuration.copies
        play.finish()


def test_a_voter_learns_that_it_is_a_copy_only_after_the_commit() -> None:
    plant = stubbing(LogImage, "has_lost_vote", result=False)
    Bug(plant, the_leader_loses_the_entry_that_makes_the_other_voter_a_copy, "liveness").require_found()


def test_a_recovered_copy_keeps_a_write_that_it_did_not_know_to_be_committed() -> None:
    with calm_world(size=1) as world:
        (first,) = world.machines
        copy = join(world, first, "copy", promote=False)
        world.run_for(SECOND_NS)
        voter, held = process_of(first).core, process_of(copy).core
        for _ in range(100_000):
            if held.engine.commit_index < voter.engine.commit_index == held.log.durable_index:
                break
            world.run_for(SECOND_NS // 20_000)
        else:
            pytest.fail("the copy always knew of each commit")
        first.crash()
        first.is_gone = True
        copy.crash()
        world.cluster_id = NEW_CLUSTER
        recover_in_new_board(world, copy)
        finish(world)
        assert role_of(copy) is Role.LEADER
