"""The changes of devices as the owner sees them.

A hint is shown only while the readings support it.

Loop thread only.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from enum import StrEnum
from itertools import pairwise
from typing import Final

from msgspec import Struct, field

from appliance.devices.changes.conversions import Conversion, conversion_between
from appliance.devices.descriptions import Descriptions
from appliance.devices.former import is_former
from appliance.state import StateMachine
from appliance.state.descriptions.device_changes import is_hint
from appliance.times.nanoseconds import DAY_NS, SECOND_NS
from appliance.tsdb.encoding.series_keys import Names
from appliance.util.plural import first_named
from raftberry.internal.v1.device_changes_pb2 import DeviceChangeRecord

LATE_NS: Final = 60 * SECOND_NS
"""The time for which readings may still come under the old name of a renamed device."""

BY_HAND_NS: Final = 7 * DAY_NS
"""The distance from a change of unit within which the owner's own `convert` counts as its correction."""

SUCCESSORS_MIN: Final = 5
"""The number of twins since a series' last reading from which a replaced device no longer explains them."""


class Progress(StrEnum):
    HINT = "hint"
    UNFINISHED = "unfinished"
    DONE = "done"


class ShownChange(Struct, frozen=True):
    """A device change or a hint, with its sentence for the owner.

    device: the new device, or the one whose unit has changed. series: those with a new unit, and the time of the
    change. is_mixed: renames have led back to an earlier name, which no correction can mend. is_waiting: the
    device has sent nothing under its new name, so there is nothing to join yet.
    """

    record: DeviceChangeRecord
    device: str
    text: str
    old_device: str = ""
    series: Mapping[Names, int] = field(default_factory=dict)
    is_mixed: bool = False
    is_waiting: bool = False

    @property
    def kind(self) -> str:
        return DeviceChangeRecord.Kind.Name(self.record.kind).removeprefix("KIND_").lower()

    @property
    def progress(self) -> Progress:
        if is_hint(self.record):
            return Progress.HINT
        return Progress.DONE if self.record.is_done else Progress.UNFINISHED

    @property
    def is_guess(self) -> bool:
        """Whether it is the hint of a new identifier. The old device may as well have failed, or send seldom."""
        return is_hint(self.record) and self.record.kind == DeviceChangeRecord.KIND_REPLACEMENT

    @property
    def conversion(self) -> Conversion | None:
        """The conversion to the new unit, if one is known."""
        return None if self.is_mixed else conversion_between(self.record.old_unit, self.record.new_unit)

    @property
    def can_apply(self) -> bool:
        return self.conversion is not None and not self.is_waiting


def shown_changes(state: StateMachine, *, with_done: bool) -> Iterator[ShownChange]:
    """Yield the device changes and the hints that are still valid, oldest first. with_done: also finished changes."""
    for record in list(state.descriptions.changes.by_id.values()):
        if (with_done or not record.is_done) and (one := shown_change(state, record)):
            yield one


def shown_change(state: StateMachine, record: DeviceChangeRecord) -> ShownChange | None:
    if record.kind == DeviceChangeRecord.KIND_UNIT:
        return _new_unit(state, record)
    if is_hint(record) and record.kind == DeviceChangeRecord.KIND_REPLACEMENT:
        return _new_identifier(state, record)
    if is_hint(record):
        renames = (_rename(state, record, one) for one in record.series)
        return _rename_cycle(state, record) or next(filter(None, renames), None)
    verb = "renamed to" if record.kind == DeviceChangeRecord.KIND_RENAME else "replaced by"
    text = f"{record.old_name} was {verb} {record.new_name}"
    return ShownChange(record, record.new_device, text, record.old_device)


def _new_unit(state: StateMachine, record: DeviceChangeRecord) -> ShownChange | None:
    series = {
        (one.sensor, one.metric): one.at_unix_nano
        for one in record.series
        if not is_hint(record) or _needs_conversion(state, record, one)
    }
    if not series:
        return None
    first = Descriptions(state).describe(*next(iter(series)))
    named = first_named([first.title], 1, count=len(series))
    text = f"{named} changed from {record.old_unit} to {record.new_unit}"
    return ShownChange(record, first.device, text, series=series)


def _new_identifier(state: StateMachine, hint: DeviceChangeRecord) -> ShownChange | None:
    """Describe the hint of a device's twin, if the old series has had no reading since the twin began."""
    one = hint.series[0]
    both = (one.sensor, one.metric), (one.new_sensor, one.metric)
    old_series, new_series = (state.find_series(*names) for names in both)
    if old_series is None or new_series is None or old_series.last_time >= one.at_unix_nano:
        return None
    if len(_successors(state, hint)) >= SUCCESSORS_MIN:
        return None
    old, new = (Descriptions(state).describe(*names) for names in both)
    if old.device == new.device or state.corrections.present.of_series(both[1]).continuation:
        return None
    return ShownChange(
        hint, new.device, f"{old.title} may have been replaced by {new.device_name}", old.device
    )


def has_changing_identifier(state: StateMachine, record: DeviceChangeRecord) -> bool:
    """Return whether a record is the hint of a series whose twins follow each other, and none has returned."""
    if not is_hint(record) or record.kind != DeviceChangeRecord.KIND_REPLACEMENT:
        return False
    successors = _successors(state, record)
    return len(successors) >= SUCCESSORS_MIN and all(
        last_ns <= next_first_ns for (next_first_ns, _), (_, last_ns) in pairwise(successors)
    )


def _successors(state: StateMachine, hint: DeviceChangeRecord) -> list[tuple[int, int]]:
    """Return the first and last times of a hint's twins that began after the old series ended, newest first."""
    old = state.find_series(hint.series[0].sensor, hint.series[0].metric)
    return [
        (named.at_unix_nano, twin.last_time)
        for named in hint.series
        if old and named.at_unix_nano > old.last_time
        if (twin := state.find_series(named.new_sensor, named.metric))
    ]


def _needs_conversion(state: StateMachine, hint: DeviceChangeRecord, one: DeviceChangeRecord.Series) -> bool:
    """Return whether a series exists, and the owner has not converted it by hand."""
    names = one.sensor, one.metric
    conversion = conversion_between(hint.old_unit, hint.new_unit)
    ends = set()
    for correction in state.corrections.present.of_series(names).corrections:
        end = correction.end_time_unix_nano
        ends_near_change = end and abs(end - one.at_unix_nano) < BY_HAND_NS
        if not correction.factor or not ends_near_change:
            continue
        # The tolerance allows for a factor that the owner has rounded.
        if conversion is None or math.isclose(correction.factor, conversion.factor, rel_tol=0.02):
            ends.add(end)
    if ends:
        changes = state.descriptions.changes.by_id.values()
        of_units = (
            each for each in changes if each.kind == DeviceChangeRecord.KIND_UNIT and not is_hint(each)
        )
        # Conversions that applied hints have made are not the owner's.
        ends -= {series.at_unix_nano for each in of_units for series in each.series}
    return not ends and state.find_series(*names) is not None


def _rename_cycle(state: StateMachine, hint: DeviceChangeRecord) -> ShownChange | None:
    """Describe the cycle of renames that this hint completes (a swap, or a rename and back). None if there is none."""
    last = hint.series[0]
    sensors = [last.sensor]
    for other in reversed(state.descriptions.changes.by_id.values()):
        if other.id < hint.id and other.kind == DeviceChangeRecord.KIND_RENAME and is_hint(other):
            earlier = [one.sensor for one in other.series if one.new_sensor == sensors[0] != one.sensor]
            sensors = earlier[:1] + sensors
            if earlier and earlier[0] == last.new_sensor:
                shown = [Descriptions(state).describe(sensor, last.metric) for sensor in sensors]
                names = [one.device_name for one in (*shown, shown[0])]
                others = "".join(f", and {old} to {new}" for old, new in pairwise(names[1:]))
                text = f"{names[0]} was renamed to {names[1]}{others}"
                return ShownChange(hint, shown[0].device, text, is_mixed=True)
    return None


def _rename(
    state: StateMachine, hint: DeviceChangeRecord, one: DeviceChangeRecord.Series
) -> ShownChange | None:
    """Describe a rename hint for the owner, or return None if the data does not support it.

    The old series must have ended, the new one begun later or not yet, and the old device must be a leftover.
    """
    both = (one.sensor, one.metric), (one.new_sensor, one.metric)
    old_series, new_series = (state.find_series(*names) for names in both)
    is_waiting = not any(state.find_series(each.new_sensor, each.metric) for each in hint.series)
    if old_series is None or old_series.last_time > one.at_unix_nano + LATE_NS:
        return None
    has_followed = new_series and new_series.reading_count and new_series.first_time > old_series.first_time
    if not (is_waiting or has_followed) or state.corrections.present.of_series(both[1]).continuation:
        return None
    old, new = (Descriptions(state).describe(*names) for names in both)
    discovery = state.descriptions.discovery
    # ESPHome leaves the messages of its old name.
    is_left_over = all(discovery.of_series(names).hardware == hint.hardware for names in both)
    is_announced = not is_left_over and not all(map(is_former, discovery.topics_of_device(old.device)))
    if old.device == new.device or is_announced:
        return None
    return ShownChange(
        hint,
        new.device,
        f"{old.device_name} was renamed to {new.device_name}",
        old.device,
        is_waiting=is_waiting,
    )
