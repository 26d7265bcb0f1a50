"""raftberry mqtt ignore."""

from __future__ import annotations

import json

from tests.cli.served_node import ServedNode


def test_series_are_deleted_only_when_asked_for_and_exceptions_stay(node: ServedNode, raftberry) -> None:
    for sensor in ("ble/1", "ble/2", "cellar"):
        node.store(sensor, "m", {1: 1.0}, is_from_mqtt=True)
    assert "2 series of 2 sensors" in raftberry("mqtt", "ignore", "add", "ble/#", "--dry-run").err
    assert raftberry("mqtt", "ignore", "add", "ble/#", "--delete-series").status
    assert json.loads(raftberry("mqtt", "ignore", "list", "-o", "json").out) == []
    assert "the series stay" in raftberry("mqtt", "ignore", "add", "ble/#", "--except", "ble/2").err
    added = raftberry("mqtt", "ignore", "add", "ble/#", "--delete-series", "--yes", "-o", "json")
    assert json.loads(added.out)["deleted_count"] == 1
    assert sorted(node.series) == [("ble/2", "m"), ("cellar", "m")]
    listed = raftberry("mqtt", "ignore", "list", "-o", "json")
    assert json.loads(listed.out) == [{"filter": "ble/#", "exceptions": ["ble/2"]}]
    assert [bool(raftberry("mqtt", "ignore", "delete", "ble/#").status) for _ in range(2)] == [False, True]


def test_a_series_of_unknown_source_needs_its_own_option(node: ServedNode, raftberry) -> None:
    node.store("ble/1", "m@1h.mean", {1: 1.0})
    node.store("ble/imported", "m", {1: 1.0})
    added = raftberry("mqtt", "ignore", "add", "ble/#", "--delete-series", "--yes")
    assert "only --delete-older deletes them" in added.err
    assert "1 series may come from other topics, an import" in added.err
    assert len(node.series) == 2
    raftberry("mqtt", "ignore", "add", "ble/#", "--delete-older", "--yes")
    assert list(node.series) == [("ble/imported", "m")]
