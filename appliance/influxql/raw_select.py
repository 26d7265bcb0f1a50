"""Answers SELECT of fields as they are stored, without aggregates."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

import numpy as np

from appliance.influxql.grouping import ROWS_MAX, Group, Member, Members, check_size
from appliance.influxql.results import Table
from appliance.influxql.statements import EARLIEST_NS, LATEST_NS, Select
from appliance.influxql.transforming import calculate, transform
from appliance.influxql.windows import Value
from appliance.state import QueryChunk, QuerySpec

SECOND_NS: Final = 1_000_000_000

Rows = dict[tuple[int, str], dict[str, Value]]
"""Values by field, of each time and sensor."""


async def select_readings(
    members: Members, statement: Select, write_time: Callable[[int], int | str]
) -> list[Table]:
    """Return a table for each group that has readings. Raises StatementError, NotApplied."""
    has_changes = any(item.transform for item in statement.items)
    # A row has at most one reading per field, so the first N readings of each series give the first N rows.
    limit = min(statement.row_limit or ROWS_MAX, ROWS_MAX) + 1
    found: dict[Group, list[tuple[Member, QueryChunk]]] = {}

    def keep(member: Member, chunk: QueryChunk) -> int:
        found.setdefault(member.group, []).append((member, chunk))
        return len(chunk.times)

    spec = QuerySpec(
        "",
        "",
        None if statement.start_ns == EARLIEST_NS else statement.start_ns,
        None if statement.end_ns == LATEST_NS else statement.end_ns,
        limit=0 if has_changes else limit,
        descending=statement.newest_first,
    )
    await members.read(spec, frozenset(item.field for item in statement.items), keep)
    return await asyncio.to_thread(_tables, statement, found, write_time, has_changes=has_changes)


def _tables(
    statement: Select,
    found: dict[Group, list[tuple[Member, QueryChunk]]],
    write_time: Callable[[int], int | str],
    *,
    has_changes: bool,
) -> list[Table]:
    names = ("time", *statement.column_names())
    tables: list[Table] = []
    row_count = 0
    for group in sorted(found, reverse=statement.newest_first):
        joined = _joined(found[group])
        order = sorted(joined, reverse=statement.newest_first)
        if has_changes:
            times, columns = _changes(statement, joined, order)
        else:
            order = order[: statement.row_limit or None]
            times = [time for time, _ in order]
            columns = [[joined[key].get(item.field) for key in order] for item in statement.items]
        row_count += min(len(times), statement.row_limit or len(times))
        check_size(row_count, len(names))
        calculated = [
            calculate(column, item.calculations)
            for item, column in zip(statement.items, columns, strict=True)
        ]
        rows = [(write_time(time), *values) for time, *values in zip(times, *calculated, strict=True)]
        if rows:
            tables.append(Table(group[0], names, rows[: statement.row_limit or None], dict(group[1])))
    return tables


def _joined(parts: list[tuple[Member, QueryChunk]]) -> Rows:
    """Return one row for the readings that a sensor has at one time."""
    rows: Rows = {}
    for member, chunk in parts:
        is_number = np.isfinite(chunk.values).tolist()
        for time, value, is_known in zip(chunk.times.tolist(), chunk.values.tolist(), is_number, strict=True):
            rows.setdefault((time, chunk.sensor), {})[member.field] = value if is_known else None
    return rows


def _changes(
    statement: Select, joined: Rows, order: list[tuple[int, str]]
) -> tuple[list[int], list[list[Value]]]:
    """Return the times at which a column changes, and the columns."""
    changes = []
    for item in statement.items:
        assert item.transform is not None, "the parser lets no plain field stand beside it"
        points = ((key[0], joined[key].get(item.field)) for key in order)
        changes.append(transform(points, item.transform, item.unit_ns or SECOND_NS))
    times = sorted(set().union(*changes), reverse=statement.newest_first)
    return times, [[column.get(time) for time in times] for column in changes]
