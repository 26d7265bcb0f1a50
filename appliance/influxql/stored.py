"""The stored series of a statement, as points: window statistics, or readings in batches. One thread at a time.

Invariant: batches have a bounded size, so a long range needs no more memory than a short one. The fields that one
sensor has at one time make one row.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence
from enum import Enum, auto
from functools import partial
from typing import Final, cast

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from appliance.influxql import costs
from appliance.influxql.engine import pruning
from appliance.influxql.engine.aggregates import SECOND_STATISTIC
from appliance.influxql.engine.fetch import (
    Condition,
    Levelling,
    Lost,
    Piece,
    Selection,
    Skips,
    Statistic,
    Statistics,
)
from appliance.influxql.engine.points import WORK_BYTES, Points, aligned, size_bytes
from appliance.influxql.engine.values import VALUE_BYTES, Integers, Mask, Numbers, Type, Values
from appliance.influxql.engine.windows import Windows
from appliance.influxql.evaluation import Span, Workspace, failing, passing
from appliance.influxql.expressions import Expression, Name, walk
from appliance.influxql.planning import TYPES, Plan
from appliance.influxql.results import batches_of
from appliance.model import ValueType
from appliance.names.from_tags import metric_name
from appliance.names.twins import split_twin
from appliance.times.nanoseconds import TIME_MAX
from appliance.tsdb.index.sources import FieldSource
from appliance.tsdb.selector import TagCondition

BATCH_READINGS: Final = 150_000
BATCH_VALUES: Final = 1_000_000
"""The most readings of a batch, and the most values of its rows."""

_GROUP_BYTES: Final = 200
_GROUP_TAG_BYTES: Final = 72
"""With _GROUP_BYTES, the estimated memory of a group's key."""
_TOTALS: Final = frozenset({"count", "sum"})
_IN_EVERY_ROLL_UP: Final = frozenset({"count", "sum", "min", "max", "min_time", "max_time"})
_STATISTICS_OF_TEXT: Final = ("count", "first", "last")

_Fields = dict[Name, dict[ValueType, Integers]]
"""The series of each field, by the type of their values."""

_Pieces = dict[Name, list[tuple[ValueType, Piece]]]

GroupKey = tuple[str, tuple[str, ...]]
"""A measurement, and the value of each tag."""


class Groups:
    """The groups that some tags make, numbered as they appear."""

    def __init__(self, tags: Collection[str], workspace: Workspace) -> None:
        self.tags = tuple(sorted(tags))
        self.keys: list[GroupKey] = []
        self._numbers: dict[GroupKey, int] = {}
        self._workspace = workspace

    def numbers(self, keys: Iterator[GroupKey]) -> Integers:
        """Return the group number of each key. A new key gets the next number."""
        numbers: list[int] = []
        for batch in batches_of(keys, 1 + len(self.tags)):
            self._workspace.budget.check()
            new = [key for key in dict.fromkeys(batch) if key not in self._numbers]
            self._workspace.memory.add(len(new) * (_GROUP_BYTES + _GROUP_TAG_BYTES * len(self.tags)))
            self._numbers.update(zip(new, itertools.count(len(self.keys))))
            self.keys += new
            numbers += map(self._numbers.__getitem__, batch)
        return np.array(numbers, np.int64)

    def within(self, outer: Groups) -> Integers:
        """Return for each group the number of the group that contains it in `outer`, which groups by fewer tags."""
        index_of = {tag: index for index, tag in enumerate(self.tags)}
        indexes = [index_of[tag] for tag in outer.tags]
        return outer.numbers(
            (name, tuple([values[index] for index in indexes])) for name, values in self.keys
        )

    def ranks(self) -> Integers:
        """Return the rank of each group in the order of measurements and tags."""
        return np.array(sorted(range(len(self.keys)), key=self.keys.__getitem__)).argsort()


class Order(Enum):
    """How batches follow each other. The fewer series a batch spans, the less often each block is decoded."""

    TIME = auto()
    GROUP = auto()
    """A batch holds whole groups. A group that is too large has batches of its own, in order of time."""

    SENSOR = auto()
    """The same for sensors."""


class ReadRequest(Struct, frozen=True):
    """The points that a function, or a SELECT without functions, reads."""

    field: Name | None
    """The field whose readings are the points. None: there is a point wherever a field of `beside` has a reading."""

    beside: Collection[Name]
    span: Span
    groups: Groups
    takes_text: bool = True
    limit: int = 0
    """The points of each group that are needed. More may come."""

    order: Order = Order.TIME


class StoredInput:
    """Reads the stored series of one plan."""

    def __init__(self, plan: Plan, workspace: Workspace) -> None:
        self._series = plan.series
        self._first_position = plan.first_position
        self._condition = plan.row_condition
        nodes = [] if self._condition is None else walk(self._condition)
        self._compared = list(dict.fromkeys(node for node in nodes if isinstance(node, Name | TagCondition)))
        self._failing = failing(plan.row_condition, workspace.budget.check)
        self._workspace = workspace
        self._of_field: dict[str, list[int]] = {}
        for index, source in enumerate(plan.series):
            self._of_field.setdefault(source.field, []).append(index)
        self._group_numbers: dict[Groups, Integers] = {}
        self._statistics: dict[ValueType, Statistics] = {}
        self._statistics_key: Hashable = None
        """What the cached statistics were read for. The next function often needs them too."""
        self.lost_to_statistics: list[tuple[int, Lost]] = []
        """What the cached statistics of some groups lack, although they went on with roll-ups."""

    def has_statistics(self, field: Name, statistics: Collection[str]) -> bool:
        """Return whether the store's window statistics can answer an aggregate of `field`, without reading rows."""
        is_converted = field.is_cast and field.type is Type.INTEGER
        # Among simultaneous booleans, the first is the lesser.
        has_own_ties = field.type is Type.BOOLEAN and "first" in statistics
        # Statistics are levelled in ascending order, and a subtraction needs both its sides levelled alike.
        is_levelled_back = field.is_levelled and self._workspace.is_descending
        needs_rows = self._condition is not None and not self._decides_alone(field)
        return bool(statistics) and not (needs_rows or is_converted or has_own_ties or is_levelled_back)

    def _decides_alone(self, field: Name) -> bool:
        """Return whether the condition needs nothing but a field's own numbers, as they are stored."""
        if self._compared != [field] or field.is_cast or field.is_levelled:
            return False
        return ValueType.TEXT not in self._of_types(field, takes_text=True)

    def statistics(
        self,
        wanted: ReadRequest,
        windows: Windows,
        names: tuple[str, ...],
        all_names: Collection[str],
        *,
        uses_roll_ups: bool,
    ) -> list[Points]:
        """Return some of the store's statistics, `names`, for each cell: one Points for each value type.

        `all_names` are all that the statement needs of this field. They are computed together, and cached.
        """
        assert wanted.field is not None
        uses_roll_ups = uses_roll_ups and self._workspace.scan.roll_ups is not None
        # A mean needs both totals, and moves a cut window as a whole.
        takes_shares = uses_roll_ups and len(names) == 1 and names[0] in _TOTALS
        if takes_shares:
            all_names = _TOTALS.intersection(all_names)
        elif uses_roll_ups:
            # Deviations, first and last values are each read by themselves, because fewer windows may have them.
            together = (
                _IN_EVERY_ROLL_UP if _IN_EVERY_ROLL_UP.issuperset(names) else {*names, f"{names[0]}_time"}
            )
            all_names = together.intersection(all_names)
        key = wanted.field, wanted.span, wanted.groups, frozenset(all_names), uses_roll_ups, takes_shares
        if key != self._statistics_key:
            self.drop_statistics()
            self._statistics_key = key
        parts = []
        for value_type, indexes in self._of_types(wanted.field, takes_text=wanted.takes_text).items():
            is_text = value_type is ValueType.TEXT
            if value_type not in self._statistics:
                self._statistics[value_type] = self._read_statistics(
                    wanted,
                    windows,
                    indexes,
                    all_names,
                    is_text=is_text,
                    uses_roll_ups=uses_roll_ups,
                    takes_shares=takes_shares,
                )
            columns = cast(dict[str, Numbers], self._statistics[value_type].columns)
            times = columns.get(f"{names[0]}_time", self._statistics[value_type].windows)
            if is_text and names[0] != "count":
                self._workspace.texts.note(columns[names[0]], columns[f"{names[0]}_series"], times)
            values = [
                _typed(columns[name], _statistic_type(name, Type.TEXT if is_text else wanted.field.type))
                for name in names[:2]
            ]
            if len({column.type for column in values}) > 1 and "count" not in names:
                values = [column.cast(Type.FLOAT) for column in values]
            beside: dict[Hashable, Values] = {SECOND_STATISTIC: values[1]} if len(values) > 1 else {}
            beside |= {name: Values.of_numbers(columns[name]) for name in names[2:]}
            points = Points(self._statistics[value_type].groups, times, values[0], beside)
            parts.append(points[::-1] if self._workspace.is_descending else points)
        return parts

    def drop_statistics(self) -> None:
        """Drop the cached statistics, and release their memory."""
        self.lost_to_statistics = []
        while self._statistics:
            self._workspace.scan.release(self._statistics.popitem()[1])

    def _read_statistics(
        self,
        wanted: ReadRequest,
        windows: Windows,
        indexes: Integers,
        names: Collection[str],
        *,
        is_text: bool,
        uses_roll_ups: bool,
        takes_shares: bool,
    ) -> Statistics:
        if is_text:
            names = [name for name in names if name.startswith(_STATISTICS_OF_TEXT)]
            names += [f"{name}_series" for name in names if name in {"first", "last"}]
        assert wanted.field is not None
        span, among = wanted.span.within(self._workspace.readable), indexes + self._first_position
        # Text does not count, since its policy drops it with the numbers, as a meter's "unavailable".
        numbers = self._of_types(wanted.field, takes_text=False).values()
        of_all_types = np.concatenate([indexes[:0], *numbers])
        group_sizes = np.bincount(self._groups(wanted.groups)[of_all_types])
        return self._workspace.scan.statistics(
            *span,
            cast(Collection[Statistic], names),
            among=among,
            groups=self._groups(wanted.groups)[indexes],
            grid=windows.grid(),
            is_levelled=wanted.field.is_levelled,
            uses_roll_ups=uses_roll_ups,
            takes_shares=takes_shares,
            shared_groups=set(np.flatnonzero(group_sizes > 1).tolist()),
            admit=self._charge_roll_ups,
            on_lost=lambda group, lost: self.lost_to_statistics.append((group, lost)),
            only=None if self._condition is None else partial(self._tests, self._condition, wanted.field),
        )

    def _tests(self, condition: Expression, field: Name, among: Integers) -> Condition:
        """Return a condition on a field's own values in the form of the engine."""
        all_pass = failing(condition, self._workspace.budget.check, is_negated=True)
        return Condition(
            lambda span: self._passing(
                condition, field, Span(span.first, min(span.last + 1, TIME_MAX)), among
            ),
            all_pass.get(field, pruning.no_runs),
            self._failing.get(field, pruning.no_runs),
        )

    def _passing(self, condition: Expression, field: Name, span: Span, among: Integers) -> Iterator[Piece]:
        """Yield the readings that pass a condition on their own values."""
        skips = self._failing.get(field)
        for piece in self._workspace.scan.pruned_readings(*span, skips, among=among, skips_nan=True):
            passes = [
                passing(condition, {field: _typed(values, field.type)}, len(values), self._workspace)
                for values in np.split(piece.values, range(BATCH_READINGS, len(piece.values), BATCH_READINGS))
            ]
            yield piece.where(np.concatenate(passes))

    def lost_to_readings(
        self, fields: Collection[Name], span: Span, groups: Groups, windows: Windows
    ) -> Iterator[tuple[int, Lost]]:
        """Yield the group of each series of these fields that has roll-ups, and what its readings alone lack."""
        for field in fields:
            for indexes in self._of_types(field, takes_text=False).values():
                for position, lost in self._workspace.scan.lost(
                    *span.within(self._workspace.readable),
                    among=indexes + self._first_position,
                    grid=windows.grid(),
                    admit=self._charge_roll_ups,
                ):
                    yield self._groups(groups).item(position - self._first_position), lost

    def _charge_roll_ups(self, rolled: Selection) -> None:
        count = rolled.window_count + len(rolled.positions) * costs.ROLLED_SERIES_WINDOWS
        budget = self._workspace.budget
        budget.charge(costs.ROLLED_WINDOWS, count)
        rolled_s = budget.charged(costs.ROLLED_WINDOWS) * costs.ROLLED_WINDOW_S
        budget.prolong_to(costs.TIME_S + rolled_s)

    def batches(self, wanted: ReadRequest) -> Iterator[Points]:
        """Read the wanted readings in batches of bounded size, join them into rows, and yield those that pass WHERE."""
        leading = wanted.beside if wanted.field is None else [wanted.field]
        names = dict.fromkeys([*leading, *wanted.beside, *self._compared])
        fields = {
            name: self._of_types(name, takes_text=wanted.takes_text or name != wanted.field)
            for name in self._workspace.budget.checked(names)
            if isinstance(name, Name)
        }
        drivers = [indexes for name in leading for indexes in fields[name].values()]
        if not drivers:
            return
        groups = self._groups(wanted.groups)
        rows = _Rows(self._series, groups, self._condition, self._workspace, self._new_meters(fields))
        series_count = sum(len(indexes) for parts in fields.values() for indexes in parts.values())
        size = max(series_count, min(BATCH_READINGS, BATCH_VALUES // len(names)))
        positions = np.concatenate(drivers) + self._first_position
        scan = self._workspace.scan
        held = Span(int(scan.first_times[positions].min()), int(scan.last_times[positions].max()) + 1)
        wanted = replace(
            wanted,
            span=wanted.span.within(self._workspace.readable).within(held),
            limit=wanted.limit if self._condition is None else 0,
        )
        if wanted.order is Order.TIME:
            cut = self._by_time(fields, wanted, size)
        else:
            units = (
                rows.sensors if wanted.order is Order.SENSOR else np.unique(groups, return_inverse=True)[1]
            )
            share = size * 3 / (4 * scan.estimated_count(*wanted.span, among=positions) + 1)
            cut = self._by_unit(fields, wanted, size, units, share)
        for pieces in cut:
            count = _count(pieces)
            with self._workspace.budget.reservation() as memory:
                memory.add(size_bytes(count) + count * WORK_BYTES)
                readings = {name: self._readings(name, pieces.pop(name), rows) for name in fields}
                points = rows.joined(readings, wanted, names, memory.add)
                del readings
                if len(points):
                    # The join is done, and the caller reserves for its own work.
                    memory.add(-count * WORK_BYTES)
                    yield points
                # Otherwise they would stay beside the next batch, without a reservation.
                del points

    def _new_meters(self, fields: _Fields) -> dict[tuple[Name, int], list[int]]:
        """Return the times of the new meters of the levelled fields, by field and index of the series."""
        levelled = {name: parts for name, parts in fields.items() if name.is_levelled}
        times = self._workspace.scan.new_meters(*self._workspace.readable) if levelled else {}
        return {
            (name, index): times[index + self._first_position]
            for name, parts in levelled.items()
            for indexes in parts.values()
            for index in indexes.tolist()
            if index + self._first_position in times
        }

    def _by_time(self, fields: _Fields, wanted: ReadRequest, size: int) -> Iterator[_Pieces]:
        """Yield the readings in consecutive spans of time. Their width adapts, so that each has at most `size`."""
        start_ns, end_ns = wanted.span
        is_descending = self._workspace.is_descending
        width_ns = end_ns - start_ns
        while start_ns < end_ns:
            width_ns = min(width_ns, end_ns - start_ns)
            span = Span(end_ns - width_ns, end_ns) if is_descending else Span(start_ns, start_ns + width_ns)
            pieces = self._pieces(fields, span, wanted, size)
            width_ns = _next_width(width_ns, pieces, size)
            if pieces is not None:
                yield pieces
                start_ns, end_ns = (start_ns, span.start_ns) if is_descending else (span.end_ns, end_ns)

    def _by_unit(
        self, fields: _Fields, wanted: ReadRequest, size: int, units: Integers, share: float
    ) -> Iterator[_Pieces]:
        """Yield the readings of a few whole sensors or groups at a time, at most `size`. One with more is cut by time.

        units: the number of each series' sensor or group. share: the part of them that is tried first.
        """
        first, end = 0, int(units.max()) + 1
        width = max(1, int(end * min(share, 1)))
        while first < end and wanted.span.start_ns < wanted.span.end_ns:
            is_taken = (units >= first) & (units < first + width)
            taken_fields = {
                name: {
                    kind: indexes[is_taken[indexes]]
                    for kind, indexes in parts.items()
                    if is_taken[indexes].any()
                }
                for name, parts in fields.items()
            }
            pieces = self._pieces(taken_fields, wanted.span, wanted, size)
            first += width * (pieces is not None or width == 1)
            is_too_long = pieces is None and width == 1
            width = _next_width(width, pieces, size)
            if pieces is not None:
                yield pieces
            elif is_too_long:
                yield from self._by_time(taken_fields, wanted, size)

    def _pieces(self, fields: _Fields, span: Span, wanted: ReadRequest, size: int) -> _Pieces | None:
        """Return the readings of each field in a span, or None if they are more than `size`.

        Some whose rows fail the condition are left out.
        """
        pieces: _Pieces = {name: [] for name in fields}
        lacks_compared: list[Skips] = []
        # The compared fields come first, because the others are needed only at the times that those leave.
        for name in sorted(fields, key=lambda name: name not in self._failing):
            tests = [*lacks_compared, self._failing[name]] if name in self._failing else lacks_compared
            for value_type, indexes in fields[name].items():
                found = []
                for piece in self._scanned(
                    indexes, span, wanted.limit, tests, skips_nan=name == wanted.field
                ):
                    if name in self._failing and value_type is not ValueType.TEXT:
                        # Joining readings into rows costs far more than this test.
                        piece = pruning.without_failing(piece, self._failing[name])
                    size -= len(piece.times)
                    if size < 0:
                        return None
                    if len(piece.times):
                        found.append(piece)
                if tests and self._workspace.is_descending:
                    found = [piece.reversed() for piece in reversed(found)]
                pieces[name] += [(value_type, piece) for piece in found]
            if name in self._failing:
                lacks_compared = [pruning.apart_from([piece for _, piece in pieces[name]])]
        return pieces

    def _scanned(
        self, indexes: Integers, span: Span, limit: int, tests: list[Skips], *, skips_nan: bool
    ) -> Iterator[Piece]:
        """Read some series. With tests for the runs to skip, they ascend, whatever the statement's order."""
        scan, among = self._workspace.scan, indexes + self._first_position
        if tests:
            skips = pruning.joined(np.logical_or, tests, self._workspace.budget.check)
            return scan.pruned_readings(*span, skips, among=among, skips_nan=skips_nan)
        return scan.readings(
            *span, among=among, limit=limit, descending=self._workspace.is_descending, skips_nan=skips_nan
        )

    def _readings(self, field: Name, pieces: list[tuple[ValueType, Piece]], rows: _Rows) -> Points:
        """Join a field's pieces into typed points, with the sensor's number in place of the group."""
        parts = []
        for value_type in dict.fromkeys(value_type for value_type, _ in pieces):
            same = [piece for its_type, piece in pieces if its_type is value_type]
            whole = Piece(*map(np.concatenate, zip(*same, strict=True)))
            positions = whole.positions()
            if value_type is ValueType.TEXT:
                self._workspace.texts.note(whole.values, positions, whole.times)
                values = Values.of(Type.TEXT, whole.values)
            elif field.is_cast:
                values = Values.of(field.type, whole.values, ~np.isnan(whole.values))
            else:
                values = _typed(whole.values, field.type)
            parts.append(Points(rows.sensors[positions - self._first_position], whole.times, values))
        return (
            parts[0] if len(parts) == 1 else Points.merged(parts, is_descending=self._workspace.is_descending)
        )

    def _of_types(self, field: Name, *, takes_text: bool) -> dict[ValueType, Integers]:
        """Return the indexes of a field's series by value type. It skips those that a cast or `takes_text` excludes."""
        found: dict[ValueType, list[int]] = {}
        numbers = {Type.INTEGER, Type.FLOAT}
        for index in self._of_field.get(field.text, ()) if field.role == "field" else ():
            source = self._series[index]
            if field.is_cast:
                written = TYPES[source.field_type]
                if written is not field.type and not {written, field.type} <= numbers:
                    continue
            if takes_text or source.value_type is not ValueType.TEXT:
                found.setdefault(source.value_type, []).append(index)
        return {value_type: np.array(indexes) for value_type, indexes in found.items()}

    def _groups(self, groups: Groups) -> Integers:
        """Return the group of each series."""
        if groups not in self._group_numbers:
            self._group_numbers[groups] = groups.numbers(
                (source.measurement, tuple(map(source.tag, groups.tags))) for source in self._series
            )
        return self._group_numbers[groups]


class _Rows:
    """Joins the readings of a sensor's fields to rows."""

    def __init__(
        self,
        series: list[FieldSource],
        groups: Integers,
        condition: Expression | None,
        workspace: Workspace,
        new_meters: Mapping[tuple[Name, int], Sequence[int]],
    ) -> None:
        self._condition = condition
        self._workspace = workspace
        self._series = series
        keys = [(group, *key) for group, key in zip(groups.tolist(), _row_keys(series), strict=True)]
        numbers = {key: number for number, key in enumerate(sorted(set(keys)))}
        self.sensors = np.array([numbers[key] for key in keys])
        """For each series, a number for its sensor in its group."""

        self._groups = np.array([group for group, *_ in numbers])
        self._tags: dict[Name | TagCondition, Values] = {}
        self._levellings = {
            (name, int(self.sensors[index])): Levelling(times) for (name, index), times in new_meters.items()
        }

    def joined(
        self,
        readings: dict[Name, Points],
        wanted: ReadRequest,
        names: Collection[Name | TagCondition],
        reserve: Callable[[int], None],
    ) -> Points:
        """Join the readings of several fields into rows by sensor and time. Return those that pass WHERE, sorted."""
        is_descending = self._workspace.is_descending
        present = {name: points for name, points in readings.items() if len(points)}
        if not present:
            return Points.none()
        rows, indexes = aligned(list(present.values()), is_descending=is_descending)
        reserve(size_bytes(len(rows), len(names)))
        columns: dict[Hashable, Values] = {
            name: points.values if indexes is None else points.values.spread(indexes[number], len(rows))
            for number, (name, points) in enumerate(present.items())
        }
        is_kept = np.zeros(len(rows), bool)
        for name in wanted.beside if wanted.field is None else [wanted.field]:
            if name in columns:
                is_kept |= columns[name].is_known
        for wanted_name in self._workspace.budget.checked(names):
            if isinstance(wanted_name, TagCondition) or wanted_name.role == "tag":
                columns[wanted_name] = self._of_sensors(wanted_name)[rows.groups]
            elif wanted_name not in columns:
                columns[wanted_name] = Values.gaps(wanted_name.type, len(rows))
        if self._condition is not None:
            is_kept &= passing(self._condition, columns, len(rows), self._workspace)
        # The condition has seen the values as the meters showed them. It decides between which rows a step lies.
        for (name, sensor), levelling in self._workspace.budget.checked(self._levellings.items()):
            columns[name] = _levelled(columns[name], rows.times, is_kept & (rows.groups == sensor), levelling)
        values = rows.values if wanted.field is None else columns[wanted.field]
        points = Points(rows.groups, rows.times, values, {name: columns[name] for name in wanted.beside})
        points = points.where(is_kept).in_order(is_descending=is_descending)
        return replace(points, groups=self._groups[points.groups]).in_order(is_descending=is_descending)

    def _of_sensors(self, tag: Name | TagCondition) -> Values:
        """Return a column with an item for each sensor: its value of a tag, or whether it passes a tag condition."""
        if tag not in self._tags:
            self._workspace.memory.add(len(self._groups) * VALUE_BYTES)
            series = self._workspace.budget.checked(self._series)
            if isinstance(tag, TagCondition):
                passes = np.fromiter(map(self._workspace.catalog.tags_test(tag), series), bool)
                values = Values.of(Type.BOOLEAN, passes, passes)
            else:
                values = tag_values([source.tag(tag.text) for source in series], self._workspace)
            is_known = values.is_known
            self._tags[tag] = values[is_known].spread(self.sensors[is_known], len(self._groups))
        return self._tags[tag]


def _row_keys(series: list[FieldSource]) -> Iterator[tuple[str, bool]]:
    """Yield the row key of each series. A twin joins its original's row, unless that would have a field twice."""
    sensors = [source.sensor for source in series]
    originals = [split_twin(sensor)[0] for sensor in sensors]
    owners: dict[tuple[str, str], str] = {}
    contested = {
        original
        for source, sensor, original in zip(series, sensors, originals, strict=True)
        if owners.setdefault((original, source.field), sensor) != sensor
    }
    for source, sensor, original in zip(series, sensors, originals, strict=True):
        yield _row_key(sensor if original in contested else original, source)


def _row_key(sensor: str, source: FieldSource) -> tuple[str, bool]:
    """Return what the series of one row share. `a v=1` and `a,item=a v=1` have one sensor, but are two rows."""
    field = source.field
    # A separate database's prefix may come before the measurement.
    return sensor, sensor.endswith(source.measurement) and source.metric not in (field, metric_name(field))


def tag_values(texts: list[str], workspace: Workspace) -> Values:
    """Return values of a tag as a column, with gaps for empty ones."""
    ids = {text: workspace.texts.id_of(text) for text in workspace.budget.checked(set(texts))}
    return Values.of(
        Type.TEXT, np.array([ids[text] for text in texts]), np.array(list(map(bool, texts)), bool)
    )


def _levelled(values: Values, times: Integers, is_own: Mask, levelling: Levelling) -> Values:
    """Return the column with the steps to new meters removed from one series' numbers, which `is_own` marks."""
    if not len(indexes := np.flatnonzero(is_own & values.is_number)):
        return values
    moved = levelling.moved(times[indexes], values.numbers[indexes])
    numbers = values.numbers.astype(moved.dtype)
    numbers[indexes] = moved
    column = Values.of_numbers(numbers)
    return values.replaced(values.is_number, column, column.type)


def _count(pieces: _Pieces) -> int:
    return sum(len(piece.times) for field_pieces in pieces.values() for _, piece in field_pieces)


def _next_width(width: int, pieces: _Pieces | None, size: int) -> int:
    """Return the width, in time or sensors, of the next batch: a quarter after an overflow (`pieces` is None).

    Otherwise it grows up to eightfold, towards three quarters of `size` readings.
    """
    if pieces is None:
        return max(1, width // 4)
    return width * max(1, min(8, size * 3 // (4 * _count(pieces) + 1)))


def _statistic_type(statistic: str, type_: Type) -> Type:
    return Type.INTEGER if statistic == "count" or (statistic == "sum" and type_ is Type.BOOLEAN) else type_


def _typed(numbers: Numbers, type_: Type) -> Values:
    """Return stored numbers as the type that was written, or as floats if the series also holds other numbers."""
    if type_ is Type.BOOLEAN and not ((numbers == 0) | (numbers == 1)).all():
        type_ = Type.FLOAT
    if (
        type_ is Type.INTEGER
        and numbers.dtype.kind == "f"
        and not (numbers.astype(np.int64) == numbers).all()
    ):
        type_ = Type.FLOAT
    return Values.of(type_, numbers)
