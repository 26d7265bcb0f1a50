"""The roll-ups of a corrected series. Stored windows are always those of the stored readings, so undoing loses nothing.

    a window that                                        with its readings     without them
    lies in one series, and is converted as a whole      converted             converted
    lies in a range                                      computed from them    hidden if its min or max is outside
    a strike touches, or a convert or a continue cuts    computed from them    hidden

A time mean also contains the value that held when its window began. So for it, a cut or a value out of range
reaches to the next window with readings. Hidden time means are NaN, or the one before would hold through them.

Invariant: no window is computed beyond the stored ones, so a roll-up neither runs ahead nor outlasts its policy. Any
thread, one at a time.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import pairwise
from typing import Final, NamedTuple

import numpy as np
from msgspec.structs import replace

from appliance.model import FLOAT_TYPE, INTEGER_TYPE
from appliance.names.roll_ups import (
    END_STATISTICS,
    ROLL_UP_STATISTICS,
    STDDEV_STATISTIC,
    TIME_MEAN_STATISTIC,
    Width,
    roll_up_metric,
    usual_ns,
)
from appliance.times.nanoseconds import DAY_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.corrections import Corrections, Interval, intervals_within
from appliance.tsdb.encoding.columns import Columns, concatenate, value_dtype
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.query.aggregate import Aggregator
from appliance.tsdb.query.corrected import (
    CorrectedReadings,
    FindView,
    StoredViews,
    common_type,
    converted,
    stored_in,
    without_hidden,
)
from appliance.tsdb.query.held import time_mean_steps
from appliance.tsdb.query.iterator import rechunk
from appliance.tsdb.query.spec import QUERY_CHUNK_READINGS, Aggregation, Windows
from appliance.tsdb.series.view import ReadStored, SeriesView, StoredSpan
from appliance.util.cached_property import cached_property

_HELD_NS: Final = 7 * DAY_NS
"""How far back to search for the window whose last value still holds. It bounds the extra read."""


class RollUpName(NamedTuple):
    """The parsed name of a roll-up series: the metric of its source, its width and its statistic, such as `max`."""

    source: str
    width: Width
    statistic: str
    windows: Windows


def stored_statistic(interval: Interval, statistic: str) -> tuple[str, Interval]:
    """Return the stored statistic that gives a corrected one in an interval, and the interval that converts it."""
    if statistic == STDDEV_STATISTIC:
        # Neither an offset nor a sign changes a deviation.
        factors = tuple((abs(factor), 0.0) for factor, _ in interval.conversions)
        return statistic, interval._replace(conversions=factors)
    # A negative factor turns the stored minimum into the maximum.
    if math.prod(math.copysign(1, factor) for factor, _ in interval.conversions) < 0:
        return {"min": "max", "max": "min"}.get(statistic, statistic), interval
    return statistic, interval


class CorrectedRollUp:
    """One statistic of a roll-up, after the corrections of its source. See `Corrected` in series/view.py."""

    def __init__(self, own: SeriesView, name: RollUpName, corrections: Corrections, find: FindView) -> None:
        self._name = name
        self._windows = name.windows
        self._readings = readings = CorrectedReadings((own.sensor, name.source), corrections, find)
        statistics = (*ROLL_UP_STATISTICS, *END_STATISTICS, STDDEV_STATISTIC, TIME_MEAN_STATISTIC)
        rolled = [self._rolled(source, statistic) for source in readings.sources for statistic in statistics]
        self._stored = StoredViews({names: find(names) for names in rolled})
        self.series_refs = [own.series_ref]
        # The stored series of this statistic, one for each series of the chain that has it.
        same = [view for source in readings.sources if (view := self._stored_statistic(source))] or [own]
        typed = [*same, *readings.stored.found.values()]
        fixed_types = {
            "count": INTEGER_TYPE,
            "mean": FLOAT_TYPE,
            STDDEV_STATISTIC: FLOAT_TYPE,
            TIME_MEAN_STATISTIC: FLOAT_TYPE,
        }
        value_type = fixed_types.get(name.statistic)
        self._value_type = value_type or common_type(typed, converts=readings.converts)
        self.view = replace(
            own,
            value_type=self._value_type,
            reading_count=sum(view.reading_count for view in same),
            first_time=max(self._windows.begin_of(min(view.first_time for view in typed)), TIME_MIN),
            last_time=max(view.last_time for view in same),
            dropped_before=same[0].dropped_before,
            corrected=self,
        )

    @cached_property
    def new_meters(self) -> tuple[int, ...]:
        """Both ends of each window in which a meter was replaced. Its statistics may be those of either meter."""
        windows = self._windows
        times = [time for time in self._readings.new_meters if time >= self.view.first_time]
        ends = (end for time in times for end in (windows.begin_of(time), windows.end_of(time - 1)))
        return tuple(sorted({min(end, TIME_MAX) for end in ends}))

    def stored_spans(self, first: int, last: int) -> Iterator[StoredSpan]:
        """Yield none, because any window may be converted or computed."""
        return iter(())

    def read(self, read_stored: ReadStored, first: int, last: int) -> Iterator[Columns]:
        """Yield the windows that begin within first <= time <= last, by the table in the module's docstring."""
        start = self._windows.end_of(max(first, self.view.first_time) - 1)
        end = min(self._windows.end_of(min(last, self.view.last_time)), TIME_MAX)
        kept_from = {source: self._kept_from(source) for source in self._readings.sources}
        is_held = self._name.statistic == TIME_MEAN_STATISTIC
        carried = list(self._carried(read_stored, start, end)) if is_held else []
        cuts = self._cuts(start, end, [*kept_from.values(), *(time for span in carried for time in span)])
        for begin, until in pairwise(cuts):
            met = list(intervals_within(self._readings.intervals, begin, until - 1))
            is_carried = any(low <= begin < high for low, high in carried)
            whole = None if is_carried else self._as_one(met, begin, until - 1)
            has_readings = met and all(kept_from[interval.source] <= begin for interval in met)
            if whole and not (whole.has_limits and has_readings):
                yield from self._stored_windows(whole, read_stored)
                continue
            pieces: Iterator[Columns] = iter(())
            if has_readings:
                views = [self._stored_statistic(interval.source) for interval in met]
                # A window that the roll-up's policy has dropped must not come back from the readings.
                oldest = min(view.first_time if view else begin for view in views)
                since = max(begin, self._windows.end_of(oldest - 1))
                pieces = self._computed_windows(read_stored, since, until - 1)
                if whole and not is_held and self._may_be_imported(whole):
                    pieces = _first_of_each([*pieces, *self._stored_windows(whole, read_stored)])
            yield from self._ending_earlier(begin, list(pieces)) if is_held else pieces

    def _carried(self, read_stored: ReadStored, start: int, end: int) -> Iterator[tuple[int, int]]:
        """Yield the spans [start, end) whose stored time means may contain a value from before a correction's edge.

        Such a span runs from the beginning of an interval through its first window with readings.
        """
        intervals = self._readings.intervals
        for before, interval in zip((None, *intervals), intervals, strict=False):
            is_alike = (
                before is not None
                and not before.has_limits
                and (before.last + 1, before.source, before.conversions)
                == (interval.first, interval.source, interval.conversions)
            )
            if is_alike or not TIME_MIN < interval.first < end or interval.last < start - _HELD_NS:
                continue
            low = min(self._windows.end_of(interval.first - 1), end)
            counts = self._stored.narrowed.get(self._rolled(interval.source, "count"))
            pieces = stored_in(interval._replace(first=low, last=end - 1), counts, read_stored)
            filled = (int(time) for piece in pieces for time in piece.times[piece.values > 0])
            yield low, self._windows.end_of(next(filled, end - 1 if counts else low))

    def _ending_earlier(self, begin: int, pieces: list[Columns]) -> list[Columns]:
        """Prepend a NaN at `begin` to time means, if the mean of an earlier window would otherwise hold there."""
        views = filter(None, map(self._stored_statistic, self._readings.sources))
        if (pieces and pieces[0].times[0] == begin) or all(begin < view.first_time for view in views):
            return pieces
        return [Columns(np.array([begin]), np.array([math.nan])), *pieces]

    def _rolled(self, source: Names, statistic: str) -> Names:
        return source[0], roll_up_metric(source[1], self._name.width, statistic)

    def _stored_statistic(self, source: Names) -> SeriesView | None:
        return self._stored.found.get(self._rolled(source, self._name.statistic))

    def _may_be_imported(self, interval: Interval) -> bool:
        """Return whether an interval may have windows that were imported without their readings."""
        readings = self._readings.stored.found.get(interval.source)
        return (
            readings is not None
            and readings.imported.start <= interval.last
            and interval.first < readings.imported.stop
        )

    def _kept_from(self, source: Names) -> int:
        """Return the start of the first window from which a stored series still has all its readings."""
        readings = self._readings.stored.found.get(source)
        rolled = self._stored_statistic(source)
        if readings is None:
            return self._windows.end_of(rolled.last_time) if rolled else TIME_MIN
        if readings.dropped_before > TIME_MIN:
            return self._windows.end_of(readings.dropped_before - 1)
        first_window = self._windows.begin_of(readings.first_time)
        # Roll-ups may be those of a deleted series with the same name.
        return first_window if rolled and rolled.first_time < first_window else TIME_MIN

    def _cuts(self, start: int, end: int, others: list[int]) -> list[int]:
        """Split [start, end) at window edges, so that a window that a correction cuts is a span of its own.

        Return the sorted edges of the spans. others: further times at which to split.
        """
        if start >= end:
            return []
        cuts = {start, end, *(time for time in others if start < time < end)}
        for interval in intervals_within(self._readings.intervals, start, end - 1):
            for edge in (interval.first, interval.last + 1):
                if start < edge < end:
                    cuts |= {self._windows.begin_of(edge), min(self._windows.end_of(edge - 1), end)}
        return sorted(cuts)

    def _as_one(self, met: list[Interval], first: int, last: int) -> Interval | None:
        """Merge the intervals of a span into one, with the narrowest limits, so that its stored windows can be used.

        Return None if they leave a gap, differ in source or conversion, or their source lacks this roll-up.
        """
        if sum(interval.last - interval.first + 1 for interval in met) != last - first + 1:
            return None
        if len(
            {(interval.source, interval.conversions) for interval in met}
        ) > 1 or not self._stored_statistic(met[0].source):
            return None
        return met[0]._replace(
            last=last, low=max(interval.low for interval in met), high=min(interval.high for interval in met)
        )

    def _stored_windows(self, interval: Interval, read_stored: ReadStored) -> Iterator[Columns]:
        """Yield the stored windows of an interval, converted. Hide those whose minimum or maximum is out of range."""
        statistic, converting = stored_statistic(interval, self._name.statistic)

        def stored(part: Interval, statistic: str) -> Iterator[Columns]:
            return stored_in(
                part, self._stored.narrowed.get(self._rolled(part.source, statistic)), read_stored
            )

        for piece in stored(interval, statistic):
            part = interval._replace(first=int(piece.times[0]), last=int(piece.times[-1]))
            if interval.has_limits and statistic == TIME_MEAN_STATISTIC:
                part = part._replace(first=max(part.first - usual_ns(self._name.width) - _HELD_NS, TIME_MIN))
                for extremes in filter(None, (list(stored(part, "min")), list(stored(part, "max")))):
                    piece = self._within_limits(piece, concatenate(extremes), interval.source)
            elif interval.has_limits:
                for extremes_piece in (*stored(part, "min"), *stored(part, "max")):
                    hidden = extremes_piece.times[interval.hides(extremes_piece.values)]
                    piece = without_hidden(piece, np.isin(piece.times, hidden))
            if len(piece.times):
                yield self._typed(converted(piece, converting, self._value_type))

    def _within_limits(self, means: Columns, extremes: Columns, source: Names) -> Columns:
        """Replace a time mean by NaN if its window, or the last window with readings before it, is out of range.

        extremes: the stored minima, or maxima, of the windows.
        """
        # Shifted by one, so that an insertion point selects the window before it, and 0 selects none.
        is_outside = np.zeros(len(extremes.times) + 1, np.bool_)
        for interval in intervals_within(
            self._readings.intervals, extremes.times.item(0), means.times.item(-1)
        ):
            if interval.source == source and interval.has_limits:
                is_met = (self._windows.begin_of(interval.first) <= extremes.times) & (
                    extremes.times <= interval.last
                )
                is_outside[1:] |= is_met & interval.hides(extremes.values)
        own = extremes.times.searchsorted(means.times, "right")
        earlier = extremes.times.searchsorted(means.times)
        return Columns(means.times, np.where(is_outside[own] | is_outside[earlier], math.nan, means.values))

    def _computed_windows(self, read_stored: ReadStored, first: int, last: int) -> Iterator[Columns]:
        """Compute the windows within first <= time <= last from the corrected readings."""
        if not self._readings.stored.found or first > last:
            return
        if self._name.statistic == TIME_MEAN_STATISTIC:
            held = self._readings.read(read_stored, max(first - DAY_NS, TIME_MIN), last)
            steps = time_mean_steps(held, self._windows.grid(), first, last + 1)
            yield from [steps] if steps and len(steps.times) else []
            return
        aggregation = Aggregation[self._name.statistic.upper()]
        pieces = rechunk(self._readings.read(read_stored, first, last), 4 * QUERY_CHUNK_READINGS)
        for result in Aggregator((aggregation,), self._windows.grid()).run(pieces):
            yield self._typed(result[aggregation])

    def _typed(self, piece: Columns) -> Columns:
        return Columns(piece.times, piece.values.astype(value_dtype(self._value_type), copy=False))


def _first_of_each(pieces: list[Columns]) -> Iterator[Columns]:
    """Merge pieces in order of time. Of several values for one window, the first counts."""
    if pieces:
        joined = concatenate(pieces)
        times, firsts = np.unique(joined.times, return_index=True)
        yield Columns(times, joined.values[firsts])
