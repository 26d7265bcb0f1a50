"""The requests that `policy set` sends, and the warnings before a change of the policies."""

from __future__ import annotations

import json
import time
from unittest.mock import AsyncMock

import grpc
import pytest

from appliance.client.connection import Connection
from appliance.errors import InvalidArgument, Overloaded
from appliance.rpc.methods import LIST_POLICIES
from appliance.times.nanoseconds import DAY_NS
from raftberry.v1 import policy_pb2
from tests.cli.conftest import AtTerminal, Raftberry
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


@pytest.fixture
def history(node: ServedNode) -> None:
    """Store a reading for each of 400 days in two series, the newest half a day ago."""
    now = time.time_ns()
    for sensor in ("hall", "gas"):
        node.store(sensor, "total", {now - DAY_NS // 2 - day * DAY_NS: 1.0 for day in range(400)})


def policies_of(raftberry: Raftberry) -> list[str]:
    return [one["series"] for one in json.loads(raftberry("policy", "list", "-o", "json").out)]


@pytest.mark.usefixtures("history")
@pytest.mark.parametrize(
    ("keep", "spelled", "count"), [("6m", "6 minutes", 400), ("6mo", "183 days", 217), ("12mo", "1 year", 35)]
)
def test_a_script_is_warned_in_words_and_gets_its_policy(
    raftberry: Raftberry, keep: str, spelled: str, count: int
) -> None:
    result = raftberry("policy", "set", "hall", "--keep", keep, "-o", "json")
    assert f"keeps readings for {spelled}" in result.err
    assert f"warning: {count} readings of 1 series will be deleted" in result.err
    assert list(json.loads(result.out)) == ["series", "sensor", "metric", "keep", "roll_ups", "index", "term"]
    assert policies_of(raftberry) == ["hall/*"]


@pytest.mark.usefixtures("history")
@pytest.mark.parametrize(
    ("words", "answer", "is_asked", "is_set"),
    [
        ("30d", "n", True, False),
        ("30d", "y", True, True),
        ("30d --yes", "n", False, True),
        ("2y", "n", False, True),
    ],
)
def test_a_person_is_asked_only_if_readings_would_go(
    raftberry: Raftberry, at_terminal: AtTerminal, words: str, answer: str, is_asked: bool, is_set: bool
) -> None:
    at_terminal(answer)
    result = raftberry("policy", "set", "hall", "--keep", *words.split())
    assert ("[y/N]" in result.err, result.status == 0, bool(policies_of(raftberry))) == (
        is_asked,
        is_set,
        is_set,
    )
    assert ("warning" in result.err) == words.startswith("30d")


@pytest.mark.usefixtures("history")
@pytest.mark.parametrize("is_older_node", [False, True])
def test_deleting_a_policy_warns_of_the_shorter_one_that_takes_over(
    raftberry: Raftberry, node: ServedNode, at_terminal: AtTerminal, is_older_node: bool
) -> None:
    raftberry("policy", "set", "gas/total", "--keep", "50y")
    raftberry("policy", "set", "g*", "--keep", "30d")
    if is_older_node:
        node.answers["GetPolicyForecast"] = InvalidArgument("keep_nano", "the policy ends no readings")
    at_terminal("n")
    result = raftberry("policy", "delete", "gas/total")
    assert "the policy g*/*, which keeps readings for 30 days" in result.err
    assert ("readings will be deleted" if is_older_node else "370 readings of 1 series") in result.err
    assert policies_of(raftberry) == ["g*/*", "gas/total"]
    assert raftberry("policy", "delete", "gas/total", "--yes").status == 0
    assert raftberry("policy", "delete", "g*").err == ""
    assert raftberry("policy", "delete", "g*").status == 4


@pytest.mark.usefixtures("history")
@pytest.mark.parametrize(
    "change", ["set hall --keep 5y", "set hall/total --keep 5y --rollup 1d", "delete hall"]
)
def test_each_change_that_ends_a_roll_up_says_so(raftberry: Raftberry, change: str) -> None:
    raftberry("policy", "set", "h*", "--keep", "5y")
    for _ in range(2):
        assert "warning" not in raftberry("policy", "set", "hall", "--keep", "5y", "--rollup", "1h").err
    assert "warning: the roll-up of 1 hour ends" in raftberry("policy", *change.split()).err


def test_text_and_roll_ups_are_counted_too(raftberry: Raftberry, node: ServedNode) -> None:
    node.store("hall", "mode", {1: "on", 2: "off"})
    node.store("hall", "total@1h.max", {0: 1.0, time.time_ns(): 2.0})
    result = raftberry("policy", "set", "hall", "--keep", "1y", "--rollup", "1h:18mo", "--dry-run")
    assert "roll-ups of 1 hour for 548 days" in result.err
    assert "2 readings and 1 values of roll-ups of 2 series will be deleted" in result.err
    assert not policies_of(raftberry)


@pytest.mark.usefixtures("history")
def test_a_node_that_cannot_count_still_names_the_series(
    raftberry: Raftberry, node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node.node, "query", AsyncMock(side_effect=Overloaded("busy")))
    assert (
        "the older readings of 2 series will be deleted"
        in raftberry("policy", "set", "*", "--keep", "1d").err
    )


@pytest.mark.parametrize(
    ("earlier", "change"),
    [
        ("set meter --keep 35d --rollup 1mo", "set meter --keep 35d"),
        ("set meter --keep 35d --rollup 1mo", "set meter --keep 35d --rollup 1mo --timezone Europe/Rome"),
        ("set meter --keep 35d --rollup 1mo", "delete meter"),
        ("set meter --keep 35d --rollup 1mo", "confirm-time --yes"),
        ("list", "set meter --keep 35d --rollup 1mo"),
    ],
)
def test_roll_ups_of_the_calendar_are_not_forecast_to_go_with_the_readings(
    raftberry: Raftberry, node: ServedNode, earlier: str, change: str
) -> None:
    node.store("meter", "t@1mo-UTC.max", {0: 1.0})
    raftberry("policy", "set", "*", "--keep", "35d")
    raftberry("policy", *earlier.split())
    result = raftberry("policy", *change.split())
    assert (result.status, "will be deleted" in result.err) == (0, False)


def test_the_forecast_tells_roll_ups_from_readings_as_the_new_policy_will(
    raftberry: Raftberry, node: ServedNode
) -> None:
    node.store("meter", "t@1mo-UTC.max", {0: 1.0})
    node.store("meter", "t@1mo-Europe.Rome.max", {0: 1.0, 1: 1.0})
    said = raftberry("policy", "set", "meter", "--keep", "35d", "--rollup", "1mo:1y").err
    assert "2 readings and 1 values of roll-ups of 2 series will be deleted" in said


def test_a_write_to_a_roll_up_whose_policy_has_ended_is_not_said_to_be_dropped(raftberry: Raftberry) -> None:
    raftberry("policy", "set", "meter", "--keep", "35d", "--rollup", "1mo")
    raftberry("policy", "set", "meter", "--keep", "35d")
    result = raftberry("write", "meter", "t@1mo-UTC.max", "7", "--time", "2020-01-01T00:00:00Z")
    assert (result.status, result.err) == (0, "")


@pytest.mark.usefixtures("history")
@pytest.mark.parametrize(("winner", "loser"), [("*/total", "hall"), ("h???/*", "hall")])
def test_series_that_follow_another_policy_instead_are_counted(
    raftberry: Raftberry, node: ServedNode, winner: str, loser: str
) -> None:
    node.store("hall", "total@1h.max", {0: 1.0})
    raftberry("policy", "set", winner, "--keep", "2y")
    said = raftberry("policy", "set", loser, "--keep", "10y").err
    assert f"warning: 1 series follow the policy {winner}, which keeps readings for 2 years, instead" in said
    assert "instead" not in raftberry("policy", "set", "hall/total", "--keep", "10y").err


@pytest.mark.usefixtures("history")
@pytest.mark.parametrize(
    ("words", "is_shorter"),
    [
        ("--keep 2y --rollup 1h", True),
        ("--keep 10y --rollup 1h:5y", True),
        ("--rollup 1h:5y", True),
        ("--keep 10y --rollup 1h", False),
        ("--rollup 1h", False),
    ],
)
def test_a_glob_that_takes_series_from_a_longer_keeping_policy_says_so(
    raftberry: Raftberry, words: str, is_shorter: bool
) -> None:
    raftberry("policy", "set", "hall", "--keep", "10y", "--rollup", "1h")
    said = raftberry("policy", "set", "*/total", *words.split()).err
    assert (
        "warning: it takes 1 series over from the policy hall/*, which keeps readings for 10" in said
    ) is is_shorter
    assert "will be deleted" not in said
