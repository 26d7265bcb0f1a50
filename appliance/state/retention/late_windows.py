"""Windows of a roll-up whose readings are gone, at least in part, and which have readings again.

Such a window gets a roll-up if it has none. One that it has stays: it is all that is left of the readings that are
gone, and nothing tells whether the present ones are among those.

Readings are gone if some of their window were dropped, or if its stored count exceeds the readings that it has now: the
roll-up was imported, or the series was deleted or salvaged. A reading that was corrected to NaN still counts, and the
delete of a span takes its windows along (node/span_deletes.py). Called on a pool thread.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from appliance.state.retention.changed_windows import only_windows
from appliance.state.retention.emptied_windows import Windows
from appliance.state.retention.roll_up_windows import RollUpWindows
from appliance.tsdb.encoding.columns import Columns, Times, find
from appliance.tsdb.query.iterator import read_ascending
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.series_reader import only_finite
from appliance.tsdb.query.spec import Aggregation
from appliance.tsdb.series.view import SeriesView


class LateWindows(Struct, frozen=True):
    raw: SeriesView
    written: Mapping[Aggregation, SeriesView]
    """The series of the roll-up. The counts are among them."""

    windows: RollUpWindows
    whole_from: int
    """The first window from which no reading was dropped."""

    def writable(self, computed: Windows, store: StoredReadings) -> Windows:
        """Filter computed windows to those that may be written: not over a roll-up whose raw readings are gone."""
        if Aggregation.COUNT not in computed or not len(computed[Aggregation.COUNT].times):
            return computed
        times = computed[Aggregation.COUNT].times
        counts = computed[Aggregation.COUNT].values
        written_counts = self._written_counts(times, store)
        is_writable = (times >= self.whole_from) | (written_counts == 0)
        is_lower = is_writable & (counts < written_counts)
        is_writable[is_lower] = self._reading_counts(times[is_lower], store) >= written_counts[is_lower]
        if 0 < written_counts[0] < counts[0] and not is_writable[0]:
            is_writable[0] = self._is_continued(times.item(0), written_counts.item(0), store)
        return only_windows(computed, times[is_writable])

    def writable_time_means(self, means: Columns, store: StoredReadings) -> Columns:
        """Filter time-weighted means to the windows that have lost no reading since they were rolled up."""
        written_counts = self._written_counts(means.times, store)
        is_writable = written_counts == 0
        is_written = ~is_writable
        is_writable[is_written] = (
            self._reading_counts(means.times[is_written], store) >= written_counts[is_written]
        )
        return Columns(means.times[is_writable], means.values[is_writable])

    def _written_counts(self, times: Times, store: StoredReadings) -> NDArray[np.int64]:
        """Return the stored count of each of these windows, or 0."""
        counts = np.zeros(len(times), np.int64)
        view = self.written[Aggregation.COUNT]
        if len(times) and times.item(0) <= view.last_time:
            for piece in read_ascending(view, store, first=times.item(0), last=times.item(-1)):
                indexes, is_known = find(piece.times, times)
                counts[indexes[is_known]] = piece.values[is_known]
        return counts

    def _reading_counts(self, times: Times, store: StoredReadings) -> NDArray[np.int64]:
        """Return the number of readings in each of these windows, with those that are not finite."""
        counts = np.zeros(len(times), np.int64)
        if len(times):
            grid = self.windows.grid()
            last = min(self.windows.end_of(times.item(-1)) - 1, self.raw.last_time)
            for piece in read_ascending(self.raw, store, first=times.item(0), last=last):
                begins, firsts = grid.split(piece.times)
                indexes, is_known = find(begins, times)
                counts[indexes[is_known]] += np.diff(firsts, append=len(piece.times))[is_known]
        return counts

    def _is_continued(self, window: int, count: int, store: StoredReadings) -> bool:
        """Return whether a window's stored roll-up equals that of its first `count` readings.

        Then no reading is gone, and more were only appended, as by an import that went on.
        """
        least, greatest, total = math.inf, -math.inf, 0.0
        left = count
        for piece in read_ascending(self.raw, store, first=window, last=self.raw.last_time):
            if len(values := only_finite(piece).values[:left].astype(np.float64)):
                least = min(least, values.min())
                greatest = max(greatest, values.max())
                total += values.sum()
                left -= len(values)
            if not left:
                break
        statistics = {Aggregation.MIN: least, Aggregation.MAX: greatest, Aggregation.MEAN: total / count}
        return all(
            math.isclose(piece.values.item(0), statistic)
            for kind, statistic in statistics.items()
            if kind in self.written
            for piece in read_ascending(self.written[kind], store, first=window, last=window)
            if len(piece.values)
        )
