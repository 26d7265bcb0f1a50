"""Answers the SHOW statements, as InfluxDB 1.6 does."""

from __future__ import annotations

import heapq
import marshal
import sys
from collections.abc import Iterable, Iterator
from itertools import chain, groupby, islice
from operator import itemgetter
from typing import Final

from appliance.influxql.costs import Context
from appliance.influxql.finding import open_catalog, refusing_changing_tags
from appliance.influxql.results import Table
from appliance.influxql.show_rows import Row, ShowSearch
from appliance.influxql.show_times import written_in
from appliance.influxql.statements import ShowFieldKeys, ShowSeries, ShowStored
from appliance.names.buckets import DEFAULT_DATABASE, Bucket

SORTED_AT_ONCE: Final = 2_000
"""The number of rows in one call of `sorted`. Meanwhile no other thread runs."""

PACKED_AT_ONCE: Final = 32
"""The rows of each sorted run that are Python objects while the runs are merged. Packed, a row takes a fifth."""


def databases(context: Context) -> Table:
    """Return the table of SHOW DATABASES: "raftberry", the request's, and for a reader of all the separate ones."""
    buckets = [Bucket(), context.bucket, *sorted(() if context.is_visible else context.separated)]
    return Table(
        "databases", ("name",), [*dict.fromkeys((one.database or DEFAULT_DATABASE,) for one in buckets)]
    )


def retention_policies(context: Context, named: Bucket) -> Table:
    """Return the table of SHOW RETENTION POLICIES: "autogen", and the database's policies that are kept apart."""
    names = dict.fromkeys(one.policy or "autogen" for one in _all_policies(context, named))
    return Table(
        None,
        ("name", "duration", "shardGroupDuration", "replicaN", "default"),
        [(name, "0s", "168h0m0s", 1, name == "autogen") for name in names],
    )


def _all_policies(context: Context, named: Bucket) -> list[Bucket]:
    database = context.completed(named).database
    return [Bucket(database), *sorted(one for one in context.separated if one.database == database)]


async def show(context: Context, statement: ShowStored) -> Iterable[Table]:
    """Run a SHOW statement on the series that the caller may read, and return its tables.

    Raises StatementError, NotApplied.
    """
    # InfluxDB answers these from one policy's data, and the others from the index of the whole database.
    reads_data = isinstance(statement, ShowFieldKeys) or (
        isinstance(statement, ShowSeries) and statement.time_range_ns
    )
    named = statement.bucket
    catalog = await open_catalog(
        context, [context.completed(named)] if reads_data else _all_policies(context, named)
    )
    shown = ShowSearch(catalog.search, statement)
    with refusing_changing_tags():
        if statement.time_range_ns is not None:
            if isinstance(statement, ShowSeries):
                refs = await context.budget.in_thread(shown.refs)
                shown.keep_only(await written_in(context, refs, statement.time_range_ns))
            elif not len(await written_in(context, None, statement.time_range_ns)):
                return []
        return await context.budget.in_thread(lambda: _tables(context, statement, *shown.rows()))


def _tables(context: Context, statement: ShowStored, columns: Row, found: Iterable[Row]) -> Iterator[Table]:
    """Sort and deduplicate rows, and return a table for each first column. LIMIT and OFFSET apply to each table."""
    runs: list[Iterator[Row]] = []
    rows: set[Row] = set()
    for row in found:
        rows.add(row)
        if len(rows) >= SORTED_AT_ONCE:
            runs.append(_packed(context, sorted(rows)))
            rows.clear()
    distinct = (row for row, _ in groupby(context.budget.checked(heapq.merge(sorted(rows), *runs))))
    end = min(statement.offset + statement.limit, sys.maxsize) if statement.limit else None
    return (
        Table(name or None, columns, (row[-len(columns) :] for row in islice(named, statement.offset, end)))
        for name, named in groupby(distinct, itemgetter(0))
    )


def _packed(context: Context, rows: list[Row]) -> Iterator[Row]:
    """Serialise rows to save memory, and return an iterator that restores them a few at a time."""
    packs = [
        marshal.dumps(rows[start : start + PACKED_AT_ONCE]) for start in range(0, len(rows), PACKED_AT_ONCE)
    ]
    context.memory.add(sum(map(len, packs)))
    return chain.from_iterable(map(marshal.loads, packs))
