"""Makes tables of the aggregates that were read: fills the windows, and computes changes and arithmetic.

Invariant: the values of one group are Python objects at a time, and are counted and reserved before they are made.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import reduce
from math import isfinite
from typing import Final, NamedTuple

import numpy as np

from appliance.influxql.costs import STEPS, check_size
from appliance.influxql.grouping import Group
from appliance.influxql.results import Table
from appliance.influxql.statements import Aggregate, Item, Select
from appliance.influxql.transforming import Changes, calculate
from appliance.influxql.window_range import WindowRange
from appliance.influxql.windows import Column, Times, Value, fill
from appliance.node.budget import Budget, Reservation

VALUE_BYTES: Final = 32
"""The memory of a number in a list."""

WINDOW_BYTES: Final = 200
"""The memory for each window while one column is computed."""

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


class _Filled(NamedTuple):
    """The values of a column, and the starts of their windows."""

    labels: Sequence[int]
    values: list[Value]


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
            labels = sorted(filter(asked.is_asked, columns.labels), reverse=statement.newest_first)
            row_count += len(labels)
            check_size(row_count, len(names))
            labels = labels[: statement.row_limit]
            rows = zip(map(write_time, labels), *columns.finish(labels), strict=True)
            yield Table(group[0], names, rows, dict(group[1]))


class _GroupColumns:
    """The columns of one group."""

    def __init__(
        self, statement: Select, whole_fields: frozenset[str], budget: Budget, memory: Reservation
    ) -> None:
        self._statement = statement
        self._whole_fields = whole_fields
        self._budget = budget
        self._memory = memory
        self._columns = [_Filled((), [])] * len(statement.items)
        self.labels: set[int] = set()
        """The windows in which a column has a value or a gap. A missing change is neither."""

    def add(self, part: Part, figures: Figures) -> None:
        """Compute the value of the part's items in each window, or their changes."""
        if not figures:
            return
        statement = self._statement
        items = {
            place: item
            for place, item in enumerate(statement.items)
            if bool(item.transform) is part.is_for_changes
        }
        labels = self._labels(part, figures, sum(1 + len(item.calculations) for item in items.values()))
        self._memory.add(len(labels) * len(items) * VALUE_BYTES)
        for place, item in self._budget.checked(items.items()):
            values = self._values(item, figures, labels)
            if item.transform:
                changes = Changes(item.transform, item.unit_ns or part.windows.width_ns)
                values = list(map(changes.step, labels, values))
                self.labels.update(
                    label for label, value in zip(labels, values, strict=True) if value is not None
                )
            self._columns[place] = _Filled(labels, values)
        if not part.is_for_changes:
            self.labels.update(labels)

    def _labels(self, part: Part, figures: Figures, steps_per_window: int) -> Sequence[int]:
        """Return the starts of a part's windows in the order of the answer, after the budget has allowed them."""
        statement = self._statement
        known = reduce(_union, (times for times, _ in self._budget.checked(figures.values())))
        is_sparse = statement.fill == "none" or not part.windows.width_ns
        labels = None if is_sparse else part.windows.labels(int(known[0]))
        count = len(known if labels is None else labels)
        if not part.is_for_changes:
            check_size(count, 1 + len(statement.items))
        self._budget.charge(STEPS, count * steps_per_window)
        self._memory.add(count * WINDOW_BYTES)
        ordered: Sequence[int] = known.tolist() if labels is None else labels
        return ordered[::-1] if statement.newest_first else ordered

    def _values(self, item: Item, figures: Figures, labels: Sequence[int]) -> list[Value]:
        """Return an aggregate for each window. One that JSON cannot hold counts as missing."""
        assert item.aggregate is not None
        is_whole = self._is_whole(item)
        column: dict[int, Value] = {}
        if (found := figures.get((item.field, item.aggregate))) is not None:
            # The store adds integers up as floats.
            column = {
                time: int(value) if is_whole else value
                for time, value in zip(found[0].tolist(), found[1].tolist(), strict=True)
                if isfinite(value)
            }
        return fill(
            column, labels, self._statement.fill, is_count=item.aggregate == "count", is_whole=is_whole
        )

    def _is_whole(self, item: Item) -> bool:
        """Return whether an aggregate is an integer, before its changes and arithmetic."""
        return item.aggregate == "count" or (item.aggregate != "mean" and item.field in self._whole_fields)

    def finish(self, labels: list[int]) -> Iterator[list[Value]]:
        """Yield the columns of the rows with these windows."""
        how = self._statement.fill
        self._columns.reverse()
        for item in self._budget.checked(self._statement.items):
            column = dict(zip(*self._columns.pop(), strict=True))
            # If another column gives a window a row, fill() also applies to a missing change in that row.
            if item.transform and how not in {"none", "linear"}:
                is_whole = self._is_whole(item) and item.transform.endswith("difference")
                values = fill(column, labels, how, is_whole=is_whole)
            else:
                values = list(map(column.get, labels))
            yield calculate(values, item.calculations, self._budget)


def _union(some: Times, others: Times) -> Times:
    """Return the times of both sorted arrays, in order and each once."""
    if np.array_equal(some, others):
        return some
    times = np.sort(np.concatenate((some, others)), kind="stable")
    return times[np.concatenate(([True], times[1:] != times[:-1]))]
