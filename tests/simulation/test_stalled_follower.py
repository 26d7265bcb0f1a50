"""The election timer of a follower whose disk stalls."""

from tests.simulation.schedule import MILLISECOND_NS
from tests.simulation.script import process_of, stage


def test_a_stall_that_ends_before_the_timeout_does_not_delay_the_election() -> None:
    with stage() as s:
        leader, follower, other = s.nodes
        s.elect(leader)
        # The entry stays uncommitted, since applying it would wake consensus anyway.
        s.crash(other)
        s.stall(follower, 1_000)
        s.put(follower)
        s.wait(200)
        s.hold(leader, follower)
        s.wait(790)
        process = process_of(follower)
        engine = process.core.engine
        engine._election.deadline_ns = follower.clock.monotonic_ns() + 30 * MILLISECOND_NS
        process.call(process.core.scheduler.wake_all)
        s.wait(25)
        assert engine.leader == leader.member_id
        s.wait(10)
        assert engine.leader is None
