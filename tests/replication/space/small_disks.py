"""Gives nodes in memory small disks, and fills them."""

from __future__ import annotations

import numpy as np
import pytest
from msgspec.structs import replace

from appliance.limits import MIB
from appliance.replication.options import DROP_OLDEST, NodeOptions
from appliance.replication.space.measurements import DiskObservation, SpaceMeasurements
from appliance.replication.space.state import SpaceState, evaluate_space
from appliance.storage.store import StorePages
from tests.replication.harness import Cluster, Machine
from tests.replication.retention.writing import submit, write

SMALL = NodeOptions(
    when_full=DROP_OLDEST, checkpoint_bytes_min=20_000, journal_bytes_max=60_000, disk_free_bytes_min=MIB
)
RARE_CHECKPOINTS = replace(SMALL, checkpoint_bytes_min=MIB, journal_bytes_max=4 * MIB)
DISK_BYTES = MIB + 400_000


def space_of(options: NodeOptions, store_bytes: int = 0, **measured) -> SpaceState:
    """Return the space of a node that starts with a store of this size."""
    return evaluate_space(
        SpaceMeasurements(options=options, store_bytes=store_bytes, kept_bytes=store_bytes, **measured)
    )


def changed(space: SpaceState, **measured) -> SpaceState:
    return evaluate_space(replace(space.measured, **measured))


def observed(space: SpaceState, free_bytes: int, pages: StorePages, journal_bytes: int = 0) -> SpaceState:
    disk = DiskObservation(
        free_bytes=free_bytes, store_file_bytes=pages.file_bytes, journal_bytes=journal_bytes
    )
    return changed(space, observed=disk, pages=pages)


def give_disk(machine: Machine, size_bytes: int) -> None:
    """Tell a node of a disk on which only its store grows."""
    machine.core.housekeeping.observe_disk(size_bytes - machine.core.store.pages().file_bytes)


def write_turn(made: Cluster, turn: int, turn_count: int = 1) -> None:
    """Write 1,000 readings for each turn, all in one entry."""
    times = range(1_000_000 * turn, 1_000_000 * (turn + turn_count), 1_000)
    submit(
        made, made.leader, write(list(times), np.random.default_rng(turn).normal(size=len(times)).tolist())
    )


def fill_disk(made: Cluster, size_bytes: int = DISK_BYTES) -> None:
    give_disk(made.leader, size_bytes)
    for turn in range(100):
        if made.leader.core.housekeeping.no_room:
            return
        write_turn(made, turn)
        made.run_for(100)
    pytest.fail("the disk never filled")
