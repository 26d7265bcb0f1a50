"""Functions that reduce the points of each cell to one or a few. A cell is a window of a group. Pure functions.

Invariant: a result's time lies in its cell, so results of parts of the readings can be reduced again. The points have
no gaps. Ties are decided as InfluxDB decides them.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Any, Final

import numpy as np
from msgspec import Struct
from msgspec.structs import replace
from numpy.typing import NDArray

from appliance.influxql.engine.points import Points, begins_run, ranks_in_runs
from appliance.influxql.engine.values import Integers, Mask, Numbers, Type, Values
from appliance.influxql.engine.windows import Windows
from appliance.tsdb.deviations import Deviations, pooled

SECOND_STATISTIC: Final = "second statistic"
"""The name of the value beside a partial result: a count, the minimum of a spread, or an area."""

_MODE_TIES_MAX: Final = 6
"""The equally frequent values that `mode` compares. With more, InfluxDB's choice is that of an unstable sort."""

_LARGE_CELL_POINTS: Final = 256
"""The mean size from which each cell is sorted by itself. A call for each then costs less than one sort by two keys."""


class AggregateContext(Struct, frozen=True):
    """All that an aggregate needs besides the points: the query's windows and range, and its constant argument."""

    windows: Windows
    start_ns: int
    """The start of the range, or 0 if it has none."""

    argument: int | float
    rank_texts: Callable[[Integers], Integers]
    """It returns numbers that sort like the texts of ids."""


class Cells:
    """Points, divided by group and window."""

    def __init__(self, points: Points, context: AggregateContext) -> None:
        self.points = points
        self.context = context
        self.numbers = points.values.numbers
        self.is_first = begins_run(points.groups, context.windows.starts_of(points.times))
        self.starts = np.flatnonzero(self.is_first)
        self.counts = np.diff(self.starts, append=len(points))
        self.of_points: Integers = np.cumsum(self.is_first) - 1
        """The cell of each point."""

    def reduced(self, how: np.ufunc, column: Numbers) -> Numbers:
        """Reduce `column`, which has a number for each point, with the ufunc `how` to one number for each cell."""
        return how.reduceat(column, self.starts)

    def result(self, numbers: Numbers, second: Numbers | None = None) -> Points:
        """Return a point for each cell, with its number as the value, and with `second` beside it."""
        beside: dict[Hashable, Values] = (
            {} if second is None else {SECOND_STATISTIC: Values.of_numbers(second)}
        )
        groups, times = self.points.groups[self.starts], self.points.times[self.starts]
        return Points(groups, times, Values.of_numbers(numbers), beside)

    def best(self, is_candidate: Mask, tie_keys: Callable[[Points], tuple[Numbers, ...]]) -> Points:
        """Return one of the candidate points of each cell.

        Ties go to the least `tie_keys`, in the order of np.lexsort.
        """
        indexes = np.flatnonzero(is_candidate)
        if len(indexes) > len(self.starts):
            indexes = indexes[np.lexsort((*tie_keys(self.points[indexes]), self.of_points[indexes]))]
            indexes = indexes[begins_run(self.of_points[indexes])]
        return self.points[indexes]

    def by_value(self) -> Integers:
        """Return the indexes that sort the points by cell, and then by value."""
        return np.lexsort((self.numbers, self.of_points))

    def sorted_within(self, column: Numbers) -> Numbers:
        """Return a column's numbers sorted within each cell."""
        if not self.are_large:
            return column[np.lexsort((column, self.of_points))]
        ordered = column.copy()
        for own in np.split(ordered, self.starts[1:]):
            own.sort()
        return ordered

    @property
    def are_large(self) -> bool:
        return len(self.points) >= _LARGE_CELL_POINTS * len(self.starts)

    def sort_keys(self, values: Values) -> tuple[Numbers, ...]:
        """Return keys for np.lexsort that order values, with texts before numbers."""
        is_text = values.has(Type.TEXT)
        if not is_text.any():
            return (values.numbers,)
        keys = values.numbers.copy()
        keys[is_text] = self.context.rank_texts(values.bits[is_text])
        return keys, values.types


def count(cells: Cells) -> Points:
    return cells.result(cells.counts)


def total(cells: Cells) -> Points:
    return cells.result(cells.reduced(np.add, cells.numbers))


def total_and_count(cells: Cells) -> Points:
    weights = cells.points.beside.get(SECOND_STATISTIC)
    counts = cells.counts if weights is None else cells.reduced(np.add, weights.numbers)
    return cells.result(cells.reduced(np.add, cells.numbers.astype(np.float64, copy=False)), counts)


def mean(partial: Points, _: AggregateContext) -> Points:
    counts = partial.beside[SECOND_STATISTIC].numbers
    return partial.with_values(Values.of_numbers(partial.values.numbers / counts))


def extremes(cells: Cells) -> Points:
    least = cells.points.beside.get(SECOND_STATISTIC, cells.points.values).numbers
    return cells.result(cells.reduced(np.maximum, cells.numbers), cells.reduced(np.minimum, least))


def spread(partial: Points, _: AggregateContext) -> Points:
    least = partial.beside[SECOND_STATISTIC].numbers
    return partial.with_values(Values.of_numbers(partial.values.numbers - least))


def minimum(cells: Cells) -> Points:
    return _extreme(cells, np.fmin)


def maximum(cells: Cells) -> Points:
    return _extreme(cells, np.fmax)


def _extreme(cells: Cells, how: np.ufunc) -> Points:
    """Select each cell's earliest point with the minimum or maximum, as `how` says. A leading NaN always wins."""
    is_candidate = cells.numbers == cells.reduced(how, cells.numbers)[cells.of_points]
    is_stuck = np.isnan(cells.numbers[cells.starts])[cells.of_points]
    return cells.best(np.where(is_stuck, cells.is_first, is_candidate), lambda tied: (tied.times,))


def first(cells: Cells) -> Points:
    return _end(cells, np.minimum, prefers_greater=cells.points.values.type is not Type.BOOLEAN)


def last(cells: Cells) -> Points:
    return _end(cells, np.maximum, prefers_greater=True)


def _end(cells: Cells, how: np.ufunc, *, prefers_greater: bool) -> Points:
    def tie_keys(tied: Points) -> tuple[Numbers, ...]:
        keys = cells.sort_keys(tied.values)
        return tuple(map(_reversed, keys)) if prefers_greater else keys

    times = cells.points.times
    return cells.best(times == cells.reduced(how, times)[cells.of_points], tie_keys)


def top(cells: Cells) -> Points:
    return _leading(cells, _reversed(cells.numbers))


def bottom(cells: Cells) -> Points:
    return _leading(cells, cells.numbers)


def _leading(cells: Cells, keys: Numbers) -> Points:
    """Select the N points with the least `keys` in each cell, for top and bottom. N is the function's argument.

    Ties go to the earlier point. The result is in ascending order of time.
    """
    if cells.are_large:
        # Only the points up to each cell's Nth key need the slow sort.
        places = cells.starts + np.minimum(cells.counts, min(int(cells.context.argument), len(keys))) - 1
        is_candidate = ~(keys > cells.sorted_within(keys)[places].repeat(cells.counts))
        cells, keys = Cells(cells.points[is_candidate], cells.context), keys[is_candidate]
    times = cells.points.times
    by_key = np.lexsort((times, keys, cells.of_points))
    indexes = by_key[ranks_in_runs(cells.is_first) < cells.context.argument]
    return cells.points[indexes[np.lexsort((times[indexes], cells.of_points[indexes]))]]


def _reversed(keys: NDArray[Any]) -> NDArray[Any]:
    return -keys if keys.dtype.kind == "f" else ~keys


def median(cells: Cells) -> Points:
    ordered = cells.sorted_within(cells.numbers).astype(np.float64, copy=False)
    low, high = ordered[cells.starts + (cells.counts - 1) // 2], ordered[cells.starts + cells.counts // 2]
    return cells.result(low + (high - low) / 2)


def percentile(cells: Cells) -> Points:
    """Select each cell's point at the percentile, by nearest rank. A cell has none if that rank lies outside it."""
    ranks = np.floor(cells.counts * float(cells.context.argument) / 100 + 0.5) - 1
    has_rank = (ranks >= 0) & (ranks < cells.counts)
    return cells.points[cells.by_value()[cells.starts[has_rank] + ranks[has_rank].astype(np.int64)]]


def deviations(cells: Cells) -> Points:
    """Reduce points, or results of this function, to the partial result of `standard_deviation`.

    Its value is the base of the cell's `Deviations`, or NaN if all points are. The rest stands beside it.
    """
    is_nan = np.isnan(cells.numbers)
    known = {name: values.numbers for name, values in cells.points.beside.items()}
    counts = known.get(SECOND_STATISTIC, ~is_nan)
    # A NaN has no weight, so any number of its cell can take its place.
    bases = np.where(is_nan, cells.reduced(np.fmax, cells.numbers)[cells.of_points], cells.numbers)
    offsets, squares = (np.where(is_nan, 0.0, known.get(name, 0.0)) for name in ("mean_offset", "squares"))
    found = pooled(Deviations(bases, offsets, squares), counts, cells.starts)
    beside = {
        SECOND_STATISTIC: cells.reduced(np.add, counts),
        "nan_count": cells.reduced(np.add, known.get("nan_count", is_nan)),
        "mean_offset": found.mean_offset,
        "squares": found.squares,
    }
    return replace(
        cells.result(found.base), beside={name: Values.of_numbers(column) for name, column in beside.items()}
    )


def standard_deviation(partial: Points, _: AggregateContext) -> Points:
    """Return each cell's sample standard deviation. As in InfluxDB, one point gives NaN, and several NaN give -0."""
    known = {name: values.numbers for name, values in partial.beside.items()}
    counts = known[SECOND_STATISTIC]
    variances = np.where(counts > 0, known["squares"], 0.0) / (counts - 1)
    has_several = counts + known.get("nan_count", 0) > 1
    return partial.with_values(Values.of_numbers(np.sqrt(np.where(has_several, variances, np.nan))))


def mode(cells: Cells) -> Points:
    """Select a point with each cell's most frequent value.

    As in InfluxDB, a greater value wins a tie if it began before the lesser one ended.
    """
    values = cells.points.values
    keys = cells.sort_keys(values)
    order = np.lexsort((*keys, cells.of_points))
    runs = np.flatnonzero(cells.is_first | begins_run(*(key[order] for key in keys)))
    lengths = np.diff(runs, append=len(order))
    longest = np.maximum.reduceat(lengths, np.flatnonzero(cells.is_first[runs]))
    is_longest = lengths == longest[cells.of_points[runs]]
    runs, lengths = runs[is_longest], lengths[is_longest]
    its_cells = cells.of_points[runs]
    ranks = ranks_in_runs(begins_run(its_cells))
    begun, ended = cells.points.times[order[runs]], cells.points.times[order[runs + lengths - 1]]
    winners = np.flatnonzero(ranks == 0)
    for rank in range(1, _MODE_TIES_MAX):
        rivals = np.flatnonzero(ranks == rank)
        if values.type is not Type.BOOLEAN:
            rivals = rivals[(lengths[rivals] > 1) & (begun[rivals] <= ended[winners[its_cells[rivals]]])]
        winners[its_cells[rivals]] = rivals
    return cells.points[order[runs[winners]]]


def distinct(cells: Cells) -> Points:
    """Select the first point with each distinct value in each cell."""
    values = cells.points.values
    # Adding 0 makes one value of 0.0 and -0.0.
    bits = values.replaced(values.is_number, Values.of_numbers(cells.numbers + 0)).bits
    order = np.lexsort((bits, values.types, cells.of_points))
    return cells.points[np.sort(order[cells.is_first | begins_run(bits[order], values.types[order])])]


def by_time_and_value(partial: Points, context: AggregateContext) -> Points:
    """Sort the points of each cell by ascending time, and simultaneous ones by value."""
    cells = Cells(partial, context)
    is_alone = begins_run(partial.groups, partial.times)
    keys = () if is_alone.all() else cells.sort_keys(partial.values)
    return partial[np.lexsort((*keys, partial.times, cells.of_points))]


def areas(cells: Cells) -> Points:
    """Reduce each cell to its first and last point, as the partial result of `integral`.

    The last point carries the area between the two as its SECOND_STATISTIC.
    """
    points = cells.points
    numbers = cells.numbers.astype(np.float64, copy=False)
    steps = np.zeros(len(points))
    steps[1:] = _trapezoids(numbers[:-1], numbers[1:], np.diff(points.times), cells.context)
    if (known := points.beside.get(SECOND_STATISTIC)) is not None:
        steps = np.where(known.is_known, known.numbers, steps)
    steps[cells.starts] = 0
    ends = cells.starts + cells.counts - 1
    has_area = cells.counts > 1
    sums = Values.of_numbers(cells.reduced(np.add, steps)[has_area]).spread(ends[has_area], len(points))
    return replace(points, beside={SECOND_STATISTIC: sums})[cells.is_first | sums.is_known]


def integral(partial: Points, context: AggregateContext) -> Points:
    """Finish the partial results of `areas`: return each cell's integral, at the time that InfluxDB gives it.

    The line between two cells is cut at the end of the earlier one. The later one gets all the rest.
    """
    cells = Cells(partial, context)
    times, numbers = partial.times, cells.numbers.astype(np.float64, copy=False)
    is_integer = partial.values.type is Type.INTEGER
    inner = partial.beside[SECOND_STATISTIC]
    sums = cells.reduced(np.add, np.where(inner.is_known, inner.numbers, 0.0))
    groups, ends = partial.groups[cells.starts], cells.starts + cells.counts - 1
    goes_on = np.append(groups[1:] == groups[:-1], False)
    labels = np.full(len(sums), context.start_ns if is_integer else 0)
    if context.windows:
        labels, edges = context.windows.bounds_of(times[ends])
        left = np.flatnonzero(goes_on)
        before, after, edges = ends[left], ends[left] + 1, edges[left]
        slopes = (numbers[after] - numbers[before]) / (times[after] - times[before])
        cut = slopes * (edges - times[before]) + numbers[before]
        sums[left] += _trapezoids(numbers[before], cut, edges - times[before], context)
        # For integers, InfluxDB goes on with the height of the earlier point.
        heights = numbers[before if is_integer else after]
        sums[left + 1] += _trapezoids(cut, heights, times[after] - edges, context)
    return Points(groups, labels, Values.of_numbers(sums)).where(goes_on | (times[ends] != labels))


def _trapezoids(left: Numbers, right: Numbers, widths_ns: Integers, context: AggregateContext) -> Numbers:
    trapezoids: Numbers = 0.5 * (left + right) * (widths_ns / context.argument)
    return trapezoids
