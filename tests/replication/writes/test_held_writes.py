"""A write that a follower holds for the leader's slow window gets one answer, whatever happens meanwhile."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from appliance.errors import Quarantined
from appliance.replication.writes.batching import SLOW_WINDOW_NS_MIN
from appliance.replication.writes.outcome import Outcome
from appliance.replication.writes.senders import Connection
from appliance.state import OperationResult
from appliance.times.nanoseconds import SECOND_NS
from tests.replication.harness import MILLISECOND_NS, Cluster, Machine, cluster
from tests.state.fakes import NOW, write


class Sensors:
    """Sensors that each write once to a follower, after an entry that has answered three others there."""

    def __init__(self, made: Cluster) -> None:
        self.made = made
        self.follower: Machine = made.followers[0]
        self.outcomes: list[Outcome] = []
        for sensor in "abc":
            self.submit(sensor)
        while len(self.outcomes) < 3:
            made.run_for(1)
        self.outcomes.clear()

    def submit(self, sensor: str, timeout_ns: int = 60 * SECOND_NS) -> None:
        deadline_ns = self.made.clock.now_ns + timeout_ns
        operation = write([NOW], [1.0], sensor)
        self.follower.core.submit(operation, deadline_ns, self.outcomes.append, Connection(sensor, 0))

    def submit_held(self, timeout_ns: int = 60 * SECOND_NS) -> None:
        self.made.sent.clear()
        self.submit("held", timeout_ns)
        self.made.run_for(2)
        assert not any(frame.HasField("forward") for *_, frame in self.made.sent)


@pytest.fixture
def sensors() -> Iterator[Sensors]:
    with cluster() as made:
        made.elect()
        yield Sensors(made)


def test_a_held_write_is_sent_although_no_other_follows(sensors: Sensors) -> None:
    sensors.submit_held()
    sensors.made.run_for(SLOW_WINDOW_NS_MIN // MILLISECOND_NS)
    assert [type(outcome) for outcome in sensors.outcomes] == [OperationResult]


def test_a_held_write_reaches_the_next_leader(sensors: Sensors) -> None:
    made, old_leader = sensors.made, sensors.made.leader
    sensors.submit_held()
    for follower in made.followers:
        made.disconnect(old_leader.member.member_id, follower.member.member_id)
    made.run_for(5_000)
    assert [type(outcome) for outcome in sensors.outcomes] == [OperationResult]


def test_a_held_write_is_refused_when_its_node_stops(sensors: Sensors) -> None:
    sensors.submit_held()
    sensors.follower.core.retire()
    assert [type(outcome) for outcome in sensors.outcomes] == [Quarantined]
