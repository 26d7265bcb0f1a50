"""Queries: captured on the loop, then run in a pool thread while apply goes on.

Invariant: every chunk shows the state at `position`, whatever is applied or checkpointed meanwhile. Memory is bounded
by the head and the size of a piece, not by the range. A series has the same results whether it is read together with
others (many.py) or by itself (one_series.py).
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from itertools import chain, groupby, islice, starmap
from operator import itemgetter
from typing import Final

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from appliance.model import FLOAT_TYPE, TEXT_TYPE, Position
from appliance.names.globs import is_pattern
from appliance.storage.store import StoreReader
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.columns import Columns, Times, Values, concatenate, value_type_in
from appliance.tsdb.encoding.kinds import FLOAT_KIND, NO_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import Names, SeriesKey, names_of
from appliance.tsdb.format.texts import TextReader
from appliance.tsdb.query.aggregate import Aggregator, Result, exact_floats
from appliance.tsdb.query.caveats import Caveats, Reason
from appliance.tsdb.query.chosen import ChosenSeries, Positions
from appliance.tsdb.query.correcting import Correcting
from appliance.tsdb.query.iterator import Helper, one_ahead
from appliance.tsdb.query.many import HEAD_READINGS_MAX, PIECE_READINGS, LongSeries, read_many
from appliance.tsdb.query.one_series import Results, SeriesQuery, reversed_result
from appliance.tsdb.query.pieces import Piece, changes
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.rolled.parts import SourceIndex, Sources
from appliance.tsdb.query.scan import Scan
from appliance.tsdb.query.series_reader import AGGREGATED_READINGS, SeriesReader
from appliance.tsdb.query.spec import (
    FROM_PREVIOUS,
    QUERY_CHUNK_READINGS,
    QUERY_CHUNK_TEXTS,
    TEXT_AGGREGATIONS,
    Aggregation,
    QueryChunk,
    QuerySpec,
    Report,
    applies_to_text,
)
from appliance.tsdb.query.windows import Numbering, WindowGrid
from appliance.tsdb.selector import Selector
from appliance.tsdb.series.capture import Found, SeriesCapture
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import DROPPED_BEFORE, StatColumns
from appliance.tsdb.series.table import SeriesTable
from appliance.tsdb.series.view import SeriesView

CHOSEN_SERIES_MAX: Final = 16_384
"""The series that a query takes from its capture at once. It bounds the memory of their Series objects."""

TOGETHER_SERIES_MIN: Final = 3
"""The fewest series that are read together. Fewer are faster one by one."""

RAW_PIECE_READINGS: Final = 1 << 18
"""The readings of a piece in the order of names. Each piece may need every row group, so they are large: 4 MB."""

WAITING_RESULTS: Final = 1 << 18
"""The results that are computed before the first of them is yielded: 4 MB."""

_SERIES_RESULTS: Final = 32
"""The fixed memory of one series' result arrays, as a number of results of 16 bytes."""

_READING_OUTSIDE: Final = FROM_PREVIOUS | {Aggregation.INCREASE}
"""The aggregations that need readings outside the range, and so read one series at a time."""

SeriesResults = Iterator[tuple[int, Results]]
"""Pairs of a series' position and a lazy iterator over its results."""


class _Abandoned(Exception):
    """The caller does not want the results any more."""


class PreparedQuery(Struct, eq=False):
    """A query. Capture all of it, one slice per event-loop iteration. Then run it once, or close it.

    position: the log position of the state that the query shows.
    """

    position: Position
    spec: QuerySpec
    views: Found[Series]
    chosen: Iterator[ChosenSeries]
    reader: StoreReader
    sources_of: Callable[[Names], Sources | None] = lambda _: None
    """Returns the stored series and roll-ups of a name, if the query goes on with roll-ups."""

    _is_abandoned: bool = False
    _give_way: Callable[[], None] = lambda: None
    on_large: Callable[[], None] = lambda: None

    def capture_some(self) -> bool:
        """Copy the stats of another slice of the series. Return True when all are copied, and the query can run."""
        return self.views.capture_some()

    def run(
        self,
        helper: Helper | None = None,
        give_way: Callable[[], None] = lambda: None,
        on_large: Callable[[], None] = lambda: None,
    ) -> Iterator[QueryChunk]:
        """Yield chunks in order of (sensor, metric), and for each aggregation in order of time (or reverse).

        A series' aggregations are interleaved. Closes the reader at the end, or if the query is closed or abandoned.
        helper: decodes the next readings of long series meanwhile. give_way: called some milliseconds apart. It may
        block while other queries run. on_large: as for `Aggregator`.
        """
        self._give_way = give_way
        self.on_large = on_large
        if self.spec.descending or not (self.spec.aggregations and self.spec.has_steps):
            helper = None
        try:
            assert self.views.is_over, "captured in part"
            for chosen in self.chosen:
                yield from _Batch(self, chosen, helper).chunks()
        except _Abandoned:
            return
        finally:
            self.reader.close()

    def abandon(self) -> None:
        """Make `run` end soon, even in the middle of a series. Any thread.

        The results so far are right but incomplete.
        """
        self._is_abandoned = True

    def check_wanted(self) -> None:
        """Raise _Abandoned if the query was abandoned. `run` calls it between pieces and series."""
        self._give_way()
        if self._is_abandoned:
            raise _Abandoned

    def close(self) -> None:
        self.views.close()
        self.reader.close()


def begin_query(
    table: SeriesTable, spec: QuerySpec, reader: StoreReader, position: Position, correcting: Correcting
) -> PreparedQuery:
    """Create a query, which takes ownership of `reader`, and begin to capture the series that its globs match.

    It reads nothing from the store. Series that are named without a glob are captured at once.
    """
    # Corrected series read others, which the globs need not match. `chains` and `related` are None if those are too
    # many to list on the loop.
    chains = correcting.sources_of(spec.sensor, spec.metric)
    is_corrected = chains is None or bool(chains)
    with_roll_ups = _reads_roll_ups(table, spec, is_corrected=is_corrected)
    related = _related_rows(table, spec, chains, with_roll_ups=with_roll_ups)

    if related is None or with_roll_ups:
        # Unlisted series, and the roll-ups of a glob's series, are searched in a copy of all rows, off the loop.
        found = _begin_capture(table, spec, copies_all_rows=True)
    else:
        found = _begin_capture(table, spec, related_rows=related.values())
    stats = found.stats if isinstance(found, SeriesCapture) else table.stats
    captured_correcting = correcting.of_capture(found, related) if is_corrected else correcting.without_any()

    examined = range(stats.count) if related is None else related.values()
    index = None
    if with_roll_ups:
        matched = table.rows_with_roll_ups(spec.sensor, spec.metric).data if _has_glob(spec) else ()
        index = SourceIndex(stats, chain(matched, examined), captured_correcting.parse_roll_up)
    borrowed_rows = partial(_borrowed_rows, spec, stats, examined, index, captured_correcting)
    chosen = _with_borrowed(stats, borrowed_rows, found, captured_correcting)

    prepared = PreparedQuery(position, spec, found, chosen, reader)
    if index:
        prepared.sources_of = partial(index.sources, corrections=captured_correcting.corrections)
    if found.is_over:
        _copy_from_live_table(prepared)
    return prepared


def _has_glob(spec: QuerySpec) -> bool:
    return is_pattern(spec.sensor) or is_pattern(spec.metric)


def _reads_roll_ups(table: SeriesTable, spec: QuerySpec, *, is_corrected: bool) -> bool:
    """Return whether roll-ups must be captured too. A plain query of kept readings does not pay for that."""
    if not spec.include_numbers:
        return False
    if spec.from_history:
        return True
    if not (table.limit.exempt_count and (spec.from_windows or spec.from_readings)):
        return False
    return is_corrected or _may_reach_dropped(table, spec)


def _may_reach_dropped(table: SeriesTable, spec: QuerySpec) -> bool:
    first = spec.first if FROM_PREVIOUS.isdisjoint(spec.aggregations) else TIME_MIN
    if not _has_glob(spec):
        named = table.unsorted(spec.sensor, spec.metric)
        return any(series.complete_from > first for series in named)
    candidates = table.rows_with_roll_ups(spec.sensor, spec.metric)
    if (table.stats.array[DROPPED_BEFORE][candidates] > first).any():
        return True
    extras = table.stats.extras
    return any(extras[row].imported.stop > first for row in candidates.tolist())


def _related_rows(
    table: SeriesTable, spec: QuerySpec, chains: set[Names] | None, *, with_roll_ups: bool
) -> Mapping[SeriesKey, int] | None:
    """Look up the series of the chains with their roll-ups, and the roll-ups of a series that is asked for by name.

    Return their rows by key, or None if they are too many to look up on the loop.
    """
    if chains is None:
        return None
    if _has_glob(spec):
        return table.rows_around(chains) if chains else {}
    names = chains | {(spec.sensor, spec.metric)} if with_roll_ups else chains
    if not names:
        return {}
    sources = filter(None, starmap(table.find, names))
    return {series.key: series.row for series in (*table.roll_ups_of(names), *sources)}


def _begin_capture(
    table: SeriesTable, spec: QuerySpec, *, related_rows: Iterable[int] = (), copies_all_rows: bool = False
) -> Found[Series]:
    """Begin to capture the matching series that have values of a wanted type, with the related rows or all rows."""

    def take(series: Series) -> Series | None:
        kind = series.stats.kind[series.row]
        # A query of the whole history finds an emptied series by its roll-ups, as it does any name that has only these.
        has_numbers = kind != NO_KIND or (series.is_emptied and spec.aggregations and not spec.from_history)
        is_wanted = kind == TEXT_KIND or (has_numbers and spec.include_numbers)
        return series if is_wanted else None

    return table.begin_matching(
        spec.sensor,
        spec.metric,
        take,
        spec.is_visible,
        include_text=spec.include_text and applies_to_text(spec.aggregations),
        further_rows=None if copies_all_rows else related_rows,
    )


def _borrowed_rows(
    spec: QuerySpec,
    stats: StatColumns,
    examined: Iterable[int],
    index: SourceIndex | None,
    correcting: Correcting,
) -> dict[Names, int]:
    """Find the names with results but no stored series: inherited roll-ups, and those with only roll-ups left.

    Return each with the row of a stored series that stands in for it.
    """
    selector = Selector(sensor=spec.sensor, metric=spec.metric, is_visible=spec.is_visible)
    borrowed = index.without_readings(selector) if index and spec.from_history else {}
    if correcting.corrections and spec.include_numbers:
        corrected = correcting.named(spec.sensor, spec.metric)
        borrowed |= correcting.inherited(stats, examined, corrected, selector)
    return borrowed


def _copy_from_live_table(query: PreparedQuery) -> None:
    """Copy a series that was found by name, with its sources, before the next write changes their rows."""
    names = query.spec.sensor, query.spec.metric
    query.chosen = iter(list(query.chosen))
    query.sources_of = {names: query.sources_of(names)}.get


def _chosen(found: Callable[[], Iterator[Series]], correcting: Correcting) -> Iterator[ChosenSeries]:
    results = found()
    while batch := list(islice(results, CHOSEN_SERIES_MAX)):
        chosen = ChosenSeries(batch[0].stats, np.array([series.row for series in batch], np.intp), correcting)
        del batch
        yield chosen


def _with_borrowed(
    stats: StatColumns,
    borrowed_rows: Callable[[], dict[Names, int]],
    found: Found[Series],
    correcting: Correcting,
) -> Iterator[ChosenSeries]:
    """Yield batches of the found series, merged by name with those of `borrowed_rows`, each in a batch of its own."""
    if not (borrowed := borrowed_rows()):
        yield from _chosen(found.results, correcting)
        return
    own = ((series.names, series) for series in found.results())
    both = heapq.merge(sorted(borrowed.items()), own, key=itemgetter(0))
    for is_own, run in groupby(both, lambda pair: isinstance(pair[1], Series)):
        if is_own:
            yield from _chosen(partial(map, itemgetter(1), run), correcting)
        else:
            yield from (ChosenSeries(stats, np.array([row]), correcting, {0: names}) for names, row in run)


class _Batch:
    """Runs a query for up to CHOSEN_SERIES_MAX of its series, by the fastest way that its parameters allow."""

    def __init__(self, query: PreparedQuery, chosen: ChosenSeries, helper: Helper | None) -> None:
        self._spec = spec = query.spec
        self._text_spec = spec
        if spec.include_text:
            kept = tuple(aggregation for aggregation in spec.aggregations if aggregation in TEXT_AGGREGATIONS)
            self._text_spec = replace(spec, aggregations=kept)
        self._reads_outside = bool(spec.from_history) or not _READING_OUTSIDE.isdisjoint(spec.aggregations)
        self._grid = WindowGrid(spec.step_ns, spec.calendar)
        self._reader = query.reader
        self._check = query.check_wanted
        self._on_large = query.on_large
        self._chosen = chosen
        self._helper = helper
        self._store = StoredReadings(query.reader)
        self._texts = TextReader(query.reader)
        self._sources_of = query.sources_of
        self._reports: dict[int, Report] = {}
        self._answered_together: list[int] = []

    def chunks(self) -> Iterator[QueryChunk]:
        spec = self._spec
        positions = np.arange(len(self._chosen))
        is_plain = len(positions) >= TOGETHER_SERIES_MIN and not self._reads_outside
        if is_plain and not spec.limit:
            by_series = (self._aggregates if spec.aggregations else self._readings_together)(positions)
        elif is_plain and not spec.aggregations and spec.limit <= QUERY_CHUNK_READINGS:
            by_series = self._leading_readings(positions)
        else:
            by_series = self._one_by_one(positions)
        for position, results in one_ahead(by_series) if self._helper else by_series:
            self._check()
            yield from self._chunks_of(position, results)
        if spec.caveats_max and (spec.aggregations or spec.only_outages):
            yield from self._report_chunks()

    def _report_chunks(self) -> Iterator[QueryChunk]:
        """Yield an empty chunk with the report of each series that has caveats or roll-ups, or is read for a chart."""
        spec, chosen = self._spec, self._chosen
        # Series that were read together have no report yet. Their only possible caveat is a drop.
        dropped = set(np.flatnonzero(chosen.dropped_before > spec.first).tolist())
        if spec.aggregations == (Aggregation.LAST,) and not spec.has_steps:
            answered = np.array(self._answered_together, np.intp)
            dropped -= set(answered[chosen.end_with_kept(answered, spec.last)].tolist())
        for position in dropped - self._reports.keys():
            report = self._reports[position] = Report(Caveats(spec.first, spec.last, spec.caveats_max))
            report.caveats.add_span(Reason.DROPPED, TIME_MIN, int(chosen.dropped_before[position]))
        for position, report in sorted(self._reports.items()):
            total = report.increase if Aggregation.INCREASE in spec.aggregations else report.area
            rolled_ends = (span.end for span in report.rolled if not span.fills_gap)
            report.caveats.finish(total, max(rolled_ends, default=TIME_MIN))
            if spec.as_chart or report.rolled or report.outages or any(report.caveats):
                names = names_of(chosen.key(position))
                yield QueryChunk(*names, FLOAT_TYPE, np.empty(0, np.int64), np.empty(0), report=report)

    def _one_by_one(self, positions: Positions) -> SeriesResults:
        """Yield a separate query for each series. Row groups are still decoded once for many of them."""
        rows = np.sort(self._chosen.rows[positions])
        head = self._chosen.head.narrowed(rows, TIME_MIN, TIME_MAX, singles_max=HEAD_READINGS_MAX)
        views = ((position, self._chosen.view(position, head)) for position in positions.tolist())
        first, last = self._spec.first, self._spec.last
        if len(positions) >= TOGETHER_SERIES_MIN and self._reads_outside:
            # Decode the segments whole: each read outside the range would decode its row groups again.
            first, last = TIME_MIN, TIME_MAX
        for position, view in self._store.gathered(views, lambda pair: pair[1], first=first, last=last):
            yield position, self._alone(position, view)

    def _alone(self, position: int, view: SeriesView) -> Results:
        readings = SeriesReader(view, self._store, self._check, helper=self._helper, on_large=self._on_large)
        if view.value_type is TEXT_TYPE:
            query = SeriesQuery(readings, self._text_spec, self._grid, None)
        else:
            query = SeriesQuery(
                readings, self._spec, self._grid, self._sources_of((view.sensor, view.metric))
            )
        if self._spec.caveats_max:
            self._reports[position] = query.report
        return query.results()

    def _leading_readings(self, positions: Positions) -> SeriesResults:
        """Fast path for a limit: yield the first or last `limit` readings of each series, read for many at once."""
        spec = self._spec
        scan = Scan(self._chosen, self._reader, check=self._check)
        count = WAITING_RESULTS // spec.limit
        for begin in range(0, len(positions), count):
            found: dict[int, list[Result]] = {}
            batch = positions[begin : begin + count]
            for piece in scan.bits(
                batch, spec.first, spec.last, limit=spec.limit, descending=spec.descending
            ):
                for position, columns in self._split(piece):
                    found.setdefault(position, []).append({Aggregation.RAW: columns})
            yield from ((position, iter(found.pop(position))) for position in sorted(found))

    def _readings_together(self, positions: Positions) -> SeriesResults:
        for part in self._read_many(positions, RAW_PIECE_READINGS):
            if isinstance(part, LongSeries):
                yield part.position, self._alone(part.position, part.view)
            else:
                for position, columns in self._split(part):
                    yield position, self._in_order({Aggregation.RAW: columns})

    def _aggregates(self, positions: Positions) -> SeriesResults:
        """Aggregate the series that need their roll-ups one by one, and the others together."""
        is_rolled = np.zeros(len(self._chosen), np.bool_)
        spec = self._spec
        if spec.from_windows or spec.from_readings:
            dropped = self._chosen.maybe_dropped(positions, spec.first)
            if spec.from_readings == spec.aggregations == (Aggregation.LAST,) and not spec.has_steps:
                dropped = dropped[~self._chosen.end_with_kept(dropped, spec.last)]
            for position in dropped.tolist():
                self._check()
                sources = self._sources_of(names_of(self._chosen.key(position)))
                is_rolled[position] = sources is not None and sources.has_roll_ups
        together = self._aggregates_together(positions[~is_rolled])
        if not is_rolled.any():
            return together
        return heapq.merge(together, self._one_by_one(positions[is_rolled]), key=itemgetter(0))

    def _aggregates_together(self, positions: Positions) -> SeriesResults:
        """Aggregate many series at once. Read them in order of ref, as they are stored, and yield them by name."""
        for batch in self._with_few_results(positions):
            found: dict[int, Result | SeriesView] = {}
            for part in self._read_many(batch[self._chosen.refs[batch].argsort()], PIECE_READINGS):
                if isinstance(part, LongSeries):
                    found[part.position] = part.view
                elif (results := self._results(part)) is None:
                    found |= {position: self._chosen.view(position) for position in part.series.tolist()}
                else:
                    found |= results
                    self._answered_together += results
            for position in sorted(found):
                result = found.pop(position)
                yield (
                    position,
                    self._alone(position, result)
                    if isinstance(result, SeriesView)
                    else self._in_order(result),
                )

    def _with_few_results(self, positions: Positions) -> list[Positions]:
        """Split the series into batches whose estimated results total about WAITING_RESULTS each."""
        spec = self._spec
        chosen = self._chosen
        positions = chosen.meeting(positions, spec.first, spec.last)
        if not len(positions):
            return []
        first = max(spec.first, int(chosen.first_times[positions].min()))
        last = min(spec.last, int(chosen.last_times[positions].max()))
        window_count = min(Numbering(self._grid, first, last).count, AGGREGATED_READINGS)
        counts = np.minimum(chosen.reading_counts[positions], window_count) + _SERIES_RESULTS
        return np.split(positions, changes((counts * len(spec.aggregations)).cumsum() // WAITING_RESULTS)[1:])

    def _read_many(self, positions: Positions, at_once: int) -> Iterator[Piece | LongSeries]:
        spec = self._spec
        return read_many(
            self._chosen,
            self._store,
            positions,
            first=spec.first,
            last=spec.last,
            check=self._check,
            at_once=at_once,
        )

    def _in_order(self, result: Result) -> Results:
        return iter([reversed_result(result) if self._spec.descending else result])

    def _results(self, piece: Piece) -> dict[int, Result] | None:
        """Aggregate the series of a piece, and return their results by position.

        Return None if the series must be read one by one, because a sum would overflow or be rounded differently.
        """
        if piece.counts.max() > AGGREGATED_READINGS:
            return None
        results: dict[int, Result] = {}
        kinds = self._chosen.kinds[piece.series]
        for kind in set(kinds.tolist()):
            spec = self._text_spec if kind == TEXT_KIND else self._spec
            of_kind = piece.where((kinds == kind).repeat(piece.counts))
            if kind == FLOAT_KIND:
                of_kind = of_kind._replace(values=of_kind.values.view(np.float64))
            aggregator = Aggregator(spec.aggregations, self._grid, quantile=spec.quantile, label=spec.start)
            if (found := aggregator.of_each(of_kind)) is None:
                return None
            results |= found
        return results

    def _split(self, piece: Piece) -> Iterator[tuple[int, Columns]]:
        """Yield the position and the readings of each series in a piece, with the raw bits viewed as its value type."""
        floats = piece.values.view(np.float64)
        begin = 0
        kinds = self._chosen.kinds[piece.series].tolist()
        for position, kind, end in zip(
            piece.series.tolist(), kinds, piece.counts.cumsum().tolist(), strict=True
        ):
            values = floats if kind == FLOAT_KIND else piece.values
            yield position, Columns(piece.times[begin:end], values[begin:end])
            begin = end

    def _chunks_of(self, position: int, results: Results) -> Iterator[QueryChunk]:
        sensor, metric = names_of(self._chosen.key(position))
        is_text = bool(self._chosen.kinds[position] == TEXT_KIND)
        for aggregation, columns in _limited(results, self._text_spec if is_text else self._spec):
            if is_text and aggregation is not Aggregation.COUNT:
                for times, texts in self._as_texts(position, columns):
                    yield QueryChunk(sensor, metric, TEXT_TYPE, times, texts, aggregation, is_text)
                continue
            is_sum = aggregation in (Aggregation.SUM, Aggregation.INCREASE)
            values = exact_floats(columns.values) if is_sum else columns.values
            yield QueryChunk(
                sensor, metric, value_type_in(values), columns.times, values, aggregation, is_text
            )

    def _as_texts(self, position: int, columns: Columns) -> Iterator[tuple[Times, Values]]:
        refs = self._chosen.text_refs(position)
        for begin in range(0, len(columns.times), QUERY_CHUNK_TEXTS):
            chunk = slice(begin, begin + QUERY_CHUNK_TEXTS)
            texts = self._texts.texts(self._chosen.head, refs, columns.times[chunk], columns.values[chunk])
            yield columns.times[chunk], np.array(texts, object)


def _limited(results: Results, spec: QuerySpec) -> Iterator[tuple[Aggregation, Columns]]:
    """Regroup a series' results into chunks of QUERY_CHUNK_READINGS, and cut each aggregation off at the limit."""
    wanted = spec.aggregations or (Aggregation.RAW,)
    capacity = dict.fromkeys(wanted, spec.limit)
    waiting: dict[Aggregation, list[Columns]] = {aggregation: [] for aggregation in wanted}
    for result in results:
        for aggregation, columns in result.items():
            if spec.limit:
                columns = Columns(
                    columns.times[: capacity[aggregation]], columns.values[: capacity[aggregation]]
                )
                capacity[aggregation] -= len(columns.times)
            waiting[aggregation].append(columns)
            if sum(len(part.times) for part in waiting[aggregation]) >= QUERY_CHUNK_READINGS:
                yield from _chunks(aggregation, waiting[aggregation])
                waiting[aggregation] = []
        if spec.limit and not any(capacity.values()):
            break
    for aggregation, parts in waiting.items():
        yield from _chunks(aggregation, parts)


def _chunks(aggregation: Aggregation, parts: list[Columns]) -> Iterator[tuple[Aggregation, Columns]]:
    if not parts:
        return
    joined = concatenate(parts)
    for begin in range(0, len(joined.times), QUERY_CHUNK_READINGS):
        end = begin + QUERY_CHUNK_READINGS
        yield aggregation, Columns(joined.times[begin:end], joined.values[begin:end])
