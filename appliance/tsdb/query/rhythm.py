"""Tells a sensor's own pauses from its outages, so that a value holds through the first and not through the second.

It decides where a line is cut, and when Home calls a sensor silent. No total depends on it: see silences.py.

A plug reports every few seconds while something runs, and once an hour at rest. So a series has two rhythms, one for
*idle* values and one for the others. Each is judged from the intervals between the readings of the days around.

Invariant: whether an interval is an outage depends on the series alone, not on the span or the windows of a query.
Memory: one interval per TICK_NS of about a month.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS
from appliance.tsdb.encoding.columns import Columns, Times
from appliance.tsdb.query.iterator import mean_distance
from appliance.tsdb.query.series_reader import SeriesReader, only_finite
from appliance.tsdb.query.windows import Indexes

Floats = NDArray[np.float64]

TICK_NS: Final = 60 * SECOND_NS
"""Only the intervals that span a full minute are sampled. A shorter interval is never an outage."""

DAYS_BEFORE: Final = 7
DAYS_AFTER: Final = 3
DAYS_AT_ONCE: Final = 32
IDLE_SHARE: Final = 0.1
"""A value is idle up to this share of the largest."""

PAUSE_SHARE: Final = 0.1
"""The usual pause is so long that the pauses from its length on fill this share of the time."""

OUTLIERS_MAX: Final = 2
HEARTBEAT_SHARE: Final = 0.98
"""Three pauses that are so nearly equal are a heartbeat, however rare they are."""

BUSY_PAUSE_NS: Final = 300 * SECOND_NS
"""A sensor that pauses longer in one rhythm may pause so long in the other."""

FAST_DISTANCE_NS: Final = SECOND_NS // 4
"""A week of readings so close together is too much to read for each query, so each day is judged by itself."""


class Rhythm(NamedTuple):
    """The longest silence after which a value still holds: `idle_ns` up to `idle_max`, else `busy_ns`."""

    idle_max: float = 0.0
    idle_ns: float = DAY_NS
    busy_ns: float = DAY_NS


class Rhythms:
    """The rhythm of a series on each day, for a read that ends at `until`."""

    def __init__(self, readings: SeriesReader, until: int) -> None:
        self._readings = readings
        self._last_day = until // DAY_NS
        is_fast = mean_distance(readings.view) < FAST_DISTANCE_NS
        self._days_before = 0 if is_fast else DAYS_BEFORE
        self._days_after = 0 if is_fast else DAYS_AFTER
        self._days = range(0)
        self._latest: tuple[int, Rhythm] | None = None
        self._begins: Times = np.empty(0, np.int64)
        self._lengths: Floats = np.empty(0)
        self._sizes: Floats = np.empty(0)

    def outages_among(self, edges: Times, values: Floats) -> Indexes:
        """Return the indexes of the outages among the intervals between rising times, given the value of each."""
        lengths = np.diff(edges).view(np.uint64)
        places = np.flatnonzero((lengths > TICK_NS) & ~np.isnan(values))
        if not len(places):
            return places
        days, of_day = np.unique(edges[places] // DAY_NS, return_inverse=True)
        idle_max, idle_ns, busy_ns = np.array([self.on(day) for day in days.tolist()])[of_day].T
        outages: Indexes = places[
            lengths[places] > np.where(np.abs(values[places]) <= idle_max, idle_ns, busy_ns)
        ]
        return outages

    def on(self, day: int) -> Rhythm:
        """Return the rhythm of a day since the epoch."""
        if self._latest and self._latest[0] == day:
            return self._latest[1]
        if day not in self._days:
            self._sample(range(day, min(day + DAYS_AT_ONCE, max(self._last_day, day) + 1)))
        near = slice(
            *self._begins.searchsorted([day - self._days_before, day + self._days_after + 1]).tolist()
        )
        self._latest = day, _rhythm_of(self._lengths[near], self._sizes[near])
        return self._latest[1]

    def _sample(self, days: range) -> None:
        self._days = days
        found = [(self._begins[:0], self._lengths[:0], self._sizes[:0])]
        end = (days.stop + self._days_after) * DAY_NS
        pieces = chain(
            self._readings.between((days.start - self._days_before) * DAY_NS, end - 1),
            [self._readings.first_from(end, 1, only_finite)],
        )
        for times, values in overlapping(self._readings.checked(pieces)):
            ticks = times // TICK_NS
            places = (ticks[1:] != ticks[:-1]).nonzero()[0]
            places = places[np.isfinite(values[places])]
            lengths = (times[places + 1] - times[places]).view(np.uint64).astype(np.float64)
            found.append((times[places] // DAY_NS, lengths, np.abs(values[places])))
        self._begins, self._lengths, self._sizes = map(np.concatenate, zip(*found, strict=True))


def _rhythm_of(lengths: Floats, sizes: Floats) -> Rhythm:
    if not len(lengths):
        return Rhythm()
    idle_max = float(sizes.max()) * IDLE_SHARE
    idle = lengths[sizes <= idle_max]
    busy = lengths[sizes > idle_max]
    busy_ns = _silence_max_ns(busy if len(busy) > OUTLIERS_MAX else lengths)
    # The first rest of a plug says nothing yet.
    idle_ns = _silence_max_ns(idle) if len(idle) > 1 else max(busy_ns, DAY_NS)
    least_ns = min(max(idle_ns if len(idle) > 1 else 0, busy_ns, TICK_NS), BUSY_PAUSE_NS)
    return Rhythm(idle_max, max(idle_ns, least_ns), max(busy_ns, least_ns))


def _silence_max_ns(lengths: Floats) -> float:
    """Return five times the usual pause, but at most twice that pause and two hours."""
    lengths = np.sort(lengths)[::-1]
    heartbeats = lengths[:-2][lengths[2:] >= HEARTBEAT_SHARE * lengths[:-2]]
    lengths = lengths[min(OUTLIERS_MAX, len(lengths) // 2) :]
    filled = np.maximum(lengths, TICK_NS).cumsum()
    usual = float(max(lengths[filled.searchsorted(filled[-1] * PAUSE_SHARE)], heartbeats.max(initial=0)))
    return min(5 * usual, 2 * usual + 2 * HOUR_NS)


def overlapping(pieces: Iterator[Columns]) -> Iterator[tuple[Times, Floats]]:
    """Yield the pieces as floats, each with the last reading of the one before."""
    times: Times = np.empty(0, np.int64)
    values: Floats = np.empty(0)
    for piece in pieces:
        if len(piece.times):
            times = np.concatenate((times[-1:], piece.times))
            values = np.concatenate((values[-1:], piece.values))
            yield times, values
