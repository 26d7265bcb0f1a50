"""The card of a member with peers in another board: it is rebuilt, returns at the owner's word, or stays out."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance.model import MemberId
from appliance.node.recovery import moved_member
from appliance.node.recovery.moved_member import MovedMember, Step
from appliance.state.membership import AddLearner
from tests.simulation.boards import recover_in_new_board
from tests.simulation.bugs import Bug, Run, each_of, replacing, without_and_with_bug
from tests.simulation.failure import require
from tests.simulation.member_changes import change, is_voter, join
from tests.simulation.moved_cards import Board, image_of
from tests.simulation.node import Machine
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import (
    NO_KINDS,
    calm,
    calm_world,
    finish,
    follower_of,
    isolate,
    leader_of,
    process_of,
    stop_clients,
)
from tests.simulation.world import Plan, World


def start_clone(world: World, original: Machine, number: int = 1, *, is_confirmed: bool = False) -> Board:
    image = image_of(original)
    image.address = f"10.0.9.{number}:7441"
    board = world.boards.start(original, image, will_be_confirmed=False)
    board.member.is_confirmed = is_confirmed
    return board


def voters(world: World) -> set[int]:
    return set(process_of(leader_of(world)).core.state.configuration.voters)


def test_the_others_rebuild_a_moved_card_under_a_new_id() -> None:
    with calm_world() as world:
        before = voters(world)
        moved = leader_of(world)
        world.boards.move(moved, will_be_confirmed=False)
        world.run_until(lambda: len(world.machines) == 4 and is_voter(world.machines[3]))
        assert voters(world) == before - {moved.member_id} | {world.machines[3].member_id}
        finish(world)


def test_the_moved_card_of_a_member_without_a_vote_gets_none() -> None:
    with calm_world(size=1) as world:
        copy = join(world, world.machines[0], "copy", promote=False)
        world.run_for(SECOND_NS)
        world.boards.move(copy, will_be_confirmed=False)
        finish(world)
        assert process_of(leader_of(world)).core.state.configuration.copies == (world.machines[2].member_id,)


def test_one_of_two_clones_replaces_an_original_that_is_off_and_the_original_stands_by() -> None:
    with calm_world() as world:
        original = follower_of(world)
        original.crash()
        start_clone(world, original, 1)
        start_clone(world, original, 2)
        world.run_until(lambda: not world.boards.waiting)
        finish(world)
        assert original.is_removed
        assert world.counts["card_rebuilt"] == 1
        assert len(voters(world)) == 3


def test_the_moved_card_of_a_removed_member_waits_for_nobody() -> None:
    with calm_world() as world:
        original = follower_of(world)
        original.crash()
        start_clone(world, original)
        world.run_until(lambda: not world.boards.waiting)
        world.restart(original)
        world.run_until(lambda: original.is_removed)
        start_clone(world, original, 2)
        world.boards.move(original)
        assert not world.boards.waiting
        finish(world)


def test_a_clone_whose_request_was_lost_stays_out_when_its_original_is_back() -> None:
    with calm_world() as world:
        stop_clients(world)
        board = start_clone(world, follower_of(world))
        board.member.requested_ns = board.card.clock.monotonic_ns()
        world.run_for(3 * SECOND_NS)
        assert world.counts["card_clone"] == 0
        world.run_until(lambda: board.step is Step.CLONE, bound_ns=moved_member.REQUEST_OPEN_NS)


@pytest.mark.parametrize(("size", "count"), [(3, 3), (3, 2), (2, 1)])
def test_the_cluster_returns_whole_when_the_last_moved_card_is_confirmed(size: int, count: int) -> None:
    with calm_world(size=size) as world:
        before = voters(world)
        *others, last = [world.boards.move(one, will_be_confirmed=False) for one in world.machines[:count]]
        for board in others:
            board.member.is_confirmed = True
        world.run_for(3 * SECOND_NS)
        assert [board.step for board in others] == [Step.VOTERS_UNCONFIRMED] * len(others)
        assert last.step is Step.UNCONFIRMED
        last.member.is_confirmed = True
        finish(world)
        assert voters(world) == before


def test_a_card_votes_again_only_when_its_request_for_a_rebuild_has_run_out() -> None:
    """With its vote, the node that still holds the request would lead again, and replace it."""
    with calm_world(size=2) as world:
        stop_clients(world)
        board = world.boards.move(world.machines[0])
        board.member.requested_ns = board.card.clock.monotonic_ns()
        world.run_for(moved_member.REQUEST_OPEN_NS - SECOND_NS)
        assert board in world.boards.waiting
        world.run_until(lambda: board.step is Step.RESUME)


def test_the_cluster_returns_whole_although_a_voter_has_no_entry_yet() -> None:
    world = World(Plan(1, size=3, kinds=NO_KINDS))
    late = world.machines[2]
    late.is_gone = True
    with calm(world):
        world.start()
        world.run_until(lambda: world.history.counts["acknowledged"] > 0)
        # A hello has told it of later members, so it no longer begins with the founders.
        late.known = replace(process_of(leader_of(world)).core.state.configuration, version=2)
        boards = [world.boards.move(machine) for machine in world.machines]
        finish(world)
        assert [board.step for board in boards] == [Step.RESUME] * 3


def a_clone_starts_while_its_original_runs() -> None:
    with calm_world() as world:
        stop_clients(world)
        original = follower_of(world)
        start_clone(world, original)
        world.run_for(2 * SECOND_NS)
        original.crash()
        world.run_for(2 * SECOND_NS)
        finish(world)
        require(not original.is_removed, "moved_card", "a clone replaced an original that ran")


def a_clone_that_cannot_call_its_original_starts_while_that_runs() -> None:
    with calm_world() as world:
        stop_clients(world)
        original = follower_of(world)
        world.network.block(original.member_id, original.member_id)
        board = start_clone(world, original)
        world.run_for(3 * SECOND_NS)
        require(board.step is Step.CLONE, "moved_card", f"a clone of a running node came to {board.step}")


def a_clone_starts_while_its_original_is_off_for_a_moment() -> None:
    with calm_world() as world:
        original = follower_of(world)
        original.crash()
        start_clone(world, original)
        world.run_for(SECOND_NS * 3 // 4)
        finish(world)


def the_owner_confirms_an_old_image(*, does_witness_answer: bool) -> None:
    """Only the dead leader and the witness have the last writes. The image and the third card would be a majority."""
    with calm_world() as world:
        leader = leader_of(world)
        witness, behind = (machine for machine in world.machines if machine is not leader)
        image = image_of(leader)
        isolate(world, behind)
        world.run_for(SECOND_NS)
        for machine in world.machines:
            machine.crash()
            machine.is_gone = True
        world.network.unblock_all()
        for other in (leader, behind):
            world.network.block(witness.member_id, other.member_id)
            if not does_witness_answer:
                world.network.block(other.member_id, witness.member_id)
        for original, card in ((leader, image), (witness, witness), (behind, behind)):
            world.boards.start(original, card, will_be_confirmed=True).member.is_confirmed = True
        world.run_for(3 * SECOND_NS)
        finish(world)
        assert leader.member_id not in voters(world)


def the_owner_confirms_two_clones_of_one_card() -> None:
    with calm_world() as world:
        first, *others = world.machines
        waiting = [world.boards.move(machine, will_be_confirmed=False) for machine in others]
        first.crash()
        first.is_gone = True
        twins = [start_clone(world, first, number, is_confirmed=True) for number in (1, 2)]
        world.run_for(SECOND_NS)
        were_noticed = all(one.step is Step.TWO_CARDS for one in twins)
        for board in waiting:
            board.member.is_confirmed = True
        world.run_for(SECOND_NS)
        # The others may have elected a leader by now, for which the two then wait.
        stay_out = all(one.step is not Step.RESUME for one in twins)
        require(were_noticed and stay_out, "moved_card", "one of two cards votes")


def the_owner_confirms_an_old_image_of_the_only_voter() -> None:
    """The copy has the last writes, and is out of reach at first."""
    with calm_world(size=1) as world:
        only = world.machines[0]
        copy = join(world, only, "copy", promote=False)
        world.run_for(SECOND_NS)
        image = image_of(only)
        world.run_for(SECOND_NS)
        only.crash()
        only.is_gone = True
        isolate(world, copy)
        board = world.boards.start(only, image, will_be_confirmed=False)
        board.member.is_confirmed = True
        world.run_for(2 * SECOND_NS)
        require(board.step is Step.VOTERS_SILENT, "moved_card", "the image votes without asking the copy")
        world.network.unblock_all()
        world.run_until(lambda: board.step is Step.OUTDATED)
        isolate(world, copy)
        world.run_for(2 * SECOND_NS)
        require(board.step is Step.OUTDATED, "moved_card", "the image has forgotten that it is old")


def test_the_last_card_of_the_only_voter_returns_when_its_copy_has_answered() -> None:
    with calm_world(size=1) as world:
        join(world, world.machines[0], "copy", promote=False)
        world.run_for(SECOND_NS)
        world.boards.move(world.machines[0])
        finish(world)
        assert voters(world) == {world.machines[0].member_id}


def test_the_last_voter_that_dies_while_it_rebuilds_the_other_waits_and_is_recovered_whole(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with calm_world(size=2) as world:
        last, other = leader_of(world), follower_of(world)
        rebuilt = world.boards.move(other)
        core = process_of(last).core
        change_members = core.change_members
        # The answer never comes, so the rebuild stops after its first step.
        monkeypatch.setattr(
            core,
            "change_members",
            lambda change, deadline_ns, _: change_members(change, deadline_ns, lambda _: None),
        )
        world.run_until(lambda: rebuilt.successor is not None and voters(world) == {last.member_id})
        committed_index = world.raft.commit_index
        board = world.boards.move(last)
        world.run_for(5 * SECOND_NS)
        assert (board.step, rebuilt.step) == (Step.VOTERS_SILENT, Step.OUTDATED)
        recovered = image_of(last)
        recover_in_new_board(world, recovered)
        world.run_until(lambda: process_of(recovered).core.engine.has_committed_in_term)
        assert process_of(recovered).core.state.position.index > committed_index


def test_the_only_voter_that_dies_while_it_adds_a_member_waits_and_is_recovered_whole() -> None:
    with calm_world(size=1) as world:
        (voter,) = world.machines
        # The answer never reaches the new machine, which therefore never starts as a member.
        change(world, voter, AddLearner(MemberId(77), "new", "10.0.9.1:7441", promote=True))
        world.run_for(SECOND_NS)
        committed_index = world.raft.commit_index
        board = world.boards.move(voter)
        world.run_for(5 * SECOND_NS)
        assert board.step is Step.VOTERS_SILENT
        recovered = image_of(voter)
        recover_in_new_board(world, recovered)
        world.run_until(lambda: process_of(recovered).core.engine.has_committed_in_term)
        assert process_of(recovered).core.state.position.index > committed_index


LOST_WRITES = "leader_completeness|state_machine_safety|log_matching"


@each_of(
    [
        Bug(
            replacing(
                MovedMember, "_proves_original", "answer.node_state >= NodeState.NODE_STATE_RUNNING", "False"
            ),
            a_clone_starts_while_its_original_runs,
            "moved_card",
            "a clone does not listen to its original",
        ),
        Bug(
            replacing(MovedMember, "decide", " and not is_original_connected", ""),
            a_clone_that_cannot_call_its_original_starts_while_that_runs,
            "moved_card",
            "a connected member is replaced",
        ),
        Bug(
            replacing(MovedMember, "_decide_return", "not self.is_confirmed", "False"),
            a_clone_starts_while_its_original_is_off_for_a_moment,
            "amnesia|election_safety|one_vote",
            "a card votes by itself",
        ),
        Bug(
            replacing(MovedMember, "_decide_return", "member.member_id != me", "False"),
            lambda: the_owner_confirms_an_old_image(does_witness_answer=False),
            LOST_WRITES,
            "a card does not wait for every voter",
        ),
        Bug(
            replacing(moved_member, "_knows_more", " or answer.known_high_index > shown.high_index", ""),
            lambda: the_owner_confirms_an_old_image(does_witness_answer=True),
            LOST_WRITES,
            "a card ignores what the voters remember",
        ),
        Bug(
            replacing(MovedMember, "_decide_return", "voters or others", "voters"),
            the_owner_confirms_an_old_image_of_the_only_voter,
            # The old image serves a stale read, which ends the run before the loss shows.
            f"{LOST_WRITES}|read_index_is_current",
            "the only voter does not wait for its copy",
        ),
        Bug(
            replacing(MovedMember, "_note_if_outdated", "self._is_outdated |=", "self._is_outdated ="),
            the_owner_confirms_an_old_image_of_the_only_voter,
            "moved_card",
            "a card forgets that it is old",
        ),
        Bug(
            replacing(MovedMember, "_decide_return", "answer.has_rival", "False"),
            the_owner_confirms_two_clones_of_one_card,
            "moved_card|amnesia",
            "two confirmed cards vote",
        ),
    ],
)
@without_and_with_bug
def test_a_script_passes_and_finds_its_planted_bug(bug: Bug, run: Run) -> None:
    run(bug)
