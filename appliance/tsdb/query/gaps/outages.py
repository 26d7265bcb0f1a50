"""Finds the outages of a sensor that repeats its state by a timer. A state that is sent only on change has none.

A pause is judged by the SAMPLE_READINGS before it. It is an outage if they came by a timer, repeated the state, and
hardly ever paused for a fifth as long.

Invariant: the verdict depends on the series alone, not on the span of a query. Any thread, one at a time.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Final, NamedTuple

import numpy as np

from appliance.times.nanoseconds import HOUR_NS, SECOND_NS
from appliance.tsdb.encoding.columns import Columns, Times, Values, concatenate
from appliance.tsdb.format.summaries import Lengths
from appliance.tsdb.query.gaps.intervals import OUTAGE_FACTOR
from appliance.tsdb.query.pieces import Indexes
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.summaries import synthetic
from appliance.tsdb.query.summaries.reading import Summarized, Use

SAMPLE_READINGS: Final = 1_000
"""More than a plug sends while a machine runs, so that the sample has its rests too."""

RARE_PAUSES: Final = 10
"""The longest pauses of a whole sample, which may have been outages themselves. More are the sensor's habit."""

HELD_NS: Final = 60 * SECOND_NS
"""A state always holds so long, so a summary without a longer interval need not be decoded."""


class Outage(NamedTuple):
    """Nothing is known of [start, end). last_seen: the reading before it. overdue: when the pause became an outage."""

    last_seen: int
    start: int
    overdue: int
    end: int


def longest_pause_ns(times: Times) -> int | None:
    """Return the longest pause that is no outage, by a sample of consecutive readings. None if they are too few."""
    if len(times) <= RARE_PAUSES:
        return None
    lengths = np.sort(np.diff(times).view(np.uint64))
    rare_count = max(RARE_PAUSES * len(times) // SAMPLE_READINGS, 2)
    return OUTAGE_FACTOR * int(lengths[-1 - rare_count])


def state_outages(readings: SeriesReader, first: int, last: int, until: int) -> Iterator[Outage]:
    """Yield the outages after the readings that hold within first..last.

    until: the end of the pause after the series' last reading.
    """
    recent = readings.last_before(first, SAMPLE_READINGS)
    closing = readings.first_from(last + 1, 1)
    if not len(closing.times):
        closing = Columns(np.array([until]), np.zeros(1, recent.values.dtype))
    pieces = readings.evenly(readings.summarized(first, last, Use(lambda rows: rows.longest_ns <= HELD_NS)))
    has_synthetic = False
    for piece in readings.checked(chain(pieces, [Summarized(closing)])):
        joined = concatenate([recent, synthetic.ends(piece)])
        times, values = joined.times, joined.values
        lengths = np.diff(times).view(np.uint64)
        # The last reading may be dated after `until`.
        lengths[times[1:] < times[:-1]] = 0
        lengths[: max(len(recent.times) - 1, 0)] = 0
        if rows := piece.rows:
            has_synthetic = True
            lengths[times.searchsorted(rows.begin[rows.begin < rows.end])] = 0
        for index in readings.checked(iter(_unusual_pauses(lengths).tolist())):
            if has_synthetic:
                sample = readings.last_before(times.item(index) + 1, SAMPLE_READINGS)
            else:
                sample = _newest(times[: index + 1], values[: index + 1])
            if outage := _outage_after(sample, times.item(index + 1)):
                yield outage
        recent = _newest(times, values)


def _newest(times: Times, values: Values) -> Columns:
    return Columns(times[-SAMPLE_READINGS:], values[-SAMPLE_READINGS:])


def _unusual_pauses(lengths: Lengths) -> Indexes:
    """Return the intervals that may be outages. Most have too many like them just before, which is quick to see."""
    indexes = np.flatnonzero(lengths > HELD_NS)
    alike_counts = np.zeros(len(indexes), np.intp)
    for back in range(1, OUTAGE_FACTOR * RARE_PAUSES):
        if not len(indexes):
            break
        earlier = lengths[np.maximum(indexes - back, 0)]
        alike_counts += (indexes >= back) & (earlier > lengths[indexes] // OUTAGE_FACTOR)
        is_rare = alike_counts <= RARE_PAUSES
        indexes, alike_counts = indexes[is_rare], alike_counts[is_rare]
    return indexes


def _outage_after(sample: Columns, end: int) -> Outage | None:
    """Return the outage between the sample's last reading and `end`, if that pause is one."""
    times, values = sample.times, sample.values
    last_seen = times.item(-1)
    # A motion sensor repeats "on", but sends "off" once.
    if values[-1] not in values[1:][values[1:] == values[:-1]]:
        return None
    pause_ns = longest_pause_ns(times)
    if pause_ns is None or end - last_seen <= pause_ns:
        return None
    median_ns, long_ns = np.quantile(np.diff(times).view(np.uint64), [0.5, 0.9], method="lower").tolist()
    has_timer = long_ns <= 2 * median_ns + SECOND_NS
    is_burst = len(times) < SAMPLE_READINGS and len(times) * median_ns < HOUR_NS
    if is_burst or not has_timer:
        return None
    return Outage(last_seen, last_seen + median_ns, last_seen + max(pause_ns, HELD_NS), end)
