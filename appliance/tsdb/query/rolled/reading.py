"""Reads a series for aggregates, with the windows of its roll-ups as summaries of the readings that are gone.

Invariant: no reading counts twice. A window replaces all that the finer sources have in it, and only if it counts more
readings than they do. Any thread, one at a time. cuts.py has the rules for the windows that a query cuts.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

import numpy as np
from msgspec import Struct

from appliance.model import FLOAT_TYPE
from appliance.names.roll_ups import END_STATISTICS, STDDEV_STATISTIC, CalendarWidth, usual_ns
from appliance.times.nanoseconds import MILLISECOND_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.columns import Columns, Times, Values, find, value_dtype, without_nan
from appliance.tsdb.format.summaries import Integers, Mask, Summaries
from appliance.tsdb.query.aggregate import Aggregator
from appliance.tsdb.query.caveats import DETAIL_SHARE, MOVED_EDGE, UNBOUNDED, Caveats, Reason
from appliance.tsdb.query.corrected import common_type
from appliance.tsdb.query.history import History
from appliance.tsdb.query.iterator import rechunk
from appliance.tsdb.query.pieces import changes
from appliance.tsdb.query.rolled.cuts import CutWindows, are_cut, middles, shares, times_in_chart
from appliance.tsdb.query.rolled.lost import INSTANTS, Lost
from appliance.tsdb.query.rolled.parts import Part, Sources
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.spec import Aggregation
from appliance.tsdb.query.summaries.conditions import Condition, Extremes
from appliance.tsdb.query.summaries.reading import Summarized, SummarizedRead
from appliance.tsdb.query.summaries.synthetic import in_one_window, weighted
from appliance.tsdb.query.windows import WindowGrid
from appliance.util.cached_property import cached_property

WINDOWS_AT_ONCE: Final = 16_384
"""The windows that are examined together. With their synthetic readings, they take about 5 MB."""

_EXTREMES: Final[dict[str, np.ufunc]] = {"min": np.minimum, "max": np.maximum}
_OF_ONE_READING: Final = (*END_STATISTICS, *_EXTREMES)


class _Request(Struct, frozen=True):
    """The windows of a query, and the statistics of a roll-up that it needs beside the count."""

    grid: WindowGrid
    statistics: Collection[str]
    caveats: Caveats
    cut_windows: CutWindows = CutWindows.MISSING
    moves_edges: bool = False
    """Whether the rule for cut windows applies. It does not where a wider window is compared with finer ones."""

    yields_to_finer: bool = False
    """Whether a window is needless if readings after its part are kept in it, as for a last value."""

    lost: Lost | None = None
    condition: Condition | None = None
    takes_shares: bool = False

    @property
    def is_chart(self) -> bool:
        return self.cut_windows is CutWindows.AS_CHART

    @property
    def is_for_ends(self) -> bool:
        """Whether it asks for an exact first or last value."""
        return not self.is_chart and any(name in self.statistics for name in END_STATISTICS)


class _Remains(NamedTuple):
    """What the finer sources still have in each of some windows of a roll-up."""

    counts: Integers
    means: Values
    extremes: dict[str, Values]
    follows_others: Mask
    """Whether they have readings between the stored window before and this one."""


class _Windows(NamedTuple):
    """Some ascending windows [begin, end) of a roll-up, as a query meets them."""

    begins: Times
    ends: Times
    counts: Integers
    remains: _Remains
    has_lost: Mask
    """Whether the query needs readings that only the window still has."""

    is_cut: Mask
    is_chained: Mask
    """Whether it reaches into the time of another series of the chain."""

    is_unsettled: Mask
    """Whether its extremes leave open which of its readings pass the query's condition."""

    @property
    def times(self) -> Times:
        """The start of each whole window, and the middle of each cut one."""
        return np.where(self.is_cut, middles(self.begins, self.ends), self.begins)


class _Placed(NamedTuple):
    """The result of a rule for cut windows, for each of some windows."""

    times: Times
    is_used: Mask
    is_lost: Mask
    is_moved: Mask
    """Whether an edge of the query moves to an end of the window."""

    is_split: Mask
    """Whether it counts without the readings after its part."""


class _Statistics(NamedTuple):
    """The corrected statistics of some windows, by their names."""

    columns: dict[str, Values]
    has_all: Mask
    lacking: dict[str, Mask]
    """For each statistic, the windows that never stored it."""


class RolledRead:
    """A read of one series and its roll-ups, for a query with this span and grid.

    now: where a range without an end is taken to end. as_floats: integers are converted.
    """

    def __init__(
        self,
        readings: SeriesReader,
        sources: Sources,
        span: Span,
        grid: WindowGrid,
        *,
        cut_windows: CutWindows = CutWindows.MISSING,
        now: int | None = None,
        as_floats: bool = False,
    ) -> None:
        self._readings = readings
        self._cut_windows = cut_windows
        self._span = span
        self._now = TIME_MIN if now is None else now
        self._grid = grid
        self.history = History(readings, sources, span, grid, is_exact=cut_windows is not CutWindows.AS_CHART)
        self._parts = self.history.candidates
        extremes = [found.view for part in self._parts for name in _EXTREMES if (found := part.stored(name))]
        self.value_type = common_type([readings.view, *extremes], converts=as_floats)
        self._dtype = value_dtype(self.value_type)
        self.used_from, self.used_until = TIME_MAX, TIME_MIN
        """The outer edges of the windows that have replaced readings so far."""

    @property
    def has_parts(self) -> bool:
        """Whether a roll-up stands in for some readings, also outside the span."""
        return bool(self._parts)

    def bounds(self) -> tuple[int, int]:
        """Return the first and the last time of the readings and of the windows that may replace some."""
        times = [self._readings.view.first_time, self._readings.view.last_time]
        for part in self._parts:
            windows = part.roll_up.windows
            times += windows.begin_of(part.start), windows.end_of(part.end - 1) - 1
        return min(times), max(times)

    def between(
        self,
        first: int,
        last: int,
        statistics: Collection[str],
        caveats: Caveats,
        lost: Lost | None = None,
        *,
        condition: Condition | None = None,
        takes_shares: bool = False,
    ) -> Iterator[Summarized]:
        """Return first <= time <= last in order of time, and add caveats for the windows that cannot be used.

        statistics: those of a roll-up that the caller needs, such as "max". Other columns of its rows mean nothing. One
        beside "last" is the estimate for the windows that lack it.
        lost: gets the windows that are cut or lack a statistic, before anything later is yielded. For a first or last
        value they get no caveat, because only the caller finds out which of them matter.
        condition: which readings count. A window counts if all of its readings pass, and is lost unless all fail.
        takes_shares: the caller needs only sums and counts, which take their share of a cut window.
        """
        is_last = "last" in statistics
        if is_last and condition is None:
            first = self.last_needs_from(first, last)
        request = _Request(
            self._grid, statistics, caveats, self._cut_windows, True, is_last, lost, condition, takes_shares
        )
        return self._read(self._parts, first, last, request)

    def last_needs_from(self, first: int, last: int) -> int:
        """Return the time from which last values need a span. The newest of all need not read years of windows."""
        if self._grid.has_steps or not self._parts:
            return first
        times = self._readings.first_from(max(self._end, first), 1, without_nan).times
        return int(times[times <= last].max(initial=first))

    def keeps(self, statistic: str) -> bool:
        """Return whether a roll-up that stands in for readings of the range has a statistic."""
        first, last = self._span
        return any(part.start <= last and first < part.end and part.stored(statistic) for part in self._parts)

    def lost(self, first: int, last: int) -> Lost:
        """Find what an aggregate of the readings alone lacks in first <= time <= last."""
        return self._lost(first, last, self._grid)

    def is_counted(self, first: int, last: int) -> bool:
        """Return whether windows count all readings that were dropped in first <= time <= last, so `lost` has all."""
        return not any(span.start <= last and first < span.stop for span in self.history.missing)

    def lost_to_end(self, first: int, last: int, statistic: str) -> Lost:
        """Find the windows of the query whose "first" or "last" value neither readings nor roll-ups can give."""
        is_last = statistic == "last"
        if is_last:
            first = self.last_needs_from(first, last)
        has_windows = self.keeps(statistic)
        caveats = Caveats(first, last, 0)

        def kept_from(time: int) -> Times:
            time = max(time, first)
            if has_windows:
                request = _Request(self._grid, {statistic}, caveats, moves_edges=True)
                found = (
                    weighted(piece).readings.times for piece in self._read(self._parts, time, last, request)
                )
                return next(filter(len, found), np.empty(0, np.int64))[:1]
            times = self._readings.first_from(time, 1, without_nan).times
            return times[times <= last]

        if has_windows:
            lost = Lost(self._grid)
            until = max(part.roll_up.windows.end_of(part.end - 1) for part in self._parts)
            deque(self.between(first, min(last, until - 1), {statistic}, caveats, lost), 0)
        else:
            lost = self.lost(first, last)
        lost.narrow_to_end(kept_from, is_last=is_last)
        return lost

    def lost_with_previous(self, first: int, last: int, *, reach_ns: int) -> Lost:
        """Do as `lost` for an aggregate that also needs the last reading before each window.

        reach_ns: 1 if a reading at a window's very start does not make that one needless, and otherwise 0.
        """
        lost, readings = Lost(self._grid), self._readings
        if not self._parts:
            return lost
        previous = readings.last_before(min(first + 1 - reach_ns, TIME_MAX), 1, without_nan).times
        if not (gone := self._lost(int(previous.max(initial=TIME_MIN)), last, WindowGrid())):
            return lost

        def resumed(time: int) -> int:
            following = readings.first_from(time, 1, without_nan).times
            return min(following.item() + reach_ns, TIME_MAX) if len(following) else TIME_MAX

        lost.add(np.maximum(gone.starts, first), np.array([min(resumed(gone.ends.item()), last + 1)]))
        # Without a reading to go on from, it works once the next one has come.
        lost.works_from = time if (time := resumed(self._end)) < TIME_MAX else self._end
        return lost

    @property
    def _end(self) -> int:
        """The end of the time for which roll-ups stand in."""
        return min(max(part.end for part in self._parts), TIME_MAX)

    @property
    def _step_ns(self) -> int:
        calendar = self._grid.calendar
        return usual_ns(CalendarWidth(calendar.step, "")) if calendar else self._grid.step_ns

    def _moves_edges_in(self, part: Part) -> bool:
        """Return whether the rule for cut windows applies to those of a part."""
        return self._step_ns >= usual_ns(part.roll_up.width) if self._grid.has_steps else self._has_near_edges

    @cached_property
    def _has_near_edges(self) -> bool:
        """Whether the edges of the range move by DETAIL_SHARE of it at most."""
        first, last = self._span
        oldest, newest = self.bounds()
        start = oldest if first == TIME_MIN else first
        end = max(newest, self._now) if last == TIME_MAX else last + 1
        moves = (max(self._move_of(edge, part) for part in self._parts) for edge in (first, last + 1))
        return sum(moves) <= DETAIL_SHARE * (end - start)

    def _move_of(self, edge: int, part: Part) -> int:
        """Return how far an edge of the range moves if the part's window there counts on the side of its middle."""
        windows = part.roll_up.windows
        if not windows.begin_of(part.start) < edge < windows.end_of(part.end - 1):
            return 0
        begin, end = windows.begin_of(edge), windows.end_of(edge)
        first, last = max(begin, part.start, self._span.first), min(end - 1, part.end - 1, self._span.last)
        if begin == edge or first > last or not self.lost(first, last):
            return 0
        return edge - begin if edge <= min((begin + end) // 2, part.end - 1) else end - edge

    def _lost(self, first: int, last: int, grid: WindowGrid) -> Lost:
        lost = Lost(grid)
        request = _Request(grid, (), Caveats(first, last, 0))
        for part in self._parts:
            low, high = max(first, part.start), min(last, part.end - 1)
            pieces = part.counts(part.roll_up.windows.begin_of(low), high) if low <= high else iter(())
            for counted in rechunk(pieces, WINDOWS_AT_ONCE):
                begins, ends = counted.times, part.window_ends(counted.times)
                remains = self._remains(part, (), begins, ends, request)
                is_gone = (remains.counts < counted.values) | self._gone_without_count(
                    part, (), begins, ends, remains
                )
                if grid.step_ns == INSTANTS.step_ns:
                    # Otherwise a sensor that skips windows would leave a span for each of its dropped readings.
                    goes_on = is_gone[1:] & ~remains.follows_others[1:]
                    ends = np.append(np.where(goes_on, begins[1:], ends[:-1]), ends[-1])
                lost.add(np.maximum(begins[is_gone], low), np.minimum(ends[is_gone] - 1, high) + 1)
        if lost:
            lost.works_from = self._end
        return lost

    def _read(self, parts: Sequence[Part], first: int, last: int, request: _Request) -> Iterator[Summarized]:
        """Yield the usable windows of the last part, and around them what the other parts and the readings have."""
        if first > last:
            return
        if not (met := [part for part in parts if part.start <= last and first < part.end]):
            yield from self._kept(first, last, request)
            return
        part = met[-1]
        finer = parts[: parts.index(part)]
        since = part.roll_up.windows.begin_of(max(first, part.start))
        position = first
        for counted in rechunk(part.counts(since, min(last, part.end - 1)), WINDOWS_AT_ONCE):
            for rows in self._usable_runs(part, finer, counted, Span(first, last), request):
                yield from self._read(finer, position, rows.begin.item(0) - 1, request)
                for piece in self._divided(rows, Span(first, last), request):
                    yield Summarized(Columns(rows.begin[:0], rows.first[:0]), piece)
                position = rows.end.item(-1) + 1
                self.used_from = min(self.used_from, rows.begin.item(0))
                self.used_until = max(self.used_until, position)
        yield from self._read(finer, position, last, request)

    def _divided(self, rows: Summaries, span: Span, request: _Request) -> Iterator[Summaries]:
        """Yield the rows of a run, or their shares if the request takes those."""
        if not request.takes_shares:
            yield rows
            return
        if span.last == self._span.last == rows.end.item(-1) + 1 - MILLISECOND_NS:
            # `are_cut` takes such a window for whole.
            rows = rows._replace(end=np.minimum(rows.end, span.last))
        for piece in shares(rows, request.grid, span, WINDOWS_AT_ONCE):
            self._readings.check()
            yield piece

    def _kept(self, first: int, last: int, request: _Request) -> Iterator[Summarized]:
        readings = self._readings
        first, last = max(first, readings.view.first_time), min(last, readings.view.last_time)
        if first > last:
            return iter(())
        if request.condition:
            pieces = (piece for piece in request.condition.passing(Span(first, last)) if len(piece.times))
            return (
                Summarized(Columns(piece.times, piece.values.astype(self._dtype)), None) for piece in pieces
            )
        read = SummarizedRead(
            readings.view,
            readings.store,
            in_one_window(request.grid, first, with_deviations=STDDEV_STATISTIC in request.statistics),
            check=readings.check,
            at_once=readings.at_once,
            as_floats=self.value_type is FLOAT_TYPE,
        )
        return readings.checked(readings.evenly(read.between(first, last)))

    def _usable_runs(
        self, part: Part, finer: Sequence[Part], counted: Columns, span: Span, request: _Request
    ) -> Iterator[Summaries]:
        """Yield the windows that replace the finer sources, in runs within which those have nothing else."""
        windows = self._examined(part, finer, counted, span, request)
        placed = self._placed(part, windows, request)
        windows = _as_placed(part, windows, placed, request)
        placed, statistics = self._with_statistics(part, windows, placed, request)
        within = Span(max(span.first, part.start), min(span.last, part.end - 1))
        _add_caveats(part, finer, windows, placed, within, request)
        if request.lost is not None and placed.is_lost.any():
            self._report_lost(request.lost, part, windows, placed.is_lost, statistics, within)
        is_used = placed.is_used
        if not request.takes_shares:
            # A range may be read in several spans, and each window must count in only one.
            is_used = is_used & (placed.times >= span.first) & (placed.times <= span.last)
        if not is_used.any():
            return
        _allow_for_remains(statistics.columns, windows, placed.is_split)
        used = {name: column[is_used] for name, column in statistics.columns.items()}
        rows = self._as_summaries(placed.times[is_used], windows.counts[is_used], used)
        begins = np.maximum(windows.begins[is_used], part.link.start)
        yield from _runs(rows._replace(begin=begins, end=windows.ends[is_used] - 1), windows.remains, is_used)

    def _examined(
        self, part: Part, finer: Sequence[Part], counted: Columns, span: Span, request: _Request
    ) -> _Windows:
        """Find which windows hold readings that the query needs and the finer sources lack, and which are cut."""
        begins, ends = counted.times, part.window_ends(counted.times)
        remains = self._remains(part, finer, begins, ends, request)
        has_lost = remains.counts < counted.values
        # A chart is an estimate anyway, and takes a window without a count for one reading.
        if not request.is_chart:
            has_lost |= self._gone_without_count(part, finer, begins, ends, remains)
        is_cut = are_cut(begins, ends, request.grid, span, ends_range=span.last == self._span.last)
        if request.yields_to_finer:
            has_lost &= is_cut | (remains.counts == 0) | (ends <= part.end)
        is_unsettled = np.zeros(len(begins), np.bool_)
        if request.condition:
            all_fail, is_unsettled = self._tested(part, begins, request.condition)
            has_lost &= ~all_fail
        is_chained = (begins < part.link.start) | (ends - 1 > part.link.end - 1)
        return _Windows(begins, ends, counted.values, remains, has_lost, is_cut, is_chained, is_unsettled)

    def _with_statistics(
        self, part: Part, windows: _Windows, placed: _Placed, request: _Request
    ) -> tuple[_Placed, _Statistics]:
        """Read the statistics of the windows that matter to the range. One that cannot answer is lost, and not used."""
        is_inside = (placed.times >= self._span.first) & (placed.times <= self._span.last)
        is_used = placed.is_used & (is_inside | request.takes_shares)
        may_hold_end = windows.has_lost & request.is_for_ends & ~(placed.is_moved & ~is_inside)
        is_shown = is_used | placed.is_lost | may_hold_end
        statistics = self._statistics(part, windows.begins, request, is_shown)
        # The owner's correction hides the other windows, so no result waits for them.
        is_shown &= np.logical_or.reduce([statistics.has_all, *statistics.lacking.values()])
        cannot_answer = np.logical_or.reduce([~is_used, windows.is_unsettled, *statistics.lacking.values()])
        is_lost = is_shown & cannot_answer
        is_used &= statistics.has_all & ~is_lost
        if request.takes_shares:
            # The edge moves past a window that cannot give its share, if its middle lies outside the range.
            is_lost &= is_inside | ~placed.is_moved
        is_moved = placed.is_moved & (is_used | ~is_inside)
        return _Placed(placed.times, is_used, is_lost, is_moved, placed.is_split), statistics

    def _report_lost(
        self, lost: Lost, part: Part, windows: _Windows, is_lost: Mask, statistics: _Statistics, within: Span
    ) -> None:
        """Add the lost windows to `lost`, with their extremes and the time from which the query would work."""
        columns, ends = statistics.columns, windows.ends
        lacking = {
            name: lacks & is_lost for name, lacks in statistics.lacking.items() if (lacks & is_lost).any()
        }
        extremes = {name: columns[name][is_lost] for name in _EXTREMES if name in columns.keys() - lacking}
        self._add_lost(lost, windows.begins[is_lost], ends[is_lost], within, extremes)
        needed_from = [self._stored_from(part, name, ends[lacks].item(-1)) for name, lacks in lacking.items()]
        if len(unfit_ends := ends[is_lost & (windows.is_unsettled | windows.is_chained)]):
            needed_from.append(min(unfit_ends.item(-1), self._end))
        lost.works_from = max([lost.works_from, *needed_from])

    def _placed(self, part: Part, windows: _Windows, request: _Request) -> _Placed:
        """Choose the rule for the cut windows of a part, and apply it."""
        moves_edges = request.moves_edges and self._moves_edges_in(part)
        if request.is_chart:
            is_fine = 0 < self._step_ns <= usual_ns(part.roll_up.width)
            return _as_in_chart(part, windows, self._span, self._grid if is_fine else None, moves_edges)
        if moves_edges or (request.takes_shares and request.cut_windows is CutWindows.AT_MIDDLE):
            return _with_moved_edges(part, windows)
        if request.cut_windows is CutWindows.AT_MIDDLE:
            return _at_middle_unless_kept(windows)
        return _without_cut(windows)

    def _statistics(self, part: Part, begins: Times, request: _Request, is_wanted: Mask) -> _Statistics:
        """Read the statistics that a request needs of some windows, unless none of those is wanted."""
        names = request.statistics
        columns: dict[str, Values] = {}
        lacking: dict[str, Mask] = {}
        has_all = np.ones(len(begins), np.bool_)
        if not is_wanted.any():
            return _Statistics(columns, has_all, lacking)
        has_estimate = "last" in names and len(names) > 1
        for name in set(names) - {"last"} if has_estimate else names:
            columns[name], is_known = self._column(part, name, begins)
            has_all &= is_known
            if not is_known.all():
                lacking[name] = part.lack(name, begins)
        if has_estimate:
            lasts, is_known = self._column(part, "last", begins)
            columns["last"] = np.where(is_known, lasts, *columns.values())
        if "mean" in columns and not request.is_chart:
            lacking["count"] = part.lack("count", begins)
        return _Statistics(columns, has_all, lacking)

    def _tested(self, part: Part, begins: Times, condition: Condition) -> tuple[Mask, Mask]:
        """Return in which windows all readings fail a condition, and in which the extremes do not settle it."""
        (least, has_least), (greatest, has_greatest) = (
            self._column(part, name, begins) for name in _EXTREMES
        )
        extremes = Extremes(begins, begins, least, greatest, np.zeros(len(begins), np.int64))
        is_known = has_least & has_greatest
        all_fail = is_known & condition.all_fail(extremes)
        return all_fail, ~all_fail & ~(is_known & condition.all_pass(extremes))

    def _gone_without_count(
        self, part: Part, finer: Sequence[Part], begins: Times, ends: Times, remains: _Remains
    ) -> Mask:
        """Return which windows have no count, and lack readings although some remain.

        That shows if the dropped time ends within a window, or if what remains does not reach its extremes. After the
        dropped time, a window with kept readings is never used: it may hold a value that was overwritten since.
        """
        is_doubtful = remains.counts > 0
        if is_doubtful.any():
            is_doubtful &= part.lack("count", begins)
        if not is_doubtful.any():
            return is_doubtful
        request = _Request(self._grid, _EXTREMES, Caveats(TIME_MIN, TIME_MAX, 0))
        is_dropped = begins < part.dropped_before
        is_doubtful &= is_dropped | (self._remains(part, (), begins, ends, request).counts == 0)
        is_gone = is_dropped & (part.dropped_before < ends)
        for name, kept in self._remains(part, finer, begins, ends, request).extremes.items():
            column, is_known = self._column(part, name, begins)
            is_gone |= is_known & (_EXTREMES[name](column, kept) != kept)
        return is_gone & is_doubtful

    def _add_lost(
        self, lost: Lost, begins: Times, ends: Times, within: Span, extremes: dict[str, Values]
    ) -> None:
        """Add the part of some windows that lies within a first and a last time."""
        least = extremes["min"].min().item() if "min" in extremes else -math.inf
        greatest = extremes["max"].max().item() if "max" in extremes else math.inf
        lost.add(np.maximum(begins, within[0]), np.minimum(ends - 1, within[1]) + 1, least, greatest)
        if begins.item(0) < self._span.first:
            lost.whole_from = min(lost.whole_from, begins.item(0))
        if ends.item(-1) - 1 > self._span.last:
            lost.whole_until = max(lost.whole_until, ends.item(-1))

    def _stored_from(self, part: Part, statistic: str, time: int) -> int:
        """Return the start of a part's next window with a statistic, or else the time from which readings are kept."""
        stored = part.exact(statistic)
        return int(stored.first_from(time, 1).times.min(initial=self._end)) if stored else self._end

    def _remains(
        self, part: Part, finer: Sequence[Part], begins: Times, ends: Times, request: _Request
    ) -> _Remains:
        """Aggregate the finer sources by the windows of a part. Mostly they reach into its last window at most."""
        extremes = {
            name: np.zeros(len(begins), self._dtype) for name in _EXTREMES if name in request.statistics
        }
        counts, means = np.zeros(len(begins), np.int64), np.zeros(len(begins))
        remains = _Remains(counts, means, extremes, np.zeros(len(begins), np.bool_))
        columns = {Aggregation[name.upper()]: column for name, column in extremes.items()}
        columns[Aggregation.COUNT] = counts
        if "mean" in request.statistics:
            columns[Aggregation.MEAN] = means
        grid = part.roll_up.windows.grid()
        first, last = max(begins.item(0), part.link.start), min(ends.item(-1), part.link.end) - 1
        pieces = self._read(finer, first, last, _Request(grid, request.statistics, Caveats(first, last, 0)))
        for result in Aggregator(tuple(columns), grid).run_summarized(pieces):
            times = result[Aggregation.COUNT].times
            indexes, is_stored = find(times, begins)
            remains.follows_others[begins.searchsorted(times[~is_stored])] = True
            for aggregation, column in columns.items():
                column[indexes[is_stored]] = result[aggregation].values[is_stored]
        return remains

    def _column(self, part: Part, statistic: str, begins: Times) -> tuple[Values, Mask]:
        """Read one corrected statistic of these windows. Return it with a mask of the windows that have it."""
        column = np.zeros(len(begins), self._dtype if statistic in _OF_ONE_READING else np.float64)
        is_known = np.zeros(len(begins), np.bool_)
        reader = part.corrected(statistic)
        for piece in reader.between(begins.item(0), begins.item(-1)) if reader else ():
            indexes, is_counted = find(piece.times, begins)
            column[indexes[is_counted]] = piece.values[is_counted]
            is_known[indexes[is_counted]] = True
        return column, is_known

    def _as_summaries(self, times: Times, counts: Integers, columns: dict[str, Values]) -> Summaries:
        """Make a row of each window, with all its readings at one time."""
        zeros = np.zeros(len(times), np.int64)
        means = columns.get("mean", zeros.view(np.float64))
        values = (columns[name] for name in _OF_ONE_READING if name in columns)
        least = next(values, means if self.value_type is FLOAT_TYPE else zeros)
        with np.errstate(all="ignore"):
            sums = means * counts
            fields: dict[str, Values] = {
                **dict.fromkeys(("first_time", "last_time", "min_time", "max_time"), times),
                **dict.fromkeys(("first", "last", "min"), least),
                "max": least if "last" in columns else columns.get("max", least),
                "valid_count": counts,
                "float_sum": sums,
                "integer_sum": np.rint(sums).astype(np.int64),
            }
            if STDDEV_STATISTIC in columns:
                fields |= {"mean_offset": means - least, "squares": columns[STDDEV_STATISTIC] ** 2 * counts}
        return Summaries._make(fields.get(name, zeros) for name in Summaries._fields)


def _without_cut(windows: _Windows) -> _Placed:
    """Use only whole windows. The cut ones are lost."""
    is_needed, none = windows.has_lost & ~windows.is_chained, np.zeros_like(windows.is_cut)
    return _Placed(windows.times, is_needed & ~windows.is_cut, is_needed & windows.is_cut, none, none)


def _at_middle_unless_kept(windows: _Windows) -> _Placed:
    """Put each cut window at its middle, unless finer sources have readings in it."""
    has_kept, none = windows.is_cut & (windows.remains.counts > 0), np.zeros_like(windows.is_cut)
    return _Placed(windows.times, windows.has_lost & ~windows.is_chained & ~has_kept, none, none, none)


def _with_moved_edges(part: Part, windows: _Windows) -> _Placed:
    """Count each cut window on the side of its middle."""
    is_used = windows.has_lost & ~windows.is_chained
    return _within_part(part, windows, windows.times, is_used, is_used & windows.is_cut)


def _as_in_chart(
    part: Part, windows: _Windows, span: Span, points: WindowGrid | None, moves_edges: bool
) -> _Placed:
    """Use every window, also one that reaches into another series of the chain."""
    is_moved = windows.has_lost & windows.is_cut & ~windows.is_chained & moves_edges
    windows = windows._replace(is_cut=windows.is_cut | windows.is_chained)
    begins = windows.begins
    times = np.where(windows.is_cut, times_in_chart(begins, windows.ends, span, points), begins)
    return _within_part(part, windows, times, windows.has_lost, is_moved)


def _within_part(part: Part, windows: _Windows, times: Times, is_used: Mask, is_moved: Mask) -> _Placed:
    """Let a cut window stand only for its part. The readings after that count for themselves."""
    is_split = windows.has_lost & windows.is_cut & (windows.ends - 1 > part.end - 1)
    lasts = np.where(is_split, min(part.end, TIME_MAX), windows.ends) - 1
    return _Placed(times.clip(part.link.start, lasts), is_used, np.zeros_like(is_used), is_moved, is_split)


def _as_placed(part: Part, windows: _Windows, placed: _Placed, request: _Request) -> _Windows:
    """Return the windows as they count: a split one ends with its part, and in a chart a chained one is cut."""
    return windows._replace(
        ends=np.where(placed.is_split, min(part.end, TIME_MAX), windows.ends),
        counts=np.where(placed.is_split, windows.counts - windows.remains.counts, windows.counts),
        is_cut=windows.is_cut | (windows.is_chained & request.is_chart),
    )


def _allow_for_remains(columns: dict[str, Values], windows: _Windows, is_split: Mask) -> None:
    """Take the kept readings out of the means of split windows, and put them into the extremes of all."""
    remains = windows.remains
    if "mean" in columns and is_split.any():
        with np.errstate(all="ignore"):
            shifts = (columns["mean"] - remains.means) * remains.counts / windows.counts
            columns["mean"] += np.where(is_split, shifts, 0)
    for name, kept in remains.extremes.items():
        _EXTREMES[name](columns[name], kept, out=columns[name], where=remains.counts > 0)


def _runs(rows: Summaries, remains: _Remains, is_used: Mask) -> Iterator[Summaries]:
    """Divide the rows of the used windows wherever the finer sources have readings between them."""
    interrupts = remains.follows_others | ((remains.counts > 0) & ~is_used)
    edges = [*changes(interrupts.cumsum()[is_used]).tolist(), rows.row_count]
    return (rows.part(slice(begin, end)) for begin, end in pairwise(edges))


def _add_caveats(
    part: Part, finer: Sequence[Part], windows: _Windows, placed: _Placed, within: Span, request: _Request
) -> None:
    """Report the windows that are missing from a result, and those that make it an estimate."""
    begins, ends = windows.begins, windows.ends
    is_used, is_moved = placed.is_used, placed.is_moved
    # Readings came after the drop, and nothing tells whether the window's mean or ends have them.
    has_late = (windows.remains.counts > 0) & (ends <= part.end) & ~placed.is_split
    has_late &= "mean" in request.statistics or request.is_for_ends
    for other in finer:
        has_late &= (ends <= other.start) | (begins >= other.end)
    is_dropped = windows.has_lost & ~is_used & ~is_moved & ~(placed.is_lost & request.is_for_ends)
    # No limit holds a share to a small part of its step, as one does in a single total.
    edge_doubts = UNBOUNDED if request.takes_shares and request.grid.has_steps else MOVED_EDGE
    for reason, marked, doubts in (
        (Reason.DROPPED, is_dropped, UNBOUNDED),
        (Reason.ESTIMATED, is_moved & ~has_late, edge_doubts),
        (Reason.ESTIMATED, is_used & ((windows.is_cut & ~is_moved) | has_late), UNBOUNDED),
    ):
        request.caveats.add_within(reason, begins[marked], ends[marked], *within, doubts)
