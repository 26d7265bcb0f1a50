"""Gives charts the plain mean of a measurement that is sampled faster than twice a second.

Weights by time would give a burst's last sample the whole pause after it. A stream without pauses has the same mean
either way, so it is left to the weights, which also bridge a change of its rate. Any thread, one at a time.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator
from typing import Final

import numpy as np

from appliance.times.nanoseconds import HOUR_NS, TIME_MAX
from appliance.tsdb.encoding.columns import Columns
from appliance.tsdb.format.summaries import Lengths, Mask
from appliance.tsdb.query.caveats import Caveats, Reason
from appliance.tsdb.query.gaps.bursts import BURST_INTERVALS, INSTANT_NS, ends_burst
from appliance.tsdb.query.gaps.intervals import STREAM_NS, TICK_NS
from appliance.tsdb.query.gaps.reporting_intervals import ReportingIntervals
from appliance.tsdb.query.held import intervals_ns
from appliance.tsdb.query.history import History, reading_count
from appliance.tsdb.query.iterator import overlapping
from appliance.tsdb.query.pieces import Indexes
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.silences import held_in_history
from appliance.tsdb.query.summaries import stand_ins
from appliance.tsdb.query.summaries.reading import Summarized
from appliance.tsdb.query.windows import Numbering, WindowGrid

PROBES: Final = (0.10488, 0.29496, 0.50991, 0.70711, 0.89443)
"""The shares of a range at which its rate is looked up. Each decodes a block.

They are uneven, because even steps through a round range may all meet the same phase of a sensor's timer.
"""

PROBED_READINGS: Final = 2 * BURST_INTERVALS + 1
"""So many readings hold BURST_INTERVALS of one burst, wherever they begin."""

TIMED_READINGS: Final = 6 * BURST_INTERVALS
"""So many readings hold four whole runs that are too short to count as bursts by themselves."""

TIMER_JITTER: Final = 0.1
"""The share by which a timer's periods, and the lengths of its bursts, may differ from their median."""

STREAM_SHARE: Final = 0.98
"""A stream has at least this share of the readings that its rate would give."""


def has_bursts(readings: SeriesReader, first: int, last: int) -> bool:
    """Return whether a series is sampled faster than twice a second throughout first..last, and pauses.

    The oldest hour of readings answers for a range before them, as after retention.
    """
    view = readings.view
    if last < view.first_time:
        last = view.first_time + HOUR_NS
    first, last = (min(max(time, view.first_time), view.last_time) for time in (first, last))
    # The query reads the range's start anyway, so a stream costs no further block.
    if (interval_ns := _fast_run(readings, first)) and _is_stream(readings, first, last, interval_ns):
        return False
    return all(_fast_run(readings, first + int((last - first) * share)) for share in PROBES)


def _is_stream(readings: SeriesReader, first: int, last: int, interval_ns: float) -> bool:
    """Return whether readings at this interval fill first..last, judged by its first and last full hour."""
    view = readings.view
    # A series that has never paused needs no read. Its count is too high after a drop or an overwrite.
    unfilled_ns = view.last_time - view.first_time - view.reading_count * interval_ns
    if abs(unfilled_ns) <= (1 - STREAM_SHARE) * (last - first):
        return True
    # Full hours cut no summary.
    for hour in {first // HOUR_NS + 2, max(last // HOUR_NS, first // HOUR_NS + 2)}:
        end = min(hour * HOUR_NS, view.last_time)
        begin = max(end - HOUR_NS, view.first_time)
        if reading_count(readings, begin, end - 1) * interval_ns < STREAM_SHARE * (end - begin):
            return False
    return True


def _fast_run(readings: SeriesReader, time: int) -> float | None:
    """Return the usual interval of the readings from a time on, or None if they are slow or have heartbeats.

    A few quick ones are not enough: a sensor that reports only changes repeats a message, or follows a dimmer.
    """
    times = _probe(readings, time, PROBED_READINGS).times
    lengths_ns = (times[BURST_INTERVALS:] - times[:-BURST_INTERVALS]).view(np.uint64)
    intervals = np.diff(times).view(np.uint64)
    if not (lengths_ns < BURST_INTERVALS * STREAM_NS).any():
        is_mostly_quick = _is_usual(intervals < STREAM_NS)
        if is_mostly_quick and _are_timed_bursts(_probe(readings, time, TIMED_READINGS)):
            return float(np.median(intervals))
        return None
    # Two pauses in a row show heartbeats, which a plain mean would drown. Weights fit if such pauses end a burst.
    is_pause = (intervals >= STREAM_NS) & ends_burst(intervals, lengths_ns.min(keepdims=True))
    if (is_pause[:-1] & is_pause[1:]).any():
        return None
    return float(np.median(intervals))


def _probe(readings: SeriesReader, time: int, count: int) -> Columns:
    """Return `count` readings from a time on, or the series' last ones if fewer follow."""
    found = readings.first_from(time, count)
    return found if len(found.times) == count else readings.last_before(TIME_MAX + 1, count)


def _are_timed_bursts(readings: Columns) -> bool:
    """Return whether short runs of quick readings are samples: a timer starts and ends them, and they oscillate.

    A timer may also switch a lamp. But its ramp, a pulse and a repeated message go in one direction only.
    """
    starts = np.flatnonzero(np.diff(readings.times).view(np.uint64) >= STREAM_NS) + 1
    runs = np.split(readings.values, starts)[1:-1]
    # Fewer periods than three are often equal by chance.
    if len(runs) < 3:
        return False
    periods_ns = np.diff(readings.times[starts]).view(np.uint64)
    oscillates = np.array([(run[1:] > run[:-1]).any() and (run[1:] < run[:-1]).any() for run in runs])
    return _is_usual(_is_near_median(periods_ns) & _is_near_median(np.diff(starts)) & oscillates)


def _is_near_median(numbers: Lengths | Indexes) -> Mask:
    median = np.median(numbers)
    is_near: Mask = np.abs(numbers - median) <= TIMER_JITTER * median
    return is_near


def _is_usual(is_true: Mask) -> bool:
    return 2 * int(np.count_nonzero(is_true)) > len(is_true)


def as_held(means: Columns, grid: WindowGrid, first: int, last: int) -> Columns:
    """Turn the means of windows in first..last into readings that hold from each window's start to its end."""
    if not grid.has_steps:
        return Columns(np.array([first]), means.values)
    numbering = Numbering(grid, first, last)
    begins = np.maximum(means.times, first)
    following = numbering.numbers(begins) + np.uint64(1)
    times = np.column_stack((begins, numbering.starts(following))).ravel()
    values = np.column_stack((means.values, np.full(len(begins), np.nan))).ravel()
    # The range ends the last window.
    count = len(times) - int(following[-1] == numbering.count)
    return Columns(times[:count], values[:count])


class SilenceFinder:
    """Adds a caveat for each outage of first..last, while another pass reads the range.

    until: the end of the interval after the series' last reading.
    """

    def __init__(self, history: History, first: int, last: int, until: int, caveats: Caveats) -> None:
        self._history = history
        self._readings = history.readings
        self._first, self._last, self._until = first, last, until
        self._caveats = caveats
        self._lines = ReportingIntervals(self._readings, until)
        self._newest = self._readings.last_before(first, 1)
        self.has_earlier = len(self._newest.times) > 0
        is_in_burst = self.has_earlier and first - self._newest.times.item() < STREAM_NS
        self.opening = float(self._newest.values.item()) if is_in_burst else math.nan
        """The value that holds at `first`."""

    def watching(self, pieces: Iterator[Summarized]) -> Iterator[Summarized]:
        """Pass the range's pieces through."""
        history, first, last = self._history, self._first, self._last
        rolled_until = max((part.end for part in history.parts if part.start <= last), default=first)
        if rolled_until > first:
            # The intervals between a roll-up's windows have their own limits.
            held = held_in_history(
                history,
                first,
                min(rolled_until - 1, last),
                self._until,
                self._caveats,
                is_power=False,
                is_state=False,
                is_signal=True,
                grid=WindowGrid(),
                moves_cut_windows=False,
            )
            deque(held, 0)
        for piece in pieces:
            self._note(piece, rolled_until if rolled_until > first else None)
            yield piece
        if len(self._newest.times) and rolled_until <= last:
            following = self._readings.first_from(last + 1, 1).times.tolist()
            end = max(following[0] if following else self._until, self._newest.times.item())
            self._note(Summarized(Columns(np.array([end]), self._newest.values)), None)

    def _note(self, piece: Summarized, since: int | None) -> None:
        """Examine the intervals up to the end of a piece. since: earlier ones are ignored."""
        ends = stand_ins.ends(piece)
        times, values = np.append(self._newest.times, ends.times), np.append(self._newest.values, ends.values)
        self._newest = Columns(times[-1:], values[-1:])
        is_long = intervals_ns(times) > TICK_NS
        if since is not None:
            is_long &= times[:-1] >= since
        if not is_long.any():
            return
        is_pause = is_long.copy()
        found = []
        if rows := piece.rows:
            # A row is no pause, but may hold one.
            is_pause &= ~np.isin(times[:-1], rows.begin[rows.begin < rows.end])
            doubtful = rows.part(~self._lines.have_no_outage(rows))
            for begin, end in zip(doubtful.begin.tolist(), doubtful.end.tolist(), strict=True):
                for edges, held in overlapping(self._readings.between(begin, end)):
                    found += [edges[at : at + 2] for at in self._lines.outages_among(edges, held[:-1])]
        outages = self._lines.outages_among(times, np.where(is_pause, values[:-1], np.nan))
        if found := found + [times[at : at + 2] for at in outages]:
            begins, stops = np.sort(np.array(found), axis=0).T
            self._caveats.add_within(Reason.SILENCE, begins + INSTANT_NS, stops, self._first, self._last)
