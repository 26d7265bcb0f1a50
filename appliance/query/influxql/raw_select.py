"""Answers SELECT of fields as they are stored, without aggregates.

Invariant: readings stay in their columns. Rows are made one by one while the answer is encoded, and counted first.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from itertools import groupby, islice
from math import isfinite
from operator import itemgetter
from typing import Final

import numpy as np

from appliance.node.budget import Budget
from appliance.query.influxql.costs import ROWS_MAX, STEPS, check_size
from appliance.query.influxql.grouping import Group, Member, Members
from appliance.query.influxql.results import Row, Table, batches_of
from appliance.query.influxql.statements import Select
from appliance.query.merge import Value
from appliance.query.transforms import Changes, calculate
from appliance.times.nanoseconds import SECOND_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.query.spec import QueryChunk, QuerySpec

TRIM_FROM: Final = 10_000
"""The readings beyond twice the LIMIT that a field may hold before the surplus is dropped."""

READINGS_AT_ONCE: Final = 64
"""The readings of each series that are Python objects at a time."""

Readings = dict[tuple[str, str, str], list[QueryChunk]]
"""The readings of a group's series, by sensor, metric and field."""

Joined = tuple[int, dict[str, Value]]
"""A time, and the values that one sensor has then, by field."""

Cells = tuple[int, list[Value]]
"""A time, and a value for each item."""


async def select_readings(
    members: Members, statement: Select, write_time: Callable[[int], int | str], budget: Budget
) -> Iterator[Table]:
    """Return a table for each group that has readings. Raises StatementError, NotApplied; so do the tables."""
    has_changes = any(item.transform for item in statement.items)
    # A row has at most one reading per field, so the first N readings of each series give the first N rows.
    limit = min(statement.row_limit or ROWS_MAX, ROWS_MAX) + 1
    found: dict[Group, Readings] = {}
    counts: Counter[str] = Counter()
    held_counts: Counter[Member] = Counter()

    def keep(member: Member, chunk: QueryChunk) -> int:
        series = chunk.sensor, chunk.metric, member.field
        found.setdefault(member.group, {}).setdefault(series, []).append(chunk)
        if not has_changes and not statement.row_limit:
            # Each reading of a field is a row of its own.
            counts[member.field] += len(chunk.times)
            check_size(counts[member.field], 1 + len(statement.items))
        held_counts[member] += len(chunk.times)
        if not has_changes and held_counts[member] > 2 * limit + TRIM_FROM:
            dropped = _trim(found[member.group], member.field, limit, newest_first=statement.newest_first)
            held_counts[member] -= dropped
            return len(chunk.times) - dropped
        return len(chunk.times)

    spec = QuerySpec(
        "",
        "",
        None if statement.start_ns == TIME_MIN else statement.start_ns,
        None if statement.end_ns == TIME_MAX else statement.end_ns,
        limit=0 if has_changes else limit,
        descending=statement.newest_first,
    )
    await members.read(spec, frozenset(item.field for item in statement.items), keep)
    return _tables(statement, found, write_time, budget, _changes if has_changes else _values)


def _trim(readings: Readings, field: str, limit: int, *, newest_first: bool) -> int:
    """Drop the readings of a field that come after its first `limit` rows. Return their number."""
    held = [chunks for (_, _, its_field), chunks in readings.items() if its_field == field]
    times = np.concatenate([chunk.times for chunks in held for chunk in chunks])
    index = len(times) - limit if newest_first else limit - 1
    last = np.partition(times, index)[index]
    kept_count = 0
    for chunks in held:
        masks = [chunk.times >= last if newest_first else chunk.times <= last for chunk in chunks]
        chunks[:] = [
            replace(chunk, times=chunk.times[mask], values=chunk.values[mask])
            for chunk, mask in zip(chunks, masks, strict=True)
            if mask.any()
        ]
        kept_count += sum(len(chunk.times) for chunk in chunks)
    return len(times) - kept_count


def _tables(
    statement: Select,
    found: dict[Group, Readings],
    write_time: Callable[[int], int | str],
    budget: Budget,
    cells_of: Callable[[Select, Iterable[Joined], Budget], Iterator[Cells]],
) -> Iterator[Table]:
    names = ("time", *statement.column_names())
    calculation_count = sum(len(item.calculations) for item in statement.items)
    row_count = 0

    def rows(readings: Readings) -> Iterator[Row]:
        nonlocal row_count
        cells = cells_of(statement, _joined(readings, newest_first=statement.newest_first), budget)
        for batch in batches_of(islice(cells, statement.row_limit), len(names)):
            row_count += len(batch)
            check_size(row_count, len(names))
            budget.charge(STEPS, len(batch) * calculation_count)
            columns = zip(*(values for _, values in batch), strict=True)
            calculated = (
                calculate(column, item.calculations, budget)
                for item, column in zip(statement.items, columns, strict=True)
            )
            yield from zip((write_time(time) for time, _ in batch), *calculated, strict=True)

    for group in sorted(found, reverse=statement.newest_first):
        yield Table(group[0], names, rows(found.pop(group)), dict(group[1]))


def _joined(readings: Readings, *, newest_first: bool) -> Iterator[Joined]:
    """Yield one row for the readings that a sensor has at one time, in order of time and sensor."""
    series = (_readings(sensor, field, chunks) for (sensor, _, field), chunks in readings.items())
    merged = heapq.merge(*series, reverse=newest_first)
    for (time, _), same in groupby(merged, itemgetter(0, 1)):
        yield time, {field: value if isfinite(value) else None for _, _, field, value in same}


def _readings(
    sensor: str, field: str, chunks: list[QueryChunk]
) -> Iterator[tuple[int, str, str, int | float]]:
    for chunk in chunks:
        for start in range(0, len(chunk.times), READINGS_AT_ONCE):
            part = slice(start, start + READINGS_AT_ONCE)
            for time, value in zip(chunk.times[part].tolist(), chunk.values[part].tolist(), strict=True):
                yield time, sensor, field, value


def _values(statement: Select, joined: Iterable[Joined], budget: Budget) -> Iterator[Cells]:
    fields = [item.field for item in statement.items]
    for batch in batches_of(joined, len(fields)):
        budget.charge(STEPS, len(batch) * len(fields))
        yield from ((time, list(map(values.get, fields))) for time, values in batch)


def _changes(statement: Select, joined: Iterable[Joined], budget: Budget) -> Iterator[Cells]:
    """Yield a row for each time at which a column changes."""
    columns = []
    for item in statement.items:
        assert item.transform is not None, "the parser lets no plain field stand beside it"
        columns.append(Changes(item.transform, item.unit_ns or SECOND_NS))
    for time, rows in groupby(_values(statement, joined, budget), itemgetter(0)):
        changes: list[Value] = [None] * len(columns)
        for _, values in rows:
            for index, value in enumerate(values):
                if (change := columns[index].step(time, value)) is not None:
                    changes[index] = change
        if changes.count(None) < len(changes):
            yield time, changes
