"""The present corrections, applied to readings as they are written. Alarms and present readings see them this way.

Invariant: a batch gets the results of `SeriesCorrections.shown` for each reading, by operations on whole columns. The
tables here are caches, and never change a result. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.tsdb.corrections import NO_CORRECTIONS, Corrections, Interval, SeriesCorrections
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.encoding.kinds import FLOAT_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import SeriesKey
from appliance.tsdb.head import Bits, Rows
from appliance.tsdb.series.stats import KIND, SeriesStats

_UNCORRECTED: Final = -1


class Shown(NamedTuple):
    """Readings after their corrections: whether each exists, and its kind and bits."""

    exists: NDArray[np.bool_]
    kinds: NDArray[np.int64]
    bits: Bits


class CorrectedRows:
    """The current corrections, looked up by a series' row. Other modules only read `corrections`."""

    def __init__(self, stats: SeriesStats, row_of: Callable[[SeriesKey], int | None]) -> None:
        self._stats = stats
        self._row_of = row_of
        self.replace(NO_CORRECTIONS)

    def replace(self, corrections: Corrections) -> None:
        self.corrections = corrections
        self._by_series = list(corrections.by_names.values())
        self._table: _IntervalTable | None = None
        self._numbers_by_row = np.empty(0, np.intp)
        self._numbered_keys: list[SeriesKey] | None = None

    def of_row(self, row: int) -> SeriesCorrections | None:
        if not self._by_series:
            return None
        number = self.corrections.keys.get(self._stats.keys[row])
        return None if number is None else self._by_series[number]

    def are_corrected(self, rows: Rows) -> NDArray[np.bool_]:
        is_corrected: NDArray[np.bool_] = self._all_numbers()[rows] != _UNCORRECTED
        return is_corrected

    def shown(self, rows: Rows, times: Times, bits: Bits) -> Shown | None:
        """Apply the corrections to stored readings of any series.

        Return None if none of these series has corrections.
        """
        if not self._by_series:
            return None
        numbers = self._all_numbers()[rows]
        if not len(selected := np.flatnonzero(numbers != _UNCORRECTED)):
            return None
        self._table = self._table or _IntervalTable(self._by_series)
        shown = Shown(np.ones(len(rows), np.bool_), self._stats.array[KIND][rows], bits.copy())
        some = self._table.shown(numbers[selected], times[selected], shown.kinds[selected], bits[selected])
        shown.exists[selected], shown.kinds[selected], shown.bits[selected] = some
        return shown

    def _all_numbers(self) -> Rows:
        """Return for each row of the table the index of its corrections in `_by_series`, or _UNCORRECTED."""
        stats = self._stats
        numbers = self.corrections.keys
        if self._numbered_keys is not stats.keys:
            # The table was packed or loaded, so its rows have other numbers.
            self._numbered_keys = stats.keys
            self._numbers_by_row = np.full(stats.count, _UNCORRECTED)
            for key, number in numbers.items():
                if (row := self._row_of(key)) is not None:
                    self._numbers_by_row[row] = number
        elif new := stats.keys[len(self._numbers_by_row) : stats.count]:
            added = [numbers.get(key, _UNCORRECTED) for key in new]
            self._numbers_by_row = np.append(self._numbers_by_row, added)
        return self._numbers_by_row


class _IntervalTable:
    """The intervals of all corrected series as columns, sorted by series and time.

    The first row is a sentinel that belongs to no series, so that every search finds a row.
    """

    def __init__(self, by_series: list[SeriesCorrections]) -> None:
        self._intervals = [
            Interval(0, 0, ("", "")),
            *(interval for own in by_series for interval in own.intervals),
        ]
        firsts, lasts, _, lows, highs, conversions = zip(*self._intervals, strict=True)
        self._owners = np.arange(-1, len(by_series)).repeat([1, *(len(own.intervals) for own in by_series)])
        self._lasts = np.array(lasts, np.int64)
        self._lows = np.array(lows)
        self._highs = np.array(highs)
        self._converts = np.array([own.converts for own in by_series])
        alike: dict[object, int] = {}
        self._alike = np.array([alike.setdefault(steps, index) for index, steps in enumerate(conversions)])
        """For each interval, the first with the same conversions."""

        self._edges = np.unique(np.array(firsts, np.int64))
        self._keys = self._keys_of(self._owners, np.array(firsts, np.int64))

    def _keys_of(self, owners: Rows, times: Times) -> Rows:
        """Return one sort key for each series and time. A time is reduced to its rank among the intervals' starts."""
        return owners << 32 | self._edges.searchsorted(times, side="right")

    def shown(self, owners: Rows, times: Times, kinds: NDArray[np.int64], bits: Bits) -> Shown:
        # For each reading, the last interval that begins at or before it. It may have ended, or be another series'.
        at = self._keys.searchsorted(self._keys_of(owners, times), side="right") - 1
        is_number = kinds != TEXT_KIND
        floats = np.where(kinds == FLOAT_KIND, bits.view(np.float64), bits)
        is_outside = is_number & ((floats < self._lows[at]) | (floats > self._highs[at]))
        exists = (self._owners[at] == owners) & (times <= self._lasts[at]) & ~is_outside
        is_converted = is_number & self._converts[owners]
        # Group the readings by their conversions, and convert each group with one call.
        selected = np.flatnonzero(is_converted)
        selected = selected[self._alike[at[selected]].argsort()]
        indexes, begins = np.unique(self._alike[at[selected]], return_index=True)
        for index, some in zip(indexes.tolist(), np.split(selected, begins)[1:], strict=True):
            floats[some] = self._intervals[index].converted(floats[some])
        return Shown(
            exists,
            np.where(is_converted, FLOAT_KIND, kinds),
            np.where(is_converted, floats.view(np.int64), bits),
        )
