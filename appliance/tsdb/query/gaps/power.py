"""The rule for power, on which totals of energy depend.

A value holds until the next reading, or until its device says that it is offline. If that takes

    up to an hour       it counts
    up to twelve hours  it counts, with a caveat, unless the sensor was reporting by the clock
    longer              it is a silence, and counts nothing

A value of 0 counts nothing anyway, so it holds for a day: an inverter at night leaves no gap and has its weight in a
mean. That of a plug which reports only changes holds for a month.

Any thread, one at a time.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Final

import numpy as np

from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS, TIME_MIN
from appliance.tsdb.encoding.columns import Times, without_nan
from appliance.tsdb.format.summaries import Floats, Mask, Summaries
from appliance.tsdb.query.iterator import overlapping
from appliance.tsdb.query.pieces import Indexes
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.summaries import synthetic
from appliance.tsdb.query.summaries.reading import Use

SILENCE_NS: Final = 12 * HOUR_NS
"""A plug that reports only changes may be steady for a night, but seldom for longer."""

BUSY_NS: Final = HOUR_NS
PAUSE_NS: Final = 720 * SECOND_NS
"""A sensor that has reported for BUSY_NS without such a pause reports by the clock. It is out after another BUSY_NS.

No usual interval is near it, and Tasmota's five minutes stay below it when a message is lost.
"""

REST_NS: Final = 31 * DAY_NS
"""A washer may rest through a holiday. After a month, its plug is more likely gone."""

RUN_NS: Final = 6 * HOUR_NS
"""Longer than a washer's programme, and shorter than an inverter's day in winter."""


class PowerSilences:
    """Finds silences by the rule for power. Each call of `among` must continue where the one before ended."""

    def __init__(self, readings: SeriesReader) -> None:
        self._readings = readings
        self._busy_since: int | None = None
        """The end of the last pause, once one has been seen."""

    def among(self, edges: Times, values: Floats, ends: Times) -> Indexes:
        """Return the indexes of the intervals that are silences.

        edges: n + 1 rising times. values: the n between them. ends: the time at which each value ends.
        """
        lengths = np.diff(edges).view(np.uint64)
        pauses = np.flatnonzero(lengths >= PAUSE_NS)
        if not len(pauses):
            return pauses
        if self._busy_since is None:
            # Earlier readings are read only if they decide about the first pause.
            is_in_doubt = BUSY_NS < ends.item(pauses[0]) - edges.item(pauses[0]) <= SILENCE_NS
            time = edges.item(pauses[0])
            self._busy_since = self._last_pause_before(time, BUSY_NS) if is_in_doubt else time
        # For each pause, the end of the pause before it.
        busy_since = np.append(self._busy_since, edges[pauses[:-1] + 1])
        self._busy_since = edges.item(pauses[-1] + 1)
        was_busy = (edges[pauses] - busy_since).view(np.uint64) >= BUSY_NS
        longest_ns = np.where(values[pauses] == 0, DAY_NS, np.where(was_busy, BUSY_NS, SILENCE_NS))
        long = pauses[(ends[pauses] - edges[pauses]).view(np.uint64) > longest_ns]
        rests = [at for at in long[values[long] == 0] if self._is_rest(edges.item(at), ends.item(at))]
        return long[~np.isin(long, rests)]

    def _is_rest(self, start: int, end: int) -> bool:
        """Return whether a long pause after a reading of 0 is that of an idle plug which reports only changes."""
        readings = self._readings
        if end - start > REST_NS or any(map(len, _offline_times(readings, start, end - 1))):
            return False
        # A plug may send its 0 twice as it switches off, but one that repeats it later has a timer.
        since = max(start - PAUSE_NS, TIME_MIN)
        held = chain([readings.last_before(since, 1, without_nan)], readings.between(since, start))
        has_just_stopped = any(without_nan(piece).values.any() for piece in held)
        return has_just_stopped and start - self._last_pause_before(start, RUN_NS) < RUN_NS

    def _last_pause_before(self, time: int, within_ns: int) -> int:
        """Return the end of the last pause before a reading, or a time that is more than `within_ns` before it."""
        found = None
        short_rows = Use(lambda rows: rows.lengths_ns < PAUSE_NS, PAUSE_NS)
        pieces = self._readings.summarized(time - within_ns - PAUSE_NS, time, short_rows)
        for times, _ in overlapping(map(synthetic.ends, pieces)):
            ends = times[1:][np.diff(times) >= PAUSE_NS]
            if len(ends):
                found = ends.item(-1)
            elif found is None:
                found = times.item(0)
        return time if found is None else found


def held_too_long(begins: Times, ends: Times, values: Floats) -> Floats:
    """Return the energy that each value of a power counts after its first hour."""
    lengths = (ends - begins).view(np.uint64)
    long = np.flatnonzero(lengths > BUSY_NS)
    energies = np.zeros(len(values))
    with np.errstate(over="ignore"):
        energies[long] = np.abs(values[long]) * ((lengths[long] - BUSY_NS) / HOUR_NS)
    return energies


def online_until(readings: SeriesReader, edges: Times, values: Floats) -> Times:
    """Return the end of each interval, or for a value other than 0 the time in it at which the device went offline."""
    ends = edges[1:].copy()
    for times in _offline_times(readings, edges.item(0) + 1, edges.item(-1) - 1):
        indexes = edges.searchsorted(times) - 1
        is_on = values[indexes] != 0
        np.minimum.at(ends, indexes[is_on], times[is_on])
    return ends


def _offline_times(readings: SeriesReader, first: int, last: int) -> Iterator[Times]:
    """Yield the times within first..last at which the series' device said that it is offline."""
    for sign in readings.offline_signs:
        for piece in readings.of(sign.view).between(first, last):
            yield piece.times[np.isin(piece.values, sign.values)]


def stays_online(readings: SeriesReader, rows: Summaries) -> Mask:
    is_online = np.ones(rows.row_count, np.bool_)
    for times in _offline_times(readings, rows.begin.item(0), rows.end.item(-1)):
        is_online[rows.containing(times)] = False
    return is_online
