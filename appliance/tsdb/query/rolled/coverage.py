"""Divides the time in which a series' readings were dropped among its roll-ups, and adds the gaps that they fill.

Invariant: as in history.py, each time goes to the finest roll-up that covers it. Only one whose windows the query
cuts yields to a wider one that it does not cut, as weeks do to months. Any thread.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.corrections import Link
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.query.gaps.filled import compared_span
from appliance.tsdb.query.history import WIDTHS_MAX, Part, Sources, filled_spans, whole_parts
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.windows import WindowGrid
from appliance.tsdb.series.view import SeriesView

SAMPLED_EDGES: Final = 4
"""The consecutive edges of a query's windows that show whether it cuts a roll-up. Two months may begin on a Monday."""


class Coverage:
    """The roll-ups that stand in for a series' dropped readings, and the spans that none covers.

    span, grid: those of the query. as_chart: roll-ups also stand in for readings that were deleted, or never imported.
    """

    def __init__(
        self, readings: SeriesReader, sources: Sources, span: Span, grid: WindowGrid, *, as_chart: bool
    ) -> None:
        self._readings = readings
        self._span = span
        self._grid = grid
        self.parts: list[Part] = []
        """For each series of the chain, the preferred first. Their outer windows may overlap."""

        self.missing: list[range] = []
        self.filled: list[range] = []
        """The gaps in and near the span that brought windows fill."""

        for link in reversed(list(sources.corrections.links(sources.names))):
            wholes = whole_parts(link, sources, readings)[:WIDTHS_MAX]
            self._add(link, sources, wholes, as_chart=as_chart)

    def _add(self, link: Link, sources: Sources, wholes: list[Part], *, as_chart: bool) -> None:
        """Add the parts and the missing spans of one series of the chain."""
        own = sources.views.found.get(link.series.names)
        counted = [(whole, (whole.stored("count") or whole.maxima).view) for whole in wholes]
        dropped_whole_before = max(
            (whole.recorded_time(counts) for whole, counts in counted), default=TIME_MIN
        )
        gone_before = dropped_before = max(dropped_whole_before, sources.dropped_before[link.series.names])
        born = _born(counted)
        if as_chart:
            gone_before = max(dropped_before, own.first_time) if own else TIME_MAX
        elif len(counted) > 1:
            shared = range(max(counts.first_time for _, counts in counted), gone_before)
            counted.sort(key=lambda pair: self._cuts(pair[0], shared))
        gaps = missing = _within([range(link.start, link.end)], born, gone_before)
        stored = sources.views.narrowed.get(link.series.names)
        readings = self._readings.of(stored) if stored else None
        compared = compared_span(readings, sources.brought[link.series.names], self._span)
        preferred: list[Part] = []
        for whole, counts in counted:
            windows = whole.roll_up.windows
            end = max(windows.end_of(counts.last_time), whole.recorded_time(counts))
            parts = [
                replace(whole, start=gap.start, end=gap.stop) for gap in _within(gaps, counts.first_time, end)
            ]
            filled = filled_spans(whole, preferred, readings, compared, parts)
            self.filled += filled
            self.parts += (
                _extended(parts, whole, range(filled[0].start, filled[-1].stop)) if filled else parts
            )
            complete_from = windows.end_of(max(counts.first_time, _lacks_before(whole, counts)) - 1)
            lacking = [
                range(TIME_MIN, complete_from),
                *_within(whole.holes, complete_from, end),
                range(max(complete_from, end), TIME_MAX),
            ]
            missing = _shared(missing, lacking)
            # A roll-up without counts gives no totals, so a wider one is still needed for its time.
            if as_chart or whole.exact("count"):
                preferred.append(whole)
                gaps = _shared(gaps, lacking)
        self.missing += _within(missing, TIME_MIN, dropped_before)

    def _cuts(self, whole: Part, dropped: range) -> tuple[bool, int]:
        """Return whether the query's windows cut those of a roll-up in a span, and how many ends of its range do."""
        first, last = self._span
        if max(first, dropped.start) > (newest := min(last, dropped.stop - 1)):
            return False, 0

        def cuts(edge: int) -> bool:
            is_relevant = max(first, dropped.start) <= edge <= min(last + 1, TIME_MAX)
            return is_relevant and whole.roll_up.windows.begin_of(edge) < min(edge, dropped.stop)

        edges = []
        if self._grid.has_steps:
            edges.append(self._grid.begin_of(newest) + self._grid.width_at(newest))
            while len(edges) < SAMPLED_EDGES and edges[-1] > dropped.start:
                edges.append(self._grid.begin_of(edges[-1] - 1))
        return any(map(cuts, edges)), cuts(first) + cuts(last + 1)


def _extended(parts: list[Part], whole: Part, span: range) -> list[Part]:
    """Add a span to the ascending parts of a roll-up. One does for all its gaps, since a read compares each window."""
    before = [part for part in parts if part.end < span.start]
    after = [part for part in parts if part.start > span.stop]
    met = parts[len(before) : len(parts) - len(after)]
    start, end = (
        min([span.start, *(part.start for part in met)]),
        max([span.stop, *(part.end for part in met)]),
    )
    return [*before, replace(whole, start=start, end=end), *after]


def _born(counted: list[tuple[Part, SeriesView]]) -> int:
    """Return the time before which a series had no readings, or TIME_MIN. counted: its roll-ups, the finest first.

    That is known if the roll-up that reaches back furthest lacks nothing.
    """
    oldest, born = TIME_MAX, TIME_MIN
    for whole, counts in counted:
        windows = whole.roll_up.windows
        if windows.end_of(counts.first_time) <= oldest:
            oldest, born = counts.first_time, TIME_MIN
        if _lacks_before(whole, counts) == TIME_MIN and counts.first_time <= oldest:
            born = max(born, windows.end_of(counts.first_time - 1))
    return born


def _lacks_before(whole: Part, counts: SeriesView) -> int:
    """Return the time before which a roll-up's windows were dropped, or never computed. TIME_MIN if it has all."""
    return max(counts.dropped_before, whole.recorded_time(whole.maxima.view))


def _shared(spans: list[range], others: list[range]) -> list[range]:
    return [span for other in others for span in _within(spans, other.start, other.stop)]


def _within(spans: Iterable[range], start: int, end: int) -> list[range]:
    clipped = (range(max(span.start, start), min(span.stop, end)) for span in spans)
    return [span for span in clipped if span]
