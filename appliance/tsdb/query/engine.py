"""Queries: captured on the loop, then run in a pool thread while apply goes on.

Invariant: every chunk shows the state at `position`, whatever is applied or checkpointed meanwhile. Memory is bounded
by QUERY_CHUNK_READINGS, COARSE_READINGS and SEGMENT_READINGS_MAX, not by the range.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import chain, zip_longest
from typing import Final

from appliance.model import Position
from appliance.storage.store import StoreReader
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.chunks import clip
from appliance.tsdb.encoding.columns import Columns, concatenate, value_type_in
from appliance.tsdb.query import increase
from appliance.tsdb.query.aggregate import Aggregator, Result, exact_floats, without_nan
from appliance.tsdb.query.iterator import Helper, one_ahead, read_ascending, rechunk
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.spec import Aggregation, QueryChunk, QuerySpec
from appliance.tsdb.query.windows import WindowGrid
from appliance.tsdb.series.capture import Found
from appliance.tsdb.series.table import SeriesTable
from appliance.tsdb.series.view import SeriesView, view_series

QUERY_CHUNK_READINGS: Final = 8_192
AGGREGATED_READINGS: Final = 32_000
"""The most readings that are decoded and aggregated at once."""

COARSE_READINGS: Final = 128_000
COARSE_STEP_NS_MIN: Final = 3_600 * 10**9
"""The least width of windows for which COARSE_READINGS are aggregated at once: a fifth faster, with few results."""

SEGMENT_READINGS_MAX: Final = 65_536
"""The most readings that a descending query reverses at once."""

METER_HISTORY_READINGS: Final = 512
"""The readings before a span that are searched for one from which a meter surely counts."""

Segment = Iterator[Result]


class _Abandoned(Exception):
    """The caller does not want the results any more."""


@dataclass(slots=True, eq=False)
class PreparedQuery:
    """A query. Capture all of it, one slice per turn of the loop. Then run it once, or close it.

    position: that of the state that it shows.
    """

    position: Position
    spec: QuerySpec
    views: Found[SeriesView]
    reader: StoreReader
    grid: WindowGrid
    _is_abandoned: bool = False

    def capture_some(self) -> bool:
        """Capture another slice. Return True when the query can be run."""
        return self.views.capture_some()

    def run(self, helper: Helper | None = None) -> Iterator[QueryChunk]:
        """Yield chunks in order of (sensor, metric), and for each aggregation in order of time (or reverse).

        Aggregations of one series take turns. Closes the reader at the end, or when the query is closed or abandoned.
        helper: decodes the next readings of long series meanwhile.
        """
        if self.spec.descending or not (self.spec.aggregations and self.spec.has_steps):
            helper = None
        try:
            assert self.views.is_over, "captured in part"
            store = StoredReadings(self.reader)
            first = TIME_MIN if self.spec.start is None else self.spec.start
            last = TIME_MAX if self.spec.end is None else self.spec.end - 1
            views = store.gathered(self.views.results(), lambda view: view, first=first, last=last)
            begun = ((view, self._begin_series(view, store, helper)) for view in views)
            for view, results in one_ahead(begun) if helper else begun:
                self.check_wanted()
                yield from self._chunks_of(view, results)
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
        if self._is_abandoned:
            raise _Abandoned

    def close(self) -> None:
        self.views.close()
        self.reader.close()

    def _begin_series(self, view: SeriesView, store: StoredReadings, helper: Helper | None) -> Segment:
        spec = self.spec
        first = view.first_time if spec.start is None else max(view.first_time, spec.start)
        last = view.last_time if spec.end is None else min(view.last_time, spec.end - 1)
        if view.value_type is None or first > last:
            return iter(())
        read = _Read(view, spec, self.grid, store, self.check_wanted, helper)
        if spec.descending and (spec.has_steps or not spec.aggregations):
            return _descending(read, view, first=first, last=last)
        return read.ascending(first, last)

    def _chunks_of(self, view: SeriesView, results: Segment) -> Iterator[QueryChunk]:
        for aggregation, columns in _limited(results, self.spec):
            is_sum = aggregation in (Aggregation.SUM, Aggregation.INCREASE)
            values = exact_floats(columns.values) if is_sum else columns.values
            yield QueryChunk(
                sensor=view.sensor,
                metric=view.metric,
                value_type=value_type_in(values),
                times=columns.times,
                values=values,
                aggregation=aggregation,
            )


def begin_query(
    table: SeriesTable, spec: QuerySpec, reader: StoreReader, position: Position
) -> PreparedQuery:
    """Begin a query, which then owns reader. It examines no series yet and opens nothing."""
    views = table.begin_matching(spec.sensor, spec.metric, view_series, spec.is_visible)
    return PreparedQuery(position, spec, views, reader, WindowGrid(spec.step_ns, spec.calendar))


@dataclass(frozen=True, slots=True, eq=False)
class _Read:
    """Reads results between two times in ascending order: raw readings, or windows."""

    view: SeriesView
    spec: QuerySpec
    grid: WindowGrid
    store: StoredReadings
    check: Callable[[], None]
    helper: Helper | None
    accepted_times: list[int] = field(default_factory=list)
    """Times of some readings that a meter accepts, ascending. See `_accepted_before`."""

    def ascending(self, first: int, last: int) -> Segment:
        aggregations = self.spec.aggregations
        if not aggregations:
            return ({Aggregation.RAW: piece} for piece in self._pieces(first, last))
        others = tuple(one for one in aggregations if one is not Aggregation.INCREASE)
        if others == aggregations:
            return self._aggregates(others, first, last)
        increases = self._increases(first, last)
        return _side_by_side(self._aggregates(others, first, last), increases) if others else increases

    def _pieces(
        self, first: int, last: int, at_once: int = 0, helper: Helper | None = None
    ) -> Iterator[Columns]:
        if first > last:
            return iter(())
        return read_ascending(
            self.view, self.store, first=first, last=last, check=self.check, at_once=at_once, helper=helper
        )

    def _aggregates(self, aggregations: tuple[Aggregation, ...], first: int, last: int) -> Segment:
        at_once = self._aggregated_at_once(first)
        pieces = self._pieces(first, last, at_once, self.helper)
        aggregator = Aggregator(
            aggregations,
            self.grid,
            quantile=self.spec.quantile,
            label=self.spec.start,
            previous=self._last_before(first, 1, without_nan) if Aggregation.RATE in aggregations else None,
        )
        return aggregator.run(self._checked(rechunk(pieces, at_once)))

    def _increases(self, first: int, last: int) -> Segment:
        """Return what a meter counted in each window. It reads past both ends, where a glitch may begin or end."""
        at_once = self._aggregated_at_once(first)
        pieces = chain(
            rechunk(self._pieces(self._accepted_before(first), last, at_once, self.helper), at_once),
            self._first_after(last, increase.GLITCH_READINGS_MAX),
        )
        increments = increase.increments(map(increase.only_finite, self._checked(pieces)))
        label = self.spec.start
        if label is None and not self.spec.has_steps:
            label = next((int(piece.times[0]) for piece in self._first_after(first - 1, 1)), None)
        aggregator = Aggregator((Aggregation.SUM,), self.grid, label=label)
        sums = aggregator.run(rechunk((clip(piece, first, last) for piece in increments), at_once))
        return ({Aggregation.INCREASE: result[Aggregation.SUM]} for result in sums)

    def _accepted_before(self, time: int) -> int:
        """Return the time of a reading before `time` that a meter accepts, or the time of the series' beginning.

        The last readings nearly always tell. They do not if two sequences take turns in one series. Then the series is
        read from its beginning, once for all segments of a descending query.
        """
        history = self._last_before(time, METER_HISTORY_READINGS, increase.only_finite)
        if history is None:
            return time
        if len(history.times) < METER_HISTORY_READINGS:
            return int(history.times[0])
        if (index := increase.surely_accepted(history.values)) is not None:
            return int(history.times[index])
        known = self.accepted_times
        if not known:
            pieces = rechunk(self._pieces(self.view.first_time, time - 1), QUERY_CHUNK_READINGS)
            increments = increase.increments(map(increase.only_finite, self._checked(pieces)))
            # The last piece is left out: it was judged without the readings after it.
            known += [self.view.first_time, *[int(piece.times[-1]) for piece in increments][:-1]]
        return known[bisect_left(known, time) - 1]

    def _aggregated_at_once(self, first: int) -> int:
        is_coarse = self.spec.has_steps and self.grid.width_at(first) >= COARSE_STEP_NS_MIN
        return COARSE_READINGS if is_coarse else AGGREGATED_READINGS

    def _last_before(self, time: int, count: int, usable: Callable[[Columns], Columns]) -> Columns | None:
        """Return the last `count` usable readings before a time, or all there are. Searches ever longer spans."""
        view = self.view
        high = time - 1
        width = QUERY_CHUNK_READINGS // 8 * _mean_distance(view)
        found: list[Columns] = []
        while high >= view.first_time and sum(len(part.times) for part in found) < count:
            low = max(high - width, view.first_time)
            earlier: list[Columns] = []
            for piece in map(usable, self._pieces(low, high)):
                if len(piece.times):
                    earlier = [_tail([*earlier, _tail([piece], count)], count)]
            found = earlier + found
            high = low - 1
            width *= 4
        return _tail(found, count) if found else None

    def _first_after(self, time: int, count: int) -> Iterator[Columns]:
        """Yield the first `count` finite readings after a time, or all there are."""
        for piece in map(increase.only_finite, self._pieces(time + 1, self.view.last_time)):
            if len(piece.times):
                yield Columns(piece.times[:count], piece.values[:count])
            count -= len(piece.times)
            if count <= 0:
                return

    def _checked(self, pieces: Iterator[Columns]) -> Iterator[Columns]:
        """Yield the pieces, with a check before each. Runs that overlap are one piece, of any length."""
        for piece in pieces:
            self.check()
            yield piece


def _tail(parts: list[Columns], count: int) -> Columns:
    joined = concatenate(parts)
    return Columns(joined.times[-count:], joined.values[-count:])


def _side_by_side(one: Segment, other: Segment) -> Segment:
    """Return the results of both, which have different aggregations, so that neither runs far ahead."""
    return ({**(left or {}), **(right or {})} for left, right in zip_longest(one, other))


def _mean_distance(view: SeriesView) -> int:
    return (view.last_time - view.first_time) // view.reading_count + 1


def _descending(read: _Read, view: SeriesView, *, first: int, last: int) -> Segment:
    """Yield segments from the end, each read in ascending order and reversed.

    The width adapts: a segment with too many readings is read again at half the width. After one with few, the next
    is four times as wide. Windows are never cut.
    """
    has_windows = bool(read.spec.aggregations)
    width = _mean_distance(view) * QUERY_CHUNK_READINGS
    high = last
    while high >= first:
        low = max(high - width + 1, first)
        if has_windows:
            low = max(read.grid.begin_of(low), first)
            is_least = low == max(read.grid.begin_of(high), first)
        else:
            is_least = low == high
        segment = _bounded(read.ascending(low, high))
        if segment is None and not is_least:
            width = max(min(width, high - low + 1) // 2, 1)
            continue
        assert segment is not None, "one window or instant has one result"
        yield _reversed(segment)
        count = max((len(columns.times) for columns in segment.values()), default=0)
        if count < SEGMENT_READINGS_MAX // 8:
            width *= 4
        high = low - 1


def _bounded(results: Segment) -> Result | None:
    """Join all results. Return None if they are more than SEGMENT_READINGS_MAX."""
    parts: dict[Aggregation, list[Columns]] = {}
    count = 0
    for result in results:
        for aggregation, columns in result.items():
            parts.setdefault(aggregation, []).append(columns)
        count += max(len(columns.times) for columns in result.values())
        if count > SEGMENT_READINGS_MAX:
            return None
    return {aggregation: concatenate(columns) for aggregation, columns in parts.items()}


def _reversed(result: Result) -> Result:
    return {
        aggregation: Columns(columns.times[::-1], columns.values[::-1])
        for aggregation, columns in result.items()
    }


def _limited(results: Segment, spec: QuerySpec) -> Iterator[tuple[Aggregation, Columns]]:
    """Yield the results in chunks. Each aggregation ends at the limit, and the query ends when all have."""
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
