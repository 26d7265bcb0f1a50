"""Answers the SHOW statements."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import Final

from appliance.influxql.finding import Source, find_sources
from appliance.influxql.matching import key_test
from appliance.influxql.port import IsVisible, Node
from appliance.influxql.results import Table
from appliance.influxql.statements import ShowFieldKeys, ShowMeasurements, ShowTagKeys, ShowTagValues

DATABASE: Final = "raftberry"

RETENTION_POLICIES: Final = Table(
    None,
    ("name", "duration", "shardGroupDuration", "replicaN", "default"),
    [("autogen", "0s", "168h0m0s", 1, True)],
)

ShowStored = ShowMeasurements | ShowFieldKeys | ShowTagKeys | ShowTagValues
"""The statements that show what is stored."""

Row = tuple[str, ...]


def databases(wanted: str) -> Table:
    """Return the names of the only database: its own, and the one that the client uses for it."""
    return Table("databases", ("name",), [(name,) for name in dict.fromkeys((DATABASE, wanted or DATABASE))])


async def show(node: Node, is_visible: IsVisible | None, statement: ShowStored) -> list[Table]:
    """Return what a statement shows of the series that may be seen. Raises StatementError, NotApplied."""
    condition = None if isinstance(statement, ShowFieldKeys) else statement.condition
    sources = await find_sources(node, is_visible, statement.measurement, condition)
    return await asyncio.to_thread(_tables, statement, sources)


def _tables(statement: ShowStored, sources: list[Source]) -> list[Table]:
    # InfluxDB takes LIMIT 0 for no limit.
    limit = statement.limit or None
    match statement:
        case ShowMeasurements():
            names = sorted({source.measurement for source in sources})[:limit]
            return [Table("measurements", ("name",), [(name,) for name in names])] if names else []
        case ShowFieldKeys():
            return _by_measurement(sources, ("fieldKey", "fieldType"), _field, limit)
        case ShowTagKeys():
            return _by_measurement(
                sources, ("tagKey",), lambda source: ((key,) for key in source.tags), limit
            )
        case ShowTagValues():
            is_wanted = key_test(statement.key)
            return _by_measurement(
                sources,
                ("key", "value"),
                lambda source: (tag for tag in source.tags.items() if is_wanted(tag[0])),
                limit,
            )


def _field(source: Source) -> Iterable[Row]:
    return ((source.field, "integer" if source.is_integer else "float"),)


def _by_measurement(
    sources: list[Source], columns: Row, rows_of: Callable[[Source], Iterable[Row]], limit: int | None
) -> list[Table]:
    """Return a table for each measurement that has rows. The limit is for each of them."""
    found: dict[str, set[Row]] = {}
    for source in sources:
        found.setdefault(source.measurement, set()).update(rows_of(source))
    return [Table(name, columns, sorted(rows)[:limit]) for name, rows in sorted(found.items()) if rows]
