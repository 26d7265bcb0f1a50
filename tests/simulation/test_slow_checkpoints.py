"""Writers that are faster than checkpoints are slowed down, and go on when the checkpoint is written."""

from __future__ import annotations

import pytest

from appliance.replication.upkeep.backpressure import (
    HELD_FROM_FILL,
    PACE_NS_MAX,
    PACED_FROM_FILL,
    UNAPPLIED_FROM_FILL,
    Backpressure,
)
from appliance.replication.upkeep.checkpoints import Checkpoints
from appliance.state import StateMachine
from appliance.state.operations import put_key
from tests.simulation.node import Process
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import Call, calm_world, finish, leader_of, process_of, stage


def request_checkpoint(process: Process) -> None:
    process.call(lambda: process.core.checkpoint(lambda _: None))


def test_entries_are_paced_while_memory_is_too_full(monkeypatch: pytest.MonkeyPatch) -> None:
    with calm_world(size=1, is_tiny=False, operations_per_second=90) as world:
        core = process_of(leader_of(world)).core
        pace_ns = core.disk.backpressure.pace_ns

        def entries_in_three_seconds() -> int:
            first = core.log.last_index
            world.run_for(3 * SECOND_NS)
            return core.log.last_index - first

        with monkeypatch.context() as patch:
            patch.setattr(Checkpoints, "advance", lambda *_, **__: None)
            world.run_until(lambda: core.state.memory_fill(with_compressed=False) >= 1)
            assert pace_ns() == 0
            world.run_until(lambda: core.state.memory_fill(with_compressed=False) > PACED_FROM_FILL)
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
            world.run_until(lambda: slow.state.memory_fill() >= UNAPPLIED_FROM_FILL)
            applied_index = slow.state.position.index
            world.run_for(2 * SECOND_NS)
            assert slow.state.position.index == applied_index < slow.log.durable_index - 10
        request_checkpoint(process)
        committed_index = slow.engine.commit_index
        world.run_until(lambda: slow.state.position.index >= committed_index)
        finish(world)


def test_no_key_expires_while_its_renewal_waits_for_a_checkpoint() -> None:
    with stage() as s:
        leader = s.nodes[0]
        s.elect(leader)
        s.put(leader, "k2")
        state = process_of(leader).core.state
        for key, value in (("k0", b"1000 "), ("k1", b"1001 ")):
            s.propose_operation(leader, put_key(key, value, ttl_seconds=2))
        s.wait(100)
        held = state.key("k0")
        assert held is not None
        with s.patch.context() as patch:
            patch.setattr(StateMachine, "memory_fill", lambda _, **__: HELD_FROM_FILL)
            renewal = s.put(leader, "k0", if_mod_revision=held.mod_revision)
            s.wait(4_000)
            assert renewal == Call(), "it has no answer yet"
            assert state.key("k0") == held
        s.checkpoint(leader)
        s.wait(500)
        assert renewal.outcome == "ok"
        assert state.key("k1") is None, "a key without a renewal expires afterwards"


def test_a_new_leader_does_not_count_the_time_of_its_unapplied_entries_again() -> None:
    with stage() as s:
        old, slow, other = s.nodes
        s.elect(old)
        s.wait(300)
        held = process_of(slow).core.disk.backpressure
        s.patch.setattr(Backpressure, "holds_apply", property(lambda backpressure: backpressure is held))
        s.wait(3_000)
        s.put(old)
        s.wait(300)
        state = process_of(other).core.state
        before_ns = state.elapsed_ns
        s.transfer_leadership(old, slow)
        s.until(lambda: process_of(slow).core.engine.is_leader, "handed_over")
        s.wait(200)
        call = s.put(other)
        s.until(lambda: call.outcome == "ok", "answered_in_time")
        assert state.elapsed_ns - before_ns < SECOND_NS
