"""The warnings of `policy set` on a node that is nearly full of series, or too busy to count."""

from __future__ import annotations

import time
from unittest.mock import AsyncMock

import pytest

from appliance.api.warnings.forecasts import policy_warnings
from appliance.errors import Overloaded
from raftberry.v1 import policy_pb2
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode


def test_roll_ups_that_will_not_fit_are_counted() -> None:
    found = policy_pb2.GetPolicyForecastResponse(new_series_count=12, free_series_count=12)
    assert not list(policy_warnings(found, None))
    found.free_series_count = 7
    assert "2 of the roll-ups will not fit" in next(policy_warnings(found, None)).text


def test_without_a_forecast_only_a_policy_that_may_delete_needs_an_answer(raftberry, node, at_terminal):
    node.store("gas", "total", {0: 1.0})
    raftberry("policy", "set", "gas/total", "--keep", "200y")
    raftberry("policy", "set", "g*", "--keep", "30d")
    node.answers["GetPolicyForecast"] = Overloaded("busy")
    at_terminal("n\nn")
    assert raftberry("policy", "set", "g*", "--keep", "30d").status == 0
    assert raftberry("policy", "set", "g*", "--keep", "3d").status == 130
    result = raftberry("policy", "delete", "gas/total")
    assert "the policy g*/*, which keeps readings for 30 days" in result.err
    assert (result.status, "readings will be deleted" in result.err) == (130, True)
    assert raftberry("policy", "delete", "gas/total", "--yes").status == 0
    assert raftberry("policy", "delete", "g*").err == ""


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
