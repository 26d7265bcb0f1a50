"""Events for scripts: a card goes into another board. The production code decides what it becomes there.

Invariant: no seed draws these events. The checkers watch one cluster id: a card that keeps it stays under them.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from appliance.model import ClusterId, Configuration
from appliance.node.recovery import force_new_cluster, moved_card
from appliance.storage.directory import DEFAULT_OPTIONS, DataDirectory
from appliance.storage.identity import Identity
from tests.simulation.lmdb_disk import open_disk
from tests.simulation.node import Machine
from tests.simulation.world import World

NEW_CLUSTER: Final = ClusterId(4_242)
NEW_BOARD: Final = "new board"


class _Card(DataDirectory):
    """The data directory of a simulated machine."""

    quarantine_reason = removed_reason = ""

    def __init__(self, machine: Machine) -> None:
        known = machine.known
        identity = Identity(
            machine.member_id,
            machine.name,
            "board",
            machine.cluster.cluster_id,
            (),
            known.members,
            known.version,
        )
        super().__init__(Path("/nonexistent"), lock=-1, identity=identity, options=DEFAULT_OPTIONS)
        self._machine = machine
        parts: Any = open_disk(machine.disk)
        self._journal, self._store = parts

    def _write_identity(self, identity: Identity) -> None:
        self._identity = identity
        machine = self._machine
        machine.cluster = replace(machine.cluster, cluster_id=identity.cluster_id)
        machine.known = Configuration(identity.members_version, identity.members)
        machine.superseded = identity.superseded


def image_of(machine: Machine) -> Machine:
    """Return a board that is off, with the machine's address and a copy of its card as it is now."""
    board = Machine(
        machine.member,
        machine.cluster,
        machine.schedule,
        machine.rng,
        speed=machine.speed,
        clock=machine.clock,
        disk=machine.disk.copy(),
    )
    board.known = machine.known
    return board


def start_in_new_board(world: World, machine: Machine) -> bool:
    """Start the machine's card in another board. Return False if the node stays out."""
    is_adopted = moved_card.adopt_if_alone(_Card(machine), machine_id=NEW_BOARD, cluster_id=NEW_CLUSTER)
    if is_adopted:
        world.restart(machine)
    return is_adopted


def recover_in_new_board(world: World, machine: Machine) -> None:
    """Run `recover` on the machine's card in another board, and start it."""
    force_new_cluster.force_new_cluster(
        _Card(machine),
        draw_cluster_id=lambda: NEW_CLUSTER,
        peer_address=machine.address,
        machine_id=NEW_BOARD,
    )
    world.restart(machine)
