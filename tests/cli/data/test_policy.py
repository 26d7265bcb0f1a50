"""The warnings of `policy set` on a node that is nearly full of series, or too busy to count."""

from __future__ import annotations

import time
from unittest.mock import AsyncMock

import pytest

from appliance.errors import Overloaded
from raftberry.v1 import policy_pb2
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode


def test_roll_ups_that_will_not_fit_are_counted(raftberry: Raftberry, node: ServedNode) -> None:
    node.answers["GetPolicyForecast"] = policy_pb2.GetPolicyForecastResponse(
        new_series_count=12, free_series_count=12
    )
    assert "warning" not in raftberry("policy", "set", "a", "--rollup", "1m").err
    node.answers["GetPolicyForecast"].free_series_count = 7
    assert "2 of the roll-ups will not fit" in raftberry("policy", "set", "a", "--rollup", "1m").err


def test_a_node_that_cannot_count_still_names_the_series(
    raftberry: Raftberry, node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    for sensor in ("hall", "gas"):
        node.store(sensor, "total", {1: 1.0, time.time_ns(): 2.0})
    monkeypatch.setattr(node.node, "query", AsyncMock(side_effect=Overloaded("busy")))
    assert (
        "the older readings of 2 series will be deleted"
        in raftberry("policy", "set", "*", "--keep", "1d").err
    )
