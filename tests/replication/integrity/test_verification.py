"""Nodes hash their state at one entry. Only a node that differs from a majority is quarantined."""

from __future__ import annotations

import numpy as np
import pytest

from appliance.model import Position, ValueType
from appliance.node.hash_comparison import compare_states
from appliance.replication.integrity.hash_run import HashRun
from appliance.replication.integrity.verification import HashProgress
from appliance.state.operations import encode_columns, verify_state, write_readings
from raftberry.internal.v1 import command_pb2
from tests.replication.harness import Cluster, Machine, cluster, put

pytestmark = pytest.mark.slow


def readings(count: int) -> command_pb2.Operation:
    times, values = np.arange(1, count + 1), np.full(count, 1.5)
    return write_readings([encode_columns("s", "m", times, values, value_type=ValueType.FLOAT)])


def spoil(machine: Machine) -> None:
    """Change the state in memory, as a bug or a flipped bit would. The data on disk stays the same."""
    machine.core.state._tables.keys.revision += 1


def verify(made: Cluster) -> int:
    """Return the index at which all nodes hash their state."""
    done: list[int] = []
    leader = made.leader.core
    leader.submit(verify_state(), made.clock.now_ns + 10**10, lambda outcome: done.append(outcome.index))
    made.run_for(1_000)
    return done[0]


def hold_reads(made: Cluster) -> None:
    for machine in made.machines.values():
        machine.workers.holds_reads = True


def release_reads(made: Cluster) -> None:
    for machine in made.machines.values():
        machine.workers.release_reads()
    made.run_for(1_000)


def aside(made: Cluster) -> list[str]:
    return [machine.core.me.name for machine in made.machines.values() if machine.core.out_of_service_reason]


def write(made: Cluster) -> None:
    made.leader.core.submit(put(), made.clock.now_ns + 10**10, lambda _: None)
    made.run_for(1_000)


def test_equal_nodes_find_themselves_equal() -> None:
    with cluster() as made:
        made.elect()
        write(made)
        index = verify(made)
        for machine in made.machines.values():
            found = machine.core.verification.round(index)
            assert len(found.hashes) == 3
            assert found.is_equal
            assert machine.core.verification.problem == ""
        assert aside(made) == []


def test_a_follower_that_differs_from_a_majority_is_quarantined() -> None:
    with cluster() as made:
        made.elect()
        odd = made.followers[0]
        spoil(odd)
        verify(made)
        assert aside(made) == [odd.core.me.name]
        assert "differs from that of" in odd.core.out_of_service_reason
        assert odd.core.events.counts["diverged"] == 1


def test_a_leader_that_differs_is_quarantined_too_and_the_others_go_on() -> None:
    with cluster() as made:
        odd = made.elect()
        spoil(odd)
        odd.core.submit(verify_state(), made.clock.now_ns + 10**10, lambda _: None)
        made.run_for(1_000)
        assert aside(made) == [odd.core.me.name]
        for machine in made.machines.values():
            if machine is not odd:
                made.disconnect(odd.core.me.member_id, machine.core.me.member_id)
        made.run_for(5_000)
        leading = [one for one in made.machines.values() if one.core.engine.is_leader and one is not odd]
        assert len(leading) == 1


def test_without_an_agreeing_majority_all_nodes_raise_an_alarm_and_none_is_quarantined() -> None:
    with cluster(2) as made:
        made.elect()
        spoil(made.followers[0])
        verify(made)
        assert aside(made) == []
        for machine in made.machines.values():
            assert "nodes hold different states at index" in machine.core.verification.problem


def test_a_majority_must_be_heard_from() -> None:
    """Two of five that agree against one are not a majority: the one may be right."""
    with cluster(5) as made:
        made.elect()
        odd, *others = made.followers
        silent = {machine.core.me.member_id for machine in others[:2]}
        made.loses = lambda sender, _, frame: sender in silent and frame.WhichOneof("kind") == "state_hash"
        spoil(odd)
        verify(made)
        assert aside(made) == []
        made.loses = lambda *_: False
        verify(made)
        assert aside(made) == [odd.core.me.name]


def test_a_replayed_round_gives_way_to_the_next() -> None:
    with cluster() as made:
        made.elect()
        replayed = verify(made)
        number = made.followers[0].core.me.member_id
        restarted = made.restart(number)
        restarted.workers.holds_reads = True
        made.connect()
        made.run_for(2_000)
        index = verify(made)
        restarted.workers.release_reads()
        made.run_for(1_000)
        for machine in made.machines.values():
            assert len(machine.core.verification.round(index).hashes) == 3
            assert machine.core.verification.round(index).is_equal
        assert number not in restarted.core.verification.round(replayed).hashes
        assert aside(made) == []


def test_a_start_does_not_hash_an_earlier_round_again() -> None:
    with cluster() as made:
        made.elect()
        earlier = verify(made)
        write(made)
        restarted = made.restart(made.followers[0].core.me.member_id)
        made.connect()
        made.run_for(2_000)
        assert restarted.core.state.position.index > earlier
        assert not restarted.core.verification.round(earlier).hashes


def restart_while_hashing(made: Cluster) -> tuple[int, Machine]:
    """Return the index of a round, and a follower that started anew before it had its hash."""
    made.elect()
    hold_reads(made)
    index = verify(made)
    write(made)
    restarted = made.restart(made.followers[0].core.me.member_id)
    made.connect()
    made.run_for(2_000)
    release_reads(made)
    return index, restarted


def test_no_node_waits_for_the_hash_of_one_that_started_anew() -> None:
    with cluster() as made:
        index, restarted = restart_while_hashing(made)
        for machine in made.machines.values():
            verification = machine.core.verification
            assert verification.answered_by(index, made.machines) == index
            assert verification.round(index).hashes.keys() == made.machines.keys() - {
                restarted.core.me.member_id
            }
            assert verification.progress == {}


@pytest.mark.parametrize(("size", "is_running"), [(1, False), (3, True)])
async def test_a_node_that_started_anew_waits_only_for_peers_that_compute(
    size: int, is_running: bool
) -> None:
    with cluster(size=size) as made:
        made.elect()
        hold_reads(made)
        index = verify(made)
        write(made)
        made.leader.core.checkpoint(lambda _: None)
        made.run_for(1_000)
        restarted = made.restart(1).core
        made.connect()
        made.run_for(2_000)
        comparison = await compare_states(restarted, Position(index, 0), made.clock.now_ns)
        assert (comparison.is_running, comparison.own) == (is_running, b"")


def test_rounds_asked_for_at_once_are_all_answered() -> None:
    """The newest waiting hash is computed. It also answers the callers of earlier rounds."""
    with cluster() as made:
        made.elect()
        hold_reads(made)
        first, second, third = (verify(made) for _ in range(3))
        release_reads(made)
        for machine in made.machines.values():
            verification = machine.core.verification
            assert verification.answered_by(first, made.machines) == first
            assert verification.answered_by(second, made.machines) == third
            assert verification.answered_by(third, made.machines) == third
            assert verification.answered_by(third + 1, made.machines) is None


def test_a_write_between_two_rounds_is_in_the_second_alone() -> None:
    """A round that waits has the state of its own entry."""
    with cluster() as made:
        made.elect()
        hold_reads(made)
        first = verify(made)
        write(made)
        second = verify(made)
        write(made)
        release_reads(made)
        rounds = [made.leader.core.verification.round(index) for index in (first, second)]
        assert [len(found.hashes) for found in rounds] == [3, 3]
        assert all(found.is_equal for found in rounds)
        assert set(rounds[0].hashes.values()) != set(rounds[1].hashes.values())


def test_a_hashing_node_reports_its_progress_to_the_others() -> None:
    with cluster() as made:
        made.elect()
        made.leader.core.submit(readings(5), made.clock.now_ns + 10**10, lambda _: None)
        made.run_for(1_000)
        hold_reads(made)
        index = verify(made)
        made.run_for(2_000)
        for machine in made.machines.values():
            assert machine.core.verification.progress == dict.fromkeys(made.machines, HashProgress(0, 5))
            assert machine.core.verification.round(index).hashes == {}
        release_reads(made)
        for machine in made.machines.values():
            assert machine.core.verification.progress == {}
            assert len(machine.core.verification.round(index).hashes) == 3


def test_a_hash_counts_every_reading() -> None:
    with cluster() as made:
        core = made.elect().core
        core.submit(readings(5), made.clock.now_ns + 10**10, lambda _: None)
        made.run_for(1_000)
        run = HashRun(core.state.position.index, core.state, core.store.snapshot())
        while not run.is_captured:
            run.capture_some()
        assert run.compute()
        assert (run.readings_hashed, run.readings_total) == (5, 5)
