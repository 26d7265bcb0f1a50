"""The time to live of keys continues while leaders change and no client writes."""

from __future__ import annotations

import pytest

from appliance.consensus.confirmations import TERMS_KEPT, Confirmations
from raftberry.internal.v1 import command_pb2
from tests.replication.harness import MILLISECOND_NS, Cluster, Machine, cluster

pytestmark = pytest.mark.slow

TTL_S = 30
ELECTION_MS_MAX = 6_000


def put_for_a_while(made: Cluster) -> None:
    operation = command_pb2.Operation(put=command_pb2.PutKey(key="k", value=b"v", ttl_seconds=TTL_S))
    outcomes: list[object] = []
    made.leader.core.submit(operation, made.clock.now_ns + 5_000 * MILLISECOND_NS, outcomes.append)
    made.run_for(100)
    assert len(outcomes) == 1
    assert not isinstance(outcomes[0], Exception)


def cut_off(made: Cluster, machine: Machine) -> None:
    for other in made.machines.values():
        if other is not machine:
            made.disconnect(machine.member.member_id, other.member.member_id)


def led_by_another(made: Cluster, old: Machine) -> Machine:
    return next(each for each in made.machines.values() if each is not old and each.core.engine.is_leader)


def test_a_change_of_leader_does_not_prolong_the_life_of_a_key() -> None:
    with cluster() as made:
        old = made.elect()
        put_for_a_while(made)
        made.run_for(19_000)
        cut_off(made, old)
        made.run_for(ELECTION_MS_MAX)
        leader = led_by_another(made, old)
        assert leader.core.state.key_count == 1
        made.run_for(TTL_S * 1_000 - 19_000)
        assert leader.core.state.key_count == 0


def test_each_leader_continues_the_elapsed_time_of_the_previous_ones() -> None:
    with cluster() as made:
        made.elect()
        put_for_a_while(made)
        for _ in range(3):
            made.run_for(8_000)
            old = made.leader
            old.core.membership.leadership_transfer.begin("")
            made.run_for(1_000)
            assert made.leader is not old
        assert made.leader.core.state.key_count == 1
        made.run_for(6_000)
        assert made.leader.core.state.key_count == 0


def test_the_time_without_a_majority_does_not_shorten_the_life_of_a_key() -> None:
    with cluster() as made:
        old = made.elect()
        put_for_a_while(made)
        made.run_for(10_000)
        for machine in made.machines.values():
            cut_off(made, machine)
        made.run_for(60_000)
        one, other = (each.member.member_id for each in made.machines.values() if each is not old)
        made.connect((one, other))
        made.run_for(ELECTION_MS_MAX)
        leader = led_by_another(made, old)
        made.run_for(10_000)
        assert leader.core.state.key_count == 1
        made.run_for(12_000)
        assert leader.core.state.key_count == 0


def test_frames_that_an_outage_delayed_do_not_shorten_the_life_of_a_key() -> None:
    with cluster() as made:
        old = made.elect()
        put_for_a_while(made)
        made.run_for(10_000)
        made.fail_with_frames_under_way(60_000)
        made.run_for(ELECTION_MS_MAX + 10_000)
        leader = led_by_another(made, old)
        assert leader.core.state.key_count == 1
        made.run_for(12_000)
        assert leader.core.state.key_count == 0


def lose_all_connections(made: Cluster) -> None:
    for machine in made.machines.values():
        cut_off(made, machine)


def lead_again(made: Cluster, old: Machine, *, for_ms: int) -> None:
    """Connect the former leader with one other node, and continue until it has led again for for_ms."""
    other = next(each for each in made.machines.values() if each is not old)
    made.connect((old.member.member_id, other.member.member_id))
    for _ in range(600):
        made.run_for(100)
        if other.core.engine.has_committed_in_term:
            other.core.membership.leadership_transfer.begin("")
        if old.core.engine.has_committed_in_term:
            break
    assert old.core.engine.has_committed_in_term
    made.run_for(for_ms)


@pytest.mark.parametrize("seconds_before", [0.5, 1.2])
def test_a_key_that_no_client_could_renew_outlives_an_outage(seconds_before: float) -> None:
    with cluster() as made:
        old = made.elect()
        put_for_a_while(made)
        made.run_for(int((TTL_S - 0.1 - seconds_before) * 1_000))
        lose_all_connections(made)
        made.run_for(1_500)
        assert old.core.engine.is_leader
        made.run_for(60_000)
        lead_again(made, old, for_ms=200)
        assert old.core.state.key_count == 1
        made.run_for(3_000)
        assert old.core.state.key_count == 0


def test_two_quick_changes_of_leader_after_an_outage_do_not_prolong_the_life_of_a_key() -> None:
    with cluster() as made:
        made.elect()
        put_for_a_while(made)
        made.run_for(25_000)
        lose_all_connections(made)
        made.run_for(60_000)
        made.connect()
        while not any(each.core.engine.has_committed_in_term for each in made.machines.values()):
            made.run_for(1)
        made.leader.core.membership.leadership_transfer.begin("")
        made.run_for(3_000)
        assert made.leader.core.state.key_count == 1
        made.run_for(4_000)
        assert made.leader.core.state.key_count == 0


def test_a_node_that_applies_late_does_not_take_a_later_leader_for_an_earlier_one() -> None:
    confirmations = Confirmations(heartbeat_ns=1)
    for term in range(1, TERMS_KEPT + 2):
        confirmations.note(term, 100 * term)
    assert [confirmations.before(term) for term in (2, 3, 4)] == [None, 200, 300]


def test_a_write_during_an_outage_does_not_count_the_outage() -> None:
    with cluster() as made:
        old = made.elect()
        put_for_a_while(made)
        made.run_for(10_000)
        lose_all_connections(made)
        made.run_for(1_500)
        assert old.core.engine.is_leader
        before_ns = old.core.state.elapsed_ns
        operation = command_pb2.Operation(put=command_pb2.PutKey(key="other", value=b"v"))
        old.core.submit(operation, made.clock.now_ns + 100_000 * MILLISECOND_NS, lambda _: None)
        made.run_for(60_000)
        lead_again(made, old, for_ms=200)
        assert old.core.state.key_count == 2
        counted_ms = (old.core.state.elapsed_ns - before_ns) // MILLISECOND_NS
        assert 9_500 <= counted_ms <= 10_500


def test_a_commit_that_waits_through_a_short_outage_does_not_count_it():
    with cluster() as made:
        leader = made.elect().core
        put_for_a_while(made)
        before_ns, term = leader.state.elapsed_ns, leader.engine.term
        lose_all_connections(made)
        leader.writes.propose_own([])
        made.run_for(1_200)
        made.connect()
        made.run_for(300)
        put_for_a_while(made)
        assert leader.engine.term == term
        assert leader.state.elapsed_ns - before_ns <= 500 * MILLISECOND_NS
