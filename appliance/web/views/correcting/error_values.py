"""Finds the values that a temperature probe sends when it fails.

The value of a reset, 85 °C, can be real in a boiler. There a run of 85s is false only if the readings on both
sides of it are at most 75 °C.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator
from typing import Final, NamedTuple

import numpy as np

from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.corrections import Correction, CorrectionKind
from appliance.util.probe_errors import Probe
from appliance.web.views.correcting.survey import WINDOWS, Survey, Windows, first_of
from appliance.web.views.correcting.suspect import Suspect, usual_top

NARROWINGS_MAX: Final = WINDOWS + 1
"""The most windows that one search narrows. Later resets get their offer when the earlier ones are hidden."""


async def error_values(survey: Survey, windows: Windows, probe: Probe) -> list[Suspect]:
    """Return one range for both error values of a temperature, which may be in every window.

    A warm series, such as a boiler's, gets a range of its own for the value of a reset, and that range ends.
    """
    place = first_of(probe.is_lost(windows.low))
    lost = await survey.find(windows, place, lambda some: int(some.low.argmin()))
    if lost and lost.value != probe.lost and np.median(windows.high) < probe.lowest:
        lost = None
    place = first_of(windows.high == probe.reset)
    reset = await survey.find(windows, place, lambda some: int(some.high.argmax()))
    found = []
    if reset:
        usual_high = await _usual_high(survey, probe)
        neighbours = await survey.before(reset.time) + await survey.after(reset.time)
        if usual_high > probe.near_reset:
            reset = None
        else:
            resets, has_heat = await _false_resets(survey, windows, probe)
            highs = [usual_high, *(each.value for each in neighbours if each.value != probe.reset)]
            if has_heat or max(highs) > probe.warm:
                reset = None
                found += await _range_over(survey, resets)
    if reading := lost or reset:
        low, high = probe.lowest if lost else None, probe.reset - 1 if reset else None
        correction = Correction(*survey.name, CorrectionKind.RANGE, min=low, max=high)
        found.append(Suspect("error_value", reading, reading.value, correction))
    return found


async def _usual_high(survey: Survey, probe: Probe) -> float:
    """Return the highest value of the whole series, but for resets and rare values."""
    highs = (await survey.windows(TIME_MIN // 2, TIME_MAX // 2)).high
    highs = highs[highs != probe.reset]
    return usual_top(highs) if len(highs) > 1 else -math.inf


class _Peak(NamedTuple):
    """The highest value of a window, and the window's span."""

    value: float
    start: int
    end: int
    is_in_chart: bool = True


async def _false_resets(survey: Survey, windows: Windows, probe: Probe) -> tuple[list[_Peak], bool]:
    """Return the first false resets that no real heat separates, and whether the search has met real heat."""
    resets: list[_Peak] = []
    hot_run: list[_Peak] = []
    has_heat = False
    async for peak in _peaks(survey, windows, probe):
        if peak.value > probe.near_reset:
            hot_run.append(peak)
            has_heat |= peak.value != probe.reset
            continue
        if all(each.value == probe.reset and each.is_in_chart for each in hot_run):
            resets += hot_run
        elif resets:
            break
        hot_run = []
    return resets, has_heat


async def _peaks(survey: Survey, windows: Windows, probe: Probe) -> AsyncIterator[_Peak]:
    """Yield the reading before the chart, the chart's peaks, the reading after it, and a cold peak that ends all runs.

    A window whose peak is a reset is narrowed until it has no other value, because that may belong to a real climb.
    """
    start, end = windows.starts[0], windows.ends[-1]
    for reading in await survey.before(start):
        yield _Peak(reading.value, start, start, is_in_chart=False)
    pending = [(windows, place) for place in reversed(range(len(windows.starts)))]
    narrowing_count = 0
    while pending:
        some, place = pending.pop()
        if some.high[place] == probe.reset and some.low[place] < probe.reset:
            if narrowing_count == NARROWINGS_MAX:
                return
            narrowing_count += 1
            narrower = await survey.within(some, place)
            pending += ((narrower, inner) for inner in reversed(range(len(narrower.starts))))
        else:
            yield _Peak(float(some.high[place]), some.starts[place], some.ends[place])
    for reading in await survey.after(end - 1):
        yield _Peak(reading.value, end, end, is_in_chart=False)
    yield _Peak(-math.inf, end, end, is_in_chart=False)


async def _range_over(survey: Survey, resets: list[_Peak]) -> list[Suspect]:
    """Return the range that hides these resets, if there are any."""
    if not resets or not (readings := await survey.readings(resets[0].start, resets[0].end, 1)):
        return []
    first = readings[0]
    correction = Correction(
        *survey.name,
        CorrectionKind.RANGE,
        start_time_unix_nano=first.time,
        end_time_unix_nano=resets[-1].end,
        max=first.value - 1,
    )
    return [Suspect("error_value", first, first.value, correction)]
