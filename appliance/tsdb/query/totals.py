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
from typing import Any, Final, NamedTuple

import numpy as np

from appliance.model import FLOAT_TYPE, MeterKind
from appliance.names.roll_ups import usual_ns
from appliance.times.nanoseconds import HOUR_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.deviations import differences
from appliance.tsdb.encoding.columns import Columns, Times
from appliance.tsdb.query.caveats import UNBOUNDED, Caveats, Doubts, Reason
from appliance.tsdb.query.history import History
from appliance.tsdb.query.meter import GAP_NS, Counted, Meter
from appliance.tsdb.query.outliers import LONG_NS_MAX, RULES, Mask, falls_of, is_restart, reduce_ranges
from appliance.tsdb.query.pieces import Indexes
from appliance.tsdb.query.rolled.parts import Part
from appliance.tsdb.query.series_reader import only_finite
from appliance.tsdb.query.steps import Spreader, Steps
from appliance.tsdb.query.stored_increases import FLAGGED_REASONS, Flag, Rows, StoredIncreases
from appliance.tsdb.query.windows import Numbering, WindowGrid

JUMP_FACTOR: Final = 20
"""A jump is so many times as fast as the use after it. A year's total in one monthly step is still believed."""

RETURN_FACTOR: Final = 2
"""A step is credible up to so many times the largest other one, as two tips of a rain gauge are after single ones."""

OUTAGE_NS_MIN: Final = 36 * HOUR_NS
"""The shortest gap that is an outage of a meter. An inverter sleeps for less, also in winter."""


class Totals:
    """Computes the increases of one series from its history.

    has_rows: use stored increases. It is False for their writer, which computes them anew.
    """

    def __init__(self, history: History, kind: MeterKind, *, has_rows: bool = True) -> None:
        self._has_rows = has_rows
        self._history = history
        self._kind = kind
        synthesize = _means_as_readings if kind is MeterKind.NET else _extremes_as_readings
        self._readings = history.joined(synthesize)
        starts = {part.start for part in history.parts}
        # The times at which real readings follow those made up from roll-ups.
        self._seams = [part.end for part in history.parts if part.end not in starts and part.end <= TIME_MAX]
        corrected = history.readings.view.corrected
        self._meter_edges = [TIME_MIN, *(corrected.new_meters if corrected else ()), TIME_MAX + 1]
        self._meters: dict[int, Meter] = {}
        is_float = history.value_type is FLOAT_TYPE
        self._dtype = np.dtype(np.float64 if is_float else np.uint64 if kind in RULES else np.int64)

    def amounts(self, first: int, last: int, spreader: Spreader, caveats: Caveats) -> Iterator[Columns]:
        """Yield timed amounts within first <= time <= last, whose sum in each window is the meter's increase there.

        Raises InvalidArgument.
        """
        for part, low, high in self._history.spans(first, last):
            if part is None:
                if self._kind is not MeterKind.AMOUNT:
                    self._note_synthetic(low, high, caveats)
                yield from self._of_readings(low, high, spreader, caveats)
                continue
            stored = StoredIncreases(part, self._kind, self._meter_edges[1:-1])
            # In a filled gap, some rows are shares of the step across it, and others were imported. They do not add up.
            trusted = stored.trusted(low, high) if self._has_rows and not part.fills_gap else ()
            # The gap before each trusted span is estimated. An empty span at the end closes the last gap.
            for since, until in [*trusted, (high + 1, high)]:
                if low < since:
                    yield from self._estimated(part, low, since - 1, spreader, caveats)
                if since <= until:
                    yield from self._of_stored(part, stored, since, until, spreader, caveats)
                low = until + 1

    def assume_no_regular_restarts(self) -> None:
        """Count in one pass until `end_assumption`, without a search for the restarts of an undeclared meter."""
        for since, until in pairwise(self._meter_edges):
            self._meter(since, until).assume_no_regular_restarts()

    def end_assumption(self) -> bool:
        """Return whether the amounts since `assume_no_regular_restarts` are right."""
        return False not in [meter.end_assumption() for meter in self._meters.values()]

    def is_spread(self, gaps: Steps) -> Mask:
        """Return a mask of the gaps between readings whose rise is spread evenly over their time."""
        is_spread = gaps.lengths_ns >= GAP_NS
        meter = Meter(self._readings, self._kind, TIME_MIN, TIME_MAX + 1, seams=self._seams)
        is_spread[is_spread] = meter.is_spread(gaps.where(is_spread))
        return is_spread

    def step_at(self, time: int) -> tuple[int, bool]:
        """Return the time of the last accepted reading at or before `time`, and whether its next step skips an outlier.

        Without such a reading, return `time` itself.
        """
        if self._kind is MeterKind.AMOUNT:
            return time, False
        index = bisect_right(self._meter_edges, time)
        since, until = self._meter_edges[index - 1 : index + 1]
        for steps, _, skips, *_ in self._meter(since, until).count(time, time):
            for at in np.flatnonzero((steps.begins <= time) & (time < steps.ends)).tolist():
                return steps.begins.item(at), at in skips
        return int(self._readings.last_before(time + 1, 1, only_finite, since).times.min(initial=time)), False

    def _note_synthetic(self, first: int, last: int, caveats: Caveats) -> None:
        """Add ESTIMATED caveats for the steps at both ends of a span of readings that begin or end in a roll-up."""
        parts, readings = self._history.parts, self._history.readings
        for end in [part.end for part in parts if part.end <= first][-1:]:
            times = readings.first_from(end, 1).times
            caveats.add_within(Reason.ESTIMATED, np.full(len(times), end), times, first, last)
        for start in [part.start for part in parts if part.start > last][:1]:
            times = readings.last_before(start, 1).times
            caveats.add_within(Reason.ESTIMATED, times, np.full(len(times), start), first, last)

    def _meter(self, since: int, until: int) -> Meter:
        if since not in self._meters:
            self._meters[since] = Meter(self._readings, self._kind, since, until, seams=self._seams)
        return self._meters[since]

    def _of_readings(self, first: int, last: int, spreader: Spreader, caveats: Caveats) -> Iterator[Columns]:
        if self._kind is MeterKind.AMOUNT:
            times = self._readings.last_before(first, 1, only_finite).times
            for piece in map(only_finite, self._readings.checked(self._readings.between(first, last))):
                times = np.append(times[-1:], piece.times)
                self._note_outages(times[:-1], times[1:], first, last, caveats)
                yield piece
            times = np.append(times[-1:], self._readings.first_from(last + 1, 1, only_finite).times)
            self._note_outages(times[:-1], times[1:], first, last, caveats)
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
            for counted in meter.count(first, last):
                for reason, indexes, doubts in self._doubted(meter, counted):
                    begins, ends, _ = counted.steps.where(indexes)
                    caveats.add_within(reason, begins, ends, first, last, doubts)
                if self._kind is MeterKind.RESTARTING:
                    self._note_outages(counted.steps.begins, counted.steps.ends, first, last, caveats)
                else:
                    self._note_spread(meter, counted.steps, first, last, caveats)
                amounts = spread(counted.steps, is_spread=meter.is_spread)
                yield from _with_zeros(
                    amounts,
                    spreader.one_per_window(counted.skipped_times, first, last),
                    first,
                    last,
                    self._dtype,
                )

    def _doubted(self, meter: Meter, counted: Counted) -> Iterator[tuple[Reason, Indexes, Doubts]]:
        """Yield for each reason the steps at which the rule for meters may be wrong, and by how much."""
        steps, values = counted.steps, counted.values
        if len(skips := counted.skips):
            # Skipped readings may be right, if the step from the last of them is of a usual size.
            skipped = counted.ahead.values[counted.ahead.times.searchsorted(steps.ends[skips]) - 1]
            returns = np.abs(differences(values[skips + 1], skipped))
            is_usual = returns <= RETURN_FACTOR * float(np.delete(steps.amounts, skips).max(initial=0))
            yield Reason.SKIPPED, skips, Doubts(np.where(is_usual, returns, 0), steps.amounts[skips])
        # A counter that restarts does all that by right.
        if self._kind is not MeterKind.RESTARTING:
            yield Reason.RESTART, counted.restarts, UNBOUNDED
            jumps = _jumps(counted, is_net=self._kind is MeterKind.NET)
            yield Reason.JUMP, jumps[meter.is_spread(steps.where(jumps))], UNBOUNDED
        if self._kind is not MeterKind.NET and len(falls := falls_of(values)):
            falls = np.setdiff1d(falls, counted.restarts)
            doubts = differences(values[falls], values[falls + 1])
            if self._kind is MeterKind.RESTARTING:
                # It may have restarted in a gap, and counted all that it shows. Without one, it is on its way to 0.
                is_gap = steps.where(falls).lengths_ns > GAP_NS
                doubts = np.where(
                    is_gap, values[falls + 1], np.where(np.isin(falls + 1, counted.restarts), 0, doubts)
                )
            yield Reason.FALL, falls, Doubts(doubts)

    def _note_outages(self, begins: Times, ends: Times, first: int, last: int, caveats: Caveats) -> None:
        """Add a SILENCE for each long gap between the readings of a sensor that reported by the clock.

        Amounts and counters that restart lose what a gap counted. But a rain gauge that reports only changes was dry.
        """
        for at, usual_interval_ns in self._outages(begins, ends, first, last):
            caveats.add_span(
                Reason.SILENCE, max(begins.item(at) + usual_interval_ns, first), min(ends.item(at), last + 1)
            )

    def _note_spread(self, meter: Meter, steps: Steps, first: int, last: int, caveats: Caveats) -> None:
        """Add a SPREAD for each outage over which a total rose. The amount is right, but its time is a guess."""
        if outages := [
            at for at, _ in self._outages(steps.begins, steps.ends, first, last) if steps.amounts[at]
        ]:
            gaps = steps.where(np.array(outages))
            begins, ends, amounts = gaps.where(meter.is_spread(gaps))
            caveats.add_within(Reason.SPREAD, begins, ends, first, last, Doubts(0, amounts))

    def _outages(self, begins: Times, ends: Times, first: int, last: int) -> Iterator[tuple[int, int]]:
        """Yield the index of each long gap that follows regular readings, and their interval."""
        is_long = ((ends - begins).view(np.uint64) > OUTAGE_NS_MIN) & (ends > first) & (begins <= last)
        for at in np.flatnonzero(is_long).tolist():
            self._readings.check()
            usual = np.diff(self._readings.last_before(begins.item(at) + 1, 4).times).tolist()
            # Months differ in length by a ninth.
            if (
                len(usual) == 3
                and max(usual) < 1.2 * min(usual)
                and ends.item(at) - begins.item(at) > 1.5 * max(usual)
            ):
                yield at, usual[-1]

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
        """Yield amounts from the stored increases, and turn the flags of their rows into caveats."""

        def note_cut(rows: Rows, cut: Steps) -> Mask:
            """Return a mask of the cut rows that are spread. Add a caveat where spreading is a guess."""
            cut_rows = Rows(cut, rows.bases[rows.steps.begins.searchsorted(cut.begins)])
            is_even = cut_rows.having(Flag.EVEN)
            # Nothing tells when within a window the meter counted. A longer row is a gap, as the rule has filled it.
            is_unknown = ~is_even & (cut_rows.window_counts == 1)
            begins, ends, _ = cut.where(is_unknown & (cut.amounts != 0))
            caveats.add_within(Reason.ESTIMATED, begins, ends, first, last)
            is_spread: Mask = is_even | is_unknown
            return is_spread

        for rows in stored.rows(first, last):
            for flag, reason in FLAGGED_REASONS.items():
                begins, ends, amounts = rows.steps.where(rows.having(flag))
                caveats.add_within(
                    reason,
                    begins,
                    ends,
                    first,
                    last,
                    Doubts(0, amounts) if flag is Flag.SKIPPED else UNBOUNDED,
                )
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
        """Yield the amounts of a roll-up's windows.

        If the last window reaches beyond the part, subtract what the finer source counts there.
        """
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


def _jumps(counted: Counted, *, is_net: bool) -> Indexes:
    """Return the steps from 0, or from under half, that count more than the week after them, and far faster.

    A reader sends 0 until it has heard from its meter. A new plug starts at 0 too, but goes on as it began.
    """
    before, after = counted.values[:-1], counted.values[1:]
    found = np.flatnonzero(before == 0 if is_net else before < after / 2)
    if not len(found):
        return found
    steps, times, values = counted.steps.where(found), counted.ahead.times, counted.ahead.values
    lows = times.searchsorted(steps.ends)
    highs = times.searchsorted(np.minimum(steps.ends, TIME_MAX - LONG_NS_MAX) + LONG_NS_MAX).clip(
        max=len(times) - 1
    )
    least = reduce_ranges(np.minimum, values, lows, highs + 1) if is_net else values[lows]
    later = differences(reduce_ranges(np.maximum, values, lows, highs + 1), least)
    with np.errstate(all="ignore"):
        factors = JUMP_FACTOR * (steps.lengths_ns / (times[highs] - steps.ends).view(np.uint64))
        jumps: Indexes = found[np.abs(steps.amounts) > later * np.maximum(factors, 1)]
    return jumps


def _with_zeros(
    amounts: Iterator[Columns], times: Times, first: int, last: int, dtype: np.dtype[Any]
) -> Iterator[Columns]:
    """Yield the amounts with a 0 merged in for each of `times`, so that the windows of these readings get a result."""
    times = times[(first < times) & (times - 1 <= last)] - 1
    for piece in amounts:
        if count := times.searchsorted(piece.times[-1]):
            indexes = piece.times.searchsorted(times[:count])
            yield Columns(np.insert(piece.times, indexes, times[:count]), np.insert(piece.values, indexes, 0))
            times = times[count:]
        else:
            yield piece
    yield Columns(times, np.zeros(len(times), dtype))


def _all(steps: Steps) -> Mask:
    return np.ones(len(steps.ends), np.bool_)


def _extremes_as_readings(part: Part, first: int, last: int) -> Iterator[Columns]:
    """Yield the minimum of each window at its beginning, and the maximum at its end, as a rising meter shows them."""
    for windows in part.windows(["min", "max"], first, last):
        lows, highs = windows.statistics
        # One row for each window, with two made-up readings. The mask flattens them in order of time.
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
            index = int(windows.begins.searchsorted(at)) - 1
            if index < 0 or at >= windows.ends[index]:
                continue
            before, after, rise = _Neighbours.of(part, at)
            if lows[index] < before:
                # The new meter shows less. So the maximum is the old one's last reading, and the minimum its own first.
                times[index], values[index] = (at - 1, at), (highs[index], lows[index])
                # Either may be an outlier. A NaN, which means no neighbour, drops the first and keeps the second.
                is_kept[index] = highs[index] - before <= rise, not after - lows[index] > rise
        yield only_finite(Columns(times[is_kept], values[is_kept]))


class _Neighbours(NamedTuple):
    """The totals on both sides of a window, and the most that a meter is believed to have risen within it."""

    before: float
    after: float
    rise: float

    @classmethod
    def of(cls, part: Part, time: int) -> _Neighbours:
        """Read a meter's totals before and after the roll-up window that holds `time`, and its largest credible rise.

        `rise` is the sum of maximum minus minimum over up to two windows on each side.
        """
        begin, reach_ns = part.roll_up.windows.begin_of(time), 3 * usual_ns(part.roll_up.width)
        near: list[tuple[bool, float, float]] = []
        for windows in part.windows(["min", "max"], begin - reach_ns // 2, begin + reach_ns - 1):
            columns = (column.tolist() for column in (windows.begins, windows.ends, *windows.statistics))
            for since, until, low, high in zip(*columns, strict=True):
                if not since <= time < until:
                    near.append((since < begin, low, high))
        before = [high for is_before, _, high in near if is_before]
        after = [low for is_before, low, _ in near if not is_before]
        rise = sum(high - low for _, low, high in near) if near else math.inf
        return cls(before[-1] if before else math.nan, after[0] if after else math.nan, rise)


def _means_as_readings(part: Part, first: int, last: int) -> Iterator[Columns]:
    """Make up a net meter's readings from a roll-up: each window's mean, in its middle.

    The extremes are of no use, because a total that may fall has them in any order.
    """
    for begins, ends, (means, counts) in part.windows(["mean", "count"], first, last):
        # A lone reading stands for its whole window, whose stored increase has nothing of the next one's step.
        inset = np.where(counts > 1, (ends - begins) // 2, 0)
        times = np.stack((begins + inset, ends - 1 - inset), axis=1)
        is_kept = np.stack((counts > 0, times[:, 0] < times[:, 1]), axis=1)
        yield only_finite(Columns(times[is_kept], np.stack((means, means), axis=1)[is_kept]))
