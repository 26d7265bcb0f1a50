"""Clusters with nodes of this version and the next. An operation that needs the new level waits until all nodes know
it.
"""

from __future__ import annotations

from functools import partial

import pytest

from appliance import features
from appliance.errors import DataDirectoryRefused, Overloaded
from appliance.model import Verdict
from appliance.node.status.metrics import write_refusal
from appliance.replication.membership.feature_levels import NOT_RAISED, REQUIREMENTS, Levels, Requirement
from appliance.replication.scheduler import Event, Priority
from appliance.replication.writes.write_path import WritePath
from appliance.state.machine import StateMachine
from tests.replication.harness import Cluster, Machine, cluster, put

pytestmark = pytest.mark.slow

NEXT = features.LEVEL + 1


@pytest.fixture(autouse=True)
def puts_are_new(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let Put need the next feature level."""
    monkeypatch.setitem(REQUIREMENTS, "put", (Requirement(NEXT, "put"),))


def write(made: Cluster, machine: Machine, key: str) -> list[Verdict]:
    done: list[Verdict] = []
    machine.core.submit(
        put(key),
        made.clock.now_ns + 10**10,
        lambda outcome: done.append(outcome.verdict),  # type: ignore[attr-defined]
    )
    made.run_for(1_000)
    return done


def levels(made: Cluster) -> set[int]:
    return {machine.core.state.feature_level for machine in made.machines.values()}


def test_one_node_of_the_previous_version_keeps_the_level_down_and_the_cluster_works() -> None:
    with cluster(levels={1: NEXT, 2: NEXT, 3: features.LEVEL}) as made:
        leader = made.elect()
        made.run_for(5_000)
        assert levels(made) == {features.LEVEL}
        with pytest.raises(
            Overloaded,
            match=rf"put needs feature level {NEXT}.*is upgraded and connected",
        ):
            leader.core.submit(put(), made.clock.now_ns + 10**10, lambda _: None)


def test_a_rolling_upgrade_raises_the_level_when_the_last_node_has_it() -> None:
    with cluster(levels={1: features.LEVEL, 2: features.LEVEL, 3: features.LEVEL}) as made:
        made.elect()
        for number in (1, 2, 3):
            assert NEXT not in levels(made)
            made.restart(number, level=NEXT)
            made.connect()
            made.run_for(8_000)
        assert levels(made) == {NEXT}
        assert write(made, made.followers[0], "k") == [Verdict.APPLIED]
        assert {machine.core.state.key_count for machine in made.machines.values()} == {1}


def test_a_node_that_is_away_keeps_the_level_down() -> None:
    with cluster() as made:
        made.elect()
        made.run_for(5_000)
        for number in (1, 2, 3):
            made.restart(number, level=NEXT)
        made.connect((1, 2))
        made.run_for(8_000)
        assert max(levels(made)) == features.LEVEL
        made.connect()
        made.run_for(8_000)
        assert levels(made) == {NEXT}


def test_an_absent_founder_keeps_nothing_from_a_new_cluster() -> None:
    with cluster(levels={1: NEXT, 2: NEXT, 3: NEXT}) as made:
        made.connect((1, 2))
        made.run_for(8_000)
        assert levels(made) == {NEXT, features.FIRST}
        assert write(made, made.leader, "k") == [Verdict.APPLIED]


def test_the_previous_version_is_refused_by_its_checkpoint_and_by_its_peers() -> None:
    with cluster(levels={1: NEXT, 2: NEXT, 3: NEXT}) as made:
        made.elect()
        made.run_for(5_000)
        assert levels(made) == {NEXT}
        one, old = made.machines[next(iter(made.machines))], made.machines[list(made.machines)[2]]
        hello = old.core.hello(one.core.me.member_id)
        hello.hello.feature_level = features.LEVEL
        refusal = one.core.check_hello(hello)
        assert refusal is not None
        assert f"knows feature level {features.LEVEL}; the cluster has {NEXT}" in refusal.message
        old.core.checkpoint(lambda _: None)
        made.run_for(1_000)
        with pytest.raises(DataDirectoryRefused, match="install the version of the other nodes"):
            made.restart(3, level=features.LEVEL)


def test_the_level_survives_restarts_of_all() -> None:
    with cluster(levels={1: NEXT, 2: NEXT, 3: NEXT}) as made:
        made.elect()
        made.run_for(5_000)
        for number in (1, 2, 3):
            made.restart(number, level=NEXT)
        made.connect()
        made.run_for(8_000)
        assert levels(made) == {NEXT}


def test_a_node_that_has_applied_nothing_does_not_refuse_for_good() -> None:
    with cluster(levels={1: NEXT, 2: NEXT, 3: NEXT}) as made:
        core = next(iter(made.machines.values())).core
        with pytest.raises(Overloaded):
            core.membership.levels.check(put())
        made.elect()
        made.run_for(5_000)
        core.membership.levels.check(put())


def test_only_the_new_option_of_an_operation_waits_for_the_level(monkeypatch: pytest.MonkeyPatch) -> None:
    option = Requirement(NEXT, "a new key", lambda operation: operation.put.key == "new")
    monkeypatch.setitem(REQUIREMENTS, "put", (option,))
    with cluster() as made:
        leader = made.elect()
        assert write(made, leader, "old") == [Verdict.APPLIED]
        with pytest.raises(Overloaded, match="a new key needs"):
            write(made, leader, "new")


@pytest.mark.parametrize("level", [0, features.OLDEST - 1])
def test_a_peer_from_before_the_previous_release_is_told_the_way(level: int) -> None:
    with cluster() as made:
        one, old, _ = made.machines.values()
        hello = old.core.hello(one.core.me.member_id)
        hello.hello.feature_level = level
        refusal = one.core.check_hello(hello)
        assert refusal is not None
        assert "upgrade through 0.9.0" in refusal.message


def test_the_first_write_of_a_new_cluster_follows_the_raise(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(REQUIREMENTS, "put")
    levels_at_put = []
    apply_entry = StateMachine.apply_entry

    def noting_apply(state: StateMachine, *entry):
        applied = apply_entry(state, *entry)
        levels_at_put.extend(state.feature_level for one in applied.operations if one.HasField("put"))
        return applied

    def write_at_once(core) -> None:
        if core.engine.is_leader and not core.engine.has_committed_in_term:
            core.submit(put(), made.clock.now_ns + 10**10, lambda _: None)

    monkeypatch.setattr(StateMachine, "apply_entry", noting_apply)
    # As when the leader's disk has its first entry before any follower answers.
    monkeypatch.setattr(WritePath, "_can_propose", lambda _: True)
    with cluster() as made:
        for machine in made.machines.values():
            machine.core.scheduler.add(
                partial(write_at_once, machine.core), Priority.CONSENSUS, on=[Event.LEADERSHIP]
            )
        made.elect()
    assert levels_at_put == [features.LEVEL] * 3


def test_a_node_is_not_ready_and_forwards_nothing_before_it_has_applied_the_first_raise(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delitem(REQUIREMENTS, "put")
    with cluster() as made:
        with monkeypatch.context() as patch:
            patch.setattr(Levels, "_common_level", lambda _: features.FIRST)
            leader = made.elect()
            verdicts = write(made, made.followers[0], "k")
            assert (verdicts, leader.core.state.key_count) == ([], 0)
            assert write_refusal(leader.core) == NOT_RAISED
        leader.core.scheduler.emit(Event.LINKS)
        made.run_for(1_000)
        assert (verdicts, write_refusal(leader.core)) == ([Verdict.APPLIED], "")
