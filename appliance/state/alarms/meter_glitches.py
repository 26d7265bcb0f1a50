"""Finds the long glitches in the readings that an alarm has of a meter: a fall or rise that one step undoes.

Readers see the readings on both sides of a glitch, and have a rule of their own (tsdb/query/glitches.py), which may
improve with any version.

Invariant: `apply` uses this from features.LONG_GLITCHES on. Other results need a new feature level.
"""

from __future__ import annotations

import numpy as np

from appliance.state.alarms.changes import Floats
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.query.glitches import (
    LONG_READINGS_MAX,
    NO_GLITCHES,
    ONE_STEP_SHARE,
    Glitches,
    falls_of,
    first_at_least,
    goes_on,
)


def long_glitches(times: Times, values: Floats, longest_ns: int) -> Glitches:
    """Return the falls and rises that one step undoes in time. Of those with the same begin, only the longest."""
    falls = falls_of(values)
    if not len(falls):
        return NO_GLITCHES
    last = len(values) - 1
    # A fall ends with the first reading that is as high as the total. A rise is the same, backwards and upside down.
    mirrored = -values[::-1]
    rise_begins = last - first_at_least(mirrored, last - falls, mirrored[last - falls - 1])
    found = Glitches(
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
