"""Writers that are faster than checkpoints are slowed down, and go on when the checkpoint is written."""

from __future__ import annotations

import pytest

from appliance.node.upkeep.checkpoints import PACE_NS_MAX, PACED_FROM_FILL, UNAPPLIED_FROM_FILL, Checkpoints
from tests.simulation.node import Process
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import calm_world, finish, leader_of, process_of


def request_checkpoint(process: Process) -> None:
    process.call(lambda: process.core.checkpoint(lambda _: None))


def test_entries_are_paced_while_memory_is_too_full(monkeypatch: pytest.MonkeyPatch) -> None:
    with calm_world(size=1, is_tiny=False, operations_per_second=90) as world:
        core = process_of(leader_of(world)).core
        pace_ns = core.housekeeping.checkpoints.pace_ns

        def entries_in_three_seconds() -> int:
            first = core.log.last_index
            world.run_for(3 * SECOND_NS)
            return core.log.last_index - first

        with monkeypatch.context() as patch:
            patch.setattr(Checkpoints, "advance", lambda *_, **__: None)
            world.run_until(lambda: core.state.memory_fill >= 1)
            assert pace_ns() == 0
            world.run_until(lambda: core.state.memory_fill > PACED_FROM_FILL)
            assert 0 < pace_ns() < PACE_NS_MAX
            world.run_until(lambda: pace_ns() > PACE_NS_MAX)
            world.run_for(SECOND_NS)
            assert entries_in_three_seconds() == 0
            assert core.state.position.index == core.log.last_index, "reads go on"
        request_checkpoint(process_of(leader_of(world)))
        assert entries_in_three_seconds() > 10
        finish(world)


def test_a_follower_with_slow_checkpoints_stops_applying_and_catches_up_later(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with calm_world(size=3, is_tiny=False, operations_per_second=90) as world:
        leader = leader_of(world)
        process = process_of(next(one for one in world.machines if one is not leader))
        slow = process.core
        with monkeypatch.context() as patch:
            patch.setattr(slow.housekeeping.checkpoints, "advance", lambda **_: None)
            world.run_until(lambda: slow.state.memory_weight >= UNAPPLIED_FROM_FILL)
            applied_index = slow.state.position.index
            world.run_for(2 * SECOND_NS)
            assert slow.state.position.index == applied_index < slow.log.durable_index - 10
        request_checkpoint(process)
        committed_index = slow.engine.commit_index
        world.run_until(lambda: slow.state.position.index >= committed_index)
        finish(world)
