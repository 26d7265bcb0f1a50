"""The requests that `policy set` sends, and its warnings."""

from __future__ import annotations

import grpc
import pytest

from appliance.client.connection import Connection
from appliance.rpc.methods import LIST_POLICIES
from appliance.times.nanoseconds import DAY_NS
from raftberry.v1 import policy_pb2
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("1y", (365 * DAY_NS, "", "")),
        ("1w", (0, "1w", "UTC")),
        ("1y --timezone Europe/Rome", (0, "1y", "Europe/Rome")),
        ("365d --timezone Europe/Rome", (0, "365d", "Europe/Rome")),
    ],
)
def test_a_year_is_that_of_the_calendar_only_with_a_zone(
    raftberry: Raftberry, node: ServedNode, words: str, expected: tuple[int, str, str]
) -> None:
    assert raftberry("policy", "set", "a", "--rollup", *words.split()).status == 0
    with Connection([node.address]) as connection:
        (policy,) = connection.call(LIST_POLICIES, policy_pb2.ListPoliciesRequest()).policies
    assert (policy.roll_ups[0].width_nano, policy.roll_ups[0].step, policy.time_zone) == expected


def test_roll_ups_that_will_not_fit_are_counted(raftberry: Raftberry, node: ServedNode) -> None:
    node.answers["GetPolicyForecast"] = policy_pb2.GetPolicyForecastResponse(
        new_series_count=12, free_series_count=12
    )
    assert "warning" not in raftberry("policy", "set", "a", "--rollup", "1m").err
    node.answers["GetPolicyForecast"].free_series_count = 7
    assert "2 of the roll-ups will not fit" in raftberry("policy", "set", "a", "--rollup", "1m").err


def test_an_older_node_sets_a_policy_unless_it_has_a_zone(raftberry: Raftberry, node: ServedNode) -> None:
    node.answers["GetPolicyForecast"] = grpc.StatusCode.UNIMPLEMENTED
    assert "older version" in raftberry("policy", "set", "a", "--rollup", "1mo").err
    assert not node.node.operations
    assert raftberry("policy", "set", "a", "--rollup", "1m").status == 0
    assert node.node.operations
