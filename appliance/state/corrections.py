"""The replicated list of corrections. tsdb/corrections.py says what they mean.

Invariant: an id is never used again. Corrections are kept by name, so they outlast readings that retention drops. They
end when the owner deletes the last of a series and its roll-ups. Loop thread only.

    table corrections: key id as u64; value: format 1, then a CorrectionRecord. Id 0 holds a LastCorrectionId.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from google.protobuf.message import DecodeError
from msgspec.structs import replace

from appliance import limits
from appliance.errors import (
    ConditionFailed,
    CorruptData,
    InvalidArgument,
    NotFound,
    limit_reached,
)
from appliance.names.roll_ups import METER_STATISTICS, extra_statistic_of, statistic_of
from appliance.state.alarms.table import AlarmTable
from appliance.state.broker.record_set import RecordSet
from appliance.state.forward.table import MarkTable
from appliance.state.log_times import Now
from appliance.state.record_format import check_format, record_of
from appliance.state.retention.policies import PolicyTable
from appliance.tsdb.corrections import Correction, CorrectionKind, Corrections
from appliance.tsdb.encoding.series_keys import Names, SeriesKey, key_of, names_of
from appliance.tsdb.format.ids import encode_id
from appliance.tsdb.index.tag_index import ContinuedRows, Inheritance
from appliance.tsdb.query.corrected_roll_ups import RollUpName
from appliance.tsdb.query.correcting import Correcting
from appliance.tsdb.selector import Selector
from appliance.tsdb.series.present_readings import Reading
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.table import SeriesTable
from appliance.tsdb.series.view import SeriesView, view_series
from raftberry.internal.v1 import command_pb2
from raftberry.internal.v1.corrections_pb2 import (
    ChangeCorrections,
    CorrectedWindow,
    CorrectionRecord,
    LastCorrectionId,
)

TABLE: Final = "corrections"

_LAST_ID_KEY: Final = encode_id(0)
_ON_NUMBERS: Final = (CorrectionKind.RANGE, CorrectionKind.CONVERT, CorrectionKind.NEW_METER)


class CorrectionTable:
    """The corrections of the cluster. `by_id` has the oldest first. Other modules only read them."""

    def __init__(self, series: SeriesTable, policies: PolicyTable, alarms: AlarmTable) -> None:
        self._series = series
        self._policies = policies
        self._alarms = alarms
        self._last_id = 0
        self._continued: tuple[object, ContinuedRows] = None, ContinuedRows()
        self.by_id: dict[int, Correction] = {}
        self.records = RecordSet()

    @property
    def present(self) -> Corrections:
        """The corrections as they are now. Each change replaces this object."""
        return self._series.corrected.corrections

    def correcting(self, corrections: Corrections | None = None) -> Correcting:
        """Return the object that applies corrections to a read begun in this event-loop iteration.

        corrections: the set to apply, or None for the current ones.
        """
        wanted = self.present if corrections is None else corrections
        return Correcting(wanted, self.parse_roll_up, self._series.rows.get)

    def view_of(self, series: Series) -> SeriesView:
        """Return a series' value type and time bounds as a read sees them, after corrections."""
        correcting = self.correcting()
        is_corrected = series.value_type is not None and correcting.concerns(series.key)
        return correcting.view(series.stats, series.row) if is_corrected else view_series(series)

    def parse_roll_up(self, metric: str) -> RollUpName | None:
        """Parse a roll-up's metric into source, width, statistic and windows, or return None.

        A meter's increases give None too, because they are stored with their corrections already applied.
        """
        source, width = self._policies.rolled_from(metric)
        if width is None or extra_statistic_of(metric) in METER_STATISTICS:
            return None
        return RollUpName(source, width, statistic_of(metric), self._policies.zones.windows_of(width))

    def continued_rows(self) -> ContinuedRows:
        """Return the rows of series and roll-ups that inherit older history through a `continue` correction.

        Cached.
        """
        series = self._series
        version = self.present, series.next_ref, series.generation, series.stats.count
        if self._continued[0] != version:
            names = [names for names, own in self.present.by_names.items() if own.continuation]
            olds = [(name, link.names) for name in names for link in self.present.chain(name)[1:]]
            rolled = self.roll_ups_of({*names, *(old for _, old in olds)})
            rows = [
                series.row
                for name in names
                for series in (*self._numbers_and_text(name), *rolled.get(name, ()))
            ]
            inheritances = []
            for (sensor, metric), old in olds:
                for roll_up in rolled.get(old, ()):
                    if self.parse_roll_up(roll_up.metric):
                        key = key_of(sensor, metric + roll_up.metric.removeprefix(old[1]))
                        inheritances.append(Inheritance(key, series.rows.get(key), roll_up.row))
            self._continued = version, ContinuedRows(rows, inheritances)
        return self._continued[1]

    def roll_ups_of(self, sources: Collection[Names]) -> dict[Names, list[Series]]:
        """Return the stored roll-up series by the (sensor, metric) of their source.

        Sources without any are left out.
        """
        found: dict[Names, list[Series]] = {}
        for roll_up in self._series.roll_ups_of(set(sources)):
            sensor, metric = roll_up.names
            source, width = self._policies.rolled_from(metric)
            if width:
                found.setdefault((sensor, source), []).append(roll_up)
        return found

    def inherited(self, names: Names, selector: Selector) -> dict[Names, Series]:
        """Return the roll-ups that a series has only through the older series that it continues.

        Each name under which such a roll-up is read maps to a stored series. See `Correcting`.
        """
        if not self.present.of_series(names).continuation:
            return {}
        stats = self._series.stats
        rolled = self._series.roll_ups_of({link.names for link in self.present.chain(names)[1:]})
        found = self.correcting().inherited(stats, (roll_up.row for roll_up in rolled), [names], selector)
        return {alias: Series(stats, row) for alias, row in found.items()}

    def with_added(self, corrections: Corrections, correction: Correction) -> Corrections:
        """Return `corrections` plus one, after checking that its series exist with a suitable type.

        Raises NotApplied.
        """
        added = corrections.with_added(correction)
        held = self._held_by(correction.names)
        name = "/".join(correction.names)
        if correction.kind in _ON_NUMBERS and "numbers" not in held:
            raise ConditionFailed(
                f"series {name} holds text, and a {correction.kind.word} is for numbers: nothing was changed"
            )
        if correction.kind is CorrectionKind.CONTINUE:
            old = self._held_by(correction.old_names)
            if held.isdisjoint(old):
                old_name = "/".join(correction.old_names)
                raise ConditionFailed(
                    f"series {name} holds {min(held)}, and {old_name} {min(old)}: nothing was changed"
                )
        return added

    def _held_by(self, names: Names) -> set[str]:
        """Return which of "numbers" and "text" are stored under a name.

        Raises NotFound, or InvalidArgument for a roll-up.
        """
        source, width = self._policies.rolled_from(names[1])
        if width is not None:
            raise InvalidArgument(
                "metric", f"{names[1]} is a roll-up, which follows its source: correct {source}"
            )
        held = {"text" if series.is_text else "numbers" for series in self._numbers_and_text(names)}
        if "numbers" not in held and self.roll_ups_of([names]):
            held.add("numbers")
        if not held:
            raise NotFound(f"there is no series {'/'.join(names)}: nothing was changed")
        return held

    def _numbers_and_text(self, names: Names) -> list[Series]:
        found = (self._series.find(*names, is_text=is_text) for is_text in (False, True))
        return [series for series in found if series is not None]

    def get(self, correction_id: int) -> Correction:
        """Return a correction. Raises NotFound."""
        if correction_id not in self.by_id:
            raise NotFound(f"there is no correction {correction_id}: nothing was changed")
        return self.by_id[correction_id]

    def apply(self, change: ChangeCorrections, index: int, now: Now, marks: MarkTable) -> int:
        """Add or delete a correction, and return its id. Raises NotApplied, with nothing changed."""
        if change.HasField("add"):
            correction = Correction.of(change.add)
            if earlier := self.added_already(correction):
                return earlier.id
            self._check_windows(correction.sensor, change)
            correction = self._add(replace(correction, id=self._last_id + 1))
        else:
            correction = self.get(change.delete)
            self._check_windows(correction.sensor, change)
            self._delete([correction])
        self._evaluate_again(correction, change, index, now)
        marks.note_correction(correction, is_deleted=not change.HasField("add"))
        return correction.id

    def added_already(self, correction: Correction) -> Correction | None:
        """Return the stored correction with the same series and request id, which makes this one a retry.

        Else None.
        """
        own = self.present.of_series(correction.names).corrections if correction.request_id else ()
        return next((stored for stored in own if stored.request_id == correction.request_id), None)

    def is_overtaken(self, sensor: str, change: ChangeCorrections) -> bool:
        """Return whether a change of corrections is stale: a roll-up got a newer window since the change read it."""
        return any(
            roll_up.last_time != window.last_time_unix_nano
            for window in change.windows
            if window.HasField("last_time_unix_nano")
            and (roll_up := self._series.find(sensor, window.metric))
        )

    def _check_windows(self, sensor: str, change: ChangeCorrections) -> None:
        if self.is_overtaken(sensor, change):
            raise ConditionFailed("the series was rolled up meanwhile: nothing was changed; try again")

    def _add(self, correction: Correction) -> Correction:
        if len(self.by_id) >= limits.CORRECTIONS_MAX:
            raise limit_reached(
                f"there are {limits.CORRECTIONS_MAX} corrections, the limit: delete one first"
            )
        self._series.corrected.replace(self.with_added(self.present, correction))
        self._last_id = correction.id
        self.by_id[correction.id] = correction
        self.records.put(_LAST_ID_KEY, record_of(LastCorrectionId(id=correction.id)))
        self.records.put(encode_id(correction.id), record_of(_record(correction)))
        return correction

    def _delete(self, corrections: list[Correction]) -> None:
        self._series.corrected.replace(self.present.without(corrections))
        for correction in corrections:
            del self.by_id[correction.id]
            self.records.delete(encode_id(correction.id))

    def _evaluate_again(self, changed: Correction, change: ChangeCorrections, index: int, now: Now) -> None:
        """Update the present readings of a corrected series and its roll-ups, and evaluate their alarms again."""
        present = self._series.present
        for series in self._numbers_and_text(changed.names):
            own = [
                (reading.time_unix_nano, reading.bits)
                for reading in change.present
                if reading.is_text == series.is_text
            ]
            present.reconsider(series, own)
            if series.roll_up:
                # A round of roll-ups that is under way has the earlier corrections. A new marked index refuses it.
                self._series.begin_change(series)
                series.roll_up = series.roll_up._replace(marked_index=index)
        self._alarms.corrected(changed.names, changed.span, now)
        windows = {window.metric: _reading_of(window) for window in change.windows}
        for roll_up in self.roll_ups_of([changed.names]).get(changed.names, ()):
            if changed.names not in self.present.by_names or self._is_increase(roll_up.metric):
                present.forget_windows([roll_up.series_ref])
            elif roll_up.metric in windows:
                present.set_window(roll_up, windows[roll_up.metric])
            else:
                before = present.of(roll_up)
                present.set_window(roll_up, before if before and changed.span.last < before.time else None)
            self._alarms.corrected(roll_up.names, changed.span, now)

    def rolled_up(self, rolled: command_pb2.RollUpReadings) -> list[Names]:
        """Record the newest corrected windows of a roll-up that was just written.

        Return the roll-up series whose alarms must be evaluated.
        """
        written = [(columns.sensor, columns.metric) for columns in rolled.columns]
        if (rolled.sensor, rolled.metric) not in self.present.by_names:
            return written
        present = self._series.present
        shown = [names for names in written if self._is_increase(names[1])]
        for series in filter(None, (self._series.find(*names) for names in written if names not in shown)):
            if not present.has_window(series):
                present.set_window(series, None)
        # The windows of a series come in order of time.
        for window in {window.metric: window for window in rolled.corrected}.values():
            if roll_up := self._series.find(rolled.sensor, window.metric):
                before = present.of(roll_up)
                if before is None or before.time <= window.time_unix_nano:
                    present.set_window(roll_up, _reading_of(window))
                    shown.append(roll_up.names)
        return shown

    def _is_increase(self, metric: str) -> bool:
        """Return whether a roll-up holds a meter's increases. They are stored with corrections applied."""
        return (
            extra_statistic_of(metric) in METER_STATISTICS
            and self._policies.rolled_from(metric)[1] is not None
        )

    def series_deleted(self, count: int, index: int, now: Now) -> None:
        """Delete the corrections of series that are now wholly gone, roll-ups included.

        count: the number of series that the current operation has deleted.
        """
        if not count or not self.by_id:
            return
        named = {
            names
            for correction in self.by_id.values()
            for names in (correction.names, correction.old_names)
            if names[0]
        }
        gone = self.ended_among(named, count)
        if ended := [
            correction
            for correction in self.by_id.values()
            if correction.names in gone or correction.old_names in gone
        ]:
            self._delete(ended)
            for correction in ended:
                self._evaluate_again(correction, ChangeCorrections(), index, now)

    def ended_among(self, named: set[Names], count: int) -> set[Names]:
        """Return those of `named` that the last `count` deletions have left without any series or roll-up."""
        beginnings = {_sensor_bytes(key_of(sensor, "")) for sensor in {sensor for sensor, _ in named}}
        keys = [key for _, key in self._series.deleted[-count:] if _sensor_bytes(key) in beginnings]
        deleted = {(sensor, self._policies.rolled_from(metric)[0]) for sensor, metric in map(names_of, keys)}
        gone = {names for names in named & deleted if not self._numbers_and_text(names)}
        return gone - self.roll_ups_of(gone).keys()

    def load(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        """Load the records of a checkpoint, in order of keys. Raises CorruptData, WrittenByNewer."""
        for key, record in records:
            check_format(TABLE, key, record)
            try:
                self._load(key, record[1:])
            except (DecodeError, InvalidArgument) as error:
                raise CorruptData(
                    f"store {TABLE} {key!r}", f"{error}; rebuild this node from its peers"
                ) from error
            self.records.put(key, record)
        self.records.take_changes()
        self._series.corrected.replace(Corrections.of(self.by_id.values()))

    def _load(self, key: bytes, content: bytes) -> None:
        if key == _LAST_ID_KEY:
            self._last_id = LastCorrectionId.FromString(content).id
            return
        correction = Correction.of(CorrectionRecord.FromString(content))
        correction.check()
        if key != encode_id(correction.id) or correction.id > self._last_id:
            raise InvalidArgument("id", "the record belongs to another key")
        self.by_id[correction.id] = correction


def _sensor_bytes(key: SeriesKey) -> bytes:
    """Return the beginning of a key that all series of its sensor share. It is quicker than decoding the names."""
    return key[1 : key[1] + 2]


def corrected_window(metric: str, time: int, value: float) -> CorrectedWindow:
    if isinstance(value, int):
        return CorrectedWindow(metric=metric, time_unix_nano=time, integer=value)
    return CorrectedWindow(metric=metric, time_unix_nano=time, number=value)


def _reading_of(window: CorrectedWindow) -> Reading | None:
    field = window.WhichOneof("value")
    return Reading(window.time_unix_nano, getattr(window, field)) if field else None


def _record(correction: Correction) -> CorrectionRecord:
    return CorrectionRecord(
        **correction.message_fields(),
        change_id=correction.change_id,
        change_step=correction.change_step,
        request_id=correction.request_id,
    )


def add_correction(correction: Correction) -> command_pb2.Operation:
    change = ChangeCorrections(add=_record(correction))
    return command_pb2.Operation(change_corrections=change)


def delete_correction(correction_id: int) -> command_pb2.Operation:
    return command_pb2.Operation(change_corrections=ChangeCorrections(delete=correction_id))
