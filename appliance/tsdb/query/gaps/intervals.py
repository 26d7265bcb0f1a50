"""Samples the intervals between a series' readings, for the rules that learn which pauses are usual.

Invariant: a sample has at most one interval for each minute, however fast the sensor is. Pure functions, any thread.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

import numpy as np

from appliance.times.nanoseconds import HOUR_NS, SECOND_NS
from appliance.tsdb.encoding.columns import Columns, Times, Values
from appliance.tsdb.format.summaries import Floats, Mask, Summaries
from appliance.tsdb.query.iterator import overlapping
from appliance.tsdb.query.pieces import Indexes
from appliance.tsdb.query.summaries import synthetic
from appliance.tsdb.query.summaries.reading import Summarized

TICK_NS: Final = 60 * SECOND_NS
"""Only the intervals that cross the start of a minute are sampled. A shorter interval is never an outage."""

IDLE_SHARE: Final = 0.1
"""A value is idle up to this share of the largest."""

OUTAGE_FACTOR: Final = 5
"""An outage is so many times as long as the usual pause. A few lost messages are none."""

STREAM_NS: Final = SECOND_NS // 2
"""A sender with shorter intervals samples a signal. No plug reports its changes so fast."""


class Intervals(NamedTuple):
    """Intervals in order of time. values: those at their begins. repeats: whether each ends with the same value."""

    begins: Times
    lengths: Floats
    values: Values
    repeats: Mask


def sample_intervals(
    pieces: Iterator[Summarized], estimate: Callable[[Summaries], Values]
) -> tuple[Intervals, Indexes]:
    """Return the intervals that cross the start of a minute, and for how many intervals each stands.

    A summary is no pause. It gives one interval of the length from `estimate`, which stands for each of its minutes.
    """
    long_rows: list[tuple[Times, Values, Times]] = []

    def ends(piece: Summarized) -> Columns:
        if rows := piece.rows:
            minutes = rows.end // TICK_NS - rows.begin // TICK_NS
            rows = rows.part(minutes > 0)
            long_rows.append((rows.begin, estimate(rows), minutes[minutes > 0]))
        return synthetic.ends(piece)

    sample = _across_ticks(map(ends, pieces))
    counts = np.ones(len(sample.begins), np.intp)
    for begins, lengths, minutes in long_rows:
        at = sample.begins.searchsorted(begins)
        sample.lengths[at], counts[at] = lengths, minutes
    return sample, counts


def _across_ticks(pieces: Iterator[Columns]) -> Intervals:
    found = [Intervals(np.empty(0, np.int64), np.empty(0), np.empty(0), np.empty(0, np.bool_))]
    for times, values in overlapping(pieces):
        ticks = times // TICK_NS
        at = np.flatnonzero(ticks[1:] != ticks[:-1])
        lengths = (times[at + 1] - times[at]).view(np.uint64).astype(np.float64)
        found.append(Intervals(times[at], lengths, values[at], values[at] == values[at + 1]))
    return Intervals._make(map(np.concatenate, zip(*found, strict=True)))


def limit_after(pause_ns: float) -> float:
    """Return the silence that proves an outage of a sender whose pauses have this length."""
    return min(OUTAGE_FACTOR * pause_ns, 2 * pause_ns + 2 * HOUR_NS)
