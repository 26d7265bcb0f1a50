"""The rule for meters: the steps that the readings of one meter count, without its outliers.

The first reading is *accepted*. If an outlier (outliers.py) begins at an accepted reading, the meter goes on with the
reading that ends it. Otherwise the next reading is accepted. Each step between two accepted readings counts:

    net           its rise or its fall
    lifetime      its rise
    the others    its rise, or after a restart the new value, unless the next reading is lower still

The only inference is for meters without a declared kind: one that restarts regularly is treated as a counter that
restarts, whose gaps are not spread, and which may truly return to yesterday's total.

Invariant: the steps depend on the series alone, not on the span that is asked for. Time is linear in the span and its
margins, and memory is bounded by LONG_READINGS_MAX. Any thread, one at a time.
"""

from __future__ import annotations

from bisect import bisect_right, insort
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final, NamedTuple

import numpy as np

from appliance.model import MeterKind
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.columns import Columns, Times, Values, concatenate
from appliance.tsdb.query.outliers import (
    BRIEF_NS,
    LONG_READINGS_MAX,
    RULES,
    SHORT_READINGS_MAX,
    Mask,
    Outliers,
    falls_of,
    find_outliers,
    is_restart,
    lengths_ns,
    longest_outlier_ns,
)
from appliance.tsdb.query.pieces import Indexes
from appliance.tsdb.query.series_reader import SeriesReader, only_finite
from appliance.tsdb.query.steps import Steps

GAP_NS: Final = HOUR_NS
"""A rise across a longer gap is spread. A meter that is read once a month was used all month."""

REGULAR_RESTARTS: Final = 2
"""Two, because a single restart may be a reset or a replaced device."""
REGULAR_WITHIN_DAYS: Final = 30
"""A series restarts regularly if it does on REGULAR_RESTARTS days that are at most so many days away."""

NEAR_READINGS: Final = 512
"""The readings before a span that are first searched for one that lies in no outlier."""

_SHORT_REACH: Final = SHORT_READINGS_MAX + 1
_NONE: Final = np.empty(0, np.int64)


class Counted(NamedTuple):
    """Consecutive steps of a meter.

    restarts, skips: the indexes of the steps that are restarts, and of those that skip an outlier. skipped_times: the
    times of the skipped readings. values: the n + 1 readings around the n steps. ahead: the readings from the first
    step on, with outliers, as far as they were read.
    """

    steps: Steps
    restarts: Indexes
    skips: Indexes
    skipped_times: Times
    values: Values
    ahead: Columns


class Meter:
    """One meter, whose readings are those of a series in [since, until).

    seams: see `find_outliers`.
    infers: infer an undeclared kind from the meter's restarts. False in the search for these, which would recurse.
    """

    def __init__(
        self,
        readings: SeriesReader,
        kind: MeterKind,
        since: int,
        until: int,
        *,
        seams: Sequence[int] = (),
        infers: bool = True,
    ) -> None:
        self._readings = readings
        self._kind = kind
        self._since = since
        self._until = until
        self._seams = seams
        self._longest_ns = longest_outlier_ns(kind)
        self._restarts = None
        if kind is MeterKind.METER and infers:
            self._restarts = _Restarts(Meter(readings, kind, since, until, seams=seams, infers=False))
        self._accepted_times: list[int] = []
        """The times of some accepted readings, which spare a later span the search for one."""

    def assume_no_regular_restarts(self) -> None:
        if self._restarts:
            self._restarts.assumed = _NONE

    def end_assumption(self) -> bool:
        """Return whether the steps since `assume_no_regular_restarts` are right. Later ones are, either way."""
        if not self._restarts or (days := self._restarts.assumed) is None:
            return True
        self._restarts.assumed = None
        self._accepted_times.clear()
        return not self._restarts.are_regular(np.maximum(days, TIME_MIN // DAY_NS + 1) * DAY_NS).any()

    def count(self, first: int, last: int) -> Iterator[Counted]:
        """Yield the steps between accepted readings that overlap first <= time <= last, and some around them."""
        if self._kind is MeterKind.NET:
            yield from self._differences(first, last)
            return
        blocks = self._blocks_from_accepted(first, last)
        while not blocks.is_spent:
            readings, decided_count = blocks.grow()
            skipped = self._skipped(readings, decided_count)
            # An outlier ends with an accepted reading, and so does a block.
            count = min(max(decided_count, int(skipped.ends.max(initial=0))) + 1, len(readings.times))
            times, values = readings.times[:count], readings.values[:count]
            skipped_times = times[:0]
            if len(skipped.begins):
                is_accepted = ~skipped.covered(count)
                skipped_times = times[~is_accepted]
                times, values = times[is_accepted], values[is_accepted]
            amounts, restarts = self._amounts(values)
            # What a restart counts depends on the reading after it, so the last step waits for the next block.
            step_count = len(amounts) if blocks.is_spent else len(amounts) - 1
            if step_count <= 0:
                continue
            skips = times.searchsorted(readings.times[skipped.begins])
            steps = Steps(times[:step_count], times[1 : step_count + 1], amounts[:step_count])
            reached = times.item(step_count)
            skipped_times = skipped_times[skipped_times < reached]
            restarts, skips = restarts[restarts < step_count], skips[skips < step_count]
            if self._restarts:
                self._restarts.learn(steps.ends[restarts], range(first // DAY_NS + 1, reached // DAY_NS))
            yield Counted(steps, restarts, skips, skipped_times, values[: step_count + 1], readings)
            insort(self._accepted_times, reached)
            if reached > last:
                return
            blocks.drop_before(reached)

    def is_spread(self, gaps: Steps) -> Mask:
        """Return a mask of the gaps whose rise is spread evenly over their time.

        A rain gauge that was silent was dry, so the gaps of a counter that restarts are not spread.
        """
        if self._restarts:
            return ~self._restarts.are_regular(gaps.ends)
        return np.full(len(gaps.ends), self._kind is not MeterKind.RESTARTING)

    def _amounts(self, values: Values) -> tuple[Values, Indexes]:
        """Return the amount of each step between accepted values, and the indexes of the steps that are restarts."""
        with np.errstate(over="ignore"):
            amounts = values[1:] - values[:-1]
        falls = falls_of(values)
        amounts[falls] = 0
        restarts = falls[is_restart(values[falls], values[falls + 1], RULES[self._kind].restart_below)]
        if self._kind is not MeterKind.LIFETIME:
            # A value on the way down to 0 is what is left of the old total, and no new use.
            bottoms = restarts[~np.isin(restarts + 1, falls)]
            amounts[bottoms] = np.maximum(values[bottoms + 1], 0)
        # The rise from one int64 to another fits uint64 even where it overflows int64.
        return amounts if amounts.dtype == np.float64 else amounts.view(np.uint64), restarts

    def _differences(self, first: int, last: int) -> Iterator[Counted]:
        """Yield the steps of a net meter: the plain differences of consecutive readings."""
        earlier = self._before(first + 1, 1)
        for piece in self._after(first, last):
            both = concatenate([earlier, piece])
            with np.errstate(over="ignore"):
                steps = Steps(both.times[:-1], both.times[1:], np.diff(both.values))
            yield Counted(steps, _NONE, _NONE, _NONE, both.values, both)
            if both.times.item(-1) > last:
                return
            earlier = Columns(both.times[-1:], both.values[-1:])

    def _skipped(self, readings: Columns, decided_count: int) -> Outliers:
        """Return the outliers to skip, without overlaps, of those that begin in the first `decided_count` readings."""
        found = find_outliers(readings, self._kind, self._seams)
        found = found.where(found.begins < decided_count)
        if self._restarts and len(found.begins):
            is_real = _may_be_restarts(readings, found)
            is_real[is_real] = self._restarts.are_regular(readings.times[found.begins[is_real]])
            found = found.where(~is_real)
        return found.longest().chosen()

    def _blocks_from_accepted(self, time: int, last: int) -> _Blocks:
        """Find an accepted reading at or before `time`, or else the meter's first, and return blocks that start there.

        A reading that no outlier could cover is accepted. One of the last few nearly always is, unless two sequences
        alternate in one series.
        """
        count = NEAR_READINGS
        while True:
            near = self._before(time + 1, count)
            if len(near.times) < count:
                return _Blocks(near, self._after(time, last), self._longest_ns, last)
            oldest = near.times.item(0)
            # Any outlier that covers one of `near` begins in `margin` (long) or in `further` (short).
            margin = self._before(oldest, LONG_READINGS_MAX, since=oldest - self._longest_ns)
            further = self._before(margin.times.item(0) if len(margin.times) else oldest, _SHORT_REACH)
            blocks = _Blocks(
                concatenate([further, margin, near]), self._after(time, last), self._longest_ns, last
            )
            near_end = len(further.times) + len(margin.times) + count
            readings, decided_count = blocks.grow()
            while decided_count < near_end:
                readings, decided_count = blocks.grow()
            is_free = ~find_outliers(readings, self._kind, self._seams).covered(near_end)[-count:]
            if is_free.any():
                blocks.drop_before(near.times[is_free].item(-1), is_evaluated=False)
                return blocks
            if index := bisect_right(self._accepted_times, time):
                known = self._accepted_times[index - 1]
                return _Blocks(self._before(known + 1, 1), self._after(known, last), self._longest_ns, last)
            time = oldest - 1
            count = min(count * 8, LONG_READINGS_MAX)

    def _before(self, time: int, count: int, since: int = TIME_MIN) -> Columns:
        return self._readings.last_before(min(time, self._until), count, only_finite, max(since, self._since))

    def _after(self, time: int, last: int) -> Iterator[Columns]:
        """Yield the finite readings after `time`. Those beyond `last` and its margin are decoded only on demand."""
        first = max(time + 1, self._since)
        needed = max(min(last + self._longest_ns, self._until - 1), first - 1)
        pieces = chain(
            self._readings.between(first, needed), self._readings.gradually(needed + 1, self._until - 1)
        )
        return (piece for piece in map(only_finite, self._readings.checked(pieces)) if len(piece.times))


class _Blocks:
    """A sliding buffer of a meter's readings.

    A reading is *decided* if enough follow to know which outliers begin at it.
    """

    def __init__(self, readings: Columns, pieces: Iterator[Columns], longest_ns: int, last: int) -> None:
        self._readings = readings
        self._pieces = pieces
        self._longest_ns = longest_ns
        self._enough_from = last + longest_ns
        self._has_ended = False
        self._is_evaluated = False
        """Whether the caller has used the block as it is, so that `grow` must read further."""

    @property
    def is_spent(self) -> bool:
        """Whether the block ends with the meter's last reading, and has been evaluated."""
        return self._has_ended and self._is_evaluated

    def grow(self) -> tuple[Columns, int]:
        """Read further if the block has been evaluated. Return its readings, and how many of the first are decided."""
        if self._is_evaluated:
            self._read_on()
        self._is_evaluated = True
        times = self._readings.times
        if self._has_ended or not len(times):
            return self._readings, len(times)
        by_time = int(times.searchsorted(max(times.item(-1) - self._longest_ns, TIME_MIN))) - 1
        by_count = len(times) - LONG_READINGS_MAX - 2
        return self._readings, max(min(by_time, len(times) - _SHORT_REACH), by_count, 0)

    def drop_before(self, time: int, *, is_evaluated: bool = True) -> None:
        """Discard the readings before `time`. Unless `is_evaluated`, the next `grow` returns the rest as it is."""
        begin = self._readings.times.searchsorted(time)
        self._readings = Columns(self._readings.times[begin:], self._readings.values[begin:])
        self._is_evaluated = is_evaluated

    def _read_on(self) -> None:
        """Read until the block has doubled, so that evaluating its undecided end again and again takes linear time."""
        parts = [self._readings]
        missing = len(self._readings.times)
        for piece in self._pieces:
            parts.append(piece)
            missing -= len(piece.times)
            if piece.times.item(-1) > self._enough_from:
                # The caller's span is probably decided now.
                self._enough_from = TIME_MAX
                break
            if missing <= 0:
                break
        else:
            self._has_ended = True
        self._readings = concatenate(parts)


class _Restarts:
    """The days on which a meter restarted. They are read only when an outlier or a gap is in doubt."""

    def __init__(self, meter: Meter) -> None:
        self._meter = meter
        self._scanned = range(0)
        self._days: Times = np.empty(0, np.int64)
        self.assumed: Times | None = None
        """Unless None, restarts are assumed not to be regular, and these are the days for which that was asked."""

    def learn(self, times: Times, days: range) -> None:
        """Record the restarts that a count has found up to the end of `days`. Under the assumption, it is a scan."""
        if self.assumed is not None:
            self._days = np.union1d(self._days, times // DAY_NS)
            self._scanned = days

    def are_regular(self, times: Times) -> Mask:
        """Return a mask of the times around which the meter restarted on at least REGULAR_RESTARTS days."""
        days = times // DAY_NS
        if self.assumed is not None:
            self.assumed = np.union1d(self.assumed, days)
            return np.zeros(len(days), np.bool_)
        if len(days):
            self._scan(
                range(int(days.min()) - REGULAR_WITHIN_DAYS, int(days.max()) + REGULAR_WITHIN_DAYS + 1)
            )
        ends = self._days.searchsorted(days + REGULAR_WITHIN_DAYS, side="right")
        return ends - self._days.searchsorted(days - REGULAR_WITHIN_DAYS) >= REGULAR_RESTARTS

    def _scan(self, days: range) -> None:
        """Find the restarts on those of the days that were not scanned before."""
        known = self._scanned
        if days.start > known.stop or days.stop < known.start or not known:
            known = range(days.start, days.start)
        for missing in filter(None, (range(days.start, known.start), range(known.stop, days.stop))):
            for steps, restarts, *_ in self._meter.count(missing.start * DAY_NS - 1, missing.stop * DAY_NS):
                self._days = np.union1d(self._days, steps.ends[restarts] // DAY_NS)
        self._scanned = range(min(known.start, days.start), max(known.stop, days.stop))


def _may_be_restarts(readings: Columns, outliers: Outliers) -> Mask:
    """Return a mask of the outliers that contain a restart and are not brief: 0.3, 0, 0.3 can be two showers."""
    is_brief = outliers.ends - outliers.begins <= _SHORT_REACH
    is_brief &= lengths_ns(readings.times, outliers) <= BRIEF_NS
    falls = falls_of(readings.values)
    restarts = falls[is_restart(readings.values[falls], readings.values[falls + 1])]
    return ~is_brief & (restarts.searchsorted(outliers.begins) < restarts.searchsorted(outliers.ends))
