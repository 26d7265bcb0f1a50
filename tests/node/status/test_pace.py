"""The pace of a node: now, and the last five minutes of it."""

from __future__ import annotations

import pytest

from appliance.node.status.pace import PAST_POINTS, Pace
from appliance.times.nanoseconds import SECOND_NS
from tests.replication.harness import cluster
from tests.replication.retention.writing import submit, write


class Work:
    """A node that applies 20 readings a second, by a clock that a test moves."""

    def __init__(self) -> None:
        self.now_ns = 7 * SECOND_NS
        self.latency_ns = 0
        self.pace = Pace(lambda: self.now_ns * 20 // SECOND_NS, lambda: self.latency_ns, lambda: self.now_ns)

    def go_on(self, seconds: int) -> None:
        for _ in range(seconds):
            self.pace.sample()
            self.now_ns += SECOND_NS


def test_a_node_that_has_just_started_has_no_pace() -> None:
    pace = Work().pace
    assert (pace.per_second(), pace.past()) == (0.0, [])


def test_a_point_is_kept_each_five_seconds() -> None:
    work = Work()
    work.latency_ns = 3_000_000
    work.go_on(11)
    assert work.pace.per_second() == 20
    assert work.pace.past() == [(11_000, 0.0, 3_000), (6_000, 20.0, 3_000), (1_000, 20.0, 3_000)]


def test_five_minutes_are_kept_and_no_more() -> None:
    work = Work()
    work.go_on(900)
    past = work.pace.past()
    assert len(past) == PAST_POINTS
    assert past[0][0] == 300_000


def test_the_readings_that_a_start_replays_are_not_new() -> None:
    with cluster(size=1) as made:
        submit(made, made.elect(), write([1, 2, 3], [1.0, 2.0, 3.0]))
        made.restart(1)
        leader = made.elect()
        submit(made, leader, write([4], [4.0]))
        assert (leader.core.writes.reading_count, leader.core.writes.new_reading_count) == (4, 1)


@pytest.mark.slow
def test_readings_that_replace_the_entries_of_a_start_are_new() -> None:
    with cluster() as made:
        old = made.elect()
        member = old.member.member_id
        for follower in made.followers:
            made.disconnect(member, follower.member.member_id)
        for _ in range(5):
            old.core.writes.propose_own([])
        old.core.scheduler.wake_all()
        made.run_for(10)
        core = made.restart(member).core
        made.run_for(5_000)
        submit(made, made.elect(), write([1], [1.0]))
        made.run_for(500)
        assert (core.writes.new_reading_count, core.count_entries_to_replay()) == (1, 0)
