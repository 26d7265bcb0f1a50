"""The amount that one meter counted lately, for a rule with COUNTS_ABOVE.

What a reading counts (meter_steps.py) may depend on the three readings after it, so the newest readings are kept. The
amounts of older ones are added up in PARTS parts of the window. A long run of outliers is recognised only at its end.
What it counted is then taken back.

A window has a kind, and counts as readers do: a rise across a gap of more than an hour is
spread over that gap. A stored window may lack the kind until its next number. A gap that is longer than such a window
counts the window's share of its rise.

The window ends at the newest reading, by that reading's own time, so readings that waited in a queue are no burst.
From that reading's arrival on it moves with the state's elapsed time, because many meters send nothing at rest.

Invariant: it holds at most 7 readings and 2 * (PARTS + 1) sums: one for each part, and one for each gap that reaches
from a part into a later one. A sum leaves with its oldest amount, so no amount stays too long. Sums are added from left
to right, which gives every machine the same bits. Loop thread only.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from copy import copy
from itertools import pairwise
from typing import Final, NamedTuple

import numpy as np

from appliance.model import MeterKind
from appliance.state.alarms.changes import Floats
from appliance.state.alarms.meter_steps import MeterSteps, accepted
from appliance.times.nanoseconds import HOUR_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.query.outliers import SHORT_READINGS_MAX, Mask
from raftberry.internal.v1 import command_pb2

PARTS: Final = 60
"""The buckets of the sliding window. More would make it more exact, and each instance's record larger."""
DECIMALS: Final = 6
"""The decimals of a count. With all of them, the rise from 0.1 to 0.4 would pass a limit of 0.3."""

SPREAD_AFTER_NS: Final = HOUR_NS
NOT_SPREAD: Final = (MeterKind.RESTARTING, MeterKind.AMOUNT)

AMOUNT_MAX: Final = 1e200
"""Keeps sums finite. Infinities of both signs would add up to NaN, whose bits differ between processors."""

Record = command_pb2.WatchRecord.Meter


class Amounts(NamedTuple):
    """Amounts in the order of time. Each is spread evenly between its begin and its end, which may be the same."""

    begins: Times
    ends: Times
    counts: Floats

    def where(self, mask: Mask) -> Amounts:
        return Amounts(self.begins[mask], self.ends[mask], self.counts[mask])


class Leaving(NamedTuple):
    """An amount with the elapsed times between which it leaves the window, and the sum of all newer ones."""

    from_ns: int
    until_ns: int
    amount: float
    newer: float

    def count_at(self, elapsed_ns: int) -> float:
        """Return the window's sum at a time before `until_ns`, when all older amounts have left the window."""
        is_whole = elapsed_ns <= self.from_ns
        share = 1.0 if is_whole else (self.until_ns - elapsed_ns) / (self.until_ns - self.from_ns)
        return _rounded(self.newer + self.amount * share)


class Backlog(NamedTuple):
    """The times of the new readings of one write, and all amounts in their windows."""

    times: Times
    amounts: Amounts
    within_ns: int

    def counts_at(self, times: Times) -> Floats:
        """Return the sums of the windows that end at these times."""
        starts = np.maximum(times, TIME_MIN + self.within_ns) - self.within_ns
        return np.round(self._total_until(times) - self._total_until(starts), DECIMALS)

    def _total_until(self, times: Times) -> Floats:
        begins, ends, counts = self.amounts
        following = ends.searchsorted(times, side="right")
        totals: Floats = np.append(0.0, counts.cumsum())[following]
        inside = np.flatnonzero(np.append(begins, TIME_MAX)[following] < times)
        cut = following[inside]
        shares = (times[inside] - begins[cut]).view(np.uint64) / (ends[cut] - begins[cut]).view(np.uint64)
        totals[inside] += counts[cut] * shares
        return totals


class MeterWindow:
    """The sliding-window sum of what one meter counted."""

    def __init__(self, within_ns: int, record: Record | None = None) -> None:
        record = record or Record()
        self.within_ns = within_ns
        self.kind = MeterKind(record.kind) if record.kind else None
        """None if its record had none."""

        self._times: Times = np.array(record.times, np.int64)
        self._values: Floats = np.array(record.values, np.float64)
        """The newest readings. What the first one counted is in the parts."""

        self._parts = Amounts(
            np.array(record.part_begins or record.part_times, np.int64),
            np.array(record.part_times, np.int64),
            np.array(record.part_counts, np.float64),
        )
        self._steps = MeterSteps.of(record.steps)
        self._is_begun = record.HasField("steps")
        """Whether `add` was ever called. Until then the record, which the state's hash covers, has no steps."""

        self._arrived_ns = record.arrived_nano
        self._leaving: list[Leaving] = []
        """The newest first."""

        if len(self._times):
            self._add_up()

    def add(
        self, times: Times, values: Floats, new_meters: Sequence[int] = (), *, horizon: int, elapsed_ns: int
    ) -> None:
        """Add the readings of one write to the window. Late ones are ignored, and one at the newest time replaces it.

        new_meters: the times of meter exchanges, ascending; the step across each counts 0. horizon: the latest time
        that is not in the future.
        """
        if self._take(times, values, new_meters, horizon, elapsed_ns, keeps_all=False):
            self._add_up()

    def backlog(
        self, times: Times, values: Floats, new_meters: Sequence[int], *, horizon: int
    ) -> Backlog | None:
        """Return what the readings for the next `add` count, or None unless they move the window by over a part."""
        new = np.unique(times[np.isfinite(values) & (times > self.newest_time(horizon))])
        if not len(new) or new.item(-1) - new.item(0) <= self.within_ns // PARTS:
            return None
        whole = copy(self)
        whole._take(times, values, new_meters, horizon, 0, keeps_all=True)
        return Backlog(new, whole._amounts(), self.within_ns)

    def newest_time(self, horizon: int) -> int:
        """Return the time of the newest reading, or TIME_MIN if there is none or it is of the future."""
        return TIME_MIN if self.is_empty or self._times[-1] > horizon else int(self._times[-1])

    def _take(
        self,
        times: Times,
        values: Floats,
        new_meters: Sequence[int],
        horizon: int,
        elapsed_ns: int,
        *,
        keeps_all: bool,
    ) -> bool:
        """Take readings as `add` says, and return whether any was a number. keeps_all: drop and join no amounts."""
        self._is_begun = True
        if len(self._times) and self._times[-1] > horizon:
            # The clock of an earlier leader was ahead.
            self._times, self._values = self._times[:0], self._values[:0]
            self._parts = Amounts(self._times, self._times, self._values)
            self._leaving = []
            self._steps = MeterSteps()
        order = np.flatnonzero(np.isfinite(values))
        if not len(order):
            return False
        if self.kind:
            # Many exports of utilities have the newest reading first.
            order = order[times[order].argsort(kind="stable")]
        times, values = times[order], values[order]
        if self.is_empty or times.max() > self._times[-1]:
            self._arrived_ns = elapsed_ns
        if self.is_empty and self.kind is MeterKind.AMOUNT:
            # The first reading only says where counting begins, but a first amount counts.
            self._times, self._values = np.array([max(times.item(0) - 1, TIME_MIN)]), np.zeros(1)
        times = np.concatenate((self._times, times))
        values = np.concatenate((self._values, values))
        kept = np.flatnonzero(times == np.maximum.accumulate(times))
        kept = kept[np.append(times[kept[1:]] != times[kept[:-1]], True)]
        times, values = times[kept], values[kept]
        # Between amounts there is no step that a new meter could falsify.
        cuts = np.array(() if self.kind is MeterKind.AMOUNT else new_meters, np.int64)
        for begin, end in pairwise(sorted({0, *times.searchsorted(cuts).tolist(), len(times)})):
            self._count_final(times[begin:end], values[begin:end], newest=times.item(-1))
            if not keeps_all:
                self._fold(newest=times.item(-1))
        return True

    @property
    def is_empty(self) -> bool:
        return not len(self._times)

    def depends_on(self, span: Span) -> bool:
        """Return whether readings in a time span may have affected the window's sum, or the total it counts from."""
        if self.is_empty:
            return False
        newest = self._times.item(-1)
        oldest = self._steps.times[0] if self._steps.times else self._times.item(0)
        return span.meets(min(oldest, newest - self.within_ns), newest)

    def count(self, elapsed_ns: int) -> float | None:
        """Return the amount counted within the window at this elapsed time, or None before the first reading."""
        if not len(self._times):
            return None
        elapsed_ns = max(elapsed_ns, self._arrived_ns)
        return next(
            (
                leaving.count_at(elapsed_ns)
                for leaving in reversed(self._leaving)
                if leaving.until_ns > elapsed_ns
            ),
            0.0,
        )

    def falls_to_ns(self, amount: float) -> int:
        """Return the elapsed time from which the count is at most this amount, if no reading comes."""
        last = next(
            (leaving for leaving in self._leaving if _rounded(leaving.newer + leaving.amount) > amount), None
        )
        if last is None:
            return self._arrived_ns
        share = min(max(amount - last.newer, 0) / last.amount, 1.0)
        return last.until_ns - math.floor(share * (last.until_ns - last.from_ns))

    def record(self) -> Record:
        return Record(
            times=self._times.tolist(),
            values=self._values.tolist(),
            part_times=self._parts.ends.tolist(),
            part_begins=self._parts.begins.tolist() if self.kind else None,
            part_counts=self._parts.counts.tolist(),
            arrived_nano=self._arrived_ns,
            steps=self._steps.record() if self._is_begun else None,
            kind=self.kind,
        )

    def _with_parts(
        self, times: Times, values: Floats, following: float = math.inf
    ) -> tuple[Amounts, MeterSteps]:
        """Return the buckets plus the amounts that these readings counted, and the updated history of steps.

        The readings hold no short outliers. following: the value after the last one.
        """
        kind = self.kind or MeterKind.METER
        times, values, steps = self._steps.without_long_outliers(times, values, kind)
        counts, steps = steps.counted(values, following, self.kind)
        begins = ends = times[1:]
        # The span between two times fits uint64 even where it overflows int64.
        gaps_ns = np.diff(times).view(np.uint64)
        if self.kind is None:
            counts = counts * np.minimum(self.within_ns / gaps_ns.astype(np.float64), 1.0)
        else:
            counts = counts.clip(-AMOUNT_MAX, AMOUNT_MAX)
            if kind not in NOT_SPREAD:
                begins = np.where(gaps_ns > SPREAD_AFTER_NS, times[:-1], ends)
        # Parts after the first reading that is left were counted within a long run of outliers.
        parts = self._parts.where(self._parts.ends <= times[0])
        return Amounts(
            np.append(parts.begins, begins), np.append(parts.ends, ends), np.append(parts.counts, counts)
        ), steps

    def _accepted(self, times: Times, values: Floats) -> Mask:
        return accepted(times, values, self.kind or MeterKind.METER)

    def _count_final(self, times: Times, values: Floats, *, newest: int) -> None:
        """Count the readings that can no longer turn out to be short outliers, and keep the later ones."""
        is_replaced = times[-1] < newest
        indexes = np.flatnonzero(self._accepted(times, values))
        following = math.inf
        if not is_replaced and len(indexes) > 1:
            count = max(int(indexes.searchsorted(len(times) - SHORT_READINGS_MAX)), 1)
            indexes, following = indexes[:count], values.item(indexes[count])
        self._times, self._values = times[indexes[-1] :].copy(), values[indexes[-1] :].copy()
        self._parts, steps = self._with_parts(times[indexes], values[indexes], following)
        self._steps = MeterSteps() if is_replaced else steps

    def _fold(self, *, newest: int) -> None:
        """Drop the amounts that have left the window, and add up the others by parts."""
        amounts = self._parts
        is_kept = (amounts.counts != 0) & (amounts.ends > max(newest - self.within_ns, TIME_MIN))
        begins, ends, counts = amounts.where(is_kept)
        part_ns = -(-self.within_ns // PARTS)
        # Amounts do not overlap, so this sum is equal only for those that begin and end in one and the same part.
        _, firsts, parts = np.unique(
            begins // part_ns + ends // part_ns, return_index=True, return_inverse=True
        )
        self._parts = Amounts(begins[firsts], ends[firsts], np.bincount(parts, counts).astype(np.float64))

    def _amounts(self) -> Amounts:
        is_accepted = self._accepted(self._times, self._values)
        return self._with_parts(self._times[is_accepted], self._values[is_accepted])[0]

    def _add_up(self) -> None:
        """Rebuild `_leaving`, from which the window's sum at any later time follows."""
        amounts = self._amounts()
        shift_ns = self._arrived_ns + self.within_ns - self._times.item(-1)
        self._leaving = []
        # A window without a kind counts -0 for a step from 0 to -0, and events store that.
        newer = 0.0 if self.kind else -0.0
        for begin, end, amount in zip(*(column[::-1].tolist() for column in amounts), strict=True):
            self._leaving.append(Leaving(begin + shift_ns, end + shift_ns, amount, newer))
            newer += amount


def _rounded(count: float) -> float:
    """Round to DECIMALS, with the bits that numpy gives, which released feature levels have stored."""
    scaled = count * 10**DECIMALS
    return round(scaled) / float(10**DECIMALS) if scaled and math.isfinite(scaled) else scaled
