"""Events for scripts: a card becomes a new cluster in another board. The production code decides whether it does.

Invariant: no seed draws these events. The checkers watch one cluster id: a card that keeps it stays under them.
"""

from __future__ import annotations

from typing import Final

from appliance.model import ClusterId, MachineId
from appliance.node.recovery import force_new_cluster, moved_card
from tests.simulation.moved_cards import Card
from tests.simulation.node import Machine
from tests.simulation.world import World

NEW_CLUSTER: Final = ClusterId(4_242)
NEW_BOARD: Final = "new board"


def start_in_new_board(world: World, machine: Machine) -> bool:
    """Start the machine's card in another board. Return False if the node stays out."""
    is_adopted = moved_card.adopt_if_alone(
        Card(machine), machine_id=MachineId(NEW_BOARD), cluster_id=NEW_CLUSTER
    )
    if is_adopted:
        world.restart(machine)
    return is_adopted


def recover_in_new_board(world: World, machine: Machine) -> None:
    """Run `recover` on the machine's card in another board, and start it."""
    force_new_cluster.force_new_cluster(
        Card(machine),
        draw_cluster_id=lambda: NEW_CLUSTER,
        peer_address=machine.address,
        machine_id=MachineId(NEW_BOARD),
    )
    world.restart(machine)
