"""Alarms on a network with long round trips."""

from __future__ import annotations

from collections import deque

import pytest

from appliance.consensus import ConsensusOptions
from appliance.state.alarms.operations import set_alarm, set_alarm_target
from tests.alarms.clusters import ALARMS_ONLY, FREEZER, SECOND_MS, read, submit
from tests.replication.harness import MILLISECOND_NS, Cluster, cluster

pytestmark = pytest.mark.slow

STEP_MS = 25


def run_with_round_trip(made: Cluster, round_trip_ms: int, duration_ms: int) -> None:
    in_flight = deque()

    def delay(sender, receiver, frame) -> bool:
        arrival_ns = made.clock.now_ns + round_trip_ms * MILLISECOND_NS // 2
        in_flight.append((arrival_ns, (sender, receiver, frame.SerializeToString())))
        return True

    made.loses = delay
    for _ in range(duration_ms // STEP_MS):
        while in_flight and in_flight[0][0] <= made.clock.now_ns:
            made.frames.append(in_flight.popleft()[1])
        made.run_for(STEP_MS)


@pytest.mark.parametrize("round_trip_ms", [200, 500, 1_000])
def test_a_notification_is_sent_once_with_the_default_timeouts(round_trip_ms: int) -> None:
    with cluster(consensus=ConsensusOptions()) as made:
        made.elect(20 * SECOND_MS)
        submit(made, set_alarm_target(ALARMS_ONLY))
        submit(made, set_alarm(FREEZER))
        read(made, -5.0)
        made.run_for(17 * SECOND_MS)
        run_with_round_trip(made, round_trip_ms, 9 * SECOND_MS)
        assert len(made.receiver.taken) == 1
