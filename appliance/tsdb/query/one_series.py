"""The results of a query for one series, which is read a piece at a time.

Invariant: memory is bounded by COARSE_READINGS and SEGMENT_READINGS_MAX, not by the range. Any thread, one at a time.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, islice, takewhile, zip_longest
from typing import Final, NamedTuple

import numpy as np

from appliance.errors import InvalidArgument
from appliance.times.nanoseconds import DAY_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.chunks import clip
from appliance.tsdb.encoding.columns import Columns, concatenate
from appliance.tsdb.query import glitches, increase, new_meters
from appliance.tsdb.query.aggregate import Aggregator, Result, without_nan
from appliance.tsdb.query.held import HELD_WINDOWS_MAX, HOUR_NS, held_windows
from appliance.tsdb.query.iterator import Helper, mean_distance, read_ascending, read_descending, rechunk
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.rhythm import DAYS_BEFORE, HeldReport, Holding, Rhythms, with_outages
from appliance.tsdb.query.spec import HELD_AGGREGATIONS, QUERY_CHUNK_READINGS, Aggregation, QuerySpec
from appliance.tsdb.query.windows import Numbering, WindowGrid
from appliance.tsdb.series.view import SeriesView

AGGREGATED_READINGS: Final = 32_000
"""The most readings that are decoded and aggregated at once."""

COARSE_READINGS: Final = 128_000
COARSE_STEP_NS_MIN: Final = 3_600 * 10**9
"""The least width of windows for which COARSE_READINGS are aggregated at once: a fifth faster, with few results."""

SEGMENT_READINGS_MAX: Final = 65_536
"""The most windows that a descending query reverses at once."""

METER_HISTORY_READINGS: Final = 512
"""The readings before a span that are searched for one from which a meter surely counts."""

SEARCHED_PER_READING: Final = 32
"""The first span of a search for earlier readings, in mean distances for each reading that is wanted."""

Segment = Iterator[Result]


class DecodedSpan(NamedTuple):
    """All readings of a series with first <= time <= last."""

    first: int
    last: int
    pieces: list[Columns]

    def between(self, first: int, last: int) -> Iterator[Columns]:
        clipped = (clip(piece, first, last) for piece in self.pieces)
        return (piece for piece in clipped if len(piece.times))


@dataclass(frozen=True, slots=True, eq=False)
class SeriesQuery:
    """A query of one series that has readings."""

    view: SeriesView
    spec: QuerySpec
    grid: WindowGrid
    store: StoredReadings
    check: Callable[[], None]
    helper: Helper | None
    report: HeldReport | None = None
    """The query fills it, and then lets no value hold through an outage."""

    accepted_times: list[int] = field(default_factory=list)
    """Times of some readings that a meter accepts, ascending. See `_accepted_before`."""

    decoded: DecodedSpan | None = None
    """Readings that several parts of the query need."""

    def results(self) -> Segment:
        """Return all results in the order of the query. Raises InvalidArgument."""
        if not self.view.corrected or HELD_AGGREGATIONS.isdisjoint(self.spec.aggregations):
            return self._results()
        # A value holds up to the last reading, for which a corrected series has only a bound.
        view = self.view
        ends = [
            int(piece.times[0])
            for read in (read_ascending, read_descending)
            for piece in islice(
                read(view, self.store, first=view.first_time, last=view.last_time, check=self.check), 1
            )
        ]
        return (
            replace(self, view=replace(view, first_time=ends[0], last_time=ends[1]))._results()
            if ends
            else iter(())
        )

    def _results(self) -> Segment:
        view = self.view
        spec = self.spec
        first = max(view.first_time, spec.first)
        last = min(view.last_time, spec.last)
        if not HELD_AGGREGATIONS.isdisjoint(spec.aggregations):
            last = min(max(view.last_time, self._held_until - 1), spec.last)
            self._check_window_count(first, last)
        if first > last:
            return iter(())
        if spec.descending and not spec.aggregations:
            pieces = read_descending(view, self.store, first=first, last=last, check=self.check)
            return ({Aggregation.RAW: piece} for piece in pieces)
        if spec.descending and spec.has_steps:
            return _descending(self, first=first, last=last)
        if spec.held and spec.held.wants_rhythm and not self._is_fast:
            return replace(self, decoded=self._decode_rhythm_days(first, last)).ascending(first, last)
        return self.ascending(first, last)

    def _decode_rhythm_days(self, first: int, last: int) -> DecodedSpan | None:
        """Return the readings of a span and of the days before it that its rhythm needs, unless they are many."""
        first = max(first - (DAYS_BEFORE + 1) * DAY_NS, self.view.first_time)
        if (min(last, self.view.last_time) - first) // mean_distance(self.view) > COARSE_READINGS:
            return None
        pieces = []
        count = 0
        for piece in self._pieces(first, last, AGGREGATED_READINGS):
            pieces.append(piece)
            count += len(piece.times)
            if count > COARSE_READINGS:
                return None
        return DecodedSpan(first, last, pieces)

    def ascending(self, first: int, last: int) -> Segment:
        """Return the results between two times in ascending order: raw readings, or windows."""
        aggregations = self.spec.aggregations
        if not aggregations:
            return ({Aggregation.RAW: piece} for piece in self._pieces(first, last))
        held = tuple(one for one in aggregations if one in HELD_AGGREGATIONS)
        has_new_rate = Aggregation.RATE in aggregations and bool(self._new_meters)
        apart = (*held, Aggregation.INCREASE, *([Aggregation.RATE] if has_new_rate else []))
        plain = tuple(one for one in aggregations if one not in apart)
        kinds = [self._aggregates(plain, first, last)] if plain else []
        if has_new_rate:
            levelled = replace(self, view=new_meters.levelled(self.view, self.store, self.check))
            kinds.append(levelled._aggregates((Aggregation.RATE,), first, last))
        if Aggregation.INCREASE in aggregations:
            kinds.append(self._increases(first, last))
        if held:
            kinds.append(self._held(held, first, last))
        return kinds[0] if len(kinds) == 1 else _side_by_side(kinds)

    @property
    def _new_meters(self) -> Sequence[int]:
        return self.view.corrected.new_meters if self.view.corrected else ()

    @property
    def _held_until(self) -> int:
        """The time until which the series' last value holds, if the range goes that far."""
        spec = self.spec
        if spec.end is None and (spec.start is None or spec.now is None):
            return self.view.last_time
        return TIME_MAX if spec.now is None else max(spec.now, self.view.last_time)

    def _check_window_count(self, first: int, last: int) -> None:
        # Another aggregation may need the whole range to reach the limit.
        is_limited = (
            0 < self.spec.limit <= HELD_WINDOWS_MAX and set(self.spec.aggregations) <= HELD_AGGREGATIONS
        )
        if (
            first <= last
            and not is_limited
            and (count := Numbering(self.grid, first, last).count) > HELD_WINDOWS_MAX
        ):
            raise InvalidArgument(
                "step",
                f"{count} windows of series {self.view.sensor}/{self.view.metric}; an integral or a mean weighted by "
                f"time has at most {HELD_WINDOWS_MAX}: ask for wider windows or a shorter range",
            )

    def held_readings(self, first: int, last: int, report: HeldReport | None = None) -> Iterator[Columns]:
        """Yield the readings whose values hold between two times. With a report, a NaN begins each outage."""
        at_once = self._aggregated_at_once(first)
        usable = without_nan if report is None else lambda piece: piece
        previous = self._last_before(first, 1, usable)
        pieces = self._checked(rechunk(self._pieces(first, last, at_once, self.helper), at_once))
        readings = chain([previous] if previous else [], map(usable, pieces))
        if report is None:
            yield from readings
            return
        following = next(self._first_after(last, 1), None)
        until = following.times.item() if following else min(self._held_until, self.spec.now or last)
        rhythms = Rhythms(self._with_next, is_fast=self._is_fast)
        for piece in with_outages(readings, rhythms, self.spec.held or Holding(), report, until=until):
            if opening := int(piece.times.searchsorted(self.spec.first, side="right")):
                report.opening = piece.values.item(opening - 1)
            count = piece.times.searchsorted(last, side="right")
            yield Columns(piece.times[:count], piece.values[:count])

    def _with_next(self, first: int, last: int) -> Iterator[Columns]:
        last = min(last, self.view.last_time)
        pieces = self._pieces(max(first, self.view.first_time), last, AGGREGATED_READINGS)
        return self._checked(chain(pieces, self._first_after(last, 1)))

    @property
    def _is_fast(self) -> bool:
        """Whether a week has too many readings to read it for each query."""
        return mean_distance(self.view) * glitches.LONG_READINGS_MAX * 4 < glitches.LONG_NS_MAX

    def _held(self, aggregations: tuple[Aggregation, ...], first: int, last: int) -> Segment:
        report = self.report
        numbering = Numbering(self.grid, first, last)
        for held in held_windows(
            self.held_readings(first, last, report),
            numbering,
            start=first,
            end=min(last + 1, TIME_MAX),
            counted_until=self._held_until,
        ):
            self.check()
            if report:
                report.window_hours += (held.durations_ns / HOUR_NS).tolist()
            labels = numbering.starts(held.numbers)
            if not self.spec.has_steps:
                labels[0] = held.begins[0] if self.spec.start is None else self.spec.start
            yield {
                one: Columns(labels, held.integrals() if one is Aggregation.INTEGRAL else held.means())
                for one in aggregations
            }

    def _pieces(
        self, first: int, last: int, at_once: int = 0, helper: Helper | None = None
    ) -> Iterator[Columns]:
        if first > last:
            return iter(())
        if self.decoded and self.decoded.first <= first and last <= self.decoded.last:
            return self.decoded.between(first, last)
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
        pieces = self._with_glitch_ends(self._accepted_before(first), last, at_once, self.helper)
        increments = takewhile(lambda piece: piece.times[0] <= last, self._increments(pieces))
        label = self.spec.start
        if label is None and not self.spec.has_steps:
            label = next((int(piece.times[0]) for piece in self._first_after(first - 1, 1)), None)
        aggregator = Aggregator((Aggregation.SUM,), self.grid, label=label)
        sums = aggregator.run(rechunk((clip(piece, first, last) for piece in increments), at_once))
        return ({Aggregation.INCREASE: result[Aggregation.SUM]} for result in sums)

    def _increments(self, pieces: Iterator[Columns]) -> Iterator[Columns]:
        return new_meters.increments(pieces, self._new_meters, increase.Restarts(self._judged))

    def _with_glitch_ends(
        self, first: int, last: int, at_once: int = AGGREGATED_READINGS, helper: Helper | None = None
    ) -> Iterator[Columns]:
        """Yield the finite readings between two times, and the later ones that may end a glitch among them."""
        last = min(last + glitches.LONG_NS_MAX, self.view.last_time)
        pieces = chain(
            rechunk(self._pieces(first, last, at_once, helper), at_once),
            self._first_after(last, glitches.SHORT_READINGS_MAX + 1),
        )
        return map(increase.only_finite, self._checked(pieces))

    def _judged(self, first: int, last: int) -> Iterator[glitches.Judged]:
        """Yield the readings between two times with all their glitches, and some around them."""
        if self._is_fast:
            count = glitches.LONG_READINGS_MAX + 1
        else:
            first -= glitches.LONG_NS_MAX
            count = glitches.SHORT_READINGS_MAX + 1
        earlier = self._last_before(first, count, increase.only_finite)
        pieces = self._with_glitch_ends(int(earlier.times[0]) if earlier else max(first, TIME_MIN), last)
        for own in new_meters.by_meter(pieces, self._new_meters):
            for part in glitches.judged(own):
                yield part
                if part.readings.times[part.count - 1] >= last:
                    return

    def _outside_glitches(self, first: int, last: int) -> int | None:
        """Return the last time between two times of a reading that is in no glitch, whichever readings are accepted."""
        found = None
        for readings, count, candidates in self._judged(first, last):
            times = readings.times[:count]
            outside = np.flatnonzero(~candidates.covered(count) & (times >= first) & (times <= last))
            found = int(times[outside[-1]]) if len(outside) else found
        return found

    def _accepted_before(self, time: int) -> int:
        """Return the time of a reading before `time` that a meter accepts, or the time of the series' beginning.

        The last readings or days nearly always tell. They do not if two sequences take turns in one series. Then the
        series is read from its beginning, once for all segments of a descending query.
        """
        history = self._last_before(time, METER_HISTORY_READINGS, increase.only_finite)
        if history is None:
            return time
        oldest = int(history.times[0])
        if len(history.times) < METER_HISTORY_READINGS:
            return oldest
        for first in () if self.accepted_times else (oldest, max(oldest - glitches.LONG_NS_MAX, TIME_MIN)):
            if (found := self._outside_glitches(first, time - 1)) is not None:
                return found
        known = self.accepted_times
        if not known:
            increments = self._increments(self._with_glitch_ends(self.view.first_time, time - 1))
            ends = (int(piece.times[-1]) for piece in increments)
            known += [self.view.first_time, *takewhile(lambda end: end < time, ends)]
        return known[bisect_left(known, time) - 1]

    def _aggregated_at_once(self, first: int) -> int:
        is_coarse = self.spec.has_steps and self.grid.width_at(first) >= COARSE_STEP_NS_MIN
        return COARSE_READINGS if is_coarse else AGGREGATED_READINGS

    def _last_before(self, time: int, count: int, usable: Callable[[Columns], Columns]) -> Columns | None:
        """Return the last `count` usable readings before a time, or all there are. Searches ever longer spans."""
        view = self.view
        high = min(time - 1, view.last_time)
        width = min(SEARCHED_PER_READING * count, QUERY_CHUNK_READINGS // 8) * mean_distance(view)
        found: list[Columns] = []
        while high >= view.first_time and sum(len(part.times) for part in found) < count:
            low = max(high - width, view.first_time)
            if self.decoded and low < self.decoded.first <= high:
                low = self.decoded.first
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


def _side_by_side(kinds: list[Segment]) -> Segment:
    """Yield the results of all, which have different aggregations, so that none runs far ahead."""
    for results in zip_longest(*kinds):
        yield {
            aggregation: columns for result in results if result for aggregation, columns in result.items()
        }


def _descending(read: SeriesQuery, *, first: int, last: int) -> Segment:
    """Yield segments from the end, each read in ascending order and reversed.

    The width adapts: a segment with too many windows is read again at half the width. After one with few, the next
    is four times as wide. Windows are never cut.
    """
    width = mean_distance(read.view) * QUERY_CHUNK_READINGS
    high = last
    while high >= first:
        low = max(read.grid.begin_of(max(high - width + 1, first)), first)
        is_least = low == max(read.grid.begin_of(high), first)
        segment = _bounded(read.ascending(low, high))
        if segment is None and not is_least:
            width = max(min(width, high - low + 1) // 2, 1)
            continue
        assert segment is not None, "one window has one result"
        yield reversed_result(segment)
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


def reversed_result(result: Result) -> Result:
    return {
        aggregation: Columns(columns.times[::-1], columns.values[::-1])
        for aggregation, columns in result.items()
    }
