"""Finds the glitches in the readings that an alarm has of a meter. Pure functions.

A glitch lies between two readings: a *total* that is not 0, and one that lies at the total or up to a tenth above.

    short    up to three readings of any value. It ends with the lowest of the four readings after the total that fits
    long     a fall or a rise that one step undoes within seven days. The two steps differ by a tenth at most

Readers see the readings on both sides of a glitch, and have a rule of their own, which may improve with any version.

Invariant: `apply` uses `short_glitches` from features.METER_ALARMS on, and `long_glitches` from
features.LONG_GLITCHES on. Other results need a new feature level. Vectorized: no Python loop per reading or per glitch.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.state.alarms.changes import Floats
from appliance.times.nanoseconds import DAY_NS
from appliance.tsdb.encoding.columns import Times

SHORT_READINGS_MAX: Final = 3
LONG_NS_MAX: Final = 7 * DAY_NS
LONG_READINGS_MAX: Final = 7 * 86_400

UNDONE_SHARE: Final = 0.9
RESTART_BELOW: Final = 0.9
"""A meter restarted at 0 if it shows less than this part of its total. Some meters fall by a little."""

Mask = NDArray[np.bool_]
Indexes = NDArray[np.intp]


class Glitches(NamedTuple):
    """The indexes of the readings before and after each glitch. `begins` rise."""

    begins: Indexes
    ends: Indexes

    def where(self, some: Mask | Indexes) -> Glitches:
        return Glitches(self.begins[some], self.ends[some])

    def within(self, times: Times, longest_ns: int) -> Glitches:
        """Return those that end at most so long after their first false reading."""
        return self.where((times[self.ends] - times[self.begins + 1]).view(np.uint64) <= longest_ns)

    def chosen(self) -> Glitches:
        """Return those that a meter meets if it accepts the first reading, and skips each glitch that it meets."""
        count = len(self.begins)
        following = np.append(self.begins.searchsorted(self.ends), count)
        met = np.zeros(1, np.intp)
        # Each round doubles the length of the path.
        while met[-1] < count:
            met = np.concatenate((met, following[met]))
            following = following[following]
        return self.where(met[met < count])

    def covered(self, count: int, *, from_begin: bool = False) -> Mask:
        """Return which of the first readings lie within a glitch. from_begin: so does the total before it."""
        opened = np.bincount(self.begins + (not from_begin), minlength=count + 1)
        return (opened - np.bincount(self.ends, minlength=count + 1))[:count].cumsum() > 0


NO_GLITCHES: Final = Glitches(np.empty(0, np.intp), np.empty(0, np.intp))


def short_glitches(values: Floats) -> Glitches:
    """Return the short glitches, if the series ends with the last value."""
    falls = _falls(values)
    if not len(falls):
        return NO_GLITCHES
    is_near = np.zeros(len(values), np.bool_)
    for distance in range(SHORT_READINGS_MAX + 1):
        is_near[np.maximum(falls - distance, 0)] = True
    begins = np.flatnonzero(is_near & (values != 0))
    totals = values[begins]
    ceilings = _tenth_above(totals)
    ends = begins
    # The nearest reading comes last, so that it wins among equal ones.
    for distance in range(SHORT_READINGS_MAX + 1, 0, -1):
        later = np.minimum(begins + distance, len(values) - 1)
        fits = (values[later] >= totals) & (values[later] <= ceilings)
        ceilings = np.where(fits, values[later], ceilings)
        ends = np.where(fits, later, ends)
    return Glitches(begins, ends).where(ends > begins + 1)


def long_glitches(times: Times, values: Floats, longest_ns: int) -> Glitches:
    """Return the falls and rises that one step undoes in time. Of those with the same begin, only the longest."""
    falls = _falls(values)
    if not len(falls):
        return NO_GLITCHES
    last = len(values) - 1
    # A fall ends with the first reading that is as high as the total. A rise is the same, backwards and upside down.
    mirrored = -values[::-1]
    rise_begins = last - _first_at_least(mirrored, last - falls, mirrored[last - falls - 1])
    found = Glitches(
        np.concatenate((falls, rise_begins)),
        np.concatenate((_first_at_least(values, falls + 1, values[falls]), falls + 1)),
    )
    begins, ends = found = found.where((found.begins >= 0) & (found.ends <= last))
    with np.errstate(all="ignore"):
        away = values[begins + 1] - values[begins]
        back = values[ends] - values[ends - 1]
        is_one_step = np.where(away < 0, back >= -away * UNDONE_SHARE, away >= -back * UNDONE_SHARE)
    fits = (values[begins] != 0) & (values[ends] <= _tenth_above(values[begins]))
    found = found.where(is_one_step & fits & (ends - begins <= LONG_READINGS_MAX + 1)).within(
        times, longest_ns
    )
    found = found.where(np.lexsort((-found.ends, found.begins)))
    return found.where(np.unique(found.begins, return_index=True)[1])


def is_restart(before: Floats, after: Floats, below: float = RESTART_BELOW) -> Mask:
    return (after < before) & (after < before * below)


def _falls(values: Floats) -> Indexes:
    return np.flatnonzero(values[1:] < values[:-1])


def _tenth_above(values: Floats) -> Floats:
    with np.errstate(over="ignore"):
        return values + np.abs(values) / 10


def _first_at_least(values: Floats, starts: Indexes, floors: Floats) -> Indexes:
    """Return the first index from each start on whose value reaches its floor, or len(values) if there is none.

    It looks at the start, searches the maxima of pairs for the rest, and then chooses within the pair.
    """
    count = len(values)
    found = np.minimum(starts, count)
    rest = np.flatnonzero(starts < count)
    rest = rest[values[starts[rest]] < floors[rest]]
    found[rest] = count
    if len(rest) and count > 1:
        maxima = values[::2].copy()
        maxima[: count // 2] = np.maximum(maxima[: count // 2], values[1::2])
        lefts = 2 * _first_at_least(maxima, (starts[rest] + 1) // 2, floors[rest])
        found[rest] = np.minimum(lefts + (values[np.minimum(lefts, count - 1)] < floors[rest]), count)
    return found
