"""Remembers when readings arrived that were old by their own time: from a slow clock, a spool, or in batches.

A reading that comes in time tells its arrival itself, and costs only a comparison here. Nothing of this is replicated
or stored, and `apply` never reads it. Loop thread only.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.format.summaries import Floats
from appliance.tsdb.head import Rows
from appliance.tsdb.query.gaps.intervals import TICK_NS
from appliance.tsdb.query.gaps.pauses import LEARNED_NS, RECURRENCES, TIMER_INTERVALS
from appliance.tsdb.series.present_readings import distinct_rows
from appliance.tsdb.series.stats import REF
from appliance.tsdb.series.table import SeriesTable

UPLOAD_SPEED: Final = 60
"""Requests whose readings advance this much faster than the clock are one upload, unless they go on for a minute."""

_CLOCK_NS_MAX: Final = TIME_MAX - 2 * TICK_NS
"""With a later clock, the time of the next check would not fit into 64 bits."""

_ARRIVAL: Final = np.dtype(
    [
        ("ref", np.int64),
        ("at", np.int64),  # The last separate arrival, or 0.
        ("newest", np.int64),  # The time of the newest reading then.
        ("seen", np.int64),  # The last arrival that was a sign of life.
        ("due", np.int64),  # Until then, arrivals are not looked at.
    ]
)

_WAITS: Final = np.dtype([("lengths", np.float64, 1 + RECURRENCES), ("ends", np.int64, 1 + RECURRENCES)])
"""The waits for a sender's batches: the latest, then the longest of the week.

They have an array of their own, whose pages an import of old readings leaves untouched.
"""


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
        self._waits = np.zeros(0, _WAITS)
        self._due = self._by_row["due"]
        self._since_ns = TIME_MAX
        """When the first write came. What arrived before a restart or a snapshot is not known."""

    def seen_ns(self, row: int) -> int:
        """Return when the last arrival came that proved a series' sender alive, or TIME_MIN."""
        self._fit_table()
        return self._by_row["seen"].item(row) or TIME_MIN

    def only_upload_ns(self, row: int) -> int:
        """Return when a series' first late readings arrived, or 0 if others have followed them or none came."""
        self._fit_table()
        return 0 if self._by_row["seen"][row] else int(self._by_row["at"][row])

    def recurring_wait_ns(self, row: int, seen_ns: int) -> int:
        """Return the wait for a batch that has recurred in the week before a time, or 0."""
        self._fit_table()
        waits, ends = self._waits["lengths"][row], self._waits["ends"][row]
        return int(sorted(np.where(ends + LEARNED_NS > seen_ns, waits, 0).tolist())[-RECURRENCES])

    def upload_interval_ns(self, row: int, seen_ns: int, logged_ns: int) -> int:
        """Return the wait for a batch that is usual for a sender which was last seen then, or 0.

        logged_ns: what was known before a restart or a snapshot. It holds until this node has observed enough.
        """
        interval_ns = self.recurring_wait_ns(row, seen_ns)
        waits, ends = self._waits["lengths"][row], self._waits["ends"][row]
        # A sender that goes on after its backlog had an outage, and no habit.
        if seen_ns - ends.item(0) <= waits.item(0) / TIMER_INTERVALS:
            interval_ns = max(interval_ns, waits.item(0))
        if seen_ns - self._since_ns <= TIMER_INTERVALS * logged_ns:
            interval_ns = max(interval_ns, logged_ns)
        return int(interval_ns)

    def tell_nothing(self, rows: Rows, times: Times, now_ns: int) -> NDArray[np.bool_]:
        """Return a mask of the readings about to be written for which `before_one` would return None."""
        self._since_ns = min(self._since_ns, now_ns)
        is_in_time = times >= max(now_ns - TICK_NS, TIME_MIN)
        if np.count_nonzero(is_in_time) == len(times) or now_ns > _CLOCK_NS_MAX:
            return is_in_time
        self._fit_table()
        due = self._due[rows]
        return is_in_time | ((due > now_ns) & (due <= now_ns + TICK_NS))

    def before_one(self, row: int, time: int, now_ns: int) -> int | None:
        """Return the series' present time for `after_one`, or None if this reading tells nothing new."""
        self._since_ns = min(self._since_ns, now_ns)
        if time >= now_ns - TICK_NS or now_ns > _CLOCK_NS_MAX:
            return None
        self._fit_table()
        if 0 < self._due.item(row) - now_ns <= TICK_NS:
            return None
        before = self._series.present.time_of(row)
        return TIME_MIN if before is None else before

    def after_one(self, row: int, before: int, now_ns: int) -> None:
        """Do as `after`, for one reading. With arrays, that would take many times as long as the write itself."""
        newest = self._series.present.time_of(row)
        if newest is None or newest <= before:
            return
        arrival = self._by_row[row]
        last_ns = int(arrival["at"])
        needed = min((newest - float(arrival["newest"])) / UPLOAD_SPEED, TICK_NS)
        if abs(now_ns - last_ns) < needed:
            arrival["due"] = last_ns + needed
            return
        ref = self._series.stats.ref[row]
        arrival["ref"], arrival["at"], arrival["newest"] = ref, now_ns, newest
        if before <= self._series.present.import_ends.get(ref, TIME_MIN):
            return
        arrival["seen"], arrival["due"] = now_ns, now_ns + TICK_NS // 2
        wait = now_ns - float(max(last_ns, before)) - (float(newest) - before)
        if last_ns and wait > TICK_NS:
            self._add_waits(np.array([row]), np.array([wait]), now_ns)

    def before(self, rows: Rows, times: Times, now_ns: int) -> LateWrite | None:
        """Return what `after` needs once these readings are written, or None if they tell nothing new."""
        self._since_ns = min(self._since_ns, now_ns)
        # For the few readings of a request, argmin takes a fraction of the time of min.
        if not len(times) or times.item(times.argmin()) >= now_ns - TICK_NS or now_ns > _CLOCK_NS_MAX:
            return None
        self._fit_table()
        due = self._due[rows]
        if now_ns < due.item(due.argmin()) and due.item(due.argmax()) <= now_ns + TICK_NS:
            return None
        starts = np.append(0, np.flatnonzero(rows[1:] != rows[:-1]) + 1)
        is_due = (due[starts] <= now_ns) | (due[starts] > now_ns + TICK_NS)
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
        self._by_row["ref"][rows] = self._series.stats.array[REF][rows]
        self._by_row["at"][rows[is_separate]] = now_ns
        self._by_row["newest"][rows[is_separate]] = newest[is_separate]
        self._by_row["seen"][rows[is_alive]] = now_ns
        # The next checks could change little, and would slow down a large upload.
        self._due[rows[is_alive]] = now_ns + TICK_NS // 2
        is_continued = has_advanced & ~is_separate
        self._due[rows[is_continued]] = (last["at"] + needed)[is_continued]

        # The sender held readings back for the part of the gap that is no pause between them.
        first_new = np.maximum(oldest, before).astype(np.float64)
        waits = np.minimum(gaps - (first_new - before), np.where(is_known, gaps, newest - first_new))
        has_waited = is_alive & (waits > TICK_NS)
        self._add_waits(rows[has_waited], waits[has_waited], now_ns)

    def _add_waits(self, rows: Rows, latest: Floats, now_ns: int) -> None:
        """Give each series its latest wait, in place of the shortest or of one that is too old."""
        ends = self._waits["ends"][rows]
        waits = np.where(now_ns - ends < LEARNED_NS, self._waits["lengths"][rows], 0)
        shortest = np.lexsort((ends, waits))[:, 0]
        for column, new in ((self._waits["lengths"], latest), (self._waits["ends"], now_ns)):
            column[rows, shortest] = column[rows, 0]
            column[rows, 0] = new

    def _import_ends(self, rows: Rows) -> Times | int:
        """Return the newest imported time of each series, or TIME_MIN, which a series without readings has too."""
        if not (ends := self._series.present.import_ends):
            return TIME_MIN
        return np.array([ends.get(ref, TIME_MIN) for ref in self._series.stats.array[REF][rows].tolist()])

    def _fit_table(self) -> None:
        """Follow the table of series when it has grown, or was packed."""
        stats = self._series.stats
        if self._keys is stats.keys and len(self._by_row) >= stats.count:
            return
        arrivals, waits = self._by_row, self._waits
        new_rows, exists = stats.rows_of(arrivals["ref"])
        has_arrived = exists & (arrivals["at"] != 0)
        has_waited = has_arrived & (waits["ends"][:, 0] != 0)
        self._keys = stats.keys
        # Pages of zeros take no memory until a late series writes to them.
        self._by_row = np.zeros(stats.array.shape[1], _ARRIVAL)
        self._by_row[new_rows[has_arrived]] = arrivals[has_arrived]
        self._waits = np.zeros(stats.array.shape[1], _WAITS)
        self._waits[new_rows[has_waited]] = waits[has_waited]
        self._due = self._by_row["due"]
