"""`policy confirm-time`: the forecast, the question, and what a yes lets retention do."""

from __future__ import annotations

import io
import time

import grpc
import pytest

from appliance.client.connection import Connection
from appliance.errors import InvalidArgument
from appliance.rpc.methods import CONFIRM_TIME
from appliance.times.nanoseconds import DAY_NS
from appliance.times.text import format_time
from raftberry.v1 import policy_pb2
from tests.cli.conftest import AtTerminal, Raftberry
from tests.cli.served_node import ServedNode


@pytest.fixture
def jumped(raftberry: Raftberry, node: ServedNode) -> None:
    """Keep 100 daily readings for a year, and set the clock 300 days ahead."""
    now = time.time_ns()
    node.store("hall", "t", {now - DAY_NS // 2 - day * DAY_NS: 1.0 for day in range(100)})
    assert raftberry("policy", "set", "*", "--keep", "1y").status == 0
    node.node.clock.now_ns = now + 300 * DAY_NS


@pytest.mark.usefixtures("jumped")
@pytest.mark.parametrize(
    ("words", "answer", "is_confirmed"), [("", "y", True), ("", "n", False), ("--yes", "n", True)]
)
def test_the_date_is_confirmed_after_a_forecast_and_a_yes(
    raftberry: Raftberry, at_terminal: AtTerminal, words: str, answer: str, is_confirmed: bool
) -> None:
    assert "retention is held: the cluster was off for" in raftberry("policy", "list").err
    at_terminal(answer)
    result = raftberry("policy", "confirm-time", *words.split())
    assert "a time server keeps it" in result.err
    assert "warning: 35 readings of 1 series will be deleted" in result.err
    assert (result.status == 0) is is_confirmed
    assert ("retention is held" in raftberry("policy", "list").err) is not is_confirmed


@pytest.mark.usefixtures("jumped")
def test_a_script_confirms_nothing_without_yes(raftberry: Raftberry, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO())
    assert "give --yes" in raftberry("policy", "confirm-time").err
    assert "retention is held" in raftberry("policy", "list").err


def test_an_older_node_is_named_as_such(raftberry: Raftberry, node: ServedNode) -> None:
    node.answers["GetPolicyForecast"] = grpc.StatusCode.INVALID_ARGUMENT
    assert "upgrade every node" in raftberry("policy", "confirm-time", "--yes").err


@pytest.mark.parametrize("time_unix_nano", [0, 1 << 62])
def test_a_time_that_is_not_the_clusters_is_refused(node: ServedNode, time_unix_nano: int) -> None:
    with (
        Connection([node.address]) as connection,
        pytest.raises(InvalidArgument, match="nothing was changed"),
    ):
        connection.call(CONFIRM_TIME, policy_pb2.ConfirmTimeRequest(time_unix_nano=time_unix_nano))


@pytest.mark.usefixtures("jumped")
@pytest.mark.parametrize("has_policy", [True, False])
def test_a_forecast_names_the_hold_and_the_date(
    raftberry: Raftberry, node: ServedNode, has_policy: bool
) -> None:
    if not has_policy:
        raftberry("policy", "delete", "*")
    date = format_time(node.node.clock.now_ns)[:10]
    said = raftberry("policy", "set", "hall", "--keep", "1y").err
    assert f"retention is held, so they may stay longer: this goes by the cluster's date, {date}," in said
    assert "is held" not in raftberry("policy", "confirm-time", "--yes").err
    assert "is held" not in raftberry("policy", "set", "hall", "--keep", "1d").err
