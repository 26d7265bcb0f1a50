"""Computes what a meter counted, from its whole history. Every reader of an `increase` asks here.

    where the series has      the steps come from
    readings                  the rule for meters (meter.py), or for amounts from the readings themselves
    stored increases          these, as far as they can be trusted (stored_increases.py)
    only other roll-ups       the same rule, with each window's extremes as its readings. That is an estimate

Invariant: the amounts are the steps of one running total, which depends on the series alone. So windows add up
however a span is cut. Any thread, one at a time.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Callable, Iterator
from functools import partial
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np

from appliance.model import FLOAT_TYPE, MeterKind
from appliance.names.roll_ups import usual_ns
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.columns import Columns, Times
from appliance.tsdb.query.caveats import Caveats, Reason
from appliance.tsdb.query.glitches import RULES, Mask, is_restart
from appliance.tsdb.query.history import History, Part
from appliance.tsdb.query.meter import GAP_NS, Meter
from appliance.tsdb.query.series_reader import only_finite
from appliance.tsdb.query.steps import Spreader, Steps
from appliance.tsdb.query.stored_increases import FLAGGED_REASONS, Flag, Rows, StoredIncreases
from appliance.tsdb.query.windows import Numbering, WindowGrid


class Totals:
    """The running total of one series. The writer of stored increases reads it without them: without `has_rows`."""

    def __init__(self, history: History, kind: MeterKind, *, has_rows: bool = True) -> None:
        self._has_rows = has_rows
        self._history = history
        self._kind = kind
        stand_ins = _means_as_readings if kind is MeterKind.NET else _extremes_as_readings
        self._readings = history.joined(stand_ins)
        starts = {part.start for part in history.parts}
        self._seams = [part.end for part in history.parts if part.end not in starts and part.end <= TIME_MAX]
        corrected = history.readings.view.corrected
        self._meter_edges = [TIME_MIN, *(corrected.new_meters if corrected else ()), TIME_MAX + 1]
        self._meters: dict[int, Meter] = {}
        is_float = history.value_type is FLOAT_TYPE
        self._dtype = np.dtype(np.float64 if is_float else np.uint64 if kind in RULES else np.int64)

    def amounts(self, first: int, last: int, spreader: Spreader, caveats: Caveats) -> Iterator[Columns]:
        """Yield amounts within first <= time <= last, whose sum in each window is its increase.

        Raises InvalidArgument.
        """
        for part, low, high in self._history.spans(first, last):
            if part is None:
                if self._kind is not MeterKind.AMOUNT:
                    self._note_stand_ins(low, high, caveats)
                yield from self._of_readings(low, high, spreader, caveats)
                continue
            stored = StoredIncreases(part, self._kind, self._meter_edges[1:-1])
            for since, until in [*(stored.trusted(low, high) if self._has_rows else ()), (high + 1, high)]:
                if low < since:
                    yield from self._estimated(part, low, since - 1, spreader, caveats)
                if since <= until:
                    yield from self._of_stored(part, stored, since, until, spreader, caveats)
                low = until + 1

    def is_spread(self, gaps: Steps) -> Mask:
        """Return which spans without readings the meter's rule fills evenly."""
        is_spread = gaps.lengths_ns >= GAP_NS
        meter = Meter(self._readings, self._kind, TIME_MIN, TIME_MAX + 1, seams=self._seams)
        is_spread[is_spread] = meter.is_spread(gaps.where(is_spread))
        return is_spread

    def step_at(self, time: int) -> tuple[int, bool]:
        """Return the last accepted reading at or before a time, and whether the step from it skips a glitch.

        Without such a reading, it is the time itself.
        """
        if self._kind is MeterKind.AMOUNT:
            return time, False
        place = bisect_right(self._meter_edges, time)
        since, until = self._meter_edges[place - 1 : place + 1]
        for steps, _, skips, _ in self._meter(since, until).count(time, time):
            for at in np.flatnonzero((steps.begins <= time) & (time < steps.ends)).tolist():
                return steps.begins.item(at), at in skips
        return int(self._readings.last_before(time + 1, 1, only_finite, since).times.min(initial=time)), False

    def _note_stand_ins(self, first: int, last: int, caveats: Caveats) -> None:
        """Add the steps of a span between parts that begin or end at a part's made-up reading."""
        parts, readings = self._history.parts, self._history.readings
        for end in [part.end for part in parts if part.end <= first][-1:]:
            times = readings.first_from(end, 1).times
            caveats.add(Reason.ESTIMATED, np.full(len(times), first), np.minimum(times - 1, last) + 1)
        for start in [part.start for part in parts if part.start > last][:1]:
            times = readings.last_before(start, 1).times
            caveats.add(Reason.ESTIMATED, np.maximum(times, first), np.full(len(times), last + 1))

    def _meter(self, since: int, until: int) -> Meter:
        if since not in self._meters:
            self._meters[since] = Meter(self._readings, self._kind, since, until, seams=self._seams)
        return self._meters[since]

    def _of_readings(self, first: int, last: int, spreader: Spreader, caveats: Caveats) -> Iterator[Columns]:
        if self._kind is MeterKind.AMOUNT:
            yield from map(only_finite, self._readings.checked(self._readings.between(first, last)))
            return
        spread = partial(spreader.amounts, first=first, last=last, longer_than_ns=GAP_NS)
        # Each meter's steps are only those of its own readings, so the step across a replacement counts 0.
        for since, until in pairwise(self._meter_edges):
            if until <= first or since - 1 > last:
                continue
            meter = self._meter(since, until)
            if since > TIME_MIN:
                times = self._readings.first_from(since, 1, only_finite).times
                yield from _with_zeros(iter(()), times[times < until], first, last, self._dtype)
            for steps, restarts, skips, skipped_times in meter.count(first, last):
                for reason, some in ((Reason.RESTART, restarts), (Reason.SKIPPED, skips)):
                    if reason is Reason.SKIPPED or self._kind is not MeterKind.RESTARTING:
                        begins, ends, _ = steps.where(some)
                        caveats.add(reason, np.maximum(begins, first), np.minimum(ends - 1, last) + 1)
                amounts = spread(steps, is_spread=meter.is_spread)
                yield from _with_zeros(amounts, skipped_times, first, last, self._dtype)

    def _estimated(
        self, part: Part, first: int, last: int, spreader: Spreader, caveats: Caveats
    ) -> Iterator[Columns]:
        caveats.add_span(Reason.ESTIMATED, first, last + 1)
        if self._kind is not MeterKind.AMOUNT:
            yield from self._of_readings(first, last, spreader, caveats)
            return
        for begins, ends, (means, counts) in part.windows(["mean", "count"], first, last):
            sums = Steps(begins, ends, means * counts).where(counts > 0)
            yield from self._of_windows(part, sums, first, last, spreader, _all)

    def _of_stored(
        self, part: Part, stored: StoredIncreases, first: int, last: int, spreader: Spreader, caveats: Caveats
    ) -> Iterator[Columns]:
        def note_cut(rows: Rows, cut: Steps) -> Mask:
            some = Rows(cut, rows.bases[rows.steps.begins.searchsorted(cut.begins)])
            is_even = some.having(Flag.EVEN)
            # Nothing tells when within a window the meter counted. A longer row is a gap, as the rule has filled it.
            is_unknown = ~is_even & (some.window_counts == 1)
            begins, ends, _ = cut.where(is_unknown & (cut.amounts != 0))
            caveats.add(Reason.ESTIMATED, np.maximum(begins, first), np.minimum(ends - 1, last) + 1)
            is_spread: Mask = is_even | is_unknown
            return is_spread

        for rows in stored.rows(first, last):
            for flag, reason in FLAGGED_REASONS.items():
                begins, ends, _ = rows.steps.where(rows.having(flag))
                caveats.add(reason, np.maximum(begins, first), np.minimum(ends - 1, last) + 1)
            yield from self._of_windows(part, rows.steps, first, last, spreader, partial(note_cut, rows))

    def _of_windows(
        self,
        part: Part,
        steps: Steps,
        first: int,
        last: int,
        spreader: Spreader,
        is_spread: Callable[[Steps], Mask],
    ) -> Iterator[Columns]:
        """Yield the amounts of a roll-up's windows. The finer source has counted the end of the last one."""
        if len(steps.ends) and (end := steps.ends.item(-1)) > part.end:
            amounts = steps.amounts.copy()
            amounts[-1] -= self._total(part.end, end - 1)
            if self._kind in RULES:
                amounts[-1] = max(amounts[-1], 0)
            steps = Steps(steps.begins, np.minimum(steps.ends, part.end), amounts)
        if self._dtype != np.float64:
            with np.errstate(invalid="ignore"):
                steps = steps._replace(amounts=np.rint(steps.amounts).astype(self._dtype))
        return spreader.amounts(steps, first, last, longer_than_ns=0, is_spread=is_spread)

    def _total(self, first: int, last: int) -> float:
        spreader = Spreader(Numbering(WindowGrid(), first, last))
        pieces = self.amounts(first, last, spreader, Caveats(first, last, 0))
        return sum(float(piece.values.sum(dtype=np.float64)) for piece in pieces)


def _with_zeros(
    amounts: Iterator[Columns], times: Times, first: int, last: int, dtype: np.dtype[Any]
) -> Iterator[Columns]:
    """Yield the amounts, and a 0 for each reading that ends no step, so that its window has a row too."""
    times = times[(first < times) & (times - 1 <= last)] - 1
    for piece in amounts:
        if count := times.searchsorted(piece.times[-1]):
            places = piece.times.searchsorted(times[:count])
            yield Columns(np.insert(piece.times, places, times[:count]), np.insert(piece.values, places, 0))
            times = times[count:]
        else:
            yield piece
    yield Columns(times, np.zeros(len(times), dtype))


def _all(steps: Steps) -> Mask:
    return np.ones(len(steps.ends), np.bool_)


def _extremes_as_readings(part: Part, first: int, last: int) -> Iterator[Columns]:
    """Yield the minimum of each window at its beginning, and the maximum at its end, as a rising meter shows them."""
    for windows in part.windows(["min", "max"], first, last):
        lows, highs = windows.figures
        times = np.stack((windows.begins, windows.ends - 1), axis=1)
        values = np.stack((lows, highs), axis=1)
        is_kept = np.ones(times.shape, np.bool_)
        is_kept[:, 1] = times[:, 0] < times[:, 1]
        if windows.begins.item(0) <= part.start and is_restart(highs[:1], lows[:1]).item():
            # Nothing before it would show that the first minimum of all is a dropout. If the meter does not go on
            # from the maximum, that is the false one.
            _, after, rise = _Neighbours.of(part, part.start)
            is_kept[0, 0] = highs[0] - lows[0] <= rise or lows[0] <= after < highs[0]
        for at in part.link.series.new_meters:
            place = int(windows.begins.searchsorted(at)) - 1
            if place < 0 or at >= windows.ends[place]:
                continue
            before, after, rise = _Neighbours.of(part, at)
            if lows[place] < before:
                # The new meter shows less. So the maximum is the old one's last reading, and the minimum its own first.
                times[place], values[place] = (at - 1, at), (highs[place], lows[place])
                is_kept[place] = highs[place] - before <= rise, not after - lows[place] > rise
        yield only_finite(Columns(times[is_kept], values[is_kept]))


class _Neighbours(NamedTuple):
    """The totals on both sides of a window, and the most that a meter is believed to have risen within it."""

    before: float
    after: float
    rise: float

    @classmethod
    def of(cls, part: Part, time: int) -> _Neighbours:
        """Return those of the window that holds a time. The rise is that of up to two windows on each side together."""
        begin, reach_ns = part.roll_up.windows.begin_of(time), 3 * usual_ns(part.roll_up.width)
        near = [
            (since < begin, low, high)
            for some in part.windows(["min", "max"], begin - reach_ns // 2, begin + reach_ns - 1)
            for since, until, low, high in zip(
                *(column.tolist() for column in (*some[:2], *some.figures)), strict=True
            )
            if not since <= time < until
        ]
        before = [high for is_before, _, high in near if is_before]
        after = [low for is_before, low, _ in near if not is_before]
        rise = sum(high - low for _, low, high in near) if near else math.inf
        return cls(before[-1] if before else math.nan, after[0] if after else math.nan, rise)


def _means_as_readings(part: Part, first: int, last: int) -> Iterator[Columns]:
    """Yield the mean of each window in its middle. A total that may fall has its extremes in any order."""
    for begins, ends, (means, counts) in part.windows(["mean", "count"], first, last):
        # A lone reading stands for its whole window, whose stored increase has nothing of the next one's step.
        inset = np.where(counts > 1, (ends - begins) // 2, 0)
        times = np.stack((begins + inset, ends - 1 - inset), axis=1)
        is_kept = np.stack((counts > 0, times[:, 0] < times[:, 1]), axis=1)
        yield only_finite(Columns(times[is_kept], np.stack((means, means), axis=1)[is_kept]))
