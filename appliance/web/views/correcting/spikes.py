"""Finds spikes.

A kettle's run looks like a spike on the chart of an hour. So a spike must be a few readings that leave the usual
range in one step and return in one, far beyond what the weeks around them show, and beyond what a house can do.
"""

from __future__ import annotations

import math
from itertools import takewhile
from typing import Final, NamedTuple

import numpy as np

from appliance.tsdb.corrections import Correction, CorrectionKind
from appliance.web.views.correcting.survey import CONTEXT_NS, Survey, Windows
from appliance.web.views.correcting.suspect import SUSPECTS_MAX, Suspect, possible, usual_top
from appliance.web.views.history import TimedValue

WINDOWS_MIN: Final = 8
SPIKE_READINGS_MAX: Final = 5
LEVEL_FACTOR: Final = 3
"""A spike lies so many times the width of the usual range outside it."""

AMOUNT_FACTOR: Final = 10
"""The same for an amount, which idles near 0 and has peaks by its nature."""

HABIT_COUNT: Final = 3
"""So many like peaks of an amount are what the device does."""


class _Side(NamedTuple):
    """The upper side of some windows, or the lower side upside down."""

    peaks: np.ndarray
    top: float
    """The end of the usual range."""

    limit: float
    """Spikes lie beyond it."""

    is_amount: bool


def _side(windows: Windows, sign: int) -> _Side:
    peaks, others = (windows.high, -windows.low)[::sign]
    if len(peaks) < WINDOWS_MIN:
        return _Side(peaks, math.inf, math.inf, is_amount=False)
    top, bottom = usual_top(peaks), -usual_top(others)
    is_amount = sign > 0 and 0 <= bottom <= top / 4
    # A series that hardly moves has no range to judge by.
    width = max(top - bottom, abs(top) / 4) or math.inf
    return _Side(peaks, top, top + width * (AMOUNT_FACTOR if is_amount else LEVEL_FACTOR), is_amount)


async def spikes(survey: Survey, windows: Windows, unit: str) -> list[Suspect]:
    """Return a strike for each spike, or a range for many."""
    found: list[Suspect] = []
    for sign in (1, -1):
        side = _side(windows, sign)
        is_far = side.peaks > side.limit
        if most := possible(unit).at_once:
            is_far &= abs(side.peaks) > most
        places = sorted(np.flatnonzero(is_far).tolist(), key=lambda place: -side.peaks[place])
        some = [await _spike(survey, windows, place, sign, unit) for place in places[: SUSPECTS_MAX + 1]]
        confirmed = list(dict.fromkeys(filter(None, some)))
        if len(confirmed) > SUSPECTS_MAX:
            # The limit lies near the spikes, because another season may have other values.
            limit = sign * float(f"{(side.top + 3 * side.peaks[places[-1]]) / 4:.4g}")
            low, high = (None, limit)[::sign]
            correction = Correction(*survey.name, CorrectionKind.RANGE, min=low, max=high)
            confirmed = [confirmed[0]._replace(reason="spikes", correction=correction)]
        found += confirmed
    return found


async def _spike(survey: Survey, windows: Windows, place: int, sign: int, unit: str) -> Suspect | None:
    peak = await survey.find(windows, place, lambda some: int((some.high, -some.low)[sign < 0].argmax()))
    if peak is None:
        return None
    side = _side(windows, sign)

    def is_out(reading: TimedValue) -> bool:
        return sign * reading.value > (side.top + side.limit) / 2

    earlier = (await survey.before(peak.time, SPIKE_READINGS_MAX))[::-1]
    later = await survey.after(peak.time, SPIKE_READINGS_MAX)
    run = sorted([*takewhile(is_out, earlier), peak, *takewhile(is_out, later)])
    ends = [each for some in (earlier, later) for each in some if each not in run]
    # The newest reading may be the beginning of something real.
    if len(run) > SPIKE_READINGS_MAX or not later or later[-1] in run:
        return None
    if windows.ends[-1] - windows.starts[0] < CONTEXT_NS:
        side = _side(await survey.around(peak.time), sign)
    like_count = np.count_nonzero((side.peaks > peak.value / 2) & (side.peaks < peak.value * 2))
    may_be_amount = side.is_amount or (not unit and sign > 0 and side.top >= 0)
    is_habit = may_be_amount and not possible(unit).at_once and like_count >= HABIT_COUNT
    if is_habit or sign * peak.value <= side.limit:
        return None
    strike = Correction(
        *survey.name,
        CorrectionKind.STRIKE,
        start_time_unix_nano=run[0].time,
        end_time_unix_nano=run[-1].time + 1,
    )
    return Suspect("spike", max(run, key=lambda each: sign * each.value), ends[0].value, strike)
