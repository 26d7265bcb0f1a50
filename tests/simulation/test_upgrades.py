"""Clusters with nodes of two versions pass every checker, and end at the newest feature level."""

from __future__ import annotations

import pytest

from appliance import features
from tests.simulation.world import Plan, World


@pytest.mark.parametrize("seed", range(2))
def test_an_upgrade_under_faults_passes_every_checker(seed: int) -> None:
    world = World(
        Plan(seed, size=3, is_upgrading=True, kinds=frozenset({"crash_all", "pause_one", "stall_disk"}))
    )
    assert world.run().counts["upgrades"] >= 2
    levels = {machine.process.core.state.feature_level for machine in world.machines if machine.process}
    assert features.LEVEL in levels
