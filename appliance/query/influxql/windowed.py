"""Answers SELECT of aggregates, in windows of time or over the whole range."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Final

import numpy as np

from appliance.node.budget import Budget
from appliance.query.functions import Aggregate
from appliance.query.influxql.grouping import Group, Member, Members
from appliance.query.influxql.results import Table
from appliance.query.influxql.statements import Item, Select
from appliance.query.influxql.window_range import WindowRange
from appliance.query.influxql.window_tables import Found, Part, Wanted, window_tables
from appliance.query.merge import BASES, Column, Times, finish, merge
from appliance.query.selection import SELECTORS, Picked, in_windows, pick
from appliance.tsdb.encoding.columns import Columns
from appliance.tsdb.query.spec import Aggregation, QueryChunk
from appliance.tsdb.query.windows import WindowGrid

_ENDS: Final[frozenset[Aggregate]] = frozenset({"first", "last"})

MERGE_FROM: Final = 100_000
"""The number of new values at which the parts of a column are merged. Merging takes several times their memory."""


async def select_aggregates(
    members: Members, statement: Select, now_ns: int, write_time: Callable[[int], int | str], budget: Budget
) -> Iterator[Table]:
    """Return a table for each group that has readings. Raises StatementError, NotApplied; so do the tables."""
    asked = WindowRange(statement, now_ns, is_for_changes=False)
    if asked.is_empty:
        return iter(())
    # Columns of changes need one extra window. Read them separately, so that other columns do not show it.
    parts = []
    for is_change in (False, True):
        items = [item for item in statement.items if bool(item.transform) is is_change]
        if items:
            windows = WindowRange(statement, now_ns, is_for_changes=is_change)
            found = await _read(members, windows, items, budget, keeps_time=_keeps_time(statement))
            parts.append(Part(is_change, windows, found))
    return window_tables(statement, asked, parts, members.whole_fields, write_time, budget)


def _keeps_time(statement: Select) -> bool:
    """Return whether the answer has the time of the reading that was chosen."""
    chosen = {(item.field, item.aggregate) for item in statement.items}
    return statement.window_ns is None and len(chosen) == 1 and statement.items[0].aggregate in SELECTORS


async def _read(
    members: Members, windows: WindowRange, items: list[Item], budget: Budget, *, keeps_time: bool
) -> Found:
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
        for group, columns in (
            await _read_picked(members, windows, batch, budget, keeps_time=keeps_time)
        ).items():
            found.setdefault(group, {}).update(columns)
    if wanted - picked:
        for group, columns in (await _read_figures(members, windows, wanted - picked, budget)).items():
            found.setdefault(group, {}).update(columns)
    return found


def _batches(picked: set[Wanted], windows: WindowRange) -> list[set[Wanted]]:
    """Group the aggregates by query. Without windows, each kind of aggregate has its own query."""
    if windows.width_ns:
        return [picked] if picked else []
    aggregates = {aggregate for _, aggregate in picked}
    return [{each for each in picked if each[1] == aggregate} for aggregate in sorted(aggregates)]


async def _read_figures(members: Members, windows: WindowRange, wanted: set[Wanted], budget: Budget) -> Found:
    """Return the aggregates that can be merged from those of each series."""
    parts: dict[Group, dict[tuple[str, Aggregation], list[tuple[Times, Column]]]] = {}
    new_counts: Counter[tuple[Member, Aggregation]] = Counter()

    def keep(member: Member, chunk: QueryChunk) -> int:
        times = chunk.times if windows.width_ns else np.full(len(chunk.times), windows.start_ns or 0)
        figures = parts.setdefault(member.group, {})
        column = figures.setdefault((member.field, chunk.aggregation), [])
        column.append((times, chunk.values))
        new_counts[member, chunk.aggregation] += len(times)
        if new_counts[member, chunk.aggregation] >= MERGE_FROM:
            del new_counts[member, chunk.aggregation]
            count = sum(len(part) for part, _ in column)
            column[:] = [merge(chunk.aggregation, column)]
            return len(times) + len(column[0][0]) - count
        return len(times)

    bases = {base for _, aggregate in wanted for base in BASES[aggregate]}
    fields = frozenset(field for field, _ in wanted)
    await members.read(windows.spec(tuple(sorted(bases))), fields, keep)

    def merged() -> Found:
        found: Found = {}
        for group in budget.checked(list(parts)):
            figures = parts.pop(group)
            found[group] = {
                (field, aggregate): _merged(aggregate, [figures[field, base] for base in BASES[aggregate]])
                for field in {field for field, _ in figures}
                for aggregate in BASES
                if (field, aggregate) in wanted
            }
        return found

    return await budget.in_thread(merged)


def _merged(aggregate: Aggregate, parts: list[list[tuple[Times, Column]]]) -> tuple[Times, Column]:
    columns = [merge(base, part) for base, part in zip(BASES[aggregate], parts, strict=True)]
    return columns[0][0], finish(aggregate, [values for _, values in columns])


async def _read_picked(
    members: Members, windows: WindowRange, wanted: set[Wanted], budget: Budget, *, keeps_time: bool
) -> Found:
    """Return the readings that were chosen, by their window or by their own time."""
    parts: dict[Group, dict[Wanted, list[Picked]]] = {}
    new_counts: Counter[tuple[Member, Aggregate]] = Counter()
    grid = WindowGrid(0 if windows.calendar else windows.width_ns, windows.calendar)

    def keep(member: Member, chunk: QueryChunk) -> int:
        is_number = ~np.isnan(chunk.values)
        if not is_number.any():
            return 0
        readings = in_windows(Columns(chunk.times[is_number], chunk.values[is_number]), grid)
        count = 0
        for selector in SELECTORS.values():
            if (key := (member.field, selector)) in wanted:
                column = parts.setdefault(member.group, {}).setdefault(key, [])
                column.append(pick(selector, [readings]))
                count += len(column[-1].labels)
                new_counts[member, selector] += len(column[-1].labels)
                if new_counts[member, selector] >= MERGE_FROM:
                    count -= sum(len(part.labels) for part in column)
                    column[:] = [pick(selector, column)]
                    count += len(column[0].labels)
                    del new_counts[member, selector]
        return count

    fields = frozenset(field for field, _ in wanted)
    ends = {aggregate for _, aggregate in wanted} & _ENDS
    if ends and not windows.width_ns:
        await members.read_ends(replace(windows.spec(), descending="last" in ends), fields, keep)
    else:
        await members.read(windows.spec(), fields, keep)

    def merged() -> Found:
        found: Found = {}
        for group, columns in budget.checked(parts.items()):
            for (field, aggregate), column in columns.items():
                chosen = pick(SELECTORS[aggregate], column)
                labels = chosen.labels if windows.width_ns else chosen.labels + (windows.start_ns or 0)
                times = chosen.times if keeps_time else labels
                found.setdefault(group, {})[field, aggregate] = times, chosen.values
        return found

    return await budget.in_thread(merged)
