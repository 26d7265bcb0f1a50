"""The whole history of a series: its readings, and before them the roll-ups that have outlived theirs.

Invariant: each time is taken from the finest source that covers it: the readings, then ever wider roll-ups.
Each series of a chain (corrections.py) has its own, because each has its own policy. Roll-ups are found by their
names, because they outlive their policy too. Any thread, one at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from appliance import limits
from appliance.model import INTEGER_TYPE, ValueType
from appliance.names.roll_ups import is_allowed, roll_up_metric, usual_ns, width_key
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.corrections import Correction, Corrections, Link
from appliance.tsdb.encoding.chunks import Span, clip
from appliance.tsdb.encoding.columns import Columns, Times, Values, concatenate, find, value_dtype
from appliance.tsdb.encoding.series_keys import Names, is_text_key, names_of
from appliance.tsdb.format.summaries import Mask
from appliance.tsdb.query.caveats import Caveats, Reason
from appliance.tsdb.query.corrected import CorrectedReadings, StoredViews, common_type
from appliance.tsdb.query.corrected_roll_ups import CorrectedRollUp, RollUpName
from appliance.tsdb.query.gaps.filled import Counted, compared_span, filled_runs, reading_count
from appliance.tsdb.query.iterator import rechunk
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.windows import Numbering
from appliance.tsdb.selector import Selector
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import NOTHING_BROUGHT, StatColumns, recorded_holes, recorded_times
from appliance.tsdb.series.view import ReadStored, SeriesView, StoredSpan, stored_spans, view_series
from appliance.util.cached_property import cached_property

WIDTHS_MAX: Final = 2 * limits.ROLL_UPS_MAX
"""The roll-ups of a series that are compared. Each is checked against all finer ones, and anybody may write more."""

COMPARED_WINDOWS: Final = 16_384
"""The brought windows that are compared together."""

RESTORED_SAMPLES: Final = 16
"""The windows that are checked to see whether dropped readings were restored. Checking all would slow each query."""


class Sources(NamedTuple):
    """The stored series of a name's chain with their roll-ups, at one moment. `widths` has the finest first."""

    names: Names
    corrections: Corrections
    views: StoredViews
    widths: dict[Names, list[RollUpName]]
    dropped_before: dict[Names, int]
    """For each series of the chain, the time before which it has lost its readings. A resting one has no view."""

    brought: dict[Names, range]
    """For each series of the chain, the span of the windows that imports and sites have written."""

    @property
    def has_roll_ups(self) -> bool:
        return any(self.widths.values())

    @property
    def own_corrections(self) -> Sequence[Correction]:
        return self.corrections.of_series(self.names).corrections


class SourceIndex:
    """Finds a name's stored series and roll-ups among some rows. With the live stats, use it before the next write."""

    def __init__(
        self, stats: StatColumns, rows: Iterable[int], parse_roll_up: Callable[[str], RollUpName | None]
    ) -> None:
        self._stats = stats
        self._rows = rows
        self._parse_roll_up = parse_roll_up

    @cached_property
    def _all_rows_by_name(self) -> dict[Names, int]:
        keys = self._stats.keys
        found = (Series(self._stats, row) for row in self._rows)
        rows = (series.row for series in found if series.value_type is not None or series.is_resting)
        return {names_of(keys[row]): row for row in rows if not is_text_key(keys[row])}

    @cached_property
    def _rows_by_name(self) -> dict[Names, int]:
        rows = self._all_rows_by_name.items()
        return {names: row for names, row in rows if not Series(self._stats, row).is_resting}

    @cached_property
    def _roll_ups(self) -> dict[Names, list[Names]]:
        found: dict[Names, list[Names]] = {}
        for sensor, metric in self._rows_by_name:
            if "@" in metric:
                found.setdefault((sensor, metric.rpartition("@")[0]), []).append((sensor, metric))
        return found

    def without_readings(self, selector: Selector) -> dict[Names, int]:
        """Find the selected series whose readings are gone but whose roll-ups remain.

        Return each with a roll-up's row.
        """
        is_wanted = selector.names_test() or (lambda *_: True)
        return {
            names: self._rows_by_name[rolled[0]]
            for names, rolled in self._roll_ups.items()
            if names not in self._rows_by_name and is_wanted(*names) and self._widths(names)
        }

    def sources(self, names: Names, corrections: Corrections) -> Sources:
        chain = [link.names for link in corrections.chain(names)]
        widths = {source: self._widths(source) for source in chain}
        wanted = (
            series_names for source in chain for series_names in (source, *self._roll_ups.get(source, ()))
        )
        rows = {
            series_names: self._rows_by_name[series_names]
            for series_names in wanted
            if series_names in self._rows_by_name
        }
        views = StoredViews(
            {series_names: view_series(Series(self._stats, row)) for series_names, row in rows.items()}
        )
        known = self._all_rows_by_name
        dropped_before = {
            source: Series(self._stats, known[source]).dropped_before if source in known else TIME_MIN
            for source in chain
        }
        brought = {
            source: Series(self._stats, known[source]).brought if source in known else NOTHING_BROUGHT
            for source in chain
        }
        return Sources(names, corrections, views, widths, dropped_before, brought)

    def _widths(self, names: Names) -> list[RollUpName]:
        """Return the roll-ups of a series, one for each width, the finest first.

        Only names that a policy could have made count, because anybody may write a series such as `power@24h.max`.
        """
        maxima = (metric for _, metric in self._roll_ups.get(names, ()) if metric.endswith(".max"))
        parsed = ((metric, self._parse_roll_up(metric)) for metric in maxima)
        found = (
            roll_up
            for metric, roll_up in parsed
            if roll_up
            and is_allowed(roll_up.width)
            and metric == roll_up_metric(names[1], roll_up.width, "max")
        )
        return sorted(found, key=lambda roll_up: usual_ns(roll_up.width))


class Windows(NamedTuple):
    """Windows [begin, end) of a roll-up, with a column for each statistic that was asked for."""

    begins: Times
    ends: Times
    statistics: list[Values]


class Part(Struct, frozen=True, eq=False):
    """The span [start, end) in which one roll-up stands in for the readings of one series of a chain.

    The next finer source begins at `end`, which may lie within a window.
    """

    link: Link
    roll_up: RollUpName
    start: int
    end: int
    _sources: Sources
    _reader: SeriesReader
    fills_gap: bool = False
    """Whether its windows were brought into a gap of the finer sources, and are no trace of a drop."""

    def stored(self, statistic: str) -> SeriesReader | None:
        """Return a reader of one statistic of the roll-up, such as "max", without corrections.

        None if it is missing.
        """
        sensor, metric = self.link.series.names
        view = self._sources.views.narrowed.get(
            (sensor, roll_up_metric(metric, self.roll_up.width, statistic))
        )
        return self._reader.of(view) if view else None

    @property
    def maxima(self) -> SeriesReader:
        found = self.stored("max")
        assert found is not None, "its width was found by it"
        return found

    def counts(self, first: int, last: int) -> Iterator[Columns]:
        """Yield the counts of the windows. An imported window may have a float, or none: it then counts 1."""
        for piece in self.maxima.between(first, last) if self._may_lack_counts else ():
            until = piece.times.item(-1)
            ones = Columns(piece.times, np.ones(len(piece.times), np.int64))
            both = concatenate([*self._stored_counts(first, until), ones])
            times, indexes = np.unique(both.times, return_index=True)
            yield Columns(times, both.values[indexes])
            first = until + 1
        yield from self._stored_counts(first, last)

    def _stored_counts(self, first: int, last: int) -> Iterator[Columns]:
        stored = self.stored("count")
        for piece in stored.between(first, last) if stored and first <= last else ():
            counts = piece.values
            if counts.dtype != np.int64:
                counts = np.nan_to_num(counts).clip(0, 2**53).astype(np.int64)
            yield Columns(piece.times, counts)

    @property
    def _may_lack_counts(self) -> bool:
        """Whether some maxima may have no count. Policies write both, and so do most imports and sites."""
        if not (stored := self.stored("count")):
            return True
        extents = {
            (view.reading_count, view.first_time, view.last_time) for view in (stored.view, self.maxima.view)
        }
        return len(extents) > 1 and bool(self._sources.brought[self.link.series.names])

    def exact(self, statistic: str) -> SeriesReader | None:
        """Do as `stored`, but take counts that are floats for missing."""
        stored = self.stored(statistic)
        return (
            None if stored and statistic == "count" and stored.view.value_type is not INTEGER_TYPE else stored
        )

    def lack(self, statistic: str, begins: Times) -> Mask:
        """Return which of some windows have no exact value of a statistic, before any correction."""
        stored = self.exact(statistic)
        if stored and statistic == "count" and not self._may_lack_counts:
            return np.zeros(len(begins), np.bool_)
        is_lacking = np.ones(len(begins), np.bool_)
        for piece in stored.between(begins.item(0), begins.item(-1)) if stored else ():
            indexes, is_wanted = find(piece.times, begins)
            is_lacking[indexes[is_wanted]] = False
        return is_lacking

    @property
    def dropped_before(self) -> int:
        """The time before which the roll-up's series has lost its readings."""
        return self._sources.dropped_before[self.link.series.names]

    def counted(self, first: int, last: int) -> Iterator[Counted]:
        """Yield the spans and the counts of the windows that overlap first <= time <= last."""
        for piece in self.counts(max(self.roll_up.windows.begin_of(first), TIME_MIN), last):
            yield piece.times, self.window_ends(piece.times) - 1, piece.values

    @property
    def holes(self) -> list[range]:
        """The spans of windows that lack readings, because no policy had the roll-up when these were dropped."""
        minima = self.stored("min")
        recorded = recorded_holes(minima.view.roll_up, width_key(self.roll_up.width)) if minima else ()
        windows = self.roll_up.windows
        return [range(windows.begin_of(start), windows.end_of(end - 1)) for start, end in recorded]

    def recorded_time(self, view: SeriesView) -> int:
        """Return the time that retention has recorded in the counts or the maxima (state/retention/policies.py)."""
        return max(recorded_times(view.roll_up, width_key(self.roll_up.width)), default=TIME_MIN)

    @property
    def stored_until(self) -> int:
        """The end of the roll-up's last window."""
        return min(self.roll_up.windows.end_of(self.maxima.view.last_time), TIME_MAX)

    def corrected(self, statistic: str) -> SeriesReader | None:
        """Return a reader of one statistic of the roll-up, with its series' corrections. None if it is not stored.

        A `continue` is left out, because `start` and `end` already stand for it.
        """
        stored, own = self.stored(statistic), self.link.series.alone
        if stored is None or not own:
            return stored
        name = self.roll_up._replace(statistic=statistic)
        return stored.of(CorrectedRollUp(stored.view, name, own, self._sources.views.found.get).view)

    def windows(self, statistics: Sequence[str], first: int, last: int) -> Iterator[Windows]:
        """Yield the corrected windows that overlap first <= time <= last and have all the given statistics.

        They are clipped to the series' span in its chain.
        """
        readers = [reader for reader in map(self.corrected, statistics) if reader]
        first, last = max(first, self.start), min(last, self.end - 1)
        if len(readers) < len(statistics) or first > last:
            return
        # Each statistic is a series of its own, so this is an inner join on the windows' starts.
        for piece in readers[0].between(self.roll_up.windows.begin_of(first), last):
            times, columns = piece.times, [piece.values]
            for reader in readers[1:]:
                if not len(times) or not (others := list(reader.between(times.item(0), times.item(-1)))):
                    break
                other = concatenate(others)
                indexes, is_known = find(times, other.times)
                columns = [*(column[is_known] for column in columns), other.values[indexes[is_known]]]
                times = times[is_known]
            if len(columns) == len(statistics) and len(times):
                ends = np.minimum(self.window_ends(times), min(self.link.end, TIME_MAX))
                yield Windows(np.maximum(times, self.link.start), ends, columns)

    def window_ends(self, begins: Times, counts: Values | int = 1) -> Times:
        """Return the end of the window at each of `begins`, or of the run of `counts` windows that starts there."""
        width_ns = usual_ns(self.roll_up.width)
        # Months and days differ in length, but by less than a factor of two.
        reach = min(begins.item(-1) + 2 * int(np.max(counts)) * width_ns, TIME_MAX)
        numbering = Numbering(self.roll_up.windows.grid(), begins.item(0), reach)
        numbers = numbering.numbers(begins) + np.asarray(counts, np.uint64)
        return np.where(numbers < numbering.count, numbering.starts(numbers), reach)


StandIns = Callable[[Part, int, int], Iterator[Columns]]
"""Yields made-up readings for a part, at least those with first <= time <= last."""


class _Oldest(NamedTuple):
    """The source that reaches furthest back for one series of a chain, and that series' span [start, end)."""

    source: SeriesReader
    start: int
    end: int
    is_restored: bool
    """Whether roll-ups show that the source is complete since its first reading."""


class History:
    """The corrected readings of a series, and the parts that stand in for those that are gone, the oldest first."""

    def __init__(
        self, readings: SeriesReader, sources: Sources | None = None, span: Span | None = None
    ) -> None:
        """Find the parts. span: the range of a query, in and near which brought windows also fill gaps."""
        self.readings = readings
        self.parts: list[Part] = []
        self._oldest = [_Oldest(readings, TIME_MIN, TIME_MAX, is_restored=False)]

        self.value_type = readings.view.value_type
        if sources is None or not sources.has_roll_ups:
            return
        stored = sources.views.narrowed
        corrected = CorrectedReadings(sources.names, sources.corrections, stored.get)
        if sources.names not in stored:
            # The view is that of a roll-up, whose row stands in for the name.
            self.readings = readings.of(corrected.view(readings.view))
        self._oldest = []
        for link in reversed(list(sources.corrections.links(sources.names))):
            self._add_parts(link, sources)
            if span:
                self._fill_gaps(link, sources, span)
        maxima = [part.maxima.view for part in self.parts]
        self.value_type = common_type(
            [*corrected.stored.found.values(), *maxima], converts=corrected.converts
        )

    def _add_parts(self, link: Link, sources: Sources) -> None:
        """Add the parts of one link: each roll-up before all finer sources, and after those that ended."""
        own = sources.views.narrowed.get(link.series.names)
        finer = self.readings.of(own) if own else None
        lacks_before = own.dropped_before if own else TIME_MIN
        parts: list[Part] = []
        for whole in whole_parts(link, sources, self.readings):
            maxima, windows = whole.maxima, whole.roll_up.windows
            if parts and own is None and link.end > TIME_MAX and _outlasts(whole, parts[-1]):
                # No readings follow, so the history ends with the roll-up that went on longest.
                parts[-1] = replace(parts[-1], end=whole.stored_until)
            parts = _continued(parts, whole)
            if finer is None:
                # The gap up to the next series of the chain belongs to the roll-up.
                end = link.end if link.end <= TIME_MAX else whole.stored_until
            # A roll-up adds nothing if it begins with the first reading, unless that window has lost some.
            elif maxima.view.first_time < max(windows.begin_of(finer.view.first_time), lacks_before):
                end = min(_first_time(finer), parts[0].start) if parts else _kept_from(finer, whole)
            else:
                continue
            if (start := _first_time(maxima)) < end:
                parts.insert(0, replace(whole, start=max(start, link.start), end=min(end, link.end)))
                finer = maxima
                lacks_before = max(maxima.view.dropped_before, whole.recorded_time(maxima.view))
        self.parts += [part for part in parts if part.start < part.end]
        if own and own.first_time < own.dropped_before:
            for part in parts:
                if kept := list(_kept_between_windows(self.readings.of(own), part)):
                    self.leave_out(*np.array(kept).T)
        if finer:
            self._oldest.append(_Oldest(finer, link.start, link.end, bool(sources.widths[link.series.names])))

    def _fill_gaps(self, link: Link, sources: Sources, span: Span) -> None:
        """Add parts for the brought windows of one link that count more readings than the finer sources."""
        own = sources.views.narrowed.get(link.series.names)
        readings = self.readings.of(own) if own else None
        compared = compared_span(readings, sources.brought[link.series.names], span)
        wholes = whole_parts(link, sources, self.readings)[:WIDTHS_MAX]
        for at, whole in enumerate(wholes):
            if runs := filled_spans(whole, wholes[:at], readings, compared, self.parts):
                self.leave_out(*np.array([(run.start, run.stop) for run in runs]).T)
                self.parts += [replace(whole, start=run.start, end=run.stop, fills_gap=True) for run in runs]
                self.parts.sort(key=lambda part: part.start)

    def leave_out(self, starts: Times, ends: Times) -> None:
        """Cut the ascending spans [start, end) out of the parts, so that the readings are used there instead."""
        parts, self.parts = self.parts, []
        for part in parts:
            # The gaps between the spans, within the part.
            since = np.append(part.start, ends).clip(part.start, part.end).tolist()
            until = np.append(starts, part.end).clip(part.start, part.end).tolist()
            self.parts += [
                replace(part, start=low, end=high)
                for low, high in zip(since, until, strict=True)
                if low < high
            ]

    def add_missing(self, caveats: Caveats) -> None:
        """Add a DROPPED caveat for each span that has neither readings nor roll-ups any more.

        It reaches to the first reading that is kept, because the step to that is lost too.
        """
        for source, start, end, is_restored in self._oldest:
            if (dropped_before := source.view.dropped_before) > start:
                since = source.view.first_time if is_restored else dropped_before
                kept_from = int(source.first_from(since, 1).times.max(initial=since))
                caveats.add_span(Reason.DROPPED, start, min(kept_from, end))
        for part in self.parts:
            for hole in () if part.fills_gap else part.holes:
                if (start := max(hole.start, part.start)) < (end := min(hole.stop, part.end)):
                    caveats.add_span(Reason.DROPPED, start, end)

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

    def joined(self, stand_ins: StandIns) -> SeriesReader:
        """Return a reader of the whole history: real readings, and those that `stand_ins` makes up for the parts."""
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
                corrected=_Joined(self, stand_ins, value_type),
            )
        )


def whole_parts(link: Link, sources: Sources, readings: SeriesReader) -> list[Part]:
    """Return a part for each roll-up of one series of a chain, over that series' whole span, the finest first."""
    widths = sources.widths[link.series.names]
    return [Part(link, roll_up, link.start, link.end, sources, readings) for roll_up in widths]


def filled_spans(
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


def _outlasts(wider: Part, part: Part) -> bool:
    """Return whether a roll-up has windows after the last of another, as after a policy's change of width."""
    return wider.maxima.view.last_time >= part.stored_until


def _continued(parts: list[Part], wider: Part) -> list[Part]:
    """Give a wider roll-up the rest of each of the ascending parts whose own roll-up has ended before it."""
    found: list[Part] = []
    for part in parts:
        found.append(part)
        if part.stored_until >= part.end or not _outlasts(wider, part):
            continue
        # It takes over with a whole window, because the stand-ins of a window lie at its beginning.
        start = max(wider.roll_up.windows.begin_of(part.stored_until), _first_time(wider.maxima), wider.start)
        if start < part.end:
            found = [
                replace(earlier, end=min(earlier.end, start)) for earlier in found if earlier.start < start
            ]
            found.append(replace(wider, start=start, end=part.end))
    return found


class _Joined:
    """Reads real and made-up readings as one series. It implements `Corrected` of series/view.py."""

    def __init__(self, history: History, stand_ins: StandIns, value_type: ValueType) -> None:
        view = history.readings.view
        self.series_refs = [view.series_ref]
        self.new_meters = view.corrected.new_meters if view.corrected else ()
        self._history = history
        self._stand_ins = stand_ins
        self._dtype = value_dtype(value_type)

    def read(self, read_stored: ReadStored, first: int, last: int) -> Iterator[Columns]:
        for part, low, high in self._history.spans(first, last):
            pieces: Iterator[Columns]
            if part:
                pieces = (
                    clip(piece, low, high) for piece in self._stand_ins(part, low, high) if len(piece.times)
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


def _kept_from(readings: SeriesReader, part: Part) -> int:
    """Return the time from which a stored series has all its readings.

    Some may have come late, before those that were dropped. Unless they restore the windows since, as the import of
    a backup does, the roll-up knows more than they do.
    """
    dropped_before = readings.view.dropped_before
    if readings.view.first_time < dropped_before and not _seems_restored(readings, part):
        return int(readings.first_from(dropped_before, 1).times.max(initial=dropped_before))
    return _first_time(readings)


def _kept_between_windows(readings: SeriesReader, part: Part) -> Iterator[tuple[int, int]]:
    """Yield the spans [start, end) between two windows of a part that have readings, and are no holes.

    A series has them if its readings came after the windows that an import or a site has brought.
    """
    kept, holes = readings.view.first_time, part.holes
    if kept >= part.end:
        return
    previous = part.maxima.last_before(kept, 1).times
    for piece in part.maxima.between(kept, part.end - 1):
        begins = np.append(previous, piece.times)
        previous = begins[-1:]
        if len(begins) < 2:
            continue
        starts, ends = part.window_ends(begins)[:-1], begins[1:]
        for start, end in np.array([starts, ends]).T[starts < ends].tolist():
            if kept < end:
                kept = int(readings.first_from(start, 1).times.min(initial=TIME_MAX))
            if kept < end and not any(hole.start < end and start < hole.stop for hole in holes):
                yield max(start, part.start), end


def _seems_restored(readings: SeriesReader, part: Part) -> bool:
    """Return whether dropped readings were imported again: whether sampled windows have their roll-up's count.

    A hole between the samples goes unseen.
    """
    view, windows, counts = readings.view, part.roll_up.windows, part.stored("count")
    if not counts:
        return True
    end = windows.begin_of(view.dropped_before)
    for sample in range(RESTORED_SAMPLES):
        time = end - (end - view.first_time) * sample // RESTORED_SAMPLES
        dropped = counts.last_before(time, 1, since=view.first_time if sample else TIME_MIN)
        for begin, count in zip(dropped.times.tolist(), dropped.values.tolist(), strict=True):
            if reading_count(readings, begin, windows.end_of(begin) - 1) < count:
                return False
    return True


def _first_time(reader: SeriesReader) -> int:
    """Return the time of a stored series' first reading. After a drop, its view has only a bound."""
    return reader.first_from(reader.view.first_time, 1).times.item(0)
