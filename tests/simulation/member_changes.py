"""Asks for changes of the membership, and reads the roles."""

from __future__ import annotations

from appliance.errors import NotApplied, OutcomeUnknown
from appliance.model import Configuration, Role
from appliance.state.membership import AddLearner, Change
from tests.simulation.node import Machine
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS
from tests.simulation.script import (
    process_of,
)
from tests.simulation.world import World

Outcome = Configuration | NotApplied | OutcomeUnknown


def ask(world: World, machine: Machine, change: Change, *, patience_s: int = 10) -> list[Outcome]:
    """Ask for a change. The outcome is appended to the returned list."""
    heard: list[Outcome] = []
    process = process_of(machine)
    deadline_ns = process.core.clock.monotonic_ns() + patience_s * SECOND_NS
    process.call(lambda: process.core.change_members(change, deadline_ns, heard.append))
    return heard


def change(world: World, machine: Machine, wanted: Change) -> Configuration:
    heard = ask(world, machine, wanted)
    world.run_until(lambda: bool(heard), bound_ns=15 * SECOND_NS)
    outcome = heard[0]
    assert isinstance(outcome, Configuration), outcome
    return outcome


def join(world: World, through: Machine, name: str, *, promote: bool = True) -> Machine:
    machine = world.add_machine(name)
    machine.speed.commit_ns_median = MILLISECOND_NS
    configuration = change(
        world, through, AddLearner(machine.member_id, name, machine.address, promote=promote)
    )
    world.connect_machine(machine, configuration)
    return machine


def role_of(machine: Machine) -> Role:
    return process_of(machine).core.role


def is_voter(machine: Machine) -> bool:
    return machine.member_id in process_of(machine).core.state.configuration.voters
