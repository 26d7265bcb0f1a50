"""The rows of a subquery, as the points that the query around it reads. One thread at a time."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator
from typing import Protocol

import numpy as np

from appliance.influxql import stored
from appliance.influxql.engine.fetch import Lost
from appliance.influxql.engine.points import WORK_BYTES, Points, size_bytes
from appliance.influxql.engine.values import VALUE_BYTES, Integers, Type, Values
from appliance.influxql.engine.windows import Windows
from appliance.influxql.evaluation import Span, Workspace, passing, type_of
from appliance.influxql.expressions import Call, Constant, Expression, Name, Operation, walk
from appliance.influxql.functions import FUNCTIONS, Aggregate
from appliance.influxql.lexer import UnfitStatement
from appliance.influxql.planning import Plan
from appliance.influxql.stored import Groups, ReadRequest, tag_values
from appliance.tsdb.selector import TagCondition


class Inner(Protocol):
    """The execution of a subquery. execution.py has it, and imports this module."""

    groups: Groups
    windows: Windows

    @property
    def is_streamed(self) -> bool: ...

    def rows(self) -> Iterator[Points]: ...

    def lost(self, *, per_instant: bool) -> Iterable[tuple[int, Lost]]: ...


class Subquery:
    """A subquery, with the plan and the windows of the query around it."""

    def __init__(
        self,
        plan: Plan,
        outer: Plan,
        windows: Windows,
        workspace: Workspace,
        execute: Callable[[Plan, Workspace, Span, tuple[Windows, Collection[str]]], Inner],
    ) -> None:
        self._plan = plan
        self._condition = outer.condition
        self._outer_calls = outer.calls
        self._windows = windows
        self._workspace = workspace
        self._execute = execute
        self._index_of = {item.name: index for index, item in reversed(list(enumerate(plan.columns)))}
        self._cached: dict[tuple[Span, Groups], tuple[Inner, list[Points]]] = {}
        self._newest: Inner | None = None

    def batches(self, wanted: ReadRequest) -> Iterator[Points]:
        """Yield the rows that pass the condition, as points of the outer groups."""
        inner, batches = self._rows(wanted)
        self._newest = inner
        for rows in batches:
            if not len(rows):
                continue
            outer = inner.groups.within(wanted.groups)
            with self._workspace.budget.reservation() as memory:
                memory.add(
                    rows.size_bytes + size_bytes(len(rows), len(wanted.beside)) + len(rows) * WORK_BYTES
                )
                rows = self._in_order(self._passing(rows, inner.groups, memory.add), inner, outer)
                values = (
                    rows.values if wanted.field is None else self._column(wanted.field, rows, inner.groups)
                )
                beside: dict[Hashable, Values] = {
                    name: self._column(name, rows, inner.groups) for name in wanted.beside
                }
                yield Points(outer[rows.groups], rows.times, values, beside)

    def lost(self, groups: Groups, *, per_instant: bool) -> Iterator[tuple[int, Lost]]:
        """Yield what the rows of the newest `batches` lack, with the outer group that lacks it."""
        if self._newest is None or not (found := list(self._newest.lost(per_instant=per_instant))):
            return
        outer = self._newest.groups.within(groups)
        for group, lost in found:
            if self._plan.calls:
                # Such rows lie at their windows' starts, or depend on their neighbours.
                lost.earliests = lost.starts
                lost.doubted_until = max(lost.doubted_until, lost.ends.item(-1))
            # The bounds are those of stored values, and not of what the subquery computes from them.
            lost.least, lost.greatest = -math.inf, math.inf
            yield outer.item(group), lost

    def _rows(self, wanted: ReadRequest) -> tuple[Inner, Iterable[Points]]:
        """Run the subquery for the wanted range and groups, and return its execution and its batches.

        Results that are not streamed are cached.
        """
        key = wanted.span, wanted.groups
        if key not in self._cached:
            inner = self._execute(
                self._plan, self._workspace, wanted.span, (self._windows, wanted.groups.tags)
            )
            if inner.is_streamed:
                return inner, inner.rows()
            rows = [part for whole in inner.rows() for part in self._in_batches(whole, inner)]
            with_rows = np.unique(np.concatenate([np.unique(each.groups) for each in [Points.none(), *rows]]))
            self._check_groups(inner, inner.groups.within(wanted.groups)[with_rows])
            self._workspace.memory.add(sum(each.size_bytes for each in rows))
            self._cached[key] = inner, rows
        return self._cached[key]

    def _in_batches(self, rows: Points, inner: Inner) -> list[Points]:
        """Cut rows into parts that follow each other in time. The rows of one window stay together."""
        if len(rows) <= stored.BATCH_READINGS:
            return [rows]
        with self._workspace.budget.reservation() as memory:
            memory.add(2 * rows.size_bytes + len(rows) * VALUE_BYTES * 3)
            times = self._sorted_by(rows, inner)
            cuts = np.unique(np.sort(times)[:: stored.BATCH_READINGS // 2])
            numbers = np.searchsorted(cuts, times, side="right") - 1
            parts = [rows[numbers == number] for number in self._workspace.budget.checked(range(len(cuts)))]
        return parts[::-1] if self._workspace.is_descending else parts

    def _check_groups(self, inner: Inner, outer: Integers) -> None:
        """Raise UnfitStatement for fill, LIMIT or OFFSET in a subquery whose groups the outer query merges.

        InfluxDB restarts these whenever the rows of merged groups alternate, so its result has no meaning.
        """
        statement = self._plan.statement
        has_one_row = not inner.windows and all(
            isinstance(function := FUNCTIONS[call.name], Aggregate) and not function.stands_alone
            for call in self._plan.calls
        )
        if (self._plan.calls and has_one_row) or len(np.unique(outer)) == len(outer):
            return
        is_filled = statement.fill == "previous" or (
            bool(self._plan.calls and inner.windows) and statement.fill not in {"null", "none"}
        )
        problem = "is not understood in a subquery whose groups the query around it merges"
        if is_filled and not self._ignores_filled_rows():
            raise UnfitStatement(f"fill({statement.fill}) {problem}; write fill(null) in the subquery")
        if statement.row_limit or statement.row_offset:
            raise UnfitStatement(f"LIMIT or OFFSET {problem}; group both by the same tags")

    def _ignores_filled_rows(self) -> bool:
        """Return whether the subquery fills with 0 and the outer query only sums, without windows.

        The surplus rows that InfluxDB fills in then change nothing.
        """
        is_summed = bool(self._outer_calls) and all(call.name == "sum" for call in self._outer_calls)
        has_zeros = self._plan.statement.fill == 0 and all(
            _keeps_zero(item.expression) for item in self._plan.columns
        )
        return is_summed and has_zeros and not self._windows

    def _passing(self, rows: Points, groups: Groups, reserve: Callable[[int], None]) -> Points:
        if self._condition is None:
            return rows
        columns: dict[Hashable, Values] = {}
        for node in self._workspace.budget.checked(walk(self._condition)):
            if isinstance(node, Name | TagCondition) and node not in columns:
                reserve(size_bytes(len(rows)))
                columns[node] = self._compared(node, rows, groups)
        return rows.where(passing(self._condition, columns, len(rows), self._workspace))

    def _compared(self, node: Name | TagCondition, rows: Points, groups: Groups) -> Values:
        if isinstance(node, TagCondition):
            test = self._workspace.catalog.search.match_of(node.value).test
            passes = np.array([test(text) is not node.is_negated for text in _tag_texts(node.tag, groups)])
            return Values.of(Type.BOOLEAN, passes[rows.groups])
        values = self._column(node, rows, groups)
        # Here, InfluxDB takes a missing boolean for false.
        return (
            Values.of(Type.BOOLEAN, values.bits * values.is_known) if values.type is Type.BOOLEAN else values
        )

    def _in_order(self, rows: Points, inner: Inner, outer: Integers) -> Points:
        """Sort by outer group and time. The results of one window come in the order of their groups' tags."""
        times = self._sorted_by(rows, inner)
        groups = outer[rows.groups]
        keys = (~times, ~groups) if self._workspace.is_descending else (times, groups)
        return rows[np.lexsort((inner.groups.ranks()[rows.groups], *keys))]

    def _sorted_by(self, rows: Points, inner: Inner) -> Integers:
        """Return the time by which each row is ordered: its own, or its window's start if the subquery aggregates.

        InfluxDB passes such rows on window by window.
        """
        plan, windows = self._plan, inner.windows
        while not self._windows:
            if any(isinstance(FUNCTIONS[call.name], Aggregate) for call in plan.calls):
                return windows.starts_of(rows.times)
            if len(plan.statement.sources) > 1 or not plan.subqueries:
                break
            # A query without aggregates keeps the order of its own subquery.
            (plan,) = plan.subqueries
            windows = Windows(plan.statement.window_ns, plan.statement.window_offset_ns, plan.statement.zone)
        return rows.times

    def _column(self, name: Name, rows: Points, groups: Groups) -> Values:
        """Return the values of `name` in a subquery's rows: a column, a tag of its GROUP BY, or else gaps."""
        index = self._index_of.get(name.text)
        if name.is_levelled:
            index = self._plan.levelled_columns.get(name.text, index)
        if index is None:
            if name.text not in self._plan.group_tags:
                return Values.gaps(name.type, len(rows))
            ids = tag_values(_tag_texts(name.text, groups), self._workspace).bits
            return Values.of(Type.TEXT, ids[rows.groups])
        values = rows.beside[index]
        if name.is_cast and values.type is not name.type and min(values.type, name.type) < Type.INTEGER:
            return Values.of(name.type, values.bits, values.has(name.type))
        expression = self._plan.columns[index].expression
        # The quotient of two integers counts as an integer, so it loses its fraction here.
        is_calculated = any(isinstance(node, Operation) for node in walk(expression))
        is_whole = name.type is Type.INTEGER and (
            name.is_cast or (is_calculated and type_of(expression) is Type.INTEGER)
        )
        return values.cast(name.type) if is_whole or name.type is Type.FLOAT else values


def _keeps_zero(column: Expression) -> bool:
    """Return whether a column is an aggregate of a field, at most multiplied or divided by constants."""
    if isinstance(column, Operation):
        others = [each for each in column.operands if not isinstance(each, Constant)]
        return set(column.operators) <= {"*", "/"} and len(others) == 1 and _keeps_zero(others[0])
    return isinstance(column, Call) and isinstance(FUNCTIONS[column.name], Aggregate)


def _tag_texts(tag: str, groups: Groups) -> list[str]:
    """Return each group's value of a tag."""
    if tag not in groups.tags:
        return [""] * len(groups.keys)
    index = groups.tags.index(tag)
    return [values[index] for _, values in groups.keys]
