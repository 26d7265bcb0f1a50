"""The rules for *cut* windows: those of a roll-up that do not lie wholly in one window of a query.

In a step that is at least as wide as the roll-up, a cut window counts on the side of its middle. So it does in a single
total, if that moves the edges of the range by DETAIL_SHARE of it at most. `CutWindows` decides the other cases.
Wherever a cut window counts, a sum or a count takes only its share. Pure functions, any thread.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum, auto

import numpy as np

from appliance.times.nanoseconds import MILLISECOND_NS, TIME_MAX
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.format.summaries import Floats, Integers, Mask, Summaries
from appliance.tsdb.query.windows import Numbering, WindowGrid


class CutWindows(Enum):
    """The treatment of a cut window in a finer step, or in a total whose edges it would move too far."""

    MISSING = auto()
    """It is lost to the query's windows that it touches, so that every number is exact."""

    AT_MIDDLE = auto()
    """It counts where its middle lies, if that is in the range, and no finer source has readings in it."""

    AS_CHART = auto()
    """It also counts beside finer sources, and in a range too short to hold its middle. See `History` too."""


def are_cut(begins: Times, ends: Times, grid: WindowGrid, span: Span, *, ends_range: bool) -> Mask:
    """Return which of the ascending windows [begin, end) an edge of the grid or of a span cuts.

    ends_range: whether the query's range ends with the span.
    """
    reaches_beyond = ends - 1 > span.last
    if ends_range:
        # Grafana's times have milliseconds, so it ends a whole month at 23:59:59.999.
        reaches_beyond &= ends - MILLISECOND_NS != span.last
    numbering = Numbering(grid, begins.item(0), ends.item(-1))
    has_edge = numbering.numbers(begins) != numbering.numbers(ends - 1)
    is_cut: Mask = has_edge | (begins < span.first) | reaches_beyond
    return is_cut


def middles(begins: Times, ends: Times) -> Times:
    return begins + (ends - begins) // 2


def times_in_chart(begins: Times, ends: Times, span: Span, points: WindowGrid | None) -> Times:
    """Return the middles of windows, moved into the range where its line would otherwise lack a point.

    points: the windows of the line, if they are no wider than those of the roll-up.
    """
    times = middles(begins, ends)
    nearest = times.clip(span.first, span.last)
    is_moved = (ends - begins) > min(span.last - span.first + 1, TIME_MAX)
    if points:
        numbering = Numbering(points, begins.item(0), ends.item(-1))
        is_moved |= numbering.numbers(nearest) == numbering.numbers(times)
    return np.where(is_moved, nearest, times)


def shares(rows: Summaries, grid: WindowGrid, span: Span, at_once: int) -> Iterator[Summaries]:
    """Divide the counts and sums of windows among those of a grid, within a span. Yield at most `at_once` rows each.

    The readings of a window are taken to be evenly spaced and equal. So its shares are whole counts that add up to its
    own, a single reading lies at its middle, and a narrow step makes no more rows than there were readings.
    """
    lows, highs = np.maximum(rows.begin, span.first), np.minimum(rows.end, span.last)
    numbering = Numbering(grid, lows.item(0), highs.item(-1))
    first_numbers = numbering.numbers(lows)
    window_counts = (numbering.numbers(highs) - first_numbers).astype(np.int64) + 1
    if ((window_counts == 1) & (lows == rows.begin) & (highs == rows.end)).all():
        yield rows
        return
    skipped = _count_before(rows, lows)
    reading_counts = _count_before(rows, highs + 1) - skipped
    sizes = np.minimum(window_counts, reading_counts)
    ends = sizes.cumsum()
    for offset in range(0, ends.item(-1), at_once):
        indexes = np.arange(offset, min(offset + at_once, ends.item(-1)))
        at = ends.searchsorted(indexes, "right")
        whole, places = rows.part(at), indexes - (ends - sizes)[at]
        numbers = first_numbers[at] + places.astype(np.uint64)
        times = np.where(places == 0, lows[at], numbering.starts(numbers))
        stops = np.where(places == sizes[at] - 1, highs[at] + 1, numbering.starts(numbers + np.uint64(1)))
        # Where the windows outnumber the readings, each reading is a share.
        is_single = (reading_counts < window_counts)[at]
        since = np.where(is_single, skipped[at] + places, _count_before(whole, times))
        until = np.where(is_single, since + 1, _count_before(whole, stops))
        times = np.where(is_single, _time_of(whole, since).clip(lows[at], highs[at]), times)
        yield _share(whole, since, until, times)


def _count_before(rows: Summaries, times: Times) -> Integers:
    """Return how many of each row's evenly spaced readings lie before a time within it."""
    lengths_ns = rows.end - rows.begin + 1
    counts = np.ceil((times - rows.begin).astype(np.float64) * rows.valid_count / lengths_ns - 0.5)
    return np.where(times > rows.end, rows.valid_count, counts.astype(np.int64))


def _time_of(rows: Summaries, indexes: Integers) -> Times:
    """Return the time of one of each row's evenly spaced readings."""
    offsets_ns = (indexes + 0.5) * ((rows.end - rows.begin + 1) / rows.valid_count)
    times: Times = rows.begin + offsets_ns.astype(np.int64)
    return times


def _share(rows: Summaries, since: Integers, until: Integers, times: Times) -> Summaries:
    """Return rows with the count and the sums of each row's readings from one index to another, all at one time."""
    counts = until - since
    before, through = since / rows.valid_count, until / rows.valid_count

    def integer_sum(part: Floats) -> Integers:
        # The running sum is rounded, so that the shares add up.
        return np.where(part == 1, rows.integer_sum, np.rint(rows.integer_sum * part).astype(np.int64))

    with np.errstate(all="ignore"):
        return rows._replace(
            begin=times,
            end=times,
            first_time=times,
            last_time=times,
            min_time=times,
            max_time=times,
            valid_count=counts,
            float_sum=np.where(
                counts == rows.valid_count, rows.float_sum, rows.float_sum * counts / rows.valid_count
            ),
            integer_sum=integer_sum(through) - integer_sum(before),
        )
