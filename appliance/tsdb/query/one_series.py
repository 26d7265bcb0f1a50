"""The results of a query for one series, which is read a piece at a time.

Invariant: memory is bounded by COARSE_READINGS, REVERSED_WINDOWS_MAX and a meter's margins, not by the range. Any
thread, one at a time.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import zip_longest
from typing import Final

import numpy as np
from msgspec.structs import replace

from appliance.errors import InvalidArgument
from appliance.model import FLOAT_TYPE, MeterKind
from appliance.names.roll_ups import STDDEV_STATISTIC, usual_ns
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.columns import Columns, concatenate, without_nan
from appliance.tsdb.query.aggregate import (
    FROM_SUMMARIES,
    PERCENTILE_READINGS_MAX,
    Aggregator,
    Result,
    too_many_for_percentile,
)
from appliance.tsdb.query.caveats import DETAIL_SHARE, Caveats, Reason
from appliance.tsdb.query.gaps.outages import state_outages
from appliance.tsdb.query.gaps.reporting_intervals import DAYS_BEFORE, ReportingIntervals
from appliance.tsdb.query.held import EMPTY_WINDOWS_MAX, Held, held_windows, joined_windows
from appliance.tsdb.query.history import History
from appliance.tsdb.query.iterator import backwards, mean_distance, read_descending, rechunk
from appliance.tsdb.query.new_meters import Levelling
from appliance.tsdb.query.plain_means import PlainMeans, held_by_counts, oldest_weight_ns
from appliance.tsdb.query.rolled.cuts import CutWindows
from appliance.tsdb.query.rolled.lost import Lost
from appliance.tsdb.query.rolled.parts import Part, Sources
from appliance.tsdb.query.rolled.reading import RolledRead
from appliance.tsdb.query.series_reader import SeriesReader, only_finite
from appliance.tsdb.query.silences import cuts_windows, held_in_history, held_through
from appliance.tsdb.query.spec import (
    FROM_PREVIOUS,
    HELD_AGGREGATIONS,
    PERCENTILES,
    QUERY_CHUNK_READINGS,
    ROLLED_STATISTICS,
    Aggregation,
    QuerySpec,
    Report,
    RolledSpan,
    SeriesKind,
)
from appliance.tsdb.query.steps import Spreader
from appliance.tsdb.query.summaries import synthetic
from appliance.tsdb.query.totals import Totals
from appliance.tsdb.query.windows import Numbering, WindowGrid
from appliance.util.cached_property import cached_property

COARSE_READINGS: Final = 128_000
"""The readings that are aggregated at once for wide windows: 2 MB."""
COARSE_STEP_NS_MIN: Final = HOUR_NS
"""The least width of windows for which COARSE_READINGS are aggregated at once: a fifth faster, with few results."""

REVERSED_WINDOWS_MAX: Final = 65_536
"""The most windows that a descending query reverses at once."""

_TOTALS: Final = (Aggregation.SUM, Aggregation.COUNT)
"""These take their share of a cut window, but no chart's estimate, because an imported roll-up may have no counts."""

_ENDS: Final = (Aggregation.FIRST, Aggregation.LAST)

Results = Iterator[Result]
Group = tuple[Aggregation, ...]


class SeriesQuery:
    """A query of one series. sources: its roll-ups, if it has some and the query goes on with them."""

    def __init__(
        self, readings: SeriesReader, spec: QuerySpec, grid: WindowGrid, sources: Sources | None
    ) -> None:
        view = readings.view
        self.spec = spec
        self.grid = grid
        self.report = Report(Caveats(spec.first, spec.last, spec.caveats_max))
        """Complete when the results have been taken."""

        self._kind = spec.kinds.get((view.sensor, view.metric), SeriesKind())
        self._is_held = not HELD_AGGREGATIONS.isdisjoint(spec.aggregations)
        first = max(spec.first, view.first_time)
        if spec.has_steps and first <= view.last_time and grid.width_at(first) >= COARSE_STEP_NS_MIN:
            readings = replace(readings, at_once=COARSE_READINGS)
        if spec.wants_silence_limits:
            # The silence limits and each aggregation would decode these days again.
            readings = readings.with_decoded(first - (DAYS_BEFORE + 1) * DAY_NS, spec.last, COARSE_READINGS)
        readings = replace(readings, offline_signs=self._kind.offline_signs)
        self._history = History(readings, sources if spec.from_history else None, Span(spec.first, spec.last))
        self.readings = self._history.readings
        self._sources = sources
        self._rolled: RolledRead | None = None
        self._from_windows: Group = ()
        if sources and sources.has_roll_ups:
            ends = (kind for kind in spec.from_readings if kind in _ENDS and self._needs_stored_ends(kind))
            self._from_windows = (*spec.from_windows, *ends)
        if self._from_windows:
            self._rolled = self._rolled_read() if spec.as_chart else self._exact

    def _needs_stored_ends(self, kind: Aggregation) -> bool:
        """Return whether first or last values come from windows of roll-ups, which older ones cannot give."""
        first, last = self.spec.first, self.spec.last
        is_kept = kind is Aggregation.LAST and self._exact.last_needs_from(first, last) > first
        return not is_kept and self._exact.keeps(kind.name.lower())

    def _rolled_read(self, *, as_floats: bool = False, is_exact: bool = False) -> RolledRead:
        assert self._sources is not None
        spec = self.spec
        return RolledRead(
            self.readings,
            self._sources,
            Span(spec.first, spec.last),
            self.grid,
            cut_windows=CutWindows.AS_CHART if spec.as_chart and not is_exact else CutWindows.MISSING,
            now=spec.now,
            as_floats=as_floats,
        )

    @cached_property
    def _exact(self) -> RolledRead:
        return self._rolled_read(is_exact=True)

    def results(self) -> Results:
        """Return the series' readings or aggregates, ascending or descending as the query asks.

        Raises InvalidArgument.
        """
        spec = self.spec
        self._report_history()
        lost = self._lost_to_readings
        for kind in lost.keys() & self._from_windows:
            self.report.caveats.add(Reason.DROPPED, lost[kind].earliests, lost[kind].ends)
        if (
            spec.caveats_max
            and any(lost[kind] for kind in lost.keys() - self._from_windows)
            and not self._history.parts
        ):
            for span in self._exact.history.filled:
                self.report.caveats.add_span(Reason.DROPPED, span.start, span.stop)
        streams = [_whole(stream, lost) for stream in (*self._streams(), *self._rolled_streams())]
        if len(streams) == 1:
            return streams[0]
        return _side_by_side([_until(spec.limit, stream) for stream in streams] if spec.limit else streams)

    @cached_property
    def _lost_to_readings(self) -> dict[Aggregation, Lost]:
        """Find what the aggregations lack that roll-ups cannot give. Raises InvalidArgument for a single total."""
        spec = self.spec
        if not (self._sources and self._sources.has_roll_ups and spec.from_readings):
            return {}
        rolled = self._exact
        found = {}
        for kind in spec.from_readings:
            if kind in FROM_PREVIOUS:
                lost = rolled.lost_with_previous(
                    spec.first, spec.last, reach_ns=int(kind is Aggregation.RATE)
                )
            elif kind in _ENDS:
                lost = rolled.lost_to_end(spec.first, spec.last, kind.name.lower())
            else:
                lost = rolled.lost(spec.first, spec.last)
            # An emptied series must not keep the others from an answer. So a last value stays empty, and so does a
            # total for which no later start would help.
            is_hopeless = TIME_MIN < lost.works_from <= spec.first
            if lost and not spec.has_steps and kind is not Aggregation.LAST and not is_hopeless:
                raise self._refusal(kind, lost)
            found[kind] = lost
        return found

    def _refusal(self, aggregation: Aggregation, lost: Lost) -> InvalidArgument:
        view = self.readings.view
        return InvalidArgument(
            "start", lost.refusal(f"the {aggregation.name.lower()} of {view.sensor}/{view.metric}")
        )

    def _streams(self) -> list[Results]:
        """Return the readings, or the results of each group of aggregations but those of `_rolled_streams`."""
        spec = self.spec
        if self._ends is None:
            return []
        if spec.only_outages:
            outages = state_outages(self.readings, spec.first, spec.last, spec.now or spec.last)
            self.report.outages = list(deque(outages, spec.caveats_max))
            return []
        first, last = max(self._ends[0], spec.first), min(self._ends[1], spec.last)
        if self._is_held:
            last = min(max(self._ends[1], self._held_until - 1), spec.last)
            self._check_window_count(first, last)
        if spec.caveats_max and (self._is_held or Aggregation.INCREASE in spec.aggregations):
            self._report_coverage()
        if first > last:
            return []
        if not spec.aggregations:
            return [({Aggregation.RAW: piece} for piece in self._raw(first, last))]
        if not PERCENTILES.isdisjoint(spec.aggregations):
            self._check_percentile_windows(first, last)
        return [self._in_order(partial(self._ascending, group), first, last) for group in self._groups()]

    def _in_order(self, read: Callable[[int, int, Report], Results], first: int, last: int) -> Results:
        if self.spec.descending and self.spec.has_steps:
            return _descending(self, read, first, last)
        return read(first, last, self.report)

    def _rolled_streams(self) -> list[Results]:
        """Return the results that go on with whole windows of roll-ups.

        Totals get a pass of their own, and so do deviations, because fewer windows may have them. Only the first pass
        reports, and none if the query has lost all dropped readings anyway. Outside a chart, totals report only their
        estimates if a pass follows: that one also needs their statistics, and reports what either lacks.
        First and last values get a pass each, whose losses `_lost_to_readings` has found. Where a chart's window has
        no last value, that of a meter is its maximum, and for other series the mean stands in.
        """
        if not (rolled := self._rolled):
            return []
        ends = [(kind,) for kind in self._from_windows if kind in _ENDS]
        exact = [kind for kind in self._from_windows if kind not in _ENDS]
        deviations = tuple(kind for kind in exact if STDDEV_STATISTIC in ROLLED_STATISTICS[kind])
        totals = tuple(kind for kind in exact if kind in _TOTALS)
        others = tuple(kind for kind in exact if kind not in (*deviations, *totals))
        groups = [group for group in (totals, deviations, others, *ends) if group]
        after_totals = (deviations or others) if totals and not self.spec.as_chart else ()

        def caveats_of(group: Group, report: Report) -> Caveats | None:
            if after_totals and group in (totals, after_totals):
                return report.caveats.only(Reason.ESTIMATED if group is totals else Reason.DROPPED)
            return report.caveats if group is groups[0] else None

        def read(group: Group, first: int, last: int, report: Report) -> Results:
            caveats = (caveats_of(group, report) if self._all_go_on else None) or Caveats(first, last, 0)
            lost = Lost(self.grid)
            if group not in ends:
                kinds = group + totals if group is after_totals else group
                statistics = {name for kind in kinds for name in ROLLED_STATISTICS[kind]}
                source = self._exact if group is totals else rolled
                pieces = source.between(first, last, statistics, caveats, lost, takes_shares=group is totals)
            elif group[0] in self.spec.from_readings:
                pieces = self._exact.between(first, last, {group[0].name.lower()}, caveats)
            elif self._kind.meter or not rolled.has_parts:
                pieces = rolled.between(first, last, {"last", "max"}, caveats)
            else:
                source = rolled if rolled.value_type is FLOAT_TYPE else self._rolled_read(as_floats=True)
                pieces = source.between(first, last, {"last", "mean"}, caveats)
            aggregator = Aggregator(group, self.grid, label=self.spec.start)
            results = _whole(aggregator.run_summarized(pieces), dict.fromkeys(group, lost))
            # A chart shows its other statistics, and leaves this one empty.
            if self.spec.has_steps or not self.spec.uses_roll_ups:
                yield from results
                return
            total = next(results, {})
            for kind in group if lost else ():
                if kind not in total or not len(total[kind].times):
                    raise self._refusal(kind, lost)
            if total:
                yield total

        first, last = rolled.bounds()
        first, last = max(first, self.spec.first), min(last, self.spec.last)
        return [self._in_order(partial(read, group), first, last) for group in groups]

    @cached_property
    def _all_go_on(self) -> bool:
        """Whether all aggregations go on with roll-ups, or need no dropped reading."""
        rolled = {*self.spec.from_history, *self._from_windows}
        return all(kind in rolled or self._is_whole_end(kind) for kind in self.spec.aggregations)

    def _is_whole_end(self, kind: Aggregation) -> bool:
        """Return whether an aggregation is a first or last value that no dropped reading could be, in any window."""
        spec, dropped_before = self.spec, self.readings.view.dropped_before
        if kind not in _ENDS or self._lost_to_readings.get(kind):
            return False
        if dropped_before <= spec.first:
            return True
        if kind is Aggregation.FIRST:
            return False
        kept = self.readings.first_from(dropped_before, 1, without_nan).times
        if not len(kept) or kept.item() > spec.last:
            return False
        return not spec.has_steps or self.grid.begin_of(kept.item()) <= spec.first

    def _raw(self, first: int, last: int) -> Iterator[Columns]:
        readings = self.readings
        if not self.spec.descending:
            return readings.gradually(first, last)
        if not self.spec.may_skip_repeats:
            return read_descending(
                readings.view, readings.store, first=first, last=last, check=readings.check
            )

        def changes(low: int, high: int) -> Iterator[Columns]:
            pieces = readings.summarized(low, high, synthetic.OF_ONE_VALUE)
            return (_ends_of_runs(synthetic.ends(piece)) for piece in pieces)

        return backwards(changes, first, last, mean_distance(readings.view))

    def _groups(self) -> list[Group]:
        """Split the query's aggregations into groups, each of which is computed in one pass over the readings."""
        wanted = [kind for kind in self.spec.aggregations if kind not in self._from_windows]
        held = tuple(aggregation for aggregation in wanted if aggregation in HELD_AGGREGATIONS)
        apart = [
            aggregation
            for aggregation in wanted
            if aggregation not in held and self._has_own_readings(aggregation)
        ]
        together = tuple(aggregation for aggregation in wanted if aggregation not in (*held, *apart))
        if HELD_AGGREGATIONS.issubset(held) and self.spec.as_chart and self._kind.is_signal:
            # An integral takes any series for a power, which holds after a burst.
            apart, held = [*held, *apart], ()
        return [group for group in (together, held, *((aggregation,) for aggregation in apart)) if group]

    def _ascending(self, group: Group, first: int, last: int, report: Report) -> Results:
        if group == (Aggregation.TIME_MEAN,) and Aggregation.INTEGRAL in self.spec.aggregations:
            # The integral's pass reports the area and the silences, which must not count twice.
            report = Report(Caveats(first, last, 0))
        if group[0] in HELD_AGGREGATIONS:
            return self._held(group, first, last, report)
        if group[0] is Aggregation.INCREASE:
            return self._increases(first, last, report)
        return self._aggregates(self.readings, group, first, last)

    @cached_property
    def _ends(self) -> tuple[int, int] | None:
        """The first and the last time that may have a value. None if there are neither readings nor roll-ups."""
        view = self.readings.view
        # A value holds up to the last reading, for which a corrected series has only a bound.
        ends = self.readings.ends() if view.corrected and self._is_held else (view.first_time, view.last_time)
        times = [
            *(ends or ()),
            *(time for part in self._history.parts for time in (part.start, part.end - 1)),
        ]
        return (min(times), max(times)) if times else None

    @property
    def _held_until(self) -> int:
        """The time until which the series' last value holds, if the range goes that far."""
        spec = self.spec
        assert self._ends is not None
        if spec.end is None and (spec.start is None or spec.now is None):
            return self._ends[1]
        return TIME_MAX if spec.now is None else max(spec.now, self._ends[1])

    def _report_history(self) -> None:
        """Record in the report where roll-ups stand in for the readings, and where readings were dropped."""
        history, report = self._history, self.report
        if not self.spec.caveats_max:
            return
        report.rolled = [
            RolledSpan(
                part.start, part.end, usual_ns(part.roll_up.width), part.roll_up.windows, part.fills_gap
            )
            for part in history.parts
        ]
        report.is_swayed_by_grid = self._rolled is not None and self._rolled.history.is_swayed_by_grid
        if self._rolled and self._all_go_on and Aggregation.INCREASE not in self.spec.aggregations:
            self._rolled.history.add_missing(report.caveats)
        elif self._has_all_readings():
            return
        elif self.spec.from_history or self._is_held:
            history.add_missing(report.caveats, with_steps=True)
        elif not self._all_go_on:
            report.caveats.add_span(Reason.DROPPED, TIME_MIN, self.readings.view.dropped_before)
        if not self._all_go_on:
            for part in history.parts:
                report.caveats.add_span(Reason.DROPPED, part.start, part.end)

    def _has_all_readings(self) -> bool:
        """Return whether roll-ups show that the range lacks no readings, nor the steps into it and out of it.

        Dropped readings may have been imported again, and a site may send readings as well as their windows.
        """
        spec, readings = self.spec, self.readings
        may_have_them = readings.view.first_time < readings.view.dropped_before
        if not (may_have_them and spec.aggregations and self._sources and self._sources.has_roll_ups):
            return False
        first, last = spec.first, spec.last
        if spec.from_history or self._is_held or not FROM_PREVIOUS.isdisjoint(spec.aggregations):
            first = int(readings.last_before(first, 1, only_finite).times.max(initial=TIME_MIN))
            last = int(readings.first_from(last, 1, only_finite).times.min(initial=TIME_MAX))
        return self._exact.is_counted(first, last) and not self._exact.lost(first, last)

    def _report_coverage(self) -> None:
        """Record the span that the readings cover, and a SILENCE after the last one of a meter that is overdue."""
        spec, readings, parts = self.spec, self.readings, self._history.parts
        newest = readings.last_before(TIME_MAX + 1, 2, only_finite)
        # Any reading up to the start will do, and the nearest is often decoded already.
        oldest = readings.last_before(spec.first + 1, 1, only_finite).times.tolist()
        times = [
            *(oldest or readings.first_from(spec.first, 1, only_finite).times.tolist()),
            *newest.times.tolist(),
            *(time for part in parts for time in (part.start, part.end)),
        ]
        if not times:
            return
        is_meter = Aggregation.INCREASE in spec.aggregations
        until = max(times) if is_meter else self._held_until
        if self._kind.meter is MeterKind.AMOUNT and len(newest.times):
            # An amount stands for the interval that it begins.
            until += max(newest.times.item(-1) - newest.times.item(0), 1)
        start, end = max(min(times), spec.first), min(max(self._held_until, until), spec.last + 1)
        if start < min(until, end):
            self.report.covered = start, min(until, end)
        if spec.now is None or end - until <= DETAIL_SHARE * abs(end - start):
            return
        limits = ReportingIntervals(readings, until).on(max(times) // DAY_NS)
        # A meter that reports only changes rests for a night, and one that is read by hand for weeks.
        usual_pause_ns = max(limits.busy_ns, 1.5 * max(np.diff(newest.times).tolist(), default=0))
        if spec.now - until > usual_pause_ns:
            self.report.caveats.add_span(Reason.SILENCE, until, end)

    def _check_percentile_windows(self, first: int, last: int) -> None:
        """Refuse a window with too many readings for a percentile, before any values are held or results sent.

        The windows are counted only if their mean size comes near the limit. The Aggregator refuses all others.
        """
        view = self.readings.view
        width_ns = (
            min(self.grid.width_at(first), last - first + 1) if self.spec.has_steps else last - first + 1
        )
        is_near = view.reading_count > PERCENTILE_READINGS_MAX and (
            2 * width_ns > PERCENTILE_READINGS_MAX * mean_distance(view)
        )
        # With a limit, a query may end before it comes to such a window.
        if is_near and not (self.spec.limit and self.spec.has_steps):
            for result in self._aggregates(self.readings, (Aggregation.COUNT,), first, last):
                if result[Aggregation.COUNT].values.max() > PERCENTILE_READINGS_MAX:
                    raise too_many_for_percentile()

    def _check_window_count(self, first: int, last: int) -> None:
        if (
            first <= last
            and not self._has_limit
            and (count := Numbering(self.grid, first, last).count) > EMPTY_WINDOWS_MAX
        ):
            view = self.readings.view
            raise InvalidArgument(
                "step",
                f"{count} windows of series {view.sensor}/{view.metric}; an integral or a mean weighted by "
                f"time has at most {EMPTY_WINDOWS_MAX}: ask for wider windows or a shorter range",
            )

    @property
    def _has_limit(self) -> bool:
        """Whether the limit bounds the windows without readings."""
        return 0 < self.spec.limit <= EMPTY_WINDOWS_MAX

    @property
    def _new_meters(self) -> Sequence[int]:
        corrected = self.readings.view.corrected
        return corrected.new_meters if corrected else ()

    def _has_own_readings(self, aggregation: Aggregation) -> bool:
        """Return whether an aggregation needs its own pass: over levelled values, or a meter's steps."""
        if aggregation is Aggregation.RATE:
            return bool(self._new_meters)
        return aggregation is Aggregation.INCREASE

    def _aggregates(self, readings: SeriesReader, aggregations: Group, first: int, last: int) -> Results:
        earlier = readings.last_before(first, 1, without_nan) if Aggregation.RATE in aggregations else None
        previous = earlier if earlier is not None and len(earlier.times) else None
        aggregator = Aggregator(
            aggregations,
            self.grid,
            quantile=self.spec.quantile,
            label=self.spec.start,
            previous=previous,
            on_large=self.readings.on_large,
        )
        is_levelled = earlier is not None and bool(self._new_meters)
        if FROM_SUMMARIES.issuperset(aggregations) and not is_levelled:
            use = synthetic.in_one_window(self.grid, first, with_deviations=aggregator.needs_deviations)
            summarized = readings.summarized(first, last, use)
            return aggregator.run_summarized(readings.checked(readings.evenly(summarized)))
        pieces = readings.between(first, last)
        if earlier is not None and is_levelled:
            levelling = Levelling(self._new_meters)
            # Only for its effect: the levelling starts from the meter of the reading before the range.
            levelling.moved(earlier.times, earlier.values)
            pieces = (Columns(piece.times, levelling.moved(piece.times, piece.values)) for piece in pieces)
        return aggregator.run(readings.checked(rechunk(pieces, readings.at_once)))

    @cached_property
    def _totals(self) -> Totals:
        return Totals(self._history, self._kind.meter or MeterKind.METER)

    def _increases(self, first: int, last: int, report: Report) -> Results:
        """Yield INCREASE for each window, and add it to the report.

        To know whether a meter restarts regularly takes a pass of its own. Few do, so results that can be held back
        are first computed as if it did not.
        """
        spec = self.spec
        if (
            not (spec.limit or spec.descending)
            and Numbering(self.grid, first, last).count <= QUERY_CHUNK_READINGS
        ):
            self._totals.assume_no_regular_restarts()
            trial = Report(Caveats(spec.first, spec.last, spec.caveats_max))
            results = list(self._counted(first, last, trial))
            if self._totals.end_assumption():
                report.add(trial)
                yield from results
                return
        yield from self._counted(first, last, report)

    def _counted(self, first: int, last: int, report: Report) -> Results:
        label = self.spec.start
        if label is None and not self.spec.has_steps:
            times = self.readings.first_from(first, 1, only_finite).times.tolist()
            label = min([*times, *(part.start for part in self._history.parts)], default=first)
        spreader = Spreader(Numbering(self.grid, first, last), has_limit=self._has_limit)
        amounts = rechunk(self._totals.amounts(first, last, spreader, report.caveats), self.readings.at_once)
        for result in Aggregator((Aggregation.SUM,), self.grid, label=label).run(amounts):
            report.increase += sum(result[Aggregation.SUM].values.tolist())
            yield {Aggregation.INCREASE: result[Aggregation.SUM]}

    def _held(self, aggregations: Group, first: int, last: int, report: Report) -> Results:
        """Yield INTEGRAL and TIME_MEAN for each window, and add their area and hours to the report."""
        spec = self.spec
        until = min(self._held_until, spec.now or last)
        numbering = Numbering(self.grid, first, last)
        spans = self._history.spans(first, last) if spec.as_chart else [(None, first, last)]
        parts = (
            held
            for part, low, high in spans
            for held in self._held_in_span(aggregations, numbering, part, low, high, until, report)
        )
        for held in joined_windows(parts):
            self.readings.check()
            integrals = held.integrals()
            report.area += sum(integrals.tolist())
            report.hours += held.durations_ns.sum().item() / HOUR_NS
            labels = numbering.starts(held.numbers)
            if not spec.has_steps:
                labels[0] = held.begins[0] if spec.start is None else spec.start
            yield {
                aggregation: Columns(
                    labels, integrals if aggregation is Aggregation.INTEGRAL else held.means()
                )
                for aggregation in aggregations
            }

    def _held_in_span(
        self,
        aggregations: Group,
        numbering: Numbering,
        part: Part | None,
        first: int,
        last: int,
        until: int,
        report: Report,
    ) -> Iterator[Held]:
        """Yield the windows of a span in which the values come from one source: a roll-up's part, or the readings."""
        spec, kind = self.spec, self._kind
        # An integral is a total, to which each window must add its own time.
        is_total = Aggregation.INTEGRAL in aggregations
        is_power = kind.is_power or is_total
        plain = None
        if spec.as_chart:
            # A mean stands for its whole window, although the sensor may have been silent for some of it.
            if part and (is_total or cuts_windows(self.grid, part, first, last)):
                report.caveats.add_span(Reason.ESTIMATED, first, last + 1)
            if kind.is_signal and not is_power:
                plain = PlainMeans(self.readings, self.grid, numbering, first, last)
            pieces = held_in_history(
                self._history,
                part,
                first,
                last,
                until,
                report.caveats,
                is_power=is_power,
                is_state=kind.is_state,
                plain=plain,
                grid=self.grid,
                moves_cut_windows=not is_total,
            )
        else:
            pieces = held_through(
                self.readings,
                first,
                last,
                until,
                report.caveats,
                is_power=is_power and not kind.is_state,
                grid=self.grid,
            )
        windows = held_windows(
            self._reporting(pieces, until, report),
            numbering,
            start=first,
            end=min(last + 1, TIME_MAX),
            counted_until=self._held_until,
        )
        if part and plain and self._weight_in_bursts_ns:
            # The weighted means would be those of the bursts' last samples. Only their silences are of use.
            deque(windows, 0)
            report.has_bursts = True
            yield from self._rolled_bursts(numbering, first, last, self._weight_in_bursts_ns)
            return
        yield from map(plain.applied, windows) if plain else windows
        if plain:
            report.has_bursts |= plain.has_bursts
            if plain.begins_in_pause and first == spec.first:
                report.opening = math.nan

    @cached_property
    def _weight_in_bursts_ns(self) -> float | None:
        return oldest_weight_ns(self.readings)

    def _rolled_bursts(self, numbering: Numbering, first: int, last: int, weight_ns: float) -> Iterator[Held]:
        pieces = self._rolled_read().between(first, last, {"mean"}, Caveats(first, last, 0))
        for result in Aggregator((Aggregation.MEAN, Aggregation.COUNT), self.grid).run_summarized(pieces):
            yield held_by_counts(result[Aggregation.MEAN], result[Aggregation.COUNT], numbering, weight_ns)

    def _reporting(self, pieces: Iterator[Columns], until: int, report: Report) -> Iterator[Columns]:
        """Pass the pieces through.

        Record in the report the value at the range's start, and the silence limits at its end.
        """
        for piece in pieces:
            if opening := int(piece.times.searchsorted(self.spec.first, side="right")):
                report.opening = piece.values.item(opening - 1)
            yield piece
        if self.spec.wants_silence_limits:
            for time in self.readings.last_before(self.spec.last + 1, 1).times.tolist():
                report.silence_limits = ReportingIntervals(self.readings, min(time, until)).on(time // DAY_NS)


def _whole(results: Results, lost: dict[Aggregation, Lost]) -> Results:
    """Pass the results through, without the windows that need readings which are lost to their aggregation."""
    for result in results:
        for kind in result.keys() & lost.keys():
            if not (own := lost[kind]):
                continue
            times, values = result[kind].times, result[kind].values
            is_whole = ~own.touches(times)
            if kind is Aggregation.MIN:
                is_whole |= values <= own.least
            elif kind is Aggregation.MAX:
                is_whole |= values >= own.greatest
            result[kind] = Columns(times[is_whole], values[is_whole])
        yield result


def _ends_of_runs(piece: Columns) -> Columns:
    """Return the first and the last reading of each run of one value."""
    differs = piece.values[1:] != piece.values[:-1]
    is_kept = np.ones(len(piece.times), np.bool_)
    is_kept[1:-1] = differs[1:] | differs[:-1]
    return Columns(piece.times[is_kept], piece.values[is_kept])


def _until(limit: int, results: Results) -> Results:
    """Yield results until each aggregation has `limit` windows.

    Aggregations that fill empty windows might never end.
    """
    counts: Counter[Aggregation] = Counter()
    for result in results:
        yield result
        counts.update({aggregation: len(columns.times) for aggregation, columns in result.items()})
        if counts and min(counts.values()) >= limit:
            return


def _side_by_side(streams: list[Results]) -> Results:
    """Merge streams of results of different aggregations, one item of each at a time, so that none runs far ahead."""
    for results in zip_longest(*streams):
        yield {
            aggregation: columns for result in results if result for aggregation, columns in result.items()
        }


def _descending(
    query: SeriesQuery, read: Callable[[int, int, Report], Results], first: int, last: int
) -> Results:
    """Yield aggregates from the last window to the first, by reading spans in ascending order and reversing them.

    The width adapts: a span with too many windows is read again at half the width. After one with few, the next is four
    times as wide. Windows are never cut.
    """
    width = mean_distance(query.readings.view) * QUERY_CHUNK_READINGS
    high = last
    while high >= first:
        low = max(query.grid.begin_of(max(high - width + 1, first)), first)
        is_least = low == max(query.grid.begin_of(high), first)
        # A span that is read again must not leave its caveats twice.
        report = Report(Caveats(low, high, query.spec.caveats_max))
        joined = _bounded(read(low, high, report))
        if joined is None and not is_least:
            width = max(min(width, high - low + 1) // 2, 1)
            continue
        assert joined is not None, "one window has one result"
        query.report.add(report)
        yield reversed_result(joined)
        count = max((len(columns.times) for columns in joined.values()), default=0)
        if count < REVERSED_WINDOWS_MAX // 8:
            width *= 4
        high = low - 1


def _bounded(results: Results) -> Result | None:
    """Concatenate a stream of results into one. Return None if it has more than REVERSED_WINDOWS_MAX windows."""
    parts: dict[Aggregation, list[Columns]] = {}
    count = 0
    for result in results:
        for aggregation, columns in result.items():
            parts.setdefault(aggregation, []).append(columns)
        count += max(len(columns.times) for columns in result.values())
        if count > REVERSED_WINDOWS_MAX:
            return None
    return {aggregation: concatenate(columns) for aggregation, columns in parts.items()}


def reversed_result(result: Result) -> Result:
    return {
        aggregation: Columns(columns.times[::-1], columns.values[::-1])
        for aggregation, columns in result.items()
    }
