"""Finds the pauses that end a burst. The last sample of a signal says nothing about the time after it.

A pause ends a burst if it is a thousand times as long as the BURST_INTERVALS before it are on average, and those are
shorter than STREAM_NS. Such a pause has no weight in a mean. Whether it is also an outage is another rule's question.

Summaries store what this rule finds within their rows, so another rule needs another format of theirs. Any thread, one
at a time.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from appliance.times.nanoseconds import TIME_MIN
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.format.summaries import Lengths, Mask, Summaries
from appliance.tsdb.query.gaps.intervals import STREAM_NS
from appliance.tsdb.query.pieces import Indexes
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.summaries.reading import Summarized

BURST_INTERVALS: Final = 25
"""The intervals of the shortest burst. A device that repeats a message sends fewer, and a FIFO of 32 samples more."""

PAUSE_INTERVALS: Final = 1_000
"""The least pause after a burst, in its intervals. A sampling program that pauses for a moment stays below it."""

INSTANT_NS: Final = 1
"""The time for which the value before a gap holds, so that its window has a mean."""


def ends_burst(pauses_ns: Lengths, closings_ns: Lengths) -> Mask:
    """Return which pauses end a burst. closings_ns: the length of the BURST_INTERVALS before each."""
    is_long: Mask = pauses_ns // (PAUSE_INTERVALS // BURST_INTERVALS) >= closings_ns
    return is_long & (closings_ns < BURST_INTERVALS * STREAM_NS)


def burst_ends(times: Times) -> Indexes:
    """Return the index of the last reading of each burst that these consecutive times show."""
    # Each burst holds a whole one of these strides. So a slow series needs no pass over all its readings.
    marks = times[:: (BURST_INTERVALS + 1) // 2]
    if not (marks[1:] - marks[:-1] < BURST_INTERVALS * STREAM_NS).any():
        return np.empty(0, np.intp)
    closings = (times[BURST_INTERVALS:-1] - times[: -BURST_INTERVALS - 1]).view(np.uint64)
    pauses = np.diff(times[BURST_INTERVALS:]).view(np.uint64)
    return np.flatnonzero(ends_burst(pauses, closings)) + BURST_INTERVALS


def have_bursts(rows: Summaries) -> Mask:
    """Return in or after which of some consecutive rows a burst ends."""
    pauses = (rows.begin[1:] - rows.end[:-1]).view(np.uint64)
    is_last = np.append(ends_burst(pauses, _closings_ns(rows)[:-1]), False)
    found: Mask = (rows.pause_ns > 0) | (is_last & _have_whole_closing(rows))
    return found


def may_hide_pause(rows: Summaries) -> Mask:
    """Return which of some consecutive rows may have a pause that their `pause_ns` lacks.

    A row cannot judge its first BURST_INTERVALS. A burst that ends among them includes the interval before the row, so
    it is at least that long. This holds only if no reading lies between the rows.
    """
    # Nothing is known of the time before the first row, so its bound is 0.
    before = (rows.begin - np.append(rows.begin[0], rows.end[:-1])).view(np.uint64)
    is_lone = rows.begin == rows.end
    may_hide = ends_burst(rows.opening_ns, before)
    if (is_old := rows.lacks_deviations).any():
        # Format 1 has judged none of its intervals, and gives no bound. Assume twice the fastest rate around it.
        closings = _closings_ns(rows)
        previous = np.where(is_lone[:-1], before[1:], closings[:-1])
        fastest = np.minimum(closings, np.append(before[0], previous))
        may_hide |= is_old & ends_burst(rows.longest_ns, np.minimum(before, fastest // 2))
    may_hide[is_lone] = False
    return may_hide


def _closings_ns(rows: Summaries) -> Lengths:
    """Return `closing_ns`, with an estimate for the rows of format 1."""
    is_old = rows.lacks_deviations
    return np.where(is_old, _mean_closings_ns(rows), rows.closing_ns) if is_old.any() else rows.closing_ns


def _mean_closings_ns(rows: Summaries) -> Lengths:
    counts = np.maximum(rows.valid_count + rows.nan_count - 1, BURST_INTERVALS).view(np.uint64)
    closings: Lengths = (rows.lengths_ns - rows.pause_ns) // counts * BURST_INTERVALS
    return closings


def _have_whole_closing(rows: Summaries) -> Mask:
    return rows.valid_count + rows.nan_count > BURST_INTERVALS


class BurstEnds:
    """Follows a read of a series, and finds the bursts that end at one of its readings or with one of its rows."""

    def __init__(self, readings: SeriesReader) -> None:
        """Begin a read, which must have BURST_INTERVALS readings before the first one that is asked about."""
        self._readings = readings
        self._recent: Times = np.full(BURST_INTERVALS, TIME_MIN)
        """The last readings that lay in no row."""

        self._row_end = TIME_MIN
        self._newest = np.empty(0, np.int64), np.empty(0, np.uint64), np.empty(0, np.bool_)
        """The last time so far, the length of the intervals before it, and whether that is more than a lower bound."""

        self._found: list[Times] = []

    def noted(self, piece: Summarized) -> Summarized:
        """Examine the next piece of the read, and return it."""
        times = piece.readings.times
        if piece.rows or len(times) <= BURST_INTERVALS + 1:
            self._note(times, piece.rows)
            return piece
        # Fast path: only the first readings depend on the pieces before.
        self._note(times[: BURST_INTERVALS + 1], None)
        self._found.append(times[burst_ends(times)])
        self._recent = times[-BURST_INTERVALS:]
        closing = (times[-1:] - times[-1 - BURST_INTERVALS]).view(np.uint64)
        self._newest = times[-1:], closing, np.ones(1, np.bool_)
        return piece

    def among(self, edges: Times) -> Indexes:
        """Return the indexes of the intervals that follow a burst. Each call continues where the one before ended.

        edges: rising times of the pieces so far, or of their synthetic readings. The last may lie after the read.
        """
        if edges[-1] > self._newest[0][0]:
            self._note(edges[-1:], None)
        found = np.concatenate(self._found)
        low, high = found.searchsorted(edges[[0, -1]]).tolist()
        self._found = [found[high:]]
        return edges.searchsorted(found[low:high], side="right") - 1

    def _note(self, times: Times, rows: Summaries | None) -> None:
        joined = np.concatenate((self._recent, times))
        since, self._recent = joined[:-BURST_INTERVALS], joined[-BURST_INTERVALS:]
        # The intervals before a reading may reach into a row, whose times are unknown.
        row_ends = np.append(self._row_end, rows.end)[rows.end.searchsorted(times)] if rows else self._row_end
        closings, is_exact = (times - np.maximum(since, row_ends)).view(np.uint64), since > row_ends
        begins = ends = times
        if rows:
            at = times.searchsorted(rows.begin)
            begins, ends = np.insert(times, at, rows.begin), np.insert(times, at, rows.end)
            closings = np.insert(closings, at, _closings_ns(rows))
            is_exact = np.insert(is_exact, at, _have_whole_closing(rows))
            self._row_end = rows.end.item(-1)
        newest, newest_closing, is_newest_exact = self._newest
        begins, ends = np.concatenate((newest, begins)), np.concatenate((newest, ends))
        closings = np.concatenate((newest_closing, closings))
        is_exact = np.concatenate((is_newest_exact, is_exact))
        self._newest = ends[-1:], closings[-1:], is_exact[-1:]

        pauses = (begins[1:] - ends[:-1]).view(np.uint64)
        is_end = ends_burst(pauses, closings[:-1])
        # A round time may cut a few readings off each burst. An upper bound from the row before spares a search.
        upper_bounds = closings[:-2] + np.diff(ends[:-1]).view(np.uint64)
        is_certain = is_exact[:-1].copy()
        is_certain[1:] |= is_exact[:-2] & ends_burst(pauses[1:], upper_bounds)
        for index in np.flatnonzero(is_end & ~is_certain).tolist():
            before = self._readings.last_before(ends.item(index) + 1, BURST_INTERVALS + 1).times
            is_end[index] = len(burst_ends(np.append(before, begins[index + 1]))) > 0
        self._found.append(ends[:-1][is_end])
