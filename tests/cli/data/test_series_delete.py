"""`series delete` warns beforehand of roll-ups that are the only copy of their time."""

from __future__ import annotations

import grpc
import pytest

from appliance.times.nanoseconds import DAY_NS
from tests.cli.conftest import AtTerminal, Raftberry
from tests.cli.served_node import ServedNode


@pytest.fixture(params=["1d", "1d-UTC"])
def history(request: pytest.FixtureRequest, raftberry: Raftberry, node: ServedNode) -> None:
    """Store roll-ups of the first ten days of 1970. Readings remain of the second day, and from the eighth on."""
    raftberry("policy", "set", "other", "--rollup", "1w")
    node.store("hall", "t", {day * DAY_NS + 5: 1.0 for day in (1, 7, 8, 9, 10)})
    for figure in ("mean", "max"):
        node.store("hall", f"t@{request.param}.{figure}", {day * DAY_NS: 1.0 for day in range(10)})


@pytest.mark.usefixtures("history")
@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (
            "t --end 1970-01-10",
            "6 windows of roll-ups whose readings are gone, back to 1970-01-01T00:00:00Z in hall/t",
        ),
        ("t --start 1970-01-03T12:00Z", "4 windows of roll-ups whose readings are gone, back to 1970-01-04"),
        ("* --end 1970-01-02", "1 windows"),
        ("*", "6 windows"),
        ("t --start 1970-01-08T00:00Z", ""),
        ("t", ""),
    ],
)
def test_the_only_copy_is_named_before_the_question(
    raftberry: Raftberry, node: ServedNode, at_terminal: AtTerminal, words: str, expected: str
) -> None:
    before = node.series
    at_terminal("n")
    said, question, _ = raftberry("series", "delete", "hall", *words.split()).err.partition("Delete")
    assert question
    assert expected in said if expected else not said
    assert node.series == before
    result = raftberry("series", "delete", "hall", *words.split(), "--yes")
    assert (result.status, result.err) == (0, said)


@pytest.mark.usefixtures("history")
def test_an_older_node_deletes_after_a_general_warning(raftberry: Raftberry, node: ServedNode) -> None:
    node.answers["PreviewDelete"] = grpc.StatusCode.UNIMPLEMENTED
    result = raftberry("series", "delete", "hall", "t", "--end", "1970-01-10", "--yes")
    assert result.status == 0
    assert "may be the only copy" in result.err
