"""A large frame on a slow link deposes no leader, and a leader whose frames are stuck is replaced (H54)."""

import random
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from appliance.replication.options import NodeOptions
from appliance.replication.writes.outcome import Outcome
from appliance.state.operations import put_key
from appliance.state.settings.operations import set_broker
from raftberry.internal.v1.settings_pb2 import BrokerSwitches
from tests.simulation.node import Machine
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import Stage, process_of, stage
from tests.simulation.short_logs import KEEPS_NO_LOG

BITS_PER_SECOND = 200_000
LARGE_BYTES = 120_000
"""It takes five seconds to one peer, as three megabytes do at 5 Mbit/s."""


@contextmanager
def slow_stage(size: int = 3, node: NodeOptions | None = None) -> Iterator[Stage]:
    """Yield a stage with slow links and running election timers, on which the first node leads."""
    with stage(size, node=node) as s:
        s.elect(s.nodes[0])
        s.wait(500)
        s.start_election_timers()
        s.links.uplinks.bits_per_second = BITS_PER_SECOND
        yield s


def write_large(s: Stage, machine: Machine) -> list[Outcome]:
    outcomes: list[Outcome] = []
    process = process_of(machine)
    operation = put_key("large", b"1000 " + random.Random(1).randbytes(LARGE_BYTES))
    deadline_ns = machine.clock.monotonic_ns() + 60 * SECOND_NS
    process.call(lambda: process.core.submit(operation, deadline_ns, outcomes.append))
    return outcomes


def pre_vote_count(s: Stage) -> int:
    return sum(process_of(one).core.events.counts["started_pre_vote"] for one in s.nodes if one.process)


@pytest.mark.parametrize(("size", "writer"), [(3, 0), (3, 1), (2, 1), (5, 1)])
def test_a_large_write_lets_no_election_timeout_expire(size: int, writer: int) -> None:
    with slow_stage(size) as s:
        count = pre_vote_count(s)
        outcomes = write_large(s, s.nodes[writer])
        s.until(lambda: bool(outcomes), "answered_in_time", within_ms=40_000)
        assert not isinstance(outcomes[0], Exception)
        assert pre_vote_count(s) == count
        s.finish()


@pytest.mark.parametrize("writer", [0, 1])
def test_the_parts_of_a_large_write_keep_a_leader_whose_bulk_lanes_are_slow_too(writer: int) -> None:
    with slow_stage(2) as s:
        leader, follower = s.nodes
        s.links.hold(leader.member_id, follower.member_id, ("bulk",))
        count = pre_vote_count(s)
        outcomes = write_large(s, s.nodes[writer])
        s.until(lambda: bool(outcomes), "answered_in_time", within_ms=40_000)
        assert pre_vote_count(s) == count
        s.finish()


@pytest.mark.parametrize("writer", [0, 1])
def test_a_read_does_not_wait_for_a_large_write(writer: int) -> None:
    with slow_stage(2) as s:
        outcomes = write_large(s, s.nodes[writer])
        s.wait(1_000)
        for _ in range(6):
            read = s.read(s.nodes[0])
            s.wait(500)
            assert read.outcome == "ok"
        assert not outcomes


@pytest.mark.parametrize("is_leader_serving", [True, False])
def test_the_broker_stays_on_its_node_during_a_large_write(is_leader_serving: bool) -> None:
    with slow_stage() as s:
        serving, other, _ = s.nodes
        s.propose_operation(serving, set_broker(BrokerSwitches(is_on=True)))
        s.until(lambda: process_of(serving).core.serving.duty.is_serving, "served")
        if not is_leader_serving:
            s.wait(100)
            s.transfer_leadership(serving, other)
            s.until(lambda: process_of(other).core.engine.has_committed_in_term, "elected")
        epoch = process_of(serving).core.state.settings.epoch
        outcomes = write_large(s, serving)
        while not outcomes:
            s.wait(100)
            assert [one for one in s.nodes if process_of(one).core.serving.duty.is_serving] == [serving]
        s.wait(2_000)
        assert process_of(serving).core.state.settings.epoch == epoch


def test_a_follower_on_a_weak_link_knows_of_the_majority_while_the_others_keep_committing() -> None:
    with stage() as s:
        leader, _, weak = s.nodes
        s.elect(leader)
        s.wait(500)
        s.links.hold(leader.member_id, weak.member_id, ("live",))
        process = process_of(weak)
        for _ in range(30):
            s.put(leader)
            process.call(lambda: process.on_receiving(leader.member_id, 1_000))
            s.wait(100)
            assert weak.clock.monotonic_ns() - (process.core.engine.confirmed_ns() or 0) < SECOND_NS
        s.finish()


def test_a_snapshot_lets_no_election_timeout_expire() -> None:
    with slow_stage(node=KEEPS_NO_LOG) as s:
        leader, _, absent = s.nodes
        s.crash(absent)
        outcomes = write_large(s, leader)
        s.until(lambda: bool(outcomes), "answered_in_time")
        s.propose(leader, 5)
        s.wait(500)
        s.checkpoint(leader)
        s.start(absent)
        count = pre_vote_count(s)
        s.until(lambda: process_of(absent).core.events.counts["installed"] > 0, "installed")
        assert pre_vote_count(s) == count
        s.finish()


@pytest.mark.parametrize("stuck", ["entries", "acks"])
def test_a_leader_is_replaced_if_only_the_bulk_lanes_deliver(stuck: str) -> None:
    with slow_stage() as s:
        leader, *followers = s.nodes
        for follower in followers:
            source, target = (leader, follower) if stuck == "entries" else (follower, leader)
            s.links.hold(source.member_id, target.member_id, ("live",))
        s.put(leader)
        s.until(
            lambda: any(process_of(one).core.engine.has_committed_in_term for one in followers),
            "elected",
            within_ms=7_000,
        )
        s.finish()
