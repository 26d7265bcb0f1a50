"""Turns summaries into a few synthetic readings in place of theirs, so that the code above needs no second way.

Each use is a pair: a test of which rows it can take, and the synthetic readings that give it the same answer.

    use                          takes rows that                    synthetic readings
    aggregates                   lie in one window                  first, extremes and last, with weights
    time-weighted aggregates     lie in one window, without a pause the row's mean, then its last reading
    changes, reporting intervals have one value, or one minute      the first and the last reading

Pure functions, any thread.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.tsdb.deviations import Deviations, deviations_of, pooled
from appliance.tsdb.encoding.columns import Columns, Times, Values, without_nan
from appliance.tsdb.format.summaries import Floats, Integers, Mask, Summaries
from appliance.tsdb.head_parts import ranges
from appliance.tsdb.query.summaries.reading import Summarized, Use
from appliance.tsdb.query.windows import Numbering, WindowGrid

HELD_READINGS_MAX: Final = 64
"""The most synthetic readings for the mean of one row. It bounds their memory; a longer row is decoded."""


class Weights(NamedTuple):
    """The share of each reading in the count and the sums of its window. `sums` has the type of the values."""

    counts: Integers
    sums: Values
    float_sums: Floats
    deviations: Deviations | None = None
    """Those of the values that each reading stands for, if they were asked for."""


class Weighted(NamedTuple):
    """Readings without NaN in order of time. A time may repeat. Without `weights`, each counts for itself."""

    readings: Columns
    weights: Weights | None = None


def in_one_window(grid: WindowGrid, first: int, *, with_deviations: bool = False) -> Use:
    """Return the use of the rows that no edge of a window cuts. first: a time in the first window."""

    def applies(rows: Summaries) -> Mask:
        numbering = Numbering(grid, rows.begin.item(0), rows.end.item(-1))
        is_whole: Mask = numbering.numbers(rows.begin) == numbering.numbers(rows.end)
        return is_whole & ~rows.lacks_deviations if with_deviations else is_whole

    # A calendar's windows differ in width, but by less than a factor of two.
    return (
        Use(applies, grid.width_at(first) * (2 if grid.calendar else 1)) if grid.has_steps else Use(applies)
    )


def weighted(piece: Summarized, *, with_weights: bool = True, with_deviations: bool = False) -> Weighted:
    """Replace each row by its first, last and extreme readings. The first bears the count and the sums of all."""
    readings, rows = without_nan(piece.readings), piece.rows
    if rows is None:
        return Weighted(readings)
    if not rows.valid_count.all():
        rows = rows.part(rows.valid_count > 0)
    is_rising = rows.min_time <= rows.max_time
    earlier_time, later_time = (
        np.minimum(rows.min_time, rows.max_time),
        np.maximum(rows.min_time, rows.max_time),
    )
    earlier, later = np.where(is_rising, rows.min, rows.max), np.where(is_rising, rows.max, rows.min)
    merge = _Merge(readings.times, rows.begin, np.full(rows.row_count, 4))
    times = merge.columns(readings.times, _in_turn(rows.first_time, earlier_time, later_time, rows.last_time))
    values = merge.columns(readings.values, _in_turn(rows.first, earlier, later, rows.last))
    if not with_weights:
        return Weighted(Columns(times, values))
    counts = merge.overwritten(np.broadcast_to(1, len(times)), _in_turn(rows.valid_count, 0, 0, 0))
    sums = float_sums = merge.overwritten(values, _in_turn(rows.float_sum, 0, 0, 0))
    if values.dtype != np.float64:
        sums = merge.overwritten(values, _in_turn(rows.integer_sum, 0, 0, 0))
    deviations = None
    if with_deviations:
        zeros = np.broadcast_to(0.0, len(times))
        deviations = Deviations(
            values,
            merge.overwritten(zeros, _in_turn(rows.mean_offset, 0, 0, 0)),
            merge.overwritten(zeros, _in_turn(rows.squares, 0, 0, 0)),
        )
    return Weighted(Columns(times, values), Weights(counts, sums, float_sums, deviations))


def window_deviations(values: Values, weights: Weights | None, begins: NDArray[np.intp]) -> Deviations:
    """Return the deviations of each window of weighted readings. begins: the index of each window's first."""
    if weights is None:
        return deviations_of(values, begins)
    assert weights.deviations is not None
    return pooled(weights.deviations, weights.counts, begins)


def can_hold(rows: Summaries, interval_ns_max: int) -> Mask:
    """Return which rows `held` can take: those with no longer interval, and with a mean."""
    is_steady = (rows.longest_ns <= interval_ns_max) & (
        rows.lengths_ns <= HELD_READINGS_MAX * interval_ns_max
    )
    can: Mask = is_steady & np.isfinite(rows.area)
    return can


def can_hold_in_bursts(rows: Summaries, interval_ns_max: int) -> Mask:
    """Return which rows `held_in_bursts` can take, if they have no silence."""
    is_short = rows.lengths_ns - rows.pause_ns <= HELD_READINGS_MAX * interval_ns_max
    can: Mask = is_short & np.isfinite(rows.area)
    return can


def held_in_bursts(piece: Summarized, interval_ns_max: int) -> Columns:
    """Do as `held`, with NaN for the pauses after bursts. A row has one NaN, however long it lasts."""
    readings, rows = piece
    if rows is None:
        return readings
    areas = np.where(rows.pause_ns > 0, rows.burst_area, rows.area)
    rows = rows._replace(area=areas, nan_ns=rows.nan_ns + rows.pause_ns)
    return held(Summarized(readings, rows), interval_ns_max, repeats_nan=False)


def held(piece: Summarized, interval_ns_max: int, *, repeats_nan: bool = True) -> Columns:
    """Replace each row by readings with the same integral and the same time of NaN, and by its last reading.

    They are at most `interval_ns_max` apart, as the row's own are, so that no rule takes the row for a silence.
    """
    readings, rows = piece
    if rows is None:
        return readings
    nan_ns = rows.nan_ns.view(np.int64)
    held_ns = rows.end - rows.begin - nan_ns
    # Clipped, because rounding must not move the mean of a constant.
    means = np.clip(rows.area / np.maximum(held_ns, 1), rows.min, rows.max)
    # Each row has three parts: the mean, NaN, and the last reading.
    counts = -(-_in_turn(held_ns, nan_ns if repeats_nan else nan_ns > 0, 1) // interval_ns_max)
    times = _in_turn(rows.begin, rows.begin + held_ns, rows.end).repeat(counts)
    times += ranges(np.zeros_like(counts), counts) * interval_ns_max
    values = _in_turn(means, np.nan, _value_at(rows, rows.end, rows.last_time, rows.last)).repeat(counts)
    merge = _Merge(readings.times, rows.begin, counts[0::3] + counts[1::3] + 1)
    return Columns(merge.columns(readings.times, times), merge.columns(readings.values, values))


def _have_one_value(rows: Summaries) -> Mask:
    is_constant: Mask = (rows.min == rows.max) & (rows.nan_count == 0)
    return is_constant


OF_ONE_VALUE: Final = Use(_have_one_value)


def ends(piece: Summarized) -> Columns:
    """Replace each row by its first and its last reading."""
    readings, rows = piece
    if rows is None:
        return readings
    has_two = rows.begin < rows.end
    is_kept = _in_turn(has_two, True)
    first = _value_at(rows, rows.begin, rows.first_time, rows.first)
    last = _value_at(rows, rows.end, rows.last_time, rows.last)
    merge = _Merge(readings.times, rows.begin, has_two + 1)
    return Columns(
        merge.columns(readings.times, _in_turn(rows.begin, rows.end)[is_kept]),
        merge.columns(readings.values, _in_turn(first, last)[is_kept]),
    )


def _value_at(rows: Summaries, times: Times, valid_times: Times, valid: Values) -> Values:
    """Return the value at one end of each row. It is NaN unless the nearest other value has that very time."""
    if valid.dtype != np.float64:
        return valid
    return np.where((rows.valid_count > 0) & (valid_times == times), valid, np.nan)


def _in_turn(leading: NDArray[Any], *others: NDArray[Any] | float) -> NDArray[Any]:
    """Interleave columns: the first item of each, then the second of each, and so on."""
    table = np.empty((len(leading), 1 + len(others)), leading.dtype)
    for index, column in enumerate((leading, *others)):
        table[:, index] = column
    return table.ravel()


class _Merge:
    """Puts the synthetic readings of rows between readings, in order of time."""

    def __init__(self, times: Times, begins: Times, counts: Integers) -> None:
        """Find the places. times: of the readings. begins: of the rows. counts: the synthetic readings of each row."""
        self._is_reading: Mask | None = None
        if len(times):
            places = ranges(times.searchsorted(begins) + counts.cumsum() - counts, counts)
            self._is_reading = np.ones(len(times) + len(places), np.bool_)
            self._is_reading[places] = False
            self._places = places

    def columns(self, of_readings: NDArray[Any], of_synthetic: NDArray[Any]) -> NDArray[Any]:
        if self._is_reading is None:
            return of_synthetic
        merged = np.empty(len(self._is_reading), of_synthetic.dtype)
        merged[self._is_reading] = of_readings
        merged[self._places] = of_synthetic
        return merged

    def overwritten(self, merged: NDArray[Any], of_synthetic: NDArray[Any]) -> NDArray[Any]:
        """Return a copy of a merged column with other synthetic values, which is faster than to merge again."""
        if self._is_reading is None:
            return of_synthetic
        copy = merged.astype(of_synthetic.dtype)
        copy[self._places] = of_synthetic
        return copy
