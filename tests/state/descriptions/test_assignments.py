"""The assignments of series in the state: their records and their limit."""

from __future__ import annotations

import pytest

from appliance import features, limits
from appliance.state.descriptions.assignments import Assignment, assignment_bytes
from appliance.state.operations import raise_feature_level
from raftberry.internal.v1.command_pb2 import Operation
from tests.state.descriptions.changes import stored
from tests.state.fakes import Cluster, write

ASSIGNMENT = Assignment("d", "i")


def assignments(*sensors: str) -> Operation:
    listed = [{"sensor": each, "metric": "m", **ASSIGNMENT._asdict()} for each in sensors]
    return Operation(set_feeds={"claims": listed})


def test_records_have_their_golden_bytes() -> None:
    node = Cluster(level=features.V0_9)
    node.commit(write([1], [1.0]), raise_feature_level(features.V0_10), assignments("s"))
    node.checkpoint()
    assert stored(node) == {
        b"i\n\x01s\x12\x01m": b'\x01\n\x01s\x12\x01m\x1a\x01d"\x01i',
        b"j": b"\x01\x08\x02",
    }
    before = node.hash()
    node.restart()
    table = node.state.descriptions.assignments
    assert (table.first_ref, table.by_sensor, node.hash()) == (2, {"s": {("s", "m"): ASSIGNMENT}}, before)


def test_an_assignment_that_does_not_fit_is_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ASSIGNMENTS_BYTES_MAX", 2 * assignment_bytes(("a", "m"), ASSIGNMENT))
    node = Cluster()
    assert node.apply(assignments("a", "b", "c")).results[0].skipped_count == 1
    assert list(node.state.descriptions.assignments.by_sensor) == ["a", "b"]
