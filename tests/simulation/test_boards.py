"""A card in another board: it goes on if it was alone, never votes in its old cluster, and stops no other node."""

from __future__ import annotations

from functools import partial

import pytest

from appliance.node.recovery import moved_card
from appliance.state.membership import RemoveMember
from appliance.storage.directory import DataDirectory
from tests.simulation.boards import NEW_CLUSTER, recover_in_new_board, start_in_new_board
from tests.simulation.bugs import Bug, Run, each_of, replacing, without_and_with_bug
from tests.simulation.failure import require
from tests.simulation.member_changes import change, is_voter, join
from tests.simulation.moved_cards import image_of
from tests.simulation.node import Machine
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import calm_world, finish, isolate, process_of
from tests.simulation.world import World

ELSEWHERE = "10.0.9.9:7441"
"""An address that the old members do not dial. They neither notice the card there, nor hear from it."""


def grow(world: World, *names: str) -> list[Machine]:
    added = [join(world, world.machines[0], name) for name in names]
    world.run_until(lambda: all(map(is_voter, added)))
    return added


def kill(machine: Machine) -> None:
    machine.crash()
    machine.is_gone = True


@pytest.mark.parametrize("was_larger", [False, True])
def test_the_card_of_the_only_member_keeps_every_acknowledged_write(was_larger: bool) -> None:
    with calm_world(size=1) as world:
        (alone,) = world.machines
        if was_larger:
            (other,) = grow(world, "b")
            two = alone.known
            change(world, alone, RemoveMember(other.member_id))
            kill(other)
            # The power fails before the identity follows the log.
            alone.known = two
        alone.crash()
        world.cluster_id = NEW_CLUSTER
        assert start_in_new_board(world, alone)
        assert process_of(alone).core.me.cluster_id == NEW_CLUSTER
        finish(world)


def an_old_image_of_the_founder_starts_beside_its_grown_cluster(address: str = "") -> None:
    with calm_world(size=1) as world:
        (founder,) = world.machines
        image = image_of(founder)
        image.address = address or founder.address
        others = grow(world, "b", "c")
        world.run_for(SECOND_NS)
        kill(founder)
        assert start_in_new_board(world, image)
        world.run_for(3 * SECOND_NS)
        require(not any(other.is_removed for other in others), "moved_card", "an old image stopped a cluster")
        assert process_of(image).core.engine.is_leader
        finish(world)


def a_card_moves_whose_identity_is_older_than_its_log() -> None:
    with calm_world(size=1) as world:
        (founder,) = world.machines
        alone = founder.known
        grow(world, "b", "c")
        kill(founder)
        card = image_of(founder)
        card.known = alone
        require(not start_in_new_board(world, card), "moved_card", "a member of three left by itself")
        finish(world)


def a_card_moves_whose_log_is_older_than_its_identity() -> None:
    with calm_world(size=1) as world:
        (founder,) = world.machines
        card = image_of(founder)
        grow(world, "b", "c")
        kill(founder)
        card.known = founder.known
        require(not start_in_new_board(world, card), "moved_card", "a member of three left by itself")
        finish(world)


def the_owner_recovers_an_old_image_while_the_others_go_on() -> None:
    with calm_world(size=3) as world:
        first = world.machines[0]
        image = image_of(first)
        image.address = ELSEWHERE
        world.run_for(SECOND_NS)
        kill(first)
        isolate(world, first)
        recover_in_new_board(world, image)
        world.run_until(lambda: process_of(image).core.engine.has_committed_in_term)
        finish(world)


@each_of(
    [
        Bug(
            replacing(DataDirectory, "move", "cluster_id=cluster_id,", ""),
            partial(an_old_image_of_the_founder_starts_beside_its_grown_cluster, ELSEWHERE),
            "state_machine_safety|log_matching|durable_index",
            "a moved card keeps its cluster id",
        ),
        Bug(
            replacing(DataDirectory, "move", "outlived=()", "superseded=(self._identity.cluster_id,)"),
            an_old_image_of_the_founder_starts_beside_its_grown_cluster,
            "moved_card",
            "a moved card supersedes its cluster",
        ),
        Bug(
            replacing(moved_card, "_is_alone", "(*logged.members, *heard)", "identity.members"),
            a_card_moves_whose_identity_is_older_than_its_log,
            "moved_card",
            "only the identity is asked",
        ),
        Bug(
            replacing(moved_card, "_is_alone", "(*logged.members, *heard)", "logged.members"),
            a_card_moves_whose_log_is_older_than_its_identity,
            "moved_card",
            "only the log is asked",
        ),
        Bug(
            replacing(DataDirectory, "renew_cluster", "cluster_id=cluster_id,", ""),
            the_owner_recovers_an_old_image_while_the_others_go_on,
            "state_machine_safety|log_matching|durable_index",
            "a recovered card keeps its cluster id",
        ),
    ],
)
@without_and_with_bug
def test_a_script_passes_and_finds_its_planted_bug(bug: Bug, run: Run) -> None:
    run(bug)
