"""When followers apply committed entries while writes keep coming."""

from __future__ import annotations

import pytest

from tests.simulation.script import process_of, stage


@pytest.mark.parametrize("waiter", ["none", "watcher", "writer", "reader"])
def test_a_follower_writes_before_it_applies_unless_a_caller_waits(waiter: str) -> None:
    with stage() as s:
        leader, follower, _ = s.nodes
        s.elect(leader)
        s.wait(100)
        engine = process_of(follower).core.engine
        # The leader learns of no waiter, so only the next entry carries the commit index.
        s.hold(follower, leader)
        process_of(leader).core.engine.keep_followers_current()
        first = s.put(leader)
        while not first.outcome or process_of(follower).core.pipeline.is_committing:
            s.wait(1)
        engine.want_commits_at_once(is_wanted=waiter == "watcher")
        if waiter == "writer":
            s.put(follower)
        if waiter == "reader":
            s.read(follower)
        s.stall(follower, 50)
        s.put(leader)
        s.wait(3)
        assert engine.commit_index == first.index
        assert (engine.applied_index == first.index) == (waiter != "none")
        s.wait(100)
        assert engine.applied_index > first.index


def test_the_commit_index_waits_for_an_entry_that_is_being_gathered_but_not_for_long() -> None:
    with stage() as s:
        leader, follower, _ = s.nodes
        s.elect(leader)
        for machine in s.nodes:
            machine.speed.commit_ns_median *= 30
        for _ in range(10):
            calls = [s.put(leader) for _ in range(6)]
            while not all(call.outcome for call in calls):
                s.wait(1)
        s.put(leader)
        guard = process_of(leader).core.engine._guard
        s.wait(15)
        assert guard.news.due_ns() is not None
        s.wait(15)
        assert guard.news.due_ns() is None
        assert process_of(leader).core.writes.is_gathering
        s.until(lambda: process_of(follower).core.engine.applied_index >= calls[-1].index, "applied")
