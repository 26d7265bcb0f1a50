"""Windows of a roll-up whose readings are gone, at least in part, and which have readings again.

Such a window gets a roll-up if it has none. One that it has stays: it is all that is left of the readings that are
gone, and nothing tells whether the present ones are among those. Called on a pool thread.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np

from appliance.state.retention.changed_windows import only_windows
from appliance.state.retention.emptied_windows import Windows
from appliance.tsdb.encoding.columns import find
from appliance.tsdb.query.increase import only_finite
from appliance.tsdb.query.iterator import read_ascending
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.spec import Aggregation
from appliance.tsdb.series.view import SeriesView


@dataclass(frozen=True, slots=True)
class LateWindows:
    raw: SeriesView
    written: Mapping[Aggregation, SeriesView]
    """The series of the roll-up. The counts are among them."""

    whole_from: int
    """The first window from which no reading was dropped."""

    cut_window: int | None
    """The window of the first reading, if the roll-up is older. A backup may have brought only its last readings."""

    def writable(self, computed: Windows, store: StoredReadings) -> Windows:
        """Return those of the computed windows that replace no roll-up of readings that are gone."""
        if Aggregation.COUNT not in computed or not len(computed[Aggregation.COUNT].times):
            return computed
        times = computed[Aggregation.COUNT].times
        counts = computed[Aggregation.COUNT].values
        written_counts = np.zeros(len(times), np.int64)
        last = min(times.item(-1), max(self.whole_from, times.item(0)))
        for piece in read_ascending(self.written[Aggregation.COUNT], store, first=times.item(0), last=last):
            places, is_known = find(piece.times, times)
            written_counts[places[is_known]] = piece.values[is_known]
        is_writable = (times >= self.whole_from) | (written_counts == 0)
        if times.item(0) == self.cut_window and written_counts[0] > counts[0]:
            is_writable[0] = False
        elif 0 < written_counts[0] < counts[0] and not is_writable[0]:
            is_writable[0] = self._is_continued(times.item(0), written_counts.item(0), store)
        return only_windows(computed, times[is_writable])

    def _is_continued(self, window: int, count: int, store: StoredReadings) -> bool:
        """Return whether a window's roll-up is that of its first readings, as when an import has gone on since."""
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
        figures = {Aggregation.MIN: least, Aggregation.MAX: greatest, Aggregation.MEAN: total / count}
        return all(
            math.isclose(piece.values.item(0), figure)
            for kind, figure in figures.items()
            if kind in self.written
            for piece in read_ascending(self.written[kind], store, first=window, last=window)
            if len(piece.values)
        )
