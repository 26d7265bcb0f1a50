"""Makes tables of the aggregates that were read: fills the windows, and computes changes and arithmetic.

Invariant: the windows of a group are counted, and their memory is reserved, before they are filled. Values stay in
columns until their rows are encoded.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import reduce
from typing import Final, NamedTuple

import numpy as np

from appliance.node.budget import Budget, Reservation
from appliance.query.functions import Aggregate
from appliance.query.influxql.costs import STEPS, check_size
from appliance.query.influxql.grouping import Group
from appliance.query.influxql.results import VALUES_AT_ONCE, Row, Table
from appliance.query.influxql.statements import Item, Select
from appliance.query.influxql.window_range import WindowRange
from appliance.query.merge import Column, Filled, Times, fill
from appliance.query.transforms import calculate, changes_of

VALUE_BYTES: Final = 9
"""The memory of a value in a column."""

WINDOW_BYTES: Final = 64
"""The memory for each window while one column is computed."""

_NO_TIMES: Final[Times] = np.empty(0, np.int64)
_NO_VALUES: Final = _NO_TIMES, _NO_TIMES

Wanted = tuple[str, Aggregate]
"""A field and its aggregate."""

Figures = dict[Wanted, tuple[Times, Column]]
"""The value of each window that has readings."""

Found = dict[Group, Figures]


class Part(NamedTuple):
    """The aggregates that were read for the columns of changes, or for the other columns."""

    is_for_changes: bool
    windows: WindowRange
    found: Found


def window_tables(
    statement: Select,
    asked: WindowRange,
    parts: list[Part],
    whole_fields: frozenset[str],
    write_time: Callable[[int], int | str],
    budget: Budget,
) -> Iterator[Table]:
    """Yield a table for each group. Raises StatementError, NotApplied."""
    names = ("time", *statement.column_names())
    row_count = 0
    for group in sorted(set().union(*(part.found for part in parts)), reverse=statement.newest_first):
        with budget.reservation() as memory:
            columns = _GroupColumns(statement, whole_fields, budget, memory)
            for part in parts:
                columns.add(part, part.found.pop(group, {}))
            labels = asked.among(columns.labels)
            row_count += len(labels)
            check_size(row_count, len(names))
            yield Table(group[0], names, columns.rows(labels, write_time), dict(group[1]))


class _GroupColumns:
    """The columns of one group."""

    def __init__(
        self, statement: Select, whole_fields: frozenset[str], budget: Budget, memory: Reservation
    ) -> None:
        self._statement = statement
        self._whole_fields = whole_fields
        self._budget = budget
        self._memory = memory
        self._order = slice(None, None, -1 if statement.newest_first else 1)
        """It turns rising times into the order of the answer, and back."""

        self._columns: list[tuple[Times, Filled] | None] = [None] * len(statement.items)
        """The windows and values of each item, in the order of the answer."""

        self.labels = _NO_TIMES
        """The windows in which a column has a value or a gap, rising. A missing change is neither."""

    def add(self, part: Part, figures: Figures) -> None:
        """Compute the value of the part's items in each window, or their changes."""
        if not figures:
            return
        items = {
            index: item
            for index, item in enumerate(self._statement.items)
            if bool(item.transform) is part.is_for_changes
        }
        labels = _union(times for times, _ in self._budget.checked(figures.values()))
        if self._statement.fill != "none" and part.windows.width_ns:
            labels = part.windows.labels(int(labels[0]))
        if not part.is_for_changes:
            check_size(len(labels), 1 + len(self._statement.items))
        self._budget.charge(STEPS, len(labels) * sum(1 + len(item.calculations) for item in items.values()))
        self._memory.add(len(labels) * (WINDOW_BYTES + len(items) * VALUE_BYTES))
        labels = labels[self._order]
        has_row = np.full(len(labels), not part.is_for_changes)
        for index, item in self._budget.checked(items.items()):
            column = self._aggregates(item, figures, labels)
            if item.transform:
                column = changes_of(labels, column, item.transform, item.unit_ns or part.windows.width_ns)
                has_row |= column.is_known
            self._columns[index] = labels, column
        self.labels = _union((self.labels, labels[has_row][self._order]))

    def _aggregates(self, item: Item, figures: Figures, labels: Times) -> Filled:
        """Return an aggregate for each window. One that JSON cannot hold counts as missing."""
        assert item.aggregate is not None
        times, values = figures.get((item.field, item.aggregate), _NO_VALUES)
        is_finite = np.isfinite(values)
        times, values = times[is_finite], values[is_finite]
        is_whole = self._is_whole(item)
        if is_whole and values.dtype.kind == "f" and (np.abs(values) < 2.0**63).all():
            # The store adds integers up as floats.
            values = values.astype(np.int64)
        is_count = item.aggregate == "count"
        return fill(times, values, labels, self._statement.fill, is_count=is_count, is_whole=is_whole)

    def _is_whole(self, item: Item) -> bool:
        """Return whether an aggregate is an integer, before its changes and arithmetic."""
        return item.aggregate == "count" or (item.aggregate != "mean" and item.field in self._whole_fields)

    def rows(self, rising: Times, write_time: Callable[[int], int | str]) -> Iterator[Row]:
        """Yield the rows of these windows, up to the statement's LIMIT."""
        items = self._statement.items
        labels = rising[self._order][: self._statement.row_limit]
        self._columns.reverse()
        columns = [self._in_rows(item, self._columns.pop(), labels) for item in self._budget.checked(items)]
        at_once = 1 + VALUES_AT_ONCE // len(items)
        for start in range(0, len(labels), at_once):
            some = slice(start, start + at_once)
            calculated = (
                calculate(column.listed(some), item.calculations, self._budget)
                for item, column in zip(items, columns, strict=True)
            )
            yield from zip(map(write_time, labels[some].tolist()), *calculated, strict=True)

    def _in_rows(self, item: Item, computed: tuple[Times, Filled] | None, labels: Times) -> Filled:
        """Return a column's values for the windows that have a row."""
        times: Times = _NO_TIMES
        values: Column = _NO_TIMES
        if computed is not None:
            own_labels, column = computed
            is_used = column.is_known & np.isin(own_labels, labels, assume_unique=True)
            times, values = own_labels[is_used][self._order], column.values[is_used][self._order]
        how = self._statement.fill
        if not item.transform or how == "linear":
            return fill(times, values, labels, "none")
        # If another column gives a window a row, fill() also applies to a missing change in that row.
        return fill(
            times,
            values,
            labels,
            how,
            is_whole=self._is_whole(item) and item.transform.endswith("difference"),
        )


def _union(arrays: Iterable[Times]) -> Times:
    """Return the times of rising arrays, rising and each once."""

    def joined(some: Times, others: Times) -> Times:
        if not len(some) or np.array_equal(some, others):
            return others
        times = np.sort(np.concatenate((some, others)), kind="stable")
        return times[np.concatenate(([True], times[1:] != times[:-1]))]

    return reduce(joined, arrays)
