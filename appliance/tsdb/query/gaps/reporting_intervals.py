"""Derives from a sensor's reporting intervals how long a silence must be to count as an outage.

A value holds through the sensor's usual pauses, and not through an outage. That decides where a chart's line is cut.
No total depends on it (power.py), and no message (pauses.py).

A plug reports every few seconds while something runs, and once an hour at rest. So a series has two limits, one for
*idle* values and one for the others. Each follows from the intervals between the readings of the days around.

Invariant: whether an interval is an outage depends on the series alone, not on the span or the windows of a query.
Memory: one interval per TICK_NS of about a month, and the limits of each day.
"""

from __future__ import annotations

from itertools import chain
from typing import Final, NamedTuple

import numpy as np

from appliance.times.nanoseconds import DAY_NS, SECOND_NS
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.format.summaries import Floats, Lengths, Mask, Summaries
from appliance.tsdb.query.gaps.bursts import have_bursts
from appliance.tsdb.query.gaps.intervals import IDLE_SHARE, TICK_NS, limit_after, sample_intervals
from appliance.tsdb.query.iterator import mean_distance
from appliance.tsdb.query.pieces import Indexes, changes, run_lengths
from appliance.tsdb.query.series_reader import SeriesReader, only_finite
from appliance.tsdb.query.summaries import synthetic
from appliance.tsdb.query.summaries.reading import Summarized, Use
from appliance.tsdb.query.windows import WindowGrid

DAYS_BEFORE: Final = 7
"""The days before a day whose intervals count for it. A week includes both working days and a weekend."""
DAYS_AFTER: Final = 3
"""The days after it that count too, so that a series' first days have enough intervals."""
DAYS_AT_ONCE: Final = 32
"""The days that are sampled in one read. More would read the days around less often, and take more memory."""

PAUSE_SHARE: Final = 0.1
"""The usual pause is so long that the pauses from its length on fill this share of the time."""

IGNORED_PAUSES_MAX: Final = 2
"""The longest pauses that are ignored, so that an outage or two do not become the usual pause."""
HEARTBEAT_SHARE: Final = 0.98
"""Three pauses that are so nearly equal are a heartbeat, however rare they are."""

BUSY_PAUSE_NS: Final = 300 * SECOND_NS
"""Up to this length, the longer of the idle and the busy limit applies to both."""

FAST_DISTANCE_NS: Final = SECOND_NS // 4
"""A week of readings so close together is too much to read for each query, so each day uses only its own."""


class SilenceLimits(NamedTuple):
    """The longest silence through which a value holds: `idle_ns` for magnitudes up to `idle_max`, else `busy_ns`."""

    idle_max: float = 0.0
    idle_ns: float = DAY_NS
    busy_ns: float = DAY_NS


class ReportingIntervals:
    """Samples a series' reporting intervals, and derives each day's silence limits, for a read that ends at `until`."""

    def __init__(self, readings: SeriesReader, until: int, *, is_exact: bool = False) -> None:
        """Prepare the samples. Unless `is_exact`, a summary of bursts gives only its longest interval."""
        self._is_exact = is_exact
        self._readings = readings
        self._last_day = until // DAY_NS
        is_fast = mean_distance(readings.view) < FAST_DISTANCE_NS
        self._days_before = 0 if is_fast else DAYS_BEFORE
        self._days_after = 0 if is_fast else DAYS_AFTER
        self._days = range(0)
        self._limits: dict[int, SilenceLimits] = {}
        # One item for each sampled interval: the day of its start, its length, and the magnitude of its value.
        self._begins: Times = np.empty(0, np.int64)
        self._lengths: Floats = np.empty(0)
        self._magnitudes: Floats = np.empty(0)

    def outages_among(self, edges: Times, values: Floats) -> Indexes:
        """Return the indexes of the intervals that are outages.

        edges: n + 1 rising times. values: the n between them.
        """
        lengths = np.diff(edges).view(np.uint64)
        indexes = np.flatnonzero((lengths > TICK_NS) & ~np.isnan(values))
        if not len(indexes):
            return indexes
        idle_max, idle_ns, busy_ns = self._limits_for(edges[indexes], lengths[indexes])
        limits_ns = np.where(np.abs(values[indexes]) <= idle_max, idle_ns, busy_ns)
        outages: Indexes = indexes[lengths[indexes] > limits_ns]
        return outages

    def have_no_outage(self, rows: Summaries) -> Mask:
        """Return which rows are known to have no outage. Only bursts are worth a look at the limits for that."""
        is_known: Mask = rows.longest_ns <= TICK_NS
        is_asked = ~is_known & (rows.pause_ns > 0) & (rows.begin // DAY_NS == rows.end // DAY_NS)
        if is_asked.any():
            _, idle_ns, busy_ns = self._limits_for(rows.begin[is_asked], rows.longest_ns[is_asked])
            is_known[is_asked] = rows.longest_ns[is_asked] <= np.minimum(idle_ns, busy_ns)
        return is_known

    def _limits_for(self, begins: Times, lengths: Lengths) -> Floats:
        """Return a column for each field of SilenceLimits, with limits that judge these consecutive intervals."""
        days = begins // DAY_NS
        firsts = changes(days)
        limits = map(self._judging, days[firsts].tolist(), np.maximum.reduceat(lengths, firsts).tolist())
        return np.array(list(limits)).T.repeat(run_lengths(firsts, len(days)), axis=1)

    def _judging(self, day: int, longest_ns: int) -> SilenceLimits:
        """Return a day's limits, or a lower bound of them that `longest_ns` does not exceed, which takes no sort."""
        if day not in self._limits and len(lengths := self._near(day)[0]):
            # No usual pause is shorter than the shortest interval.
            least_ns = limit_after(lengths.min().item())
            if longest_ns <= least_ns:
                return SilenceLimits(0.0, least_ns, least_ns)
        return self.on(day)

    def on(self, day: int) -> SilenceLimits:
        """Return the silence limits of a day, which is counted from the epoch."""
        if day not in self._limits:
            self._limits[day] = _limits_of(*self._near(day))
        return self._limits[day]

    def _near(self, day: int) -> tuple[Floats, Floats]:
        """Return the lengths and the magnitudes of the sampled intervals that count for a day."""
        if day not in self._days:
            self._sample(range(day, min(day + DAYS_AT_ONCE, max(self._last_day, day) + 1)))
        low, high = self._begins.searchsorted([day - self._days_before, day + self._days_after + 1]).tolist()
        return self._lengths[low:high], self._magnitudes[low:high]

    def _sample(self, days: range) -> None:
        """Read these days and those around them, and keep the intervals that cross the start of a minute."""
        self._days = days
        end = (days.stop + self._days_after) * DAY_NS
        pieces = chain(
            self._readings.summarized((days.start - self._days_before) * DAY_NS, end - 1, self._use()),
            [Summarized(self._readings.first_from(end, 1, only_finite))],
        )
        sample, _ = sample_intervals(self._readings.checked(pieces), lambda rows: rows.longest_ns)
        is_finite = np.isfinite(sample.values)
        self._begins = sample.begins[is_finite] // DAY_NS
        self._lengths = sample.lengths[is_finite]
        self._magnitudes = np.abs(sample.values[is_finite])

    def _use(self) -> Use:
        """Return the use of the summaries that have no interval to sample, or may be estimated."""
        in_one_tick = synthetic.in_one_window(WindowGrid(TICK_NS), 0)
        if self._is_exact:
            return in_one_tick
        return Use(lambda rows: in_one_tick.applies(rows) | have_bursts(rows), DAY_NS)


def _limits_of(lengths: Floats, magnitudes: Floats) -> SilenceLimits:
    """Derive the limits from sampled intervals. magnitudes: the magnitude of the value at the start of each."""
    if not len(lengths):
        return SilenceLimits()
    idle_max = float(magnitudes.max()) * IDLE_SHARE
    idle = lengths[magnitudes <= idle_max]
    busy = lengths[magnitudes > idle_max]
    busy_ns = _silence_max_ns(busy if len(busy) > IGNORED_PAUSES_MAX else lengths)
    # The first rest of a plug says nothing yet.
    idle_ns = _silence_max_ns(idle) if len(idle) > 1 else max(busy_ns, DAY_NS)
    least_ns = min(max(idle_ns if len(idle) > 1 else 0, busy_ns, TICK_NS), BUSY_PAUSE_NS)
    return SilenceLimits(idle_max, max(idle_ns, least_ns), max(busy_ns, least_ns))


def _silence_max_ns(lengths: Floats) -> float:
    """Return the longest silence that is no outage, given the lengths of a sensor's intervals.

    That is five times the usual pause, but at most twice that pause plus two hours.
    """
    lengths = np.sort(lengths)[::-1]
    # The lengths descend, so one that nearly equals the one two further on occurs three times.
    heartbeats = lengths[:-2][lengths[2:] >= HEARTBEAT_SHARE * lengths[:-2]]
    lengths = lengths[min(IGNORED_PAUSES_MAX, len(lengths) // 2) :]
    # The time that the pauses fill, from the longest down. A shorter sample stands for its whole minute.
    filled = np.maximum(lengths, TICK_NS).cumsum()
    usual = float(max(lengths[filled.searchsorted(filled[-1] * PAUSE_SHARE)], heartbeats.max(initial=0)))
    return limit_after(usual)
