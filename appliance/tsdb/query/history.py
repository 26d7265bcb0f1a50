"""The whole history of a series: its readings, and the roll-ups that have outlived theirs or fill their gaps.

Invariant: each time goes to the finest source that covers it: the readings, then ever wider roll-ups. Only a roll-up
whose windows the query cuts yields to a wider one that it does not cut, as weeks do to months. Where two sources
overlap, a window replaces the finer one only if it counts more readings. Each series of a chain (corrections.py) is
divided by itself, because each has its own policy. Any thread, one at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

import numpy as np
from msgspec.structs import replace

from appliance import limits
from appliance.model import ValueType
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.corrections import Link
from appliance.tsdb.encoding.chunks import Span, clip
from appliance.tsdb.encoding.columns import Columns, Times, value_dtype
from appliance.tsdb.query.caveats import Caveats, Reason
from appliance.tsdb.query.corrected import CorrectedReadings, common_type
from appliance.tsdb.query.gaps.filled import compared_span, filled_runs
from appliance.tsdb.query.iterator import rechunk
from appliance.tsdb.query.rolled.parts import Part, Sources, whole_parts
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.windows import WindowGrid
from appliance.tsdb.series.view import ReadStored, SeriesView, StoredSpan, stored_spans
from appliance.util.cached_property import cached_property

WIDTHS_MAX: Final = 2 * limits.ROLL_UPS_MAX
"""The roll-ups of a series that are compared. Each is checked against all finer ones, and anybody may write more."""

COMPARED_WINDOWS: Final = 16_384
"""The imported windows that are compared together."""

SAMPLED_EDGES: Final = 4
"""The consecutive edges of a query's windows that show whether it cuts a roll-up. Two months may begin on a Monday."""

Synthesizer = Callable[[Part, int, int], Iterator[Columns]]
"""Yields made-up readings for a part, at least those with first <= time <= last."""


class _Division(NamedTuple):
    """The roll-ups that stand in for one series of a chain. Those that are preferred come first."""

    link: Link
    readings: SeriesReader | None
    dropped: list[Part]
    """The parts for the time before its readings."""

    filled: list[list[Part]]
    """For each roll-up, the ascending parts for gaps between its readings."""


class History:
    """The corrected readings of a series, and the roll-ups that stand in for those that are gone.

    span: the range of a query, in and near which windows are compared with the readings around them. grid: its windows,
    if it prefers the roll-ups that these do not cut. is_exact: roll-ups stand in only for readings that a policy has
    dropped or an import lacks, and not for those that were deleted.
    """

    def __init__(
        self,
        readings: SeriesReader,
        sources: Sources | None = None,
        span: Span | None = None,
        grid: WindowGrid | None = None,
        *,
        is_exact: bool = False,
    ) -> None:
        self.readings = readings
        self._sources = sources
        self._span = span
        self._grid = grid
        self._divisions: list[_Division] = []
        self.candidates: list[Part] = []
        """The parts for a reader that compares each window with the finer sources: for each series of the chain, the
        preferred first. They may overlap each other and the readings."""

        self.missing: list[range] = []
        """The spans that have neither readings nor roll-ups any more."""

        self.filled: list[range] = []
        """The gaps in and near the span that imported windows fill."""

        self.is_swayed_by_grid = False
        """Whether a single total of the span would prefer other roll-ups."""

        if sources is None or not sources.has_roll_ups:
            self.missing = _within([range(TIME_MIN, TIME_MAX)], TIME_MIN, readings.view.dropped_before)
            return
        if sources.names not in sources.views.found:
            # The view is that of a roll-up, whose row stands in for the name.
            self.readings = readings.of(_corrected(sources).view(readings.view))
        for link in reversed(list(sources.corrections.links(sources.names))):
            self._divide(link, sources, is_exact=is_exact)

    def _divide(self, link: Link, sources: Sources, *, is_exact: bool) -> None:
        """Add the parts and the missing spans of one series of the chain."""
        own = sources.views.narrowed.get(link.series.names)
        wholes = whole_parts(link, sources, self.readings)[:WIDTHS_MAX]
        counted = [(whole, (whole.stored("count") or whole.maxima).view) for whole in wholes]
        dropped_whole_before = max(
            (whole.recorded_time(counts) for whole, counts in counted), default=TIME_MIN
        )
        gone_before = dropped_before = max(dropped_whole_before, sources.dropped_before[link.series.names])
        born = _born(counted)
        if not is_exact:
            gone_before = max(dropped_before, own.first_time) if own else TIME_MAX
        if (span := self._span) and (grid := self._grid) and len(counted) > 1:
            shared = range(max(counts.first_time for _, counts in counted), gone_before)
            cuts = {whole: _cuts(whole, shared, span, grid) for whole in wholes}
            counted.sort(key=lambda pair: cuts[pair[0]])
            of_total = sorted(wholes, key=lambda whole: cuts[whole][1])
            self.is_swayed_by_grid |= of_total != [whole for whole, _ in counted]
        gaps = missing = _within([range(link.start, link.end)], born, gone_before)
        readings = self.readings.of(own) if own else None
        imported = sources.imported[link.series.names]
        compared = compared_span(readings, imported, self._span) if self._span else range(0)
        division = _Division(link, readings, [], [])
        self._divisions.append(division)
        preferred: list[Part] = []
        for whole, counts in counted:
            windows = whole.roll_up.windows
            end = max(windows.end_of(counts.last_time), whole.recorded_time(counts))
            parts = [
                replace(whole, start=gap.start, end=gap.stop) for gap in _within(gaps, counts.first_time, end)
            ]
            filled = _filled_spans(whole, preferred, readings, compared, parts)
            division.dropped.extend(parts)
            division.filled.append(
                [replace(whole, start=run.start, end=run.stop, fills_gap=True) for run in filled]
            )
            self.filled += filled
            self.candidates += (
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
            if not is_exact or whole.exact("count"):
                preferred.append(whole)
                gaps = _shared(gaps, lacking)
        self.missing += _within(missing, TIME_MIN, dropped_before)

    @cached_property
    def parts(self) -> list[Part]:
        """The parts for a reader that takes each time from one source: without overlap, and the oldest first."""
        found: list[Part] = []
        for link, readings, dropped, filled in self._divisions:
            parts: list[Part] = []
            for at, part in enumerate(dropped):
                if (start := _needed_from(part, dropped[:at], readings)) < part.end:
                    parts = _overlaid(parts, [replace(part, start=start)])
            if readings and self._span:
                parts = [rest for part in parts for rest in _without_restored(part, readings, self._span)]
            # The step to the next source belongs to the roll-up. So does the gap up to the next series of the chain.
            limits = [*(part.start for part in parts[1:]), link.end]
            for at, (part, limit) in enumerate(zip(parts, limits, strict=False)):
                end = min([limit, *(readings.first_from(part.end, 1).times.tolist() if readings else ())])
                parts[at] = replace(part, end=end if end <= TIME_MAX else min(part.end, part.stored_until))
            for of_roll_up in filled:
                parts = _overlaid(parts, of_roll_up)
            found += [part for part in parts if part.start < part.end]
        return found

    @cached_property
    def value_type(self) -> ValueType | None:
        if not (self._sources and self._divisions):
            return self.readings.view.value_type
        corrected = _corrected(self._sources)
        maxima = [part.maxima.view for part in self.parts]
        return common_type([*corrected.stored.found.values(), *maxima], converts=corrected.converts)

    def leave_out(self, starts: Times, ends: Times) -> None:
        """Cut the ascending spans [start, end) out of the parts, so that the readings are used there instead."""
        self.parts[:] = _without(self.parts, starts, ends)

    def add_missing(self, caveats: Caveats, *, with_steps: bool = False) -> None:
        """Add a DROPPED caveat for each span that has neither readings nor roll-ups any more.

        with_steps: it reaches to the next source, because the step to that is lost too.
        """
        for span in self.missing:
            end = span.stop
            if with_steps:
                starts = (max(part.start, end) for part in self.parts if end < part.end)
                end = min([*self.readings.first_from(end, 1).times.tolist(), *starts], default=end)
            caveats.add_span(Reason.DROPPED, span.start, end)

    def spans(self, first: int, last: int) -> Iterator[tuple[Part | None, int, int]]:
        """Split first <= time <= last by source. Yield (part, first, last), with None where the readings are used."""
        for part in self.parts:
            if part.end <= first or part.start > last:
                continue
            if first < part.start:
                yield None, first, part.start - 1
            yield part, max(first, part.start), min(last, part.end - 1)
            first = part.end
        if first <= last:
            yield None, first, last

    def joined(self, synthesize: Synthesizer) -> SeriesReader:
        """Return a reader of the whole history: real readings, and those that `synthesize` makes up for the parts."""
        view = self.readings.view
        if not self.parts:
            return self.readings
        value_type = self.value_type
        assert value_type is not None
        return self.readings.of(
            replace(
                view,
                value_type=value_type,
                first_time=min(view.first_time, self.parts[0].start),
                last_time=max(view.last_time, min(self.parts[-1].end, TIME_MAX)),
                corrected=_Joined(self, synthesize, value_type),
            )
        )


class _Joined:
    """Reads real and made-up readings as one series. It implements `Corrected` of series/view.py."""

    def __init__(self, history: History, synthesize: Synthesizer, value_type: ValueType) -> None:
        view = history.readings.view
        self.series_refs = [view.series_ref]
        self.new_meters = view.corrected.new_meters if view.corrected else ()
        self._history = history
        self._synthesize = synthesize
        self._dtype = value_dtype(value_type)

    def read(self, read_stored: ReadStored, first: int, last: int) -> Iterator[Columns]:
        for part, low, high in self._history.spans(first, last):
            pieces: Iterator[Columns]
            if part:
                pieces = (
                    clip(piece, low, high) for piece in self._synthesize(part, low, high) if len(piece.times)
                )
            else:
                pieces = read_stored(self._history.readings.view, first=low, last=high)
            for piece in pieces:
                if len(piece.times):
                    yield Columns(piece.times, piece.values.astype(self._dtype, copy=False))

    def stored_spans(self, first: int, last: int) -> Iterator[StoredSpan]:
        for part, low, high in self._history.spans(first, last):
            if not part:
                yield from stored_spans(self._history.readings.view, low, high)


def _corrected(sources: Sources) -> CorrectedReadings:
    return CorrectedReadings(sources.names, sources.corrections, sources.views.narrowed.get)


def _needed_from(part: Part, preferred: Sequence[Part], readings: SeriesReader | None) -> int:
    """Return the start of a part's first window that has more than the finer sources, or else the part's end.

    A roll-up takes over with a whole window, because the synthetic readings of a window lie at its beginning.
    """
    windows = part.roll_up.windows
    since = max(windows.begin_of(part.start), TIME_MIN)
    finer = [other for other in preferred if other.roll_up.width != part.roll_up.width]
    by_width = list({other.roll_up.width: other for other in finer}.values())
    is_shared = any(since < other.end and other.start < part.start for other in finer)
    if is_shared and not _filled_spans(part, by_width, readings, range(since, part.start + 1), ()):
        since = windows.end_of(since)
    start = int(part.maxima.first_from(since, 1).times.min(initial=min(part.end, TIME_MAX)))
    # A roll-up adds nothing if it begins with the first reading, unless that window has lost some.
    if readings and start >= max(windows.begin_of(readings.view.first_time), part.dropped_before):
        return part.end
    return max(start, part.link.start)


def _without_restored(part: Part, readings: SeriesReader, span: Span) -> list[Part]:
    """Return what is left of a part, in and near a span, beside the readings that came after their time was dropped."""
    compared = compared_span(None, range(max(part.start, readings.view.first_time), part.end), span)
    if not compared:
        return [part]
    windows = part.roll_up.windows
    runs = _filled_spans(part, (), readings, compared, ())
    starts = [max(windows.begin_of(compared.start), TIME_MIN), *(run.stop for run in runs)]
    ends = [*(run.start for run in runs), min(windows.end_of(compared.stop - 1), TIME_MAX)]
    return _without([part], np.array(starts), np.array(ends))


def _overlaid(parts: list[Part], others: list[Part]) -> list[Part]:
    """Merge two lists of ascending parts. Where they overlap, the others win."""
    if not others:
        return parts
    starts, ends = np.array([(other.start, other.end) for other in others]).T
    return sorted([*_without(parts, starts, ends), *others], key=lambda part: part.start)


def _without(parts: list[Part], starts: Times, ends: Times) -> list[Part]:
    """Cut the ascending spans [start, end) out of some parts."""
    found = []
    for part in parts:
        # The gaps between the spans, within the part.
        since = np.append(part.start, ends).clip(part.start, part.end).tolist()
        until = np.append(starts, part.end).clip(part.start, part.end).tolist()
        found += [
            replace(part, start=low, end=high) for low, high in zip(since, until, strict=True) if low < high
        ]
    return found


def _filled_spans(
    whole: Part, preferred: Sequence[Part], readings: SeriesReader | None, span: range, taken: Iterable[Part]
) -> list[range]:
    """Return the ascending runs of a roll-up's windows in a span that count more than the finer sources.

    taken: parts in which the roll-up is used anyway, and is not compared.
    """
    start, end = max(span.start, whole.link.start), min(span.stop, whole.link.end)
    if start >= end:
        return []
    windows = whole.roll_up.windows
    skipped = sorted((part.start, part.end) for part in taken if part.roll_up.width == whole.roll_up.width)
    since, edges = windows.begin_of(start), []
    for low, high in skipped:
        edges.append((since, min(windows.begin_of(low), end)))
        since = max(since, windows.end_of(high - 1))
    runs: list[range] = []
    for low, high in [*edges, (since, end)]:
        pieces = whole.counts(max(low, TIME_MIN), high - 1) if low < high else iter(())
        for counted in rechunk(pieces, COMPARED_WINDOWS):
            ends = whole.window_ends(counted.times)
            others = (part.counted(counted.times.item(0), ends.item(-1) - 1) for part in preferred)
            lacks_count = whole.lack("count", counted.times)
            runs += filled_runs(counted, ends, lacks_count, windows.grid(), others, readings)
    return [range(max(run.start, whole.link.start), min(run.stop, whole.link.end)) for run in runs]


def _cuts(whole: Part, dropped: range, span: Span, grid: WindowGrid) -> tuple[bool, int]:
    """Return whether the query's windows cut those of a roll-up in a span, and how many ends of its range do."""
    first, last = span
    if max(first, dropped.start) > (newest := min(last, dropped.stop - 1)):
        return False, 0

    def cuts(edge: int) -> bool:
        is_relevant = max(first, dropped.start) <= edge <= min(last + 1, TIME_MAX)
        return is_relevant and whole.roll_up.windows.begin_of(edge) < min(edge, dropped.stop)

    edges = []
    if grid.has_steps:
        edges.append(grid.begin_of(newest) + grid.width_at(newest))
        while len(edges) < SAMPLED_EDGES and edges[-1] > dropped.start:
            edges.append(grid.begin_of(edges[-1] - 1))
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
