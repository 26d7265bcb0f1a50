"""Makes the steps of a replacement and of a new unit, with notes for the owner. Loop thread only."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from appliance import limits
from appliance.devices.changes.alarms import RuleChange, watched_by_rule, with_new_unit
from appliance.devices.changes.conversions import SAME, Conversion
from appliance.devices.changes.pairing import Member, Pair
from appliance.devices.changes.steps import (
    Step,
    correction_step,
    device_fields,
    has_unpinned,
    series_fields,
    set_view,
    steps_to,
)
from appliance.devices.description import Description
from appliance.devices.descriptions import Descriptions
from appliance.names.roll_ups import rolled_from
from appliance.state import StateMachine
from appliance.state.alarms.operations import set_alarm
from appliance.tsdb.corrections import Correction, CorrectionKind
from appliance.tsdb.encoding.series_keys import Names
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.internal.v1.descriptions_pb2 import PricesRecord, ViewRecord
from raftberry.internal.v1.device_changes_pb2 import DeviceChangeRecord

REPLACED: Final = " (replaced)"
"""The end of an old device's name, if the new device has taken that."""


class Plan:
    """Collects the steps of a device change, computed from the present state. They are committed in order."""

    def __init__(self, state: StateMachine, taken: Sequence[Step] = ()) -> None:
        """Begin a plan. taken: the steps that the same change has taken before."""
        self._state = state
        self._taken = taken
        self._steps: list[Step] = []
        self._converted: dict[Names, tuple[Conversion, str]] = {}
        self._convert_ends: dict[Names, int] = {}
        self.notes: list[str] = []

    @property
    def steps(self) -> list[Step]:
        """All steps in order. Old series are converted last, once retired: their alarms would fire in the new unit."""
        steps = list(self._steps)
        for names, (conversion, unit) in self._converted.items():
            convert = _converting(names, conversion, self._convert_ends.get(names))
            steps.append(correction_step(self._state, convert))
            steps += steps_to(self._state, series_fields(names, unit=unit))
        return steps

    def continue_series(self, pair: Pair, new: Member, at: int, *, is_new_meter: bool) -> None:
        """Plan that `new` continues the old series from the time `at`, and inherits the owner's edits and prices.

        The old readings are converted to the new series' unit.
        """
        old = pair.old
        if pair.conversion != SAME:
            self._convert_chain(old.names, pair.conversion, new.shown.unit)
        self._correct(
            Correction(
                *new.names,
                CorrectionKind.CONTINUE,
                at_time_unix_nano=at,
                old_sensor=old.names[0],
                old_metric=old.names[1],
                new_meter=is_new_meter or None,
            )
        )
        owned, own = map(self._state.descriptions.owner.of_series, (old.names, new.names))
        if has_unpinned(self._taken, old.names):
            owned = replace(owned, pinned=True)
        for field in ("name", "diagnostic", "hidden", "pinned"):
            if getattr(own, field) is None:
                self._set(series_fields(new.names, **{field: getattr(owned, field)}))
        if own.kind is None:
            self._set(series_fields(new.names, kind=owned.kind, meter_kind=owned.meter_kind))
        if own.words is None:
            self._set(series_fields(new.names, words=owned.words, number_words=owned.number_words))
        if old.shown.unit and not new.shown.unit:
            self._set(series_fields(new.names, unit=old.shown.unit))
        self._move_prices(old.names, new.names)

    def end_convert(self, pair: Pair, new: Member, at: int) -> None:
        """End the unit conversion of a pair's old series at the time `at`: later readings have the new unit already."""
        self._convert_ends[pair.old.names] = at
        self.notes.append(
            f"{pair.old.path} is converted up to its step to {new.shown.unit}, before the rename"
        )

    def keep_calibration(self, pair: Pair, new: Member) -> None:
        """Plan to copy the open-ended `convert` and `range` corrections of a renamed series to its new name.

        A kind of correction that the new series already has is not copied.
        """
        factor, offset = pair.conversion.factor, pair.conversion.offset
        self._move_ranges(pair.old, new, [pair.conversion])
        if self._without_end(new, CorrectionKind.CONVERT):
            return
        for correction in self._without_end(pair.old, CorrectionKind.CONVERT):
            shift = (correction.offset or 0.0) * factor + offset * (1 - (correction.factor or 1.0))
            self._correct(replace(self._moved(correction, new), offset=shift))
        owned, own = map(self._state.descriptions.owner.of_series, (pair.old.names, new.names))
        if own.unit is None and pair.conversion == SAME:
            self._set(series_fields(new.names, unit=owned.unit))

    def keep_ranges(self, pair: Pair, new: Member, *, is_new_meter: bool) -> None:
        """Plan to copy the open-ended `range` corrections of a replaced series to its successor.

        Calibrations belong to the old hardware, and so do the ranges of a meter that starts anew. These are not copied,
        and get a note for the owner.
        """
        staying = self._without_end(pair.old, CorrectionKind.CONVERT)
        if is_new_meter:
            staying += self._without_end(pair.old, CorrectionKind.RANGE)
        else:
            # Limits are stored values, and the pair converts shown ones.
            shown, own = (
                [Conversion(correction.factor or 1.0, correction.offset or 0.0) for correction in converts]
                for converts in (staying, self._without_end(new, CorrectionKind.CONVERT))
            )
            back = [conversion.inverse for conversion in reversed(own)]
            self._move_ranges(pair.old, new, [*shown, pair.conversion, *back])
        self.notes += [
            f"correction {correction.id}, a {correction.kind.word}, stays with {pair.old.path}: "
            f"check whether {new.path} needs one"
            for correction in staying
        ]

    def note_guessed_units(self, pair: Pair, new: Member) -> None:
        """Add a note for each series of a converted pair whose unit was only guessed from its name."""
        self.notes += [
            f"{pair.old.shown.unit} is converted to {new.shown.unit}, but the unit of {member.path} is guessed from "
            f"its name: if it is not {member.shown.unit}, undo the replacement and set the unit first"
            for member in (pair.old, new)
            if member.is_unit_guessed and pair.conversion != SAME
        ]

    def unpin(self, names: Names) -> None:
        self._set(series_fields(names, pinned=None))

    def take_over_name_and_room(self, old: Description, new: Description, *, is_rename: bool) -> None:
        """Plan to give the new device the name and the room of the old one, whose name gets ` (replaced)`.

        After a rename, only a name that the owner set is passed on, and the new device keeps a name or room that it
        has.
        """
        owned, own = map(self._state.descriptions.owner.of_device, (old.device, new.device))
        if is_rename:
            name = None if own.device_name else owned.device_name
        else:
            name = None if old.device_name == old.device else old.device_name
        if name:
            self._set(
                device_fields(old.device, device_name=_with_end(name, REPLACED)),
                device_fields(new.device, device_name=_with_end(name, "")),
            )
        if old.room not in ("", new.room) and not (is_rename and new.room):
            self._set(device_fields(new.device, room=_with_end(old.room, "")))

    def hide(self, device: str) -> None:
        self._set(device_fields(device, hidden=True))

    def hide_series(self, series: Iterable[Names]) -> None:
        self._set(*(series_fields(names, hidden=True) for names in series))

    def follow_in_views(self, successors: Mapping[Names, Names]) -> None:
        for name, view in sorted(self._state.descriptions.views.by_name.items()):
            shown = [(series.sensor, series.metric) for series in view.series]
            followed = [_successor(names, successors) for names in shown]
            if followed != shown:
                changed = ViewRecord.FromString(view.SerializeToString())
                del changed.series[:]
                for sensor, metric in dict.fromkeys(followed):
                    changed.series.add(sensor=sensor, metric=metric)
                self._set(set_view(changed))
                self.notes.append(f"the view {name} follows")

    def change_rules(self, changes: Iterable[RuleChange]) -> None:
        for rule, changed, reason in changes:
            if changed is None:
                self.notes.append(f"the alarm {rule.name} stays as it is, so check it: {reason}")
                continue
            self._set(set_alarm(changed))
            limit = f", with the limit {changed.limit:.15g} for {rule.limit:.15g}" * (
                changed.limit != rule.limit
            )
            self.notes.append(f"the alarm {rule.name} follows{limit}")

    def convert_unit(
        self,
        hint: DeviceChangeRecord,
        series: Mapping[Names, int],
        conversion: Conversion,
        *,
        with_alarms: bool,
    ) -> None:
        """Plan the corrections that convert old readings to a hint's new unit.

        series: the time at which each series changed its unit. with_alarms: also convert the thresholds of their
        alarms.
        """
        state = self._state
        for names, at in series.items():
            self._correct(_converting(names, conversion, end=at))
            if Descriptions(state).describe(*names).unit == hint.old_unit == self._fixed_unit(names):
                self._set(series_fields(names, unit=hint.new_unit))
            own = state.corrections.present.of_series(names)
            if own.continuation:
                self._convert_chain(own.continuation.old_names, conversion, hint.new_unit)
            self.notes += [
                f"correction {correction.id} continues in {hint.old_unit}, so check it"
                for correction in own.corrections
                if correction.span.last >= at
                and (correction.kind is CorrectionKind.RANGE or correction.offset)
            ]
        changes = with_new_unit(state, watched_by_rule(state), series, conversion)
        kept = f"its limits are in {hint.old_unit}"
        self.change_rules(
            change if with_alarms else RuleChange(change.rule, reason=kept) for change in changes
        )

    def _without_end(self, series: Member, kind: CorrectionKind) -> list[Correction]:
        own = self._state.corrections.present.of_series(series.names).corrections
        return [
            correction
            for correction in own
            if correction.kind is kind and correction.end_time_unix_nano is None
        ]

    def _moved(self, correction: Correction, new: Member) -> Correction:
        """Return a copy of a correction for `new`.

        It starts after any readings that `new` stores in an earlier unit.
        """
        own = self._state.corrections.present.of_series(new.names).corrections
        ends = (
            other.end_time_unix_nano for other in own if other.factor and other.start_time_unix_nano is None
        )
        starts = [correction.start_time_unix_nano, *ends]
        start = max((time for time in starts if time is not None), default=None)
        return replace(correction, sensor=new.names[0], metric=new.names[1], start_time_unix_nano=start)

    def _move_ranges(self, old: Member, new: Member, conversions: Sequence[Conversion]) -> None:
        """Plan to copy the open-ended `range` corrections with converted limits, unless `new` has such a range."""
        if self._without_end(new, CorrectionKind.RANGE):
            return
        for correction in self._without_end(old, CorrectionKind.RANGE):
            ends = [
                -math.inf if correction.min is None else correction.min,
                math.inf if correction.max is None else correction.max,
            ]
            for factor, offset in conversions:
                ends = sorted(float(f"{end * factor + offset:.15g}") for end in ends)
            low, high = (end if math.isfinite(end) else None for end in ends)
            if low is not None or high is not None:
                self._correct(replace(self._moved(correction, new), min=low, max=high))
                hidden = [
                    f"{side} {end:.15g}" for side, end in (("below", low), ("above", high)) if end is not None
                ]
                self.notes.append(f"the range follows: {new.path} hides values {' and '.join(hidden)}")

    def _fixed_unit(self, names: Names) -> str:
        """Return the unit that the owner set or that is stored with the series, which overrides discovery.

        May be empty.
        """
        series = self._state.find_series(*names)
        return self._state.descriptions.owner.of_series(names).unit or (series.unit if series else "")

    def _convert_chain(self, names: Names, conversion: Conversion, unit: str) -> None:
        """Plan a unit conversion for a series and for each older series that it continues.

        Each needs its own, since a `convert` concerns only the readings that its series stores.
        """
        for link in self._state.corrections.present.chain(names):
            self._converted[link.names] = conversion, unit

    def _move_prices(self, old: Names, new: Names) -> None:
        """Plan to move a meter's prices to its successor, where the owner can edit them.

        Costs would be right without this, since they follow the `continue` correction.
        """
        prices = self._state.descriptions.prices.by_names
        if old in prices and new not in prices:
            moved = PricesRecord.FromString(prices[old].SerializeToString())
            moved.sensor, moved.metric = new
            # A series without prices takes those of an older one first, so it keeps its own if there are such.
            if not any(link.names in prices for link in self._state.corrections.present.chain(old)[1:]):
                self._set(Operation(set_prices=PricesRecord(sensor=old[0], metric=old[1])))
            self._set(Operation(set_prices=moved))

    def _correct(self, correction: Correction) -> None:
        self._steps.append(correction_step(self._state, correction))

    def _set(self, *operations: Operation) -> None:
        self._steps += steps_to(self._state, *operations)


def successors_of(pairs: Sequence[Pair]) -> dict[Names, Names]:
    return {pair.old.names: pair.new.names for pair in pairs if pair.new}


def _converting(names: Names, conversion: Conversion, end: int | None = None) -> Correction:
    factor, offset = conversion
    return Correction(*names, CorrectionKind.CONVERT, factor=factor, offset=offset, end_time_unix_nano=end)


def _successor(names: Names, successors: Mapping[Names, Names]) -> Names:
    """Return the names of the series that replaces a series or its roll-up, or the same names if none does."""
    source = rolled_from(names[1])[0]
    sensor, metric = successors.get((names[0], source), (names[0], source))
    return sensor, metric + names[1].removeprefix(source)


def _with_end(name: str, end: str) -> str:
    """Append a suffix to a display name, which is cut so that the result stays within the size limit."""
    return name.encode()[: limits.DISPLAY_NAME_BYTES_MAX - len(end)].decode(errors="ignore") + end
