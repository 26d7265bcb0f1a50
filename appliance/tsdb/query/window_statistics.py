"""Statistics of groups of series in windows of time, computed on whole columns.

Invariant: NaN is skipped. Integers stay integers, and their sums wrap at 64 bits, as InfluxDB's do. Ties go as in
InfluxDB: among equal times to the greater value, among equal values to the earlier time. Any thread, one at a time.

A *cell* is one window of one group. Each piece is reduced to rows, one for each series and window. Rows of one cell are
then merged by the same rules.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any, Final, Literal

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from appliance.times.nanoseconds import TIME_MAX
from appliance.tsdb.deviations import Deviations, pooled
from appliance.tsdb.encoding.columns import Times, Values
from appliance.tsdb.query.pieces import Indexes, Piece, changes, run_lengths
from appliance.tsdb.query.summaries.synthetic import Weights, window_deviations
from appliance.tsdb.query.windows import Numbering

Statistic = Literal[
    "count", "sum", "mean", "min", "max", "first", "last", "min_time", "max_time", "first_time", "last_time",
    "first_series", "last_series", "base", "mean_offset", "squares",
]  # fmt: skip
"""The statistics that a cell can have. `first_series` is the position of the series of its first reading.

The last three are its `Deviations`."""

MERGED_ROWS_MIN: Final = 1 << 16
"""The fewest new rows that are merged with the cells so far. Each merge passes over all cells, so it must be rare."""

_FIRST: Final = ("first", "first_time", "first_series")
_LAST: Final = ("last", "last_time", "last_series")
_DEVIATIONS: Final = ("count", *Deviations._fields)
_NEEDED: Final[dict[Statistic, tuple[str, ...]]] = {
    "mean": ("count", "float_sum"),
    "min_time": ("min", "min_time"),
    "max_time": ("max", "max_time"),
    "first": _FIRST,
    "first_time": _FIRST,
    "first_series": _FIRST,
    "last": _LAST,
    "last_time": _LAST,
    "last_series": _LAST,
    "base": _DEVIATIONS,
    "mean_offset": _DEVIATIONS,
    "squares": _DEVIATIONS,
}
"""The columns from which a statistic is computed, where that is more than its own."""
_EXTREMES: Final[dict[str, np.ufunc]] = {"min": np.minimum, "max": np.maximum}
_ENDS: Final[dict[str, np.ufunc]] = {"first": np.minimum, "last": np.maximum}

Rows = dict[str, Values]
"""Columns by name. `group` and `window` name the cell of each row."""

Ranks = Callable[[Indexes, Times, Values], Values]
"""Maps readings of text, given as series, times and text ids, to numbers that sort as their texts do."""


class Statistics(Struct, frozen=True, eq=False):
    """Statistics of the cells that have readings, sorted by group and window. `windows` has the starts."""

    groups: Indexes
    windows: Times
    columns: dict[Statistic, Values]

    def __getitem__(self, statistic: Statistic) -> Values:
        return self.columns[statistic]

    def __len__(self) -> int:
        return len(self.groups)

    @property
    def size_bytes(self) -> int:
        return len(self) * 8 * (2 + len(self.columns))


class StatisticsTable:
    """Accumulates the statistics of each group and window from pieces of readings, which may come in any order."""

    def __init__(
        self,
        wanted: Collection[Statistic],
        groups: Indexes,
        numbering: Numbering,
        dtype: np.dtype[Any],
        *,
        ranks: Ranks | None = None,
        reserve: Callable[[int], None] = lambda _: None,
    ) -> None:
        """Make an empty table for the statistics `wanted`.

        groups: the group of the series at each position. reserve: is called with each change of the memory, in bytes.
        """
        self._wanted = wanted
        self._needed = {name for statistic in wanted for name in _NEEDED.get(statistic, (statistic,))}
        self.needs_deviations = "squares" in self._needed
        self._groups = groups
        self._numbering = numbering
        self._dtype = dtype
        self._ranks = ranks
        self._reserve = reserve
        self._parts: list[Rows] = []
        self._merged_count = 0
        self._row_count = 0

    def add(self, piece: Piece, weights: Weights | None = None) -> None:
        """Reduce a piece to statistics, and add them. It must have no NaN, and each series in order of time.

        weights: those of its readings, if some stand in for summaries.
        """
        if not len(piece.series):
            return
        with np.errstate(all="ignore"):
            rows = self._reduce(piece, weights)
            # The rows of one series are sorted and distinct already.
            if len(piece.series) > 1:
                rows = self._merge(rows)
            self._hold(self._row_count + len(rows["group"]))
            self._parts.append(rows)
            # Merging only when the rows have doubled keeps the total work in proportion to them.
            if self._row_count - self._merged_count >= max(self._merged_count, MERGED_ROWS_MIN):
                self._merge_parts()

    def finish(self) -> Statistics:
        """Merge all pieces, and return the statistics of each cell. Their memory stays reserved in the budget."""
        if not self._parts:
            nothing = np.empty(0, np.int64)
            return Statistics(
                nothing,
                nothing,
                {statistic: np.empty(0, self._type_of(statistic)) for statistic in self._wanted},
            )
        with np.errstate(all="ignore"):
            self._merge_parts()
            (rows,) = self._parts
            if "mean" in self._wanted:
                rows["mean"] = rows["float_sum"] / rows["count"]
        windows = self._numbering.starts(rows["window"])
        self._parts = []
        self._hold(0)
        statistics = Statistics(
            rows["group"], windows, {statistic: rows[statistic] for statistic in self._wanted}
        )
        self._reserve(statistics.size_bytes)
        return statistics

    def _type_of(self, statistic: Statistic) -> np.dtype[Any]:
        if statistic in ("mean", "mean_offset", "squares"):
            return np.dtype(np.float64)
        return (
            np.dtype(np.int64)
            if statistic == "count" or statistic.endswith(("_time", "_series"))
            else self._dtype
        )

    def _hold(self, row_count: int) -> None:
        """Adjust the reserved memory to `row_count` rows."""
        # Merging holds the rows twice.
        self._reserve((row_count - self._row_count) * 2 * 8 * (2 + len(self._needed)))
        self._row_count = row_count

    def _merge_parts(self) -> None:
        parts = self._parts
        if len(parts) > 1:
            joined = {name: np.concatenate([part.pop(name) for part in parts]) for name in list(parts[0])}
            self._parts = [self._merge(joined)]
        self._merged_count = len(self._parts[0]["group"])
        self._hold(self._merged_count)

    def _reduce(self, piece: Piece, weights: Weights | None) -> Rows:
        """Reduce a piece's readings to one row of statistics for each series and window."""
        times = piece.times
        values = piece.values
        series, windows, begins = self._numbering.split(piece)
        counts = run_lengths(begins, len(times))
        needed = self._needed
        rows: Rows = {"group": self._groups[series], "window": windows}
        if "count" in needed:
            rows["count"] = np.add.reduceat(weights.counts, begins) if weights else counts
        if "sum" in needed:
            rows["sum"] = np.add.reduceat(weights.sums if weights else values, begins)
        if "float_sum" in needed:
            floats = weights.float_sums if weights else values.astype(np.float64, copy=False)
            rows["float_sum"] = np.add.reduceat(floats, begins)
        if self.needs_deviations:
            rows |= window_deviations(values, weights, begins)._asdict()
        for name, best in _EXTREMES.items():
            if name in needed:
                rows[name] = best.reduceat(values, begins)
            if f"{name}_time" in needed:
                # The indexes of all readings that equal their window's extreme. Each window takes its first.
                found = (values == rows[name].repeat(counts)).nonzero()[0]
                rows[f"{name}_time"] = times[found[found.searchsorted(begins)]]
        for name in _ENDS:
            if name in needed:
                at = begins if name == "first" else begins + counts - 1
                rows[name] = values[at]
                rows[f"{name}_time"] = times[at]
                rows[f"{name}_series"] = series
        return rows

    def _merge(self, rows: Rows) -> Rows:
        """Combine the rows of equal group and window into one. Return them sorted by group and window."""
        slots, firsts = _cells(rows["group"], rows["window"])
        if slots is None:
            return rows
        count = len(firsts)
        merged: Rows = {"group": rows["group"][firsts], "window": rows["window"][firsts]}
        for name in self._needed & {"count", "sum", "float_sum"}:
            merged[name] = np.zeros(count, rows[name].dtype)
            np.add.at(merged[name], slots, rows[name])
        if self.needs_deviations:
            order = slots.argsort(kind="stable")
            parts = Deviations._make(rows[name][order] for name in Deviations._fields)
            merged |= pooled(parts, rows["count"][order], changes(slots[order]))._asdict()
        for name, best in _EXTREMES.items():
            if name in self._needed:
                merged[name] = _best(best, rows[name], slots, firsts)
            if (time_name := f"{name}_time") in self._needed:
                times = np.where(rows[name] == merged[name][slots], rows[time_name], TIME_MAX)
                merged[time_name] = _best(np.minimum, times, slots, firsts)
        for name, best in _ENDS.items():
            if name in self._needed:
                chosen = self._end_rows(rows, name, best, slots, firsts)
                merged |= {
                    statistic: rows[statistic][chosen]
                    for statistic in (name, f"{name}_time", f"{name}_series")
                }
        return merged

    def _end_rows(self, rows: Rows, name: str, best: np.ufunc, slots: Indexes, firsts: Indexes) -> Indexes:
        """Return the index of the row with each cell's first or last reading.

        Among equal times, the greatest value wins.
        """
        times = rows[f"{name}_time"]
        tied = (times == _best(best, times, slots, firsts)[slots]).nonzero()[0]
        slots = slots[tied]
        chosen = np.empty(len(firsts), np.intp)
        # For each cell, any one of its tied rows. That decides, unless a cell has several.
        chosen[slots] = np.arange(len(tied))
        if len(tied) > len(firsts):
            keys = rows[name][tied]
            if self._ranks is not None:
                keys = self._ranks(rows[f"{name}_series"][tied], times[tied], keys)
            winners = (keys == _best(np.maximum, keys, slots, chosen)[slots]).nonzero()[0]
            chosen[slots[winners]] = winners
        found: Indexes = tied[chosen]
        return found


def _best(best: np.ufunc, column: Values, slots: Indexes, firsts: Indexes) -> Values:
    """Return each cell's minimum or maximum of a column. slots, firsts: the result of `_cells`."""
    found = column[firsts]
    best.at(found, slots, column)
    return found


def _cells(groups: Indexes, windows: NDArray[np.uint64]) -> tuple[Indexes | None, Indexes]:
    """Number the distinct (group, window) pairs in ascending order.

    Return the number of each row's pair, and the index of one row for each pair. The numbers are None if the rows are
    sorted and distinct already.
    """
    least_group = int(groups.min())
    least_window = windows.min()
    width = int(windows.max() - least_window) + 1
    size = (int(groups.max()) - least_group + 1) * width
    # `cells` is one integer key for each row. If that would overflow, the windows are ranked first.
    if size >= 1 << 63:
        distinct, ranks = np.unique(windows, return_inverse=True)
        cells = (groups - least_group) * len(distinct) + ranks
    else:
        cells = (groups - least_group) * width + (windows - least_window).view(np.int64)
    if (cells[1:] > cells[:-1]).all():
        return None, cells[:0]
    # Dense keys are ranked through a table of all possible keys, which needs no sort.
    if size <= 4 * len(cells):
        row_of = np.full(size, -1, np.intp)
        row_of[cells] = np.arange(len(cells))
        is_held = row_of >= 0
        return (is_held.cumsum() - 1)[cells], row_of[is_held]
    order = np.argsort(cells, kind="stable")
    firsts = changes(cells[order])
    slots = np.empty(len(cells), np.intp)
    slots[order] = np.arange(len(firsts)).repeat(run_lengths(firsts, len(cells)))
    return slots, order[firsts]
