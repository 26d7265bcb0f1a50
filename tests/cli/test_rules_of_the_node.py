"""Commands repeat two rules of the node, so that they need not import it. Both sides must agree."""

from itertools import product
from unittest import mock

from appliance.cli.data import readings
from appliance.cli.data.importing.roll_ups import policy_table
from appliance.cli.retention_warning import KeepTimes
from appliance.times.nanoseconds import DAY_NS, SECOND_NS
from appliance.tsdb.query.spec import TEXT_AGGREGATIONS
from raftberry.v1.policy_pb2 import ListPoliciesResponse, Policy, RollUp


def test_query_knows_the_aggregates_of_text() -> None:
    assert {one.name.lower() for one in TEXT_AGGREGATIONS} == readings.TEXT_AGGREGATIONS


def test_write_finds_the_retention_period_that_the_node_applies() -> None:
    roll_ups = [
        RollUp(width_nano=60 * SECOND_NS, keep_nano=50 * DAY_NS),
        RollUp(step="1d", keep_nano=60 * DAY_NS),
    ]
    policies = [
        Policy(sensor="*", metric="t*", keep_nano=DAY_NS),
        Policy(sensor="k*", metric="*", keep_nano=2 * DAY_NS),
        Policy(
            sensor="hall", metric="temp", keep_nano=3 * DAY_NS, roll_ups=roll_ups, time_zone="Europe/Rome"
        ),
        Policy(sensor="kitchen", metric="power", roll_ups=roll_ups[:1]),
    ]
    connection = mock.Mock()
    connection.call.return_value = ListPoliciesResponse(
        policies=policies, time_zones=["Asia/Tokyo", "Europe/Rome"]
    )
    table, keep_times = policy_table(connection.call.return_value), KeepTimes(connection)
    zones = ("Europe.Rome", "Asia.Tokyo", "Europe.Oslo")
    endings = ("", "@1m.mean", "@1m-Weighted.mean", "@1h.max", *(f"@1d-{zone}.min" for zone in zones))
    found = set()
    for sensor, source, ending in product(("kitchen", "hall", "shed"), ("temp", "power"), endings):
        metric = source + ending
        policy = table.find(sensor, metric)
        expected = policy.keep_ns_of(table.rolled_from(metric)[1]) if policy else 0
        assert keep_times.keep_ns_of(sensor, metric) == expected, (sensor, metric)
        found.add(expected // DAY_NS)
    assert found == {0, 1, 3, 50, 60, 2}
