"""Turns the readings of a meter into the amounts that they counted, by the meter's kind and its earlier steps.

`apply` cannot read stored readings. So it keeps the largest step that is not undone yet, and puts its two readings
before the new ones, to recognise a long run of outliers at its end: a fall or rise that one step undoes. Readers see
both sides of a run, and have a wider rule and bounds of their own (tsdb/query/outliers.py), which any version may
improve.

Invariant: it holds two readings and RESTARTS_KEPT times. Immutable. Other results need a new feature level.
"""

from __future__ import annotations

from typing import Final

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from appliance.model import MeterKind
from appliance.state.alarms.changes import Floats
from appliance.times.nanoseconds import DAY_NS, HOUR_NS
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.query.outliers import (
    LONG_NS_MAX,
    LONG_READINGS_MAX,
    NO_OUTLIERS,
    ONE_STEP_SHARE,
    RESTART_BELOW,
    Mask,
    Outliers,
    falls_of,
    first_at_least,
    goes_on,
    is_restart,
    short_outliers,
)
from raftberry.internal.v1 import command_pb2

WITHOUT_OUTLIERS: Final = (MeterKind.NET, MeterKind.AMOUNT)
"""The kinds whose readings may legitimately fall."""

RESTARTING_OUTLIER_NS_MAX: Final = 2 * HOUR_NS
"""The longest run of outliers in a counter that restarts. Later it may really reach its old total again."""

RESTARTING_BELOW: Final = 0.5
"""A counter that restarts goes back to 0, so a smaller fall is no restart."""

RETURN_SHARE: Final = 0.1
"""A lifetime total is coming back from a dropout if one step makes up this part of its distance to its highest value.

It is so small because a sum of inverters comes back one inverter at a time.
"""

REGULAR_RESTARTS: Final = 2
REGULAR_WITHIN_DAYS: Final = 30
"""A meter of no declared kind restarts regularly if it did on REGULAR_RESTARTS days within so many days."""

RESTARTS_KEPT: Final = REGULAR_RESTARTS + LONG_NS_MAX // DAY_NS + 1
"""Enough for the restarts before a run of outliers, even if each day of the run has one too."""

Record = command_pb2.WatchRecord.Steps


def accepted(times: Times, values: Floats, kind: MeterKind) -> Mask:
    """Return a mask of a meter's readings that are not short outliers, assuming that the series ends here."""
    if kind in WITHOUT_OUTLIERS:
        return np.ones(len(times), np.bool_)
    found = short_outliers(values)
    if kind is MeterKind.RESTARTING:
        found = found.within(times, RESTARTING_OUTLIER_NS_MAX)
    return ~found.chosen().covered(len(times))


class MeterSteps(Struct, frozen=True):
    """The history that counting a meter needs: the two readings of its largest open step, and its restarts."""

    times: tuple[int, ...] = ()
    values: tuple[float, ...] = ()
    restart_times: tuple[int, ...] = ()
    highest: float = 0.0
    """The highest value of a lifetime total. 0: it has none yet."""

    @classmethod
    def of(cls, record: Record) -> MeterSteps:
        return cls(tuple(record.times), tuple(record.values), tuple(record.restart_times), record.highest)

    def record(self) -> Record:
        return Record(
            times=self.times, values=self.values, restart_times=self.restart_times, highest=self.highest
        )

    def counted(self, values: Floats, following: float, kind: MeterKind | None) -> tuple[Floats, MeterSteps]:
        """Return the consumption from each value to the next, and the updated history. The values hold no outliers.

        following: the value after the last, or infinity. kind: None for a stored window that has none.
        """
        before, after = values[:-1], values[1:]
        if kind is MeterKind.AMOUNT:
            return after, self
        with np.errstate(over="ignore"):
            rises = after - before
            if kind is MeterKind.NET:
                return rises, self
            if kind is MeterKind.LIFETIME:
                is_return, highest = self._returns(values)
                rises = np.where(is_return, after - highest[:-1], rises)
                # Processors differ in the maximum of 0 and -0.
                return np.maximum(rises, 0), replace(self, highest=highest.item(-1) or 0.0)
        below = RESTARTING_BELOW if kind is MeterKind.RESTARTING else RESTART_BELOW
        has_restarted = is_restart(before, after, below)
        if kind:
            # A value on the way down to 0 is what is left of the old total, and no new use.
            has_restarted &= np.append(values[2:], following) >= after
        since_restart = np.where(has_restarted, np.maximum(after, 0), 0)
        return np.where(after < before, since_restart, rises), self

    def without_long_outliers(
        self, times: Times, values: Floats, kind: MeterKind
    ) -> tuple[Times, Floats, MeterSteps]:
        """Remove long runs of outliers from a meter's readings. Return times, values and the updated history.

        The first reading was processed before. If it is an outlier, the total before its run replaces it.
        """
        if len(times) < 2 or kind in WITHOUT_OUTLIERS:
            return times, values, self
        first = sum(time < times[0] for time in self.times)
        times = np.concatenate((np.array(self.times[:first], np.int64), times))
        values = np.concatenate((np.array(self.values[:first], np.float64), values))
        # Readings are missing after the kept step, so no step begins at its second reading.
        is_step = np.ones(len(times) - 1, np.bool_)
        is_step[1:first] = False
        if kind is MeterKind.LIFETIME:
            # Else the day between two nights of dropouts would look like a spike.
            is_step[first:] &= ~self._returns(values[first:])[0]
        # Only a meter of no declared kind needs its restarts, to tell whether they are regular.
        may_restart = is_restart(values[:-1], values[1:]) & (kind is MeterKind.METER)
        restart_times = np.union1d(np.array(self.restart_times, np.int64), times[:-1][is_step & may_restart])

        longest_ns = RESTARTING_OUTLIER_NS_MAX if kind is MeterKind.RESTARTING else LONG_NS_MAX
        found = _long_outliers(times, values, longest_ns)
        found = found.where(is_step[found.begins] & (found.ends > first))
        restart_days = _first_of_each_day(_outside(restart_times, times, found.chosen()))
        begins = times[found.begins]
        since = (restart_days // DAY_NS).searchsorted(begins // DAY_NS - REGULAR_WITHIN_DAYS)
        is_regular = restart_days.searchsorted(begins) - since >= REGULAR_RESTARTS
        found = found.where(
            ~(is_regular & (may_restart[found.begins] | may_restart[found.ends - 1]))
        ).chosen()

        is_kept = ~found.covered(len(times))
        is_spike_undone = not is_kept[first] and values[first] > values[0]
        highest = 0.0 if is_spike_undone else self.highest
        if is_kept[first]:
            is_kept[:first] = False
        step = _open_step(
            times,
            values,
            is_step & ~found._replace(begins=found.begins - 1).covered(len(is_step)),
            longest_ns,
        )
        restart_times = _first_of_each_day(_outside(restart_times, times, found))[-RESTARTS_KEPT:]
        steps = MeterSteps(
            tuple(times[step].tolist()), tuple(values[step].tolist()), tuple(restart_times.tolist()), highest
        )
        return times[is_kept], values[is_kept], steps

    def _returns(self, values: Floats) -> tuple[Mask, Floats]:
        """Return which steps of a lifetime total recover from a dropout, and the running maximum at each reading."""
        highest = np.maximum(np.maximum.accumulate(values), self.highest or -np.inf)
        with np.errstate(over="ignore"):
            distances = (highest - values)[:-1]
            return (distances > 0) & (np.diff(values) >= distances * RETURN_SHARE), highest


def _long_outliers(times: Times, values: Floats, longest_ns: int) -> Outliers:
    """Find the runs of outliers: falls or rises that a single step undoes within `longest_ns`.

    Of the runs with the same begin, only the longest is returned.
    """
    falls = falls_of(values)
    if not len(falls):
        return NO_OUTLIERS
    last = len(values) - 1
    # A fall ends with the first reading that is as high as the total. A rise is the same, backwards and upside down.
    mirrored = -values[::-1]
    rise_begins = last - first_at_least(mirrored, last - falls, mirrored[last - falls - 1])
    found = Outliers(
        np.concatenate((falls, rise_begins)),
        np.concatenate((first_at_least(values, falls + 1, values[falls]), falls + 1)),
    )
    begins, ends = found = found.where((found.begins >= 0) & (found.ends <= last))
    with np.errstate(all="ignore"):
        away = values[begins + 1] - values[begins]
        back = values[ends] - values[ends - 1]
        is_one_step = np.where(away < 0, back >= -away * ONE_STEP_SHARE, away >= -back * ONE_STEP_SHARE)
    fits = goes_on(values[begins], values[ends]) & (ends - begins <= LONG_READINGS_MAX + 1)
    return found.where(is_one_step & fits).within(times, longest_ns).longest()


def _outside(some: Times, times: Times, outliers: Outliers) -> Times:
    """Return those of the times `some` that lie in none of these runs of outliers, which do not overlap."""
    begun = times[outliers.begins].searchsorted(some, side="right")
    outside: Times = some[begun == times[outliers.ends].searchsorted(some, side="right")]
    return outside


def _first_of_each_day(times: Times) -> Times:
    return times[np.unique(times // DAY_NS, return_index=True)[1]]


def _open_step(times: Times, values: Floats, may_be: Mask, longest_ns: int) -> slice:
    """Return the slice of the two readings of the largest jump that a later reading may still undo.

    It may be empty.
    """
    before = values[:-1]
    after = values[1:]
    stays_below = np.maximum.accumulate(after[::-1])[::-1] < before
    stays_above = np.minimum.accumulate(after[::-1])[::-1] > before
    is_in_time = (times[-1] - times[1:]).view(np.uint64) < longest_ns
    candidates = np.flatnonzero(may_be & (stays_below | stays_above) & is_in_time & (before != 0))
    if not len(candidates):
        return slice(0)
    with np.errstate(over="ignore"):
        index = candidates.item(np.abs(after[candidates] - before[candidates]).argmax())
    return slice(index, index + 2)
