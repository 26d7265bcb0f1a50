"""Remembers the oldest time that each series was written with lately, for a reader of the log that lags.

Retention asks this about the entries that the forwarding process has not read yet. Such an entry may be an import of
readings that are too old already. Nothing of this is replicated or stored, and `apply` never reads it.

Invariant: `oldest_time` is never later than a reading of an entry after the index that `forget_to` was given last. It
may be earlier, since writes are forgotten by whole generations. Loop thread only.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from appliance.times.nanoseconds import SECOND_NS, TIME_MAX
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.head import Rows

RECENT_NS: Final = 60 * SECOND_NS
"""Readings that are at most this old share one time for all series, so that the usual write costs one comparison."""


class _Generation:
    """The writes of a run of entries."""

    def __init__(self) -> None:
        self.recent_time = TIME_MAX
        self.times = np.zeros(0, np.int64)
        """The oldest time written to each series, by its row. A row that is reused only makes that time too early."""

    def fit(self, row: int) -> None:
        if row >= len(self.times):
            added = np.full(max(row + 1, 2 * len(self.times)) - len(self.times), TIME_MAX, np.int64)
            self.times = np.concatenate((self.times, added))

    def oldest_time(self, row: int) -> int:
        return min(self.recent_time, self.times.item(row) if row < len(self.times) else TIME_MAX)


class OldestWrites:
    def __init__(self) -> None:
        self.is_tracking = False
        self.began_index = 0
        """The writes of the entries after this one are known."""

        self._closed = _Generation()
        self._closed_index = 0
        self._open = _Generation()

    def begin(self, applied_index: int) -> None:
        self.end()
        self.is_tracking = True
        self.began_index = self._closed_index = applied_index

    def end(self) -> None:
        self.is_tracking = False
        self._closed, self._open = _Generation(), _Generation()

    def forget_to(self, index: int, applied_index: int) -> None:
        """Note that the reader has all entries up to `index`."""
        if index >= applied_index:
            self._open = _Generation()
        if index >= self._closed_index:
            self._closed, self._open = self._open, _Generation()
            self._closed_index = applied_index

    def oldest_time(self, row: int) -> int:
        """Return a time before which the series in this row got no reading, or TIME_MAX."""
        return min(self._closed.oldest_time(row), self._open.oldest_time(row))

    def note_one(self, row: int, time: int, now_ns: int) -> None:
        generation = self._open
        if time >= now_ns - RECENT_NS:
            generation.recent_time = min(generation.recent_time, time)
            return
        generation.fit(row)
        generation.times[row] = min(generation.times.item(row), time)

    def note(self, rows: Rows, times: Times, now_ns: int) -> None:
        if not len(times):
            return
        generation = self._open
        # For the few readings of a request, argmin takes a fraction of the time of min.
        oldest = times.item(times.argmin())
        if oldest >= now_ns - RECENT_NS:
            generation.recent_time = min(generation.recent_time, oldest)
            return
        # Runs of one series are reduced first: `minimum.at` is slow for each of an import's readings.
        starts = np.append(0, np.flatnonzero(rows[1:] != rows[:-1]) + 1)
        generation.fit(int(rows.max()))
        np.minimum.at(generation.times, rows[starts], np.minimum.reduceat(times, starts))
