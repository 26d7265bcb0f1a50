"""The series that count as roll-ups, and the space that is left for them."""

import pytest

from appliance.errors import CorruptData
from appliance.names.policies import Policy, RollUp
from appliance.state import StateOptions
from appliance.state.retention.policies import set_policy
from raftberry.internal.v1.command_pb2 import Operation
from tests.state.fakes import Cluster, write

MINUTE = 60 * 10**9


def test_a_mean_by_time_is_a_roll_up():
    node, metrics = Cluster(), ("m", "m@1m.mean", "m@1m-Weighted.mean")
    node.commit(*(write([1], [1.0], "s", metric) for metric in metrics))
    retention = node.state.retention
    assert [metric for metric in metrics if retention.is_source(node.state.find_series("s", metric))] == ["m"]
    assert retention.policies.copy().rolled_from(metrics[2]) == retention.policies.rolled_from(metrics[2])


@pytest.mark.parametrize(
    ("count", "has_spare", "is_hindered"), [(0, True, False), (2, True, True), (3, False, True)]
)
def test_means_by_time_leave_the_last_series_to_plain_roll_ups(count, has_spare, is_hindered):
    """Beside one series, there is space for four roll-ups."""
    node = Cluster(StateOptions(series_max=1))
    node.commit(write([1], [1.0]), *(write([1], [1.0], "s", f"x{n}@1m.min") for n in range(count)))
    retention = node.state.retention
    assert retention.has_spare_roll_ups == has_spare
    assert bool(retention.roll_up_refusal_reason(node.state.find_series("s", "m"), MINUTE)) == is_hindered


def test_roll_ups_are_kept_in_the_order_of_their_widths():
    node, roll_ups = Cluster(), (RollUp(MINUTE, 0), RollUp(60 * MINUTE, 0))
    node.commit(set_policy(Policy("s", "m", 0, roll_ups[::-1])))
    assert node.state.retention.policies.find("s", "m").roll_ups == roll_ups


def test_a_store_with_a_policy_and_without_its_zone_is_damaged():
    node = Cluster()
    policy = {"sensor": "s", "metric": "m", "roll_ups": [{"step": "1d", "time_zone": "z"}]}
    zone = {"name": "z", "since_unix_second": [0], "offset_seconds": [0]}
    node.commit(Operation(set_zone={"zone": zone}), Operation(set_policy={"policy": policy}))
    node.checkpoint()
    del node.store.tables["policies", b"\0z"]
    with pytest.raises(CorruptData, match="does not know the zone"):
        node.restored()
