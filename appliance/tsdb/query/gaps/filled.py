"""Finds where windows that were imported, from a file or a site, count readings which the series lacks.

`apply` cannot tell, because it reads no readings. It records only the span of all such windows (`Series.imported`). A
backup brings the readings too, and then no window is needed. Any thread, one at a time.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

import numpy as np

from appliance.times.nanoseconds import DAY_NS
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.columns import Columns, Times
from appliance.tsdb.format.summaries import Integers, Mask
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.summaries.synthetic import in_one_window
from appliance.tsdb.query.windows import WindowGrid

MARGIN_NS_MAX: Final = 7 * DAY_NS
"""How far beyond a query's range windows are compared. Where the readings were dropped, the next may be years away."""

Counted = tuple[Times, Times, Integers]
"""The first and last times of some readings, summaries or windows, and the number of readings in each."""


def compared_span(readings: SeriesReader | None, imported: range, span: Span) -> range:
    """Return the part of `imported` that matters to a query: its range, with the steps into it and out of it."""
    first, last = span.first - MARGIN_NS_MAX, span.last + MARGIN_NS_MAX
    if readings and imported.start <= last and first < imported.stop:
        if imported.start < span.first:
            first = max([first, *readings.last_before(span.first, 1).times.tolist()])
        if span.last < imported.stop - 1:
            last = min([last, *readings.first_from(span.last + 1, 1).times.tolist()])
    return range(max(first, imported.start), min(last + 1, imported.stop))


def filled_runs(
    counted: Columns,
    ends: Times,
    lacks_count: Mask,
    grid: WindowGrid,
    preferred: Iterable[Iterator[Counted]],
    readings: SeriesReader | None,
) -> Iterator[range]:
    """Yield the runs of some windows of a grid that count more than the readings, and than each preferred roll-up.

    Nothing else has readings within a run. A window without a count may hold more than any roll-up shows, so it is
    compared with the readings alone.
    """
    begins, sources = counted.times, [(source, lacks_count) for source in preferred]
    first, last = begins.item(0), ends.item(-1) - 1
    if readings:
        # Fast path for a restored backup: one total needs only summaries, however narrow the windows are.
        is_unbroken = (ends[:-1] == begins[1:]).all()
        if is_unbroken and reading_count(readings, first, last) == counted.values.sum():
            return
        sources.append((_of_readings(readings, grid, first, last), np.zeros_like(lacks_count)))
    is_needed = counted.values > 0
    follows_others = np.zeros(len(begins) + 1, np.bool_)
    for source, is_exempt in sources:
        # What overlaps several windows counts in each, so that weeks and months do not seem to fill each other's gaps.
        steps = np.zeros(len(begins) + 1, np.int64)
        for firsts, lasts, counts in source:
            lows, highs = ends.searchsorted(firsts, "right"), begins.searchsorted(lasts, "right")
            np.add.at(steps, lows, counts)
            np.subtract.at(steps, highs, counts)
            follows_others[lows[lows == highs]] = True
        is_needed &= is_exempt | (steps.cumsum()[:-1] < counted.values)
        if not is_needed.any():
            return
    goes_on = is_needed[:-1] & is_needed[1:] & ~follows_others[1:-1]
    starts, stops = is_needed & ~np.append(False, goes_on), is_needed & ~np.append(goes_on, False)
    yield from map(range, begins[starts].tolist(), ends[stops].tolist())


def _of_readings(readings: SeriesReader, grid: WindowGrid, first: int, last: int) -> Iterator[Counted]:
    for decoded, rows in readings.checked(readings.summarized(first, last, in_one_window(grid, first))):
        yield decoded.times, decoded.times, np.ones(len(decoded.times), np.int64)
        if rows is not None:
            yield rows.begin, rows.end, rows.valid_count + rows.nan_count


def reading_count(readings: SeriesReader, first: int, last: int) -> int:
    """Count the readings with first <= time <= last, by their summaries where they have some."""
    return sum(int(counts.sum()) for *_, counts in _of_readings(readings, WindowGrid(), first, last))
