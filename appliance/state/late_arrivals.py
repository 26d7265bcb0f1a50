"""Remembers when readings arrived that were old by their own time: from a slow clock, a spool, or in batches.

A reading that comes in time tells its arrival itself, and costs only a comparison here. Nothing of this is replicated
or stored, and `apply` never reads it. Loop thread only.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np

from appliance.times.nanoseconds import TIME_MIN
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.head import Rows
from appliance.tsdb.query.gaps.pauses import INTERVALS, LEARNED_NS, RECURRENCES
from appliance.tsdb.query.reporting_intervals import TICK_NS
from appliance.tsdb.series.present_readings import distinct_rows
from appliance.tsdb.series.stats import REF
from appliance.tsdb.series.table import SeriesTable

UPLOAD_SPEED: Final = 60
"""Requests whose readings advance this much faster than the clock are one upload, unless they go on for a minute."""

_ARRIVAL: Final = np.dtype([("at", np.int64), ("newest", np.int64), ("seen", np.int64), ("due", np.int64)])
"""A series' last separate arrival and its newest reading then, the last that was not its first, and its next check."""


class LateWrite(NamedTuple):
    """Series that are about to get late readings, with their present time and the oldest of those readings."""

    rows: Rows
    before: Times
    oldest: Times


class LateArrivals:
    def __init__(self, series: SeriesTable) -> None:
        self._series = series
        self._keys = series.stats.keys
        self._by_row = np.zeros(0, _ARRIVAL)
        self._waits: dict[int, list[tuple[int, int]]] = {}
        """By row, the length and the end of waits for a batch: the latest, and then the longest of the week."""

    def seen_ns(self, row: int) -> int:
        """Return when the last arrival came that proved a series' sender alive, or TIME_MIN."""
        self._fit_table()
        return self._by_row["seen"].item(row) or TIME_MIN

    def upload_interval_ns(self, row: int, seen_ns: int) -> int:
        """Return the wait for a batch that is usual for a sender which was last seen then, or 0."""
        self._fit_table()
        waits = self._waits.get(row, [(0, 0)])
        latest_ns, ended_ns = waits[0]
        lengths = sorted([0] * RECURRENCES + [length for length, end in waits if seen_ns - end < LEARNED_NS])
        # A sender that goes on after its backlog had an outage, and no habit.
        has_gone_on = seen_ns - ended_ns > latest_ns // INTERVALS
        return max(lengths[-RECURRENCES], 0 if has_gone_on else latest_ns)

    def before_one(self, row: int, time: int, now_ns: int) -> LateWrite | None:
        """Do as `before`, for one reading."""
        if time >= now_ns - TICK_NS:
            return None
        self._fit_table()
        if 0 < self._by_row["due"].item(row) - now_ns <= TICK_NS:
            return None
        return self.before(np.array([row]), np.array([time]), now_ns)

    def before(self, rows: Rows, times: Times, now_ns: int) -> LateWrite | None:
        """Return what `after` needs once these readings are written, or None if they tell nothing new."""
        if times.min(initial=now_ns) >= now_ns - TICK_NS:
            return None
        self._fit_table()
        starts = np.append(0, np.flatnonzero(rows[1:] != rows[:-1]) + 1)
        due = self._by_row["due"][rows[starts]]
        is_due = (due <= now_ns) | (due > now_ns + TICK_NS)
        if not is_due.any():
            return None
        distinct, indexes = distinct_rows(rows[starts[is_due]], len(self._by_row))
        oldest = np.full(len(distinct), now_ns)
        np.minimum.at(oldest, indexes, np.minimum.reduceat(times, starts)[is_due])
        return LateWrite(distinct, self._series.present.of_rows(distinct).times, oldest)

    def after(self, write: LateWrite, now_ns: int) -> None:
        """Note the arrival for each series whose present reading it has advanced."""
        rows, before, oldest = write
        newest = self._series.present.of_rows(rows).times
        last = self._by_row[rows]
        is_known = last["at"] != 0
        # In floats, because the times of a wrong clock can be any distance apart.
        gaps = now_ns - np.maximum(last["at"], before).astype(np.float64)
        advances = newest - last["newest"].astype(np.float64)
        needed = np.minimum(advances / UPLOAD_SPEED, TICK_NS)
        has_advanced = newest > before
        is_separate = has_advanced & (np.abs(now_ns - last["at"]) >= needed)
        is_alive = is_separate & (before > self._import_ends(rows))
        self._by_row["at"][rows[is_separate]] = now_ns
        self._by_row["newest"][rows[is_separate]] = newest[is_separate]
        self._by_row["seen"][rows[is_alive]] = now_ns
        # The next checks could change little, and would slow down a large upload.
        self._by_row["due"][rows[is_alive]] = now_ns + TICK_NS // 2
        is_continued = has_advanced & ~is_separate
        self._by_row["due"][rows[is_continued]] = (last["at"] + needed)[is_continued]

        # The sender held readings back for the part of the gap that is no pause between them.
        first_new = np.maximum(oldest, before).astype(np.float64)
        waits = np.minimum(gaps - (first_new - before), np.where(is_known, gaps, newest - first_new))
        has_waited = is_alive & (waits > TICK_NS)
        for row, wait_ns in zip(rows[has_waited].tolist(), waits[has_waited].tolist(), strict=True):
            earlier = sorted(one for one in self._waits.get(row, ()) if now_ns - one[1] < LEARNED_NS)
            self._waits[row] = [(int(wait_ns), now_ns), *earlier[-RECURRENCES:]]

    def _import_ends(self, rows: Rows) -> Times | int:
        """Return the newest imported time of each series, or TIME_MIN, which a series without readings has too."""
        if not (ends := self._series.present.import_ends):
            return TIME_MIN
        return np.array([ends.get(ref, TIME_MIN) for ref in self._series.stats.array[REF][rows].tolist()])

    def _fit_table(self) -> None:
        """Follow the table of series when it has grown, or was packed."""
        stats = self._series.stats
        if self._keys is not stats.keys:
            earlier, waits = self._by_row, self._waits
            self._by_row, self._waits = np.zeros(stats.count, _ARRIVAL), {}
            for old in np.flatnonzero(earlier["at"]).tolist():
                if (row := self._series.rows.get(self._keys[old])) is not None:
                    self._by_row[row] = earlier[old]
                    self._waits[row] = waits.get(old, [(0, 0)])
            self._keys = stats.keys
        if len(self._by_row) < stats.count:
            self._by_row = np.append(
                self._by_row, np.zeros(stats.array.shape[1] - len(self._by_row), _ARRIVAL)
            )
