"""Finds the values that a temperature probe sends when it fails.

The value of a reset, 85 °C, can be real in a boiler. There it is false only if no value next to it is near it.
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
"""The most queries of one search for false resets. Later resets get their offer when the earlier ones are hidden."""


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
        highs = (await survey.windows(TIME_MIN // 2, TIME_MAX // 2)).high
        others = highs[highs != probe.reset]
        neighbours = await survey.before(reset.time) + await survey.after(reset.time)
        usual = usual_top(others) if len(others) > 1 else -math.inf
        top = max([usual, *(each.value for each in neighbours if each.value != probe.reset)])
        if top > probe.warm:
            reset = None
            if usual <= probe.near_reset:
                found += await _false_resets(survey, windows, probe)
    if reading := lost or reset:
        low, high = probe.lowest if lost else None, probe.reset - 1 if reset else None
        correction = Correction(*survey.name, CorrectionKind.RANGE, min=low, max=high)
        found.append(Suspect("error_value", reading, reading.value, correction))
    return found


class _Peak(NamedTuple):
    """The highest value of a window, and the window's span."""

    value: float
    start: int
    end: int


async def _false_resets(survey: Survey, windows: Windows, probe: Probe) -> list[Suspect]:
    """Return a range from the first false reset to the last one before real heat, if there is such a reset."""
    resets: list[_Peak] = []
    hot_run: list[_Peak] = []
    async for peak in _peaks(survey, windows, probe.reset):
        if peak.value > probe.near_reset:
            hot_run.append(peak)
            continue
        if all(each.value == probe.reset for each in hot_run):
            resets += hot_run
        elif resets:
            break
        hot_run = []
    if not resets or not (readings := await survey.readings(resets[0].start, resets[0].end, 1)):
        return []
    first = readings[0]
    correction = Correction(
        *survey.name,
        CorrectionKind.RANGE,
        start_time_unix_nano=first.time,
        end_time_unix_nano=resets[-1].end,
        max=probe.reset - 1,
    )
    return [Suspect("error_value", first, first.value, correction)]


async def _peaks(survey: Survey, windows: Windows, reset: float) -> AsyncIterator[_Peak]:
    """Yield the peaks in order of time, between the readings on both sides of the chart.

    A window whose peak is `reset` is narrowed until it has no other value, because that may belong to a real climb.
    """
    start, end = windows.starts[0], windows.ends[-1]
    if windows.before[0] != reset:
        yield _Peak(windows.before[0], start, start)
    pending = [(windows, place) for place in reversed(range(len(windows.starts)))]
    narrowing_count = 0
    while pending:
        some, place = pending.pop()
        if some.high[place] == reset and some.low[place] < reset:
            if narrowing_count == NARROWINGS_MAX:
                return
            narrowing_count += 1
            narrower = await survey.within(some, place)
            pending += ((narrower, inner) for inner in reversed(range(len(narrower.starts))))
        else:
            yield _Peak(some.high[place], some.starts[place], some.ends[place])
    later = [each.value for each in await survey.after(end - 1) if each.value != reset]
    yield _Peak(max(later, default=-math.inf), end, end)
