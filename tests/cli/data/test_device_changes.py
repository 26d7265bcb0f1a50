"""The commands that replace a device and take that back."""

from __future__ import annotations

import pytest

from appliance.state.descriptions.device_changes import set_device_change
from raftberry.internal.v1.device_changes_pb2 import DeviceChangeRecord
from tests.cli.conftest import AtTerminal, Raftberry
from tests.cli.data.test_correction import at, counted, rows, store
from tests.cli.served_node import ServedNode


def test_a_replacement_shows_its_pairs_and_can_be_undone(raftberry: Raftberry, node: ServedNode) -> None:
    store(node, "old", 8_450_000.0, 8_452_000.0)
    store(node, "s", 12.0, 16.0, first=5)
    node.store("old", "other", {1: 1.0})
    for sensor, unit in ("old", "Wh"), ("s", "kWh"):
        assert raftberry("series", "set", sensor, "m", "--unit", unit, "--kind", "meter").status == 0
    assert rows(raftberry, "device", "replace", "old", "s", "--dry-run") == [
        {"old": "old/m", "new": "s/m", "detail": "Wh converted to kWh, new meter"},
        {"old": "old/other", "new": "", "detail": "left out: the new device has nothing like it"},
    ]
    assert counted(raftberry) == 4
    assert "raftberry device undo 1" in raftberry("device", "replace", "old", "s").err
    assert counted(raftberry) == 6
    assert [(row["id"], row["state"]) for row in rows(raftberry, "device", "changes")] == [(1, "done")]
    statuses = [raftberry("device", verb, "1").status for verb in ("apply", "dismiss", "undo", "undo")]
    assert (statuses, counted(raftberry)) == ([0, 5, 0, 4], 4)


def test_an_undo_says_how_to_make_the_change_again(raftberry: Raftberry, node: ServedNode) -> None:
    store(node, "old", 1.0, 2.0)
    store(node, "s", 3.0, 4.0, first=5)
    assert raftberry("device", "replace", "old", "s").status == 0
    result = raftberry("device", "undo", "1")
    assert result.out.split() == ["undone:", "1"]
    advice = result.err
    assert "raftberry device replace OLD NEW" in advice
    assert "--factor FACTOR [--offset OFFSET]" in advice


def test_an_undo_of_a_hint_says_that_it_was_dismissed(raftberry: Raftberry, node: ServedNode) -> None:
    store(node, "s", 1.0, 2.0)
    hint = DeviceChangeRecord(id=1, kind=DeviceChangeRecord.KIND_UNIT, old_unit="Wh", new_unit="kWh")
    hint.series.add(sensor="s", metric="m", at_unix_nano=1)
    node.commit(set_device_change(hint))
    result = raftberry("device", "undo", "1")
    assert result.out.split() == ["dismissed:", "1"]
    assert "1 was a hint that had not been applied" in result.err


def rename_hint() -> DeviceChangeRecord:
    hint = DeviceChangeRecord(id=1, kind=DeviceChangeRecord.KIND_RENAME)
    hint.series.add(sensor="old", metric="m", new_sensor="s", at_unix_nano=int(at(2)) * 10**9)
    return hint


@pytest.mark.parametrize("command", ["replace old s", "apply 1"])
def test_a_shorter_policy_is_named_before_two_devices_are_joined(
    raftberry: Raftberry, node: ServedNode, at_terminal: AtTerminal, command: str
) -> None:
    store(node, "old", 1.0, 2.0)
    store(node, "s", 3.0, 4.0, first=5)
    node.commit(set_device_change(rename_hint()))
    raftberry("policy", "set", "s", "--keep", "50y")
    at_terminal("n")
    warning = "the policy s/* keeps readings for 50 years instead of for ever"
    assert warning in raftberry("device", *command.split()).err
    assert rows(raftberry, "correction", "list") == []
    assert raftberry("device", *command.split(), "--yes").err.count(warning) == 1
    assert counted(raftberry) == 3


@pytest.mark.parametrize(
    ("new", "loss"),
    [
        ("--keep 30y --rollup 1h:40y", "keeps readings for 30 years instead of for 35 years;"),
        ("--keep 35y", "keeps no roll-ups of 1h;"),
        ("--keep 35y --rollup 1h:39y", "keeps roll-ups of 1h for 39 years instead of for 40 years;"),
        ("--keep 36y --rollup 1h", ""),
        ("--rollup 1d", ""),
    ],
)
def test_a_continued_series_is_told_what_its_policy_keeps_less_of(
    raftberry: Raftberry, node: ServedNode, new: str, loss: str
) -> None:
    store(node, "old", 1.0, 2.0)
    store(node, "s", 3.0, 4.0, first=5)
    raftberry("policy", "set", "old", "--keep", "35y", "--rollup", "1h:40y")
    raftberry("policy", "set", "s", *new.split())
    said = raftberry("correction", "continue", "s", "m", "--from", "old", "m").err
    assert loss in said if loss else "warning" not in said
