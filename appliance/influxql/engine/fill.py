"""Values for the windows without readings, and for other gaps of a column. Pure functions."""

from __future__ import annotations

from typing import Literal

import numpy as np

from appliance.influxql.engine.points import Points, begins_run, ranks_in_runs
from appliance.influxql.engine.values import Integers, Type, Values

Fill = Literal["none", "null", "previous", "linear"] | int | float


class Grid:
    """The windows of each group that has points.

    As in InfluxDB, a point takes the first free window that does not come before it, and keeps its own time.
    """

    def __init__(self, points: Points, starts: Integers, *, is_descending: bool, is_open: bool) -> None:
        """Assign each point to a window, and count the windows of all groups in `size`.

        `starts` are the windows' starts, in the points' order. With `is_open` the range has no lower bound, so a group
        gets no windows before its earliest point.
        """
        self._points = points
        self.size = len(points)
        if points.groups[0] == points.groups[-1] and np.array_equal(points.times, starts):
            # One group has all its windows, as most small panels do.
            return
        self._starts = starts
        self._is_first = begins_run(points.groups)
        self._group_of = self._is_first.cumsum() - 1
        times = points.times
        windows = (~starts).searchsorted(~times) if is_descending else starts.searchsorted(times)
        floors = self._group_of * (len(starts) + len(points)) - ranks_in_runs(self._is_first)
        self._windows = np.maximum.accumulate(windows + floors) - floors
        self._skipped = self._windows[self._is_first] * (is_open and not is_descending)
        ends = self._windows[np.concatenate((self._is_first[1:], [True]))] + 1
        self._counts = np.maximum(ends, 0 if is_open and is_descending else len(starts)) - self._skipped
        self.size = int(self._counts.sum())

    def points(self) -> Points:
        """Return a point for each window of each group, with a gap as the value of an empty window."""
        points = self._points
        if self.size == len(points):
            return points
        shifts = self._counts.cumsum() - self._counts - self._skipped
        indexes = self._windows + shifts[self._group_of]
        times = self._starts.take(np.arange(self.size) - shifts.repeat(self._counts), mode="clip")
        times[indexes] = points.times
        return Points(
            points.groups[self._is_first].repeat(self._counts),
            times,
            points.values.spread(indexes, self.size),
            {name: values.spread(indexes, self.size) for name, values in points.beside.items()},
        )


def with_number(values: Values, number: int | float) -> Values:
    """Fill the gaps of a column with a constant. In a column of integers it loses its fraction, as in InfluxDB."""
    if values.type is Type.FLOAT or not abs(number) < 1 << 63:
        instead = Values.of_numbers(np.array([float(number)]))
    else:
        instead = Values.of_numbers(np.array([int(number) if values.type is Type.INTEGER else number]))
    return values.replaced(~values.is_known, instead)


def with_previous(values: Values, groups: Integers) -> Values:
    """Fill each gap with the previous value of its group."""
    return values[_last_known(values, groups)]


def with_lines(points: Points, width_ns: int) -> Values:
    """Fill the gaps between two numbers of a group by linear interpolation. Integers stay integers."""
    values, groups = points.values, points.groups
    if values.type < Type.INTEGER:
        return values
    before, after = nearest_known(values, groups)
    is_between = ~values.is_known & values.is_number[before] & values.is_number[after]
    numbers, steps = values.numbers, points.times // width_ns
    slopes = (numbers[after] - numbers[before]) / (steps[after] - steps[before])
    return values.replaced(
        is_between, Values.of(values.type, slopes * (steps - steps[before]) + numbers[before])
    )


def nearest_known(values: Values, groups: Integers) -> tuple[Integers, Integers]:
    """Return for each point the indexes of the known values around it, or else of its group's first and last point."""
    return _last_known(values, groups), len(values) - 1 - _last_known(values[::-1], groups[::-1])[::-1]


def _last_known(values: Values, groups: Integers) -> Integers:
    """Return for each point the index of the last known value up to it, or else of its group's first point."""
    return np.arange(len(values)) - ranks_in_runs(values.is_known | begins_run(groups))
