"""Members whose addresses change find each other again, and the cluster stores the new addresses."""

from __future__ import annotations

from appliance.node.membership.search import PeerSearch
from appliance.replication.membership.changes import Changes
from appliance.state.membership import RemoveMember
from tests.simulation.bugs import Bug, Run, each_of, stubbing, without_and_with_bug
from tests.simulation.member_changes import change, join
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import calm_world, finish, follower_of, leader_of, stop_clients
from tests.simulation.world import World


def new_router(world: World) -> None:
    stop_clients(world)
    world.addresses.move(world.machines, [f"10.9.0.{n + 1}:7441" for n in range(len(world.machines))])


def wait_stored(world: World) -> None:
    members = [machine for machine in world.machines if not machine.is_gone]

    def is_stored() -> bool:
        return all(machine.process for machine in members) and not world.addresses.outdated(members)

    world.run_until(is_stored, bound_ns=30 * SECOND_NS)


def test_voters_and_a_learner_return_in_a_new_subnet_and_then_need_no_multicast() -> None:
    with calm_world() as world:
        join(world, leader_of(world), "copy", promote=False)
        new_router(world)
        wait_stored(world)
        world.addresses.loss_rate = 1.0
        for machine in world.machines:
            machine.crash()
        finish(world)


def test_members_that_swap_addresses_reach_the_wrong_member_and_then_the_right_one() -> None:
    with calm_world() as world:
        first, *others = (machine.address for machine in world.machines)
        world.addresses.move(world.machines, [*others, first])
        finish(world)
        assert world.network.counts["refused"] > 0


def test_members_whose_names_are_dead_return_after_a_power_cut_without_multicast() -> None:
    with calm_world() as world:
        world.addresses.loss_rate = 1.0
        for machine in world.machines:
            machine.dead_name = f"{machine.name}.local:7441"
        world.addresses.move(world.machines, [machine.address for machine in world.machines])
        wait_stored(world)
        world.run_until(lambda: all(len(machine.reached) == 2 for machine in world.machines))
        for machine in world.machines:
            machine.crash()
        finish(world)


def test_a_node_that_was_removed_while_off_learns_it_in_the_new_subnet() -> None:
    with calm_world() as world:
        removed = follower_of(world)
        removed.crash()
        change(world, leader_of(world), RemoveMember(removed.member_id))
        removed.is_gone = True
        new_router(world)
        wait_stored(world)
        removed.is_gone = False
        finish(world)
        assert removed.is_removed


def the_router_is_replaced() -> None:
    with calm_world() as world:
        new_router(world)
        finish(world)


@each_of(
    [
        Bug(stubbing(PeerSearch, "hear"), the_router_is_replaced, "liveness", "no call is heard"),
        Bug(
            stubbing(Changes, "_announce_address"),
            the_router_is_replaced,
            "addresses_stored",
            "no announcement",
        ),
    ]
)
@without_and_with_bug
def test_a_script_passes_and_finds_its_planted_bug(bug: Bug, run: Run) -> None:
    run(bug)
