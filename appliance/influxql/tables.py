"""Makes the tables of an answer from whole columns. One thread at a time.

Invariant: values become Python objects a few thousand at a time, while their rows are encoded.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta
from itertools import chain, groupby, islice
from typing import Any, Final
from zoneinfo import ZoneInfo

import numpy as np
from msgspec.structs import replace

from appliance.influxql.engine.points import Points
from appliance.influxql.engine.texts import Texts
from appliance.influxql.engine.values import Integers, Type, Values
from appliance.influxql.evaluation import Workspace
from appliance.influxql.execution import Execution
from appliance.influxql.incomplete.dropped import about_dropped
from appliance.influxql.incomplete.open_ranges import rows_that_fit
from appliance.influxql.lexer import UNITS_NS
from appliance.influxql.planning import Plan
from appliance.influxql.results import VALUES_AT_ONCE, Row, Table
from appliance.influxql.stored import Groups
from appliance.times.nanoseconds import TIME_MIN

_EPOCH_UNITS: Final = frozenset(("u", "µ", "ms", "s", "m", "h"))

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


def select_tables(plan: Plan, workspace: Workspace, epoch: str) -> tuple[Iterator[Table], list[str]]:
    """Execute a plan, and return a lazy table for each group that has rows, and the warnings.

    Read each table before the next. Raises StatementError, NotApplied.
    """
    points, execution = rows_that_fit(plan, workspace)
    warnings = list(about_dropped(plan, workspace.scan, has_losses=execution.has_losses))
    return _tables(plan, workspace, epoch, points, execution.groups), warnings


def _tables(plan: Plan, workspace: Workspace, epoch: str, points: Points, groups: Groups) -> Iterator[Table]:
    if not len(points):
        return
    workspace.memory.add(points.size_bytes)
    ranks = -groups.ranks() if workspace.is_descending else groups.ranks()
    order = ranks[points.groups].argsort(kind="stable")
    write_times = time_format(epoch, plan.statement.zone)
    at_once = 1 + VALUES_AT_ONCE // (1 + len(plan.columns))
    rows = chain.from_iterable(
        _rows(points[order[start : start + at_once]], write_times, workspace.texts)
        for start in workspace.budget.checked(range(0, len(points), at_once))
    )
    names = (plan.statement.time_name, *plan.column_names())
    counts = np.bincount(points.groups, minlength=len(ranks)).tolist()
    for number in ranks.argsort().tolist():
        if counts[number]:
            measurement, values = groups.keys[number]
            yield Table(
                measurement, names, islice(rows, counts[number]), dict(zip(groups.tags, values, strict=True))
            )


def streamed_tables(plan: Plan, workspace: Workspace, epoch: str) -> Generator[Table]:
    """Yield the tables of a streamable plan, whose readings are read batch by batch while they are encoded."""
    statement = plan.statement
    parts = []
    position = plan.first_position
    for _, series in groupby(workspace.budget.checked(plan.series), plan.group_of):
        parts.append(replace(plan, series=list(series), first_position=position))
        position += len(parts[-1].series)
    names = (statement.time_name, *plan.column_names())
    end = min(statement.row_offset + (statement.row_limit or sys.maxsize), sys.maxsize)
    for part in reversed(parts) if workspace.is_descending else parts:
        measurement, values = plan.group_of(part.series[0])
        with closing(_streamed_rows(part, workspace, epoch)) as pieces, np.errstate(all="ignore"):
            rows = islice(chain.from_iterable(pieces), statement.row_offset, end)
            yield Table(measurement, names, rows, dict(zip(plan.group_tags, values, strict=True)))


def _streamed_rows(plan: Plan, workspace: Workspace, epoch: str) -> Generator[Iterator[Row]]:
    write_times = time_format(epoch, plan.statement.zone)
    at_once = 1 + VALUES_AT_ONCE // (1 + len(plan.columns))
    for points in Execution(plan, workspace).streamed_rows():
        for start in workspace.budget.checked(range(0, len(points), at_once)):
            yield _rows(points[start : start + at_once], write_times, workspace.texts)


def _rows(points: Points, write_times: Callable[[Integers], list[Any]], texts: Texts) -> Iterator[Row]:
    columns = [_listed(values, texts) for values in points.beside.values()]
    return zip(write_times(points.times), *columns, strict=True)


def _listed(values: Values, texts: Texts) -> list[Any]:
    """Convert a column to a list of Python values. A gap is None, or NaN among floats: both are null in JSON."""
    is_number = values.is_number
    if values.type >= Type.INTEGER and np.count_nonzero(is_number) == len(values):
        return list(values.numbers.tolist())
    if values.type is Type.FLOAT and (is_number | ~values.is_known).all():
        return list(np.where(is_number, values.numbers, np.nan).tolist())
    listed = np.full(len(values), None)
    for type_ in map(Type, set(values.types.tolist()) - {Type.NONE}):
        has_type = values.has(type_)
        bits = values.bits[has_type]
        if type_ is Type.TEXT:
            listed[has_type] = np.array(texts.of(bits), object)
        else:
            listed[has_type] = {Type.FLOAT: bits.view(np.float64), Type.BOOLEAN: bits != 0}.get(type_, bits)
    return list(listed.tolist())


def time_format(epoch: str, zone: ZoneInfo | None) -> Callable[[Integers], list[Any]]:
    """Return a function that formats times for the answer.

    `epoch` is the unit for numbers since 1970. If it is empty, times are RFC 3339 text in the time zone. As in
    InfluxDB, an unknown unit means nanoseconds.
    """
    if epoch:
        unit_ns = UNITS_NS[epoch] if epoch in _EPOCH_UNITS else 1
        return lambda times: ((times - np.fmod(times, unit_ns)) // unit_ns).tolist()

    def as_text(time_ns: int) -> str:
        seconds, nanoseconds = divmod(time_ns, 1_000_000_000)
        local = (_EPOCH + timedelta(seconds=seconds)).astimezone(zone or UTC).isoformat()
        fraction = f".{nanoseconds:09}".rstrip("0") if nanoseconds else ""
        offset = local[19:]
        return f"{local[:19]}{fraction}{'Z' if offset == '+00:00' else offset}"

    def as_texts(times: Integers) -> list[str]:
        # numpy is several times as fast, but knows no zones, and takes the earliest time for "not a time".
        if zone is not None or TIME_MIN in times:
            return list(map(as_text, times.tolist()))
        texts = np.datetime_as_string(times.view("datetime64[ns]")).tolist()
        return [text.rstrip("0").removesuffix(".") + "Z" for text in texts]

    return as_texts
