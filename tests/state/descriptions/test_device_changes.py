"""Changes of devices as replicated state: writers that cross, bounds, and restarts."""

from __future__ import annotations

from typing import Any

import pytest

from appliance import errors, limits
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.descriptions.device_changes import delete_device_change, set_device_change
from appliance.state.descriptions.layer import Layer
from appliance.state.operations import delete_series
from raftberry.internal.v1.device_changes_pb2 import DeviceChangeRecord
from tests.state.alarms.home import MINUTE, Home
from tests.state.descriptions.changes import own_device
from tests.state.fakes import Cluster, write


def change(change_id: int, **fields: Any) -> DeviceChangeRecord:
    return DeviceChangeRecord(id=change_id, series=[{"sensor": "freezer", "metric": "temperature"}], **fields)


def error_of(home: Home, operation: Any) -> type | None:
    error = home.apply(operation).results[0].error
    return error and type(error)


def test_a_writer_that_has_not_seen_the_stored_change_is_refused() -> None:
    home = Home()
    assert error_of(home, set_device_change(change(1))) is None
    for stale in set_device_change(change(1)), delete_device_change(change(1)), set_device_change(change(3)):
        assert error_of(home, stale) is errors.ConditionFailed
    assert error_of(home, delete_device_change(change(1, revision=1))) is None
    home.reopen()
    assert error_of(home, set_device_change(change(1))) is errors.ConditionFailed


def test_the_oldest_hint_gives_way_and_an_applied_change_never() -> None:
    home = Home()
    home.commit(set_device_change(change(1, steps=[{}])))
    for change_id in range(2, limits.DEVICE_HINTS_MAX + 3):
        home.commit(set_device_change(change(change_id)))
    assert list(home.state.descriptions.changes.by_id) == [1, *range(3, limits.DEVICE_HINTS_MAX + 3)]


def test_the_sizes_of_hints_and_changes_are_bounded() -> None:
    home = Home()
    half = [{"after": bytes(limits.DEVICE_CHANGES_BYTES_MAX // 2)}]
    large = change(1, hardware="x" * limits.DEVICE_HINT_BYTES_MAX)
    assert error_of(home, set_device_change(large)) is errors.InvalidArgument
    assert error_of(home, set_device_change(change(1, steps=half))) is None
    assert error_of(home, set_device_change(change(2, steps=half))) is errors.Overloaded


def test_hints_and_retired_series_survive_a_restart() -> None:
    home = Home(Rule("dead", "*", "*", Condition.SILENT, for_ns=MINUTE))
    home.read_at(home.unix_ns, 1)
    assert home.wait(2 * MINUTE)
    replaced = change(1, steps=[{}], old_device="freezer", is_done=True)
    hide = own_device("freezer", Layer(hidden=True))
    home.commit(hide, set_device_change(replaced), set_device_change(change(2)))
    before = home.hash()
    home.reopen()
    assert (home.hash(), list(home.state.descriptions.changes.by_id)) == (before, [1, 2])
    assert not home.state.descriptions.changes.retired.take_changed()
    home.read_at(home.unix_ns, 1)
    assert (home.wait(2 * MINUTE), home.state.alarms.instances) == ([], {})


def test_a_change_of_a_device_loses_its_deleted_series_and_goes_with_the_last():
    node = Cluster()
    series = [{"sensor": "s", "metric": metric} for metric in ("m0", "m1")]
    record = DeviceChangeRecord(id=1, series=series, steps=[{}])
    node.commit(write([1], [1.0], "s", "m0"), write([1], [1.0], "s", "m1"), set_device_change(record))
    node.commit(delete_series("s", "m0"))
    left = node.state.descriptions.changes.get(1)
    assert ([one.metric for one in left.series], left.revision) == (["m1"], 2)
    node.commit(delete_series("s", "m1"))
    with pytest.raises(errors.NotFound):
        node.state.descriptions.changes.get(1)
