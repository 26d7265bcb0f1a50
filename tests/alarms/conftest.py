"""Clusters of three with the alarm target PHONE."""

import pytest

from appliance.state.alarms.operations import set_alarm_target
from tests.alarms.clusters import MINUTE_MS, PHONE, SECOND_MS, submit
from tests.replication.harness import RARE_HEARTBEATS, cluster


@pytest.fixture
def home():
    """Minutes pass cheaply here, but an election takes up to 20 s."""
    with cluster(consensus=RARE_HEARTBEATS) as made:
        made.elect(MINUTE_MS)
        submit(made, set_alarm_target(PHONE))
        yield made


@pytest.fixture
def quick_home():
    """It has the real timeouts of an election."""
    with cluster() as made:
        made.elect()
        made.run_for(11 * SECOND_MS)
        submit(made, set_alarm_target(PHONE))
        yield made
