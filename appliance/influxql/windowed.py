"""Answers SELECT of aggregates, in windows of time or over the whole range."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import islice
from typing import Final

import numpy as np

from appliance.calendar_windows import CalendarWindows, Step, find_zone
from appliance.influxql.grouping import ROWS_MAX, Group, Member, Members, check_size
from appliance.influxql.picking import SELECTORS, Picked, in_windows, pick
from appliance.influxql.results import Table
from appliance.influxql.statements import EARLIEST_NS, LATEST_NS, Aggregate, Item, Select
from appliance.influxql.transforming import calculate, transform
from appliance.influxql.windows import BASES, Column, Times, Value, fill, finish, merge
from appliance.state import Aggregation, QueryChunk, QuerySpec
from appliance.state.columns import Columns
from appliance.state.windows import WindowGrid

Wanted = tuple[str, Aggregate]
"""A field and its aggregate."""

_ENDS: Final[frozenset[Aggregate]] = frozenset({"first", "last"})

Found = dict[Group, dict[Wanted, dict[int, Value]]]
"""The value of each window that has readings."""


async def select_aggregates(
    members: Members, statement: Select, now_ns: int, write_time: Callable[[int], int | str]
) -> list[Table]:
    """Return a table for each group that has readings. Raises StatementError, NotApplied."""
    asked = _Windows(statement, now_ns, is_for_changes=False)
    if asked.is_empty:
        return []
    # Columns of changes need one extra window. Read them separately, so that other columns do not show it.
    parts = []
    for is_change in (False, True):
        items = [item for item in statement.items if bool(item.transform) is is_change]
        if items:
            windows = _Windows(statement, now_ns, is_for_changes=is_change)
            found = await _read(members, windows, items, keeps_time=_keeps_time(statement))
            parts.append((is_change, windows, found))
    whole = frozenset(item for item in statement.items if _is_whole(item, members.whole_fields))
    return await asyncio.to_thread(_tables, statement, asked, parts, whole, write_time)


def _is_whole(item: Item, whole_fields: frozenset[str]) -> bool:
    """Return whether an aggregate is an integer, before its changes and arithmetic."""
    return item.aggregate == "count" or (item.aggregate != "mean" and item.field in whole_fields)


def _keeps_time(statement: Select) -> bool:
    """Return whether the answer has the time of the reading that was chosen."""
    chosen = {(item.field, item.aggregate) for item in statement.items}
    return statement.window_ns is None and len(chosen) == 1 and statement.items[0].aggregate in SELECTORS


class _Windows:
    """The range that is read, and its windows. Without GROUP BY time it is one window."""

    def __init__(self, statement: Select, now_ns: int, *, is_for_changes: bool) -> None:
        self.width_ns = statement.window_ns or 0
        self.start_ns = None if statement.start_ns == EARLIEST_NS else statement.start_ns
        self.end_ns = statement.end_ns
        if self.width_ns and statement.end_ns == LATEST_NS:
            self.end_ns = now_ns + 1
        self.is_empty = statement.start_ns >= self.end_ns
        if is_for_changes:
            # Read one extra window, from which the answer's first change is computed.
            if statement.newest_first:
                self.end_ns = min(self.end_ns + self.width_ns, LATEST_NS)
            elif self.start_ns is not None:
                self.start_ns = max(self.start_ns - self.width_ns, EARLIEST_NS)
        zone = find_zone(statement.timezone)
        has_calendar = self.width_ns and zone.key != "UTC"
        self.calendar = CalendarWindows(Step(nano=self.width_ns), zone) if has_calendar else None

    def spec(self, aggregations: tuple[Aggregation, ...] = ()) -> QuerySpec:
        """Return the query for figures of each window, or for the readings."""
        return QuerySpec(
            "",
            "",
            self.start_ns,
            None if self.end_ns == LATEST_NS else self.end_ns,
            aggregations=aggregations,
            step_ns=0 if self.calendar or not aggregations else self.width_ns,
            calendar=self.calendar if aggregations else None,
        )

    def is_asked(self, label: int) -> bool:
        """Return whether a window is in this range."""
        start_ns = EARLIEST_NS if self.start_ns is None else self.start_ns
        return not self.width_ns or start_ns - self.width_ns < label < self.end_ns

    def labels(self, known: Sequence[int]) -> Sequence[int]:
        """Return the start of each window. A range without a start begins at the first window with readings."""
        if not self.width_ns:
            return known
        start_ns = known[0] if self.start_ns is None else self.start_ns
        check_size((self.end_ns - start_ns) // self.width_ns, 1)
        if self.calendar is None:
            return range(start_ns // self.width_ns * self.width_ns, self.end_ns, self.width_ns)
        return list(islice(self.calendar.begins(start_ns, self.end_ns - 1), 2 * ROWS_MAX))


async def _read(members: Members, windows: _Windows, items: list[Item], *, keeps_time: bool) -> Found:
    """Return the aggregates of each group."""
    wanted = {(item.field, item.aggregate) for item in items if item.aggregate is not None}
    # Pick single readings where their time matters, because aggregates do not keep it. Also do so for first and last
    # without windows, where an aggregate would scan every reading.
    picked = {
        (field, aggregate)
        for field, aggregate in wanted
        if keeps_time or (aggregate in _ENDS and (not windows.width_ns or field in members.merged_fields))
    }
    found: Found = {}
    for batch in _batches(picked, windows):
        for group, columns in (await _read_picked(members, windows, batch, keeps_time=keeps_time)).items():
            found.setdefault(group, {}).update(columns)
    if wanted - picked:
        for group, columns in (await _read_figures(members, windows, wanted - picked)).items():
            found.setdefault(group, {}).update(columns)
    return found


def _batches(picked: set[Wanted], windows: _Windows) -> list[set[Wanted]]:
    """Group the aggregates by query. Without windows, each kind of aggregate has its own query."""
    if windows.width_ns:
        return [picked] if picked else []
    aggregates = {aggregate for _, aggregate in picked}
    return [{each for each in picked if each[1] == aggregate} for aggregate in sorted(aggregates)]


async def _read_figures(members: Members, windows: _Windows, wanted: set[Wanted]) -> Found:
    """Return the aggregates that can be merged from those of each series."""
    parts: dict[Group, dict[tuple[str, Aggregation], list[tuple[Times, Column]]]] = {}

    def keep(member: Member, chunk: QueryChunk) -> int:
        times = chunk.times if windows.width_ns else np.full(len(chunk.times), windows.start_ns or 0)
        figures = parts.setdefault(member.group, {})
        figures.setdefault((member.field, chunk.aggregation), []).append((times, chunk.values))
        return len(times)

    bases = {base for _, aggregate in wanted for base in BASES[aggregate]}
    fields = frozenset(field for field, _ in wanted)
    await members.read(windows.spec(tuple(sorted(bases))), fields, keep)

    def merged() -> Found:
        return {
            group: {
                (field, aggregate): _column(
                    *_merged(aggregate, [figures[field, base] for base in BASES[aggregate]])
                )
                for field, aggregate in wanted
                if (field, BASES[aggregate][0]) in figures
            }
            for group, figures in parts.items()
        }

    return await asyncio.to_thread(merged)


def _merged(aggregate: Aggregate, parts: list[list[tuple[Times, Column]]]) -> tuple[Times, Column]:
    columns = [merge(base, part) for base, part in zip(BASES[aggregate], parts, strict=True)]
    return columns[0][0], finish(aggregate, [values for _, values in columns])


async def _read_picked(
    members: Members, windows: _Windows, wanted: set[Wanted], *, keeps_time: bool
) -> Found:
    """Return the readings that were chosen, by their window or by their own time."""
    parts: dict[Group, dict[Wanted, list[Picked]]] = {}
    grid = WindowGrid(0 if windows.calendar else windows.width_ns, windows.calendar)

    def keep(member: Member, chunk: QueryChunk) -> int:
        is_number = ~np.isnan(chunk.values)
        if not is_number.any():
            return 0
        readings = in_windows(Columns(chunk.times[is_number], chunk.values[is_number]), grid)
        count = 0
        for field, aggregate in wanted:
            if field == member.field:
                chosen = pick(SELECTORS[aggregate], [readings])
                parts.setdefault(member.group, {}).setdefault((field, aggregate), []).append(chosen)
                count += len(chosen.labels)
        return count

    fields = frozenset(field for field, _ in wanted)
    ends = {aggregate for _, aggregate in wanted} & _ENDS
    if ends and not windows.width_ns:
        await members.read_ends(replace(windows.spec(), descending="last" in ends), fields, keep)
    else:
        await members.read(windows.spec(), fields, keep)

    def merged() -> Found:
        found: Found = {}
        for group, columns in parts.items():
            for (field, aggregate), column in columns.items():
                chosen = pick(SELECTORS[aggregate], column)
                labels = chosen.labels if windows.width_ns else chosen.labels + (windows.start_ns or 0)
                times = chosen.times if keeps_time else labels
                found.setdefault(group, {})[field, aggregate] = _column(times, chosen.values)
        return found

    return await asyncio.to_thread(merged)


def _column(times: Times, values: Column) -> dict[int, Value]:
    """Return values by time. One that JSON cannot hold is None."""
    return {
        time: value if math.isfinite(value) else None
        for time, value in zip(times.tolist(), values.tolist(), strict=True)
    }


def _tables(
    statement: Select,
    asked: _Windows,
    parts: list[tuple[bool, _Windows, Found]],
    whole: frozenset[Item],
    write_time: Callable[[int], int | str],
) -> list[Table]:
    names = ("time", *statement.column_names())
    tables: list[Table] = []
    has_plain_item = not all(item.transform for item in statement.items)
    row_count = 0
    for group in sorted(set().union(*(found for _, _, found in parts)), reverse=statement.newest_first):
        columns: dict[Item, dict[int, Value]] = {}
        labels: set[int] = set()
        for is_change, windows, found in parts:
            items = [item for item in statement.items if bool(item.transform) is is_change]
            filled = _filled(statement, windows, items, found.get(group, {}), whole)
            labels.update(*filled.values())
            columns |= filled
        ordered = sorted(filter(asked.is_asked, labels), reverse=statement.newest_first)
        row_count += len(ordered)
        check_size(row_count, len(names))
        if not has_plain_item:
            ordered = [label for label in ordered if any(label in column for column in columns.values())]
        # If another column gives a window a row, fill() also applies to a missing change in that row.
        is_refilled = statement.fill not in {"none", "linear"}
        calculated = [
            calculate(
                fill(
                    columns[item],
                    ordered,
                    statement.fill,
                    is_whole=item in whole and item.transform.endswith("difference"),
                )
                if item.transform and is_refilled
                else [columns[item].get(label) for label in ordered],
                item.calculations,
            )
            for item in statement.items
        ]
        rows = [(write_time(label), *values) for label, *values in zip(ordered, *calculated, strict=True)]
        if rows:
            tables.append(Table(group[0], names, rows[: statement.row_limit or None], dict(group[1])))
    return tables


def _filled(
    statement: Select,
    windows: _Windows,
    items: list[Item],
    found: dict[Wanted, dict[int, Value]],
    whole: frozenset[Item],
) -> dict[Item, dict[int, Value]]:
    """Return the value of each item in each window, or its changes."""
    known = sorted(set().union(*found.values()))
    if not known:
        return {item: {} for item in items}
    labels = known if statement.fill == "none" else windows.labels(known)
    if statement.newest_first:
        labels = labels[::-1]
    columns: dict[Item, dict[int, Value]] = {}
    for item in items:
        assert item.aggregate is not None
        column = found.get((item.field, item.aggregate), {})
        is_whole = item in whole
        if is_whole:
            # The store adds integers up as floats.
            column = {label: None if value is None else int(value) for label, value in column.items()}
        is_count = item.aggregate == "count"
        values = fill(column, labels, statement.fill, is_count=is_count, is_whole=is_whole)
        points = zip(labels, values, strict=True)
        columns[item] = (
            transform(points, item.transform, item.unit_ns or windows.width_ns)
            if item.transform
            else dict(points)
        )
    return columns
