"""Makes the operations that store hints: a device has another topic or identifier, or a series another unit.

Invariant: a hint changes nothing by itself, and the same news makes no second one. Each operation is made from the
state after the one before, so wait for it before taking the next. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from appliance import limits
from appliance.devices.changes.conversions import SAME, conversion_between
from appliance.devices.changes.successors import last_successor, successors_in
from appliance.devices.descriptions import Descriptions
from appliance.devices.former import former_layer
from appliance.devices.renames import renamed_series
from appliance.names.roll_ups import is_roll_up
from appliance.state import StateMachine
from appliance.state.descriptions.device_changes import delete_device_change, is_hint, set_device_change
from appliance.state.descriptions.discovery import Described
from appliance.state.descriptions.layer import EMPTY
from appliance.tsdb.encoding.series_keys import Names
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.internal.v1.device_changes_pb2 import DeviceChangeRecord

HINTS_PER_SERIES_MAX: Final = 4
"""The number of hints after which a series that keeps changing its unit gets no more."""

RENAMED_MAX: Final = 4
"""The number of series that the hint of a rename names. One that has a reading under its new name is enough."""

TWINS_MAX: Final = 10
"""The number of twins that the hint of a new identifier names. With the longest names, more would not fit."""


def discovery_hints(state: StateMachine, before: Described, after: Described, at: int) -> Iterator[Operation]:
    """Yield the operations that store hints for the renames and unit changes in an updated discovery topic.

    before, after: the topic's old and new descriptions. at: the time of the update.
    """
    for old, new in renamed_series(before, after):
        yield from _rename_hint(state, old, new[0], after[new].hardware or after[new].device or "", at)
    for names, layer in after.items():
        unit = before.get(names, EMPTY).unit
        if names not in before and not state.descriptions.owner.of_series(names).unit:
            unit = former_layer(state, names).unit
        # Another topic may decide the unit.
        if unit and layer.unit and state.descriptions.discovery.of_series(names).unit in (unit, None):
            yield from unit_hint(state, names, unit, layer.unit, at)


def announced_rename_hints(state: StateMachine, old: Names, sensor: str, at: int) -> Iterator[Operation]:
    """Yield the operation, if any, for a series whose gateway has announced a new sensor for it."""
    if not is_roll_up(old[1]):
        yield from _rename_hint(state, old, sensor, old[0], at)


def twin_hints(state: StateMachine, original: Names, twin: str, at: int) -> Iterator[Operation]:
    """Yield the operation, if any, for a device that has got a twin of a series, and may have replaced its device.

    The series' hint about an earlier device gives way, so that passing devices do not displace all other hints. The
    new hint names the last twins too, newest first, which shows whether their identifiers ever return.
    """
    old = last_successor(successors_in(state), original)
    hints = _hints(state, DeviceChangeRecord.KIND_REPLACEMENT)
    if any(hint.hardware == twin for hint in hints):
        return
    earlier = (hint for hint in hints if (hint.series[0].sensor, hint.series[0].metric) == old)
    hint = DeviceChangeRecord(kind=DeviceChangeRecord.KIND_REPLACEMENT, hardware=twin, time_unix_nano=at)
    hint.series.add(sensor=old[0], metric=old[1], at_unix_nano=at, new_sensor=twin)
    if replaced := next(earlier, None):
        hint.series.extend(replaced.series[: TWINS_MAX - 1])
        yield delete_device_change(replaced)
    hint.id = state.descriptions.changes.last_id + 1
    yield set_device_change(hint)


def unit_hint(
    state: StateMachine, names: Names, old_unit: str, new_unit: str, at: int
) -> Iterator[Operation]:
    """Yield the operation, if any, that records as a hint that a series changed its unit at the time `at`.

    A change back before any reading arrived in the new unit withdraws the earlier hint instead.
    """
    series = state.find_series(*names) if old_unit != new_unit else None
    if series is None or not series.reading_count or conversion_between(old_unit, new_unit) == SAME:
        return
    # With any other unit, the owner has corrected the device's word already.
    if (state.descriptions.owner.of_series(names).unit or series.unit) not in ("", old_unit):
        return
    hints = _hints(state, DeviceChangeRecord.KIND_UNIT)
    earlier = [
        (hint, position)
        for hint in hints
        for position, one in enumerate(hint.series)
        if (one.sensor, one.metric) == names
    ]
    if earlier:
        last, position = earlier[-1]
        if (last.old_unit, last.new_unit) == (old_unit, new_unit):
            return
        is_back = (last.old_unit, last.new_unit) == (new_unit, old_unit)
        if is_back and series.last_time < last.series[position].at_unix_nano:
            changed = state.descriptions.changes.get(last.id)
            del changed.series[position]
            yield set_device_change(changed) if changed.series else delete_device_change(changed)
            return
    if len(earlier) < HINTS_PER_SERIES_MAX and state.corrections.view_of(series).first_time < at:
        wanted = DeviceChangeRecord(
            kind=DeviceChangeRecord.KIND_UNIT,
            hardware=Descriptions(state).describe(*names).device,
            old_unit=old_unit,
            new_unit=new_unit,
        )
        later = [hint for hint in hints if not earlier or hint.id > earlier[-1][0].id]
        one = DeviceChangeRecord.Series(sensor=names[0], metric=names[1], at_unix_nano=at)
        yield _adding(state, wanted, one, later)


def _rename_hint(state: StateMachine, old: Names, sensor: str, hardware: str, at: int) -> Iterator[Operation]:
    series = state.find_series(*old)
    hints = [hint for hint in _hints(state, DeviceChangeRecord.KIND_RENAME) if hint.hardware == hardware]
    if series is None or not series.reading_count:
        # The device had that name only in passing, as in a swap.
        for hint in hints[-1:]:
            changed = state.descriptions.changes.get(hint.id)
            for one in changed.series:
                if (one.new_sensor, one.metric) == old:
                    one.new_sensor = sensor
            if changed != hint:
                yield set_device_change(changed)
        return
    # The series of an earlier rename of this device have left before.
    hints = [hint for hint in hints[-1:] if all(one.new_sensor != old[0] for one in hint.series)]
    named = [(one.sensor, one.metric, one.new_sensor) for hint in hints for one in hint.series]
    if len(named) < RENAMED_MAX and (*old, sensor) not in named:
        wanted = DeviceChangeRecord(kind=DeviceChangeRecord.KIND_RENAME, hardware=hardware)
        one = DeviceChangeRecord.Series(sensor=old[0], metric=old[1], at_unix_nano=at, new_sensor=sensor)
        yield _adding(state, wanted, one, hints)


def _hints(state: StateMachine, kind: int) -> list[DeviceChangeRecord]:
    return [one for one in state.descriptions.changes.by_id.values() if one.kind == kind and is_hint(one)]


def _adding(
    state: StateMachine,
    wanted: DeviceChangeRecord,
    series: DeviceChangeRecord.Series,
    hints: list[DeviceChangeRecord],
) -> Operation:
    """Return the operation that appends a series to the hint with the device and units of `wanted`.

    If none of `hints` matches and has space, the operation stores `wanted` as a new hint.
    """
    table = state.descriptions.changes
    for hint in hints:
        if (hint.hardware, hint.old_unit, hint.new_unit) == (
            wanted.hardware,
            wanted.old_unit,
            wanted.new_unit,
        ):
            merged = table.get(hint.id)
            merged.series.append(series)
            if merged.ByteSize() <= limits.DEVICE_HINT_BYTES_MAX // 2:
                return set_device_change(merged)
    wanted.id = table.last_id + 1
    wanted.time_unix_nano = series.at_unix_nano
    wanted.series.append(series)
    return set_device_change(wanted)
