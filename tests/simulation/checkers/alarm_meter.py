"""The reference for what a meter counted: the rules of an alarm on a meter, one reading at a time.

It uses none of the product's code. A reading is settled when three more have come. Like an alarm, the reference
remembers of the settled ones only the largest step that is not undone yet, and the days with a restart.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from copy import deepcopy
from itertools import accumulate, pairwise
from typing import NamedTuple

import numpy as np

HOUR_NS = 3_600 * 10**9
DAY_NS = 24 * HOUR_NS

Reading = tuple[int, float]
Glitch = tuple[int, int]
"""The places of the readings before and after it."""


class Amount(NamedTuple):
    """The amount that a reading counted, and the time since which it is spread."""

    since: int
    time: int
    amount: float

    def after(self, start: int) -> float:
        if start <= self.since:
            return self.amount
        return self.amount * ((self.time - start) / (self.time - self.since))


class Settled(NamedTuple):
    """What each reading counted, the two readings of the open step, and the first restart of each day."""

    amounts: Sequence[Amount] = ()
    step: Sequence[Reading] = ()
    restarts: Sequence[int] = ()


class MeterReference:
    def __init__(self, within_ns: int) -> None:
        self._within_ns = within_ns
        self._readings: list[Reading] = []
        """The last settled reading, and those after it."""

        self._settled = Settled()
        self._arrived_ns = 0

    def add(self, readings: Sequence[Reading], horizon: int, elapsed_ns: int) -> None:
        if self._readings and self._readings[-1][0] > horizon:
            self._readings, self._settled = [], Settled()
        for time, value in sorted(readings, key=lambda one: one[0]):
            if not self._readings or time > self._readings[-1][0]:
                self._readings.append((time, value))
                self._arrived_ns = elapsed_ns
            elif time == self._readings[-1][0]:
                self._readings[-1] = time, value
        accepted = _accepted(self._readings)
        if sure := [one for one in accepted if one in self._readings[:-3]]:
            self._settled = self._after(sure, following=accepted[len(sure)][1])
            del self._readings[: self._readings.index(sure[-1])]

    def backlog(self, readings: Sequence[Reading], horizon: int) -> list[Reading]:
        """Return the count at each new reading of the next `add` but its last, by all that these readings show."""
        has_newest = self._readings and self.newest_time <= horizon
        times = sorted({time for time, _ in readings if not has_newest or time > self.newest_time})[:-1]
        if not times:
            return []
        whole = deepcopy(self)
        whole._within_ns = 1 << 64
        whole.add(readings, horizon, 0)
        amounts = whole._after(_accepted(whole._readings)).amounts

        def counted_after(start: int) -> float:
            return math.fsum(one.after(start) for one in amounts if one.time > start)

        return [
            (time, float(np.round(counted_after(time - self._within_ns) - counted_after(time), 6)))
            for time in times
        ]

    @property
    def newest_time(self) -> int:
        return self._readings[-1][0]

    def count(self, elapsed_ns: int) -> float:
        if not self._readings:
            return 0.0
        start = self._readings[-1][0] + elapsed_ns - self._arrived_ns - self._within_ns
        amounts = [
            one.after(start) for one in self._after(_accepted(self._readings)).amounts if one.time > start
        ]
        # Shares of a rise are fractions, so the order of the sum decides its last bit.
        *_, total = accumulate(reversed(amounts), initial=0.0)
        return float(np.round(total, 6))

    def _after(self, totals: list[Reading], following: float = math.inf) -> Settled:
        """Return what is known after some accepted readings, of which the first is settled."""
        settled = self._settled
        if len(totals) > 1:
            totals, settled = _without_long_glitches(totals, settled)
        amounts = [one for one in settled.amounts if one.time <= totals[0][0]]
        later = [*(value for _, value in totals[2:]), following]
        for ((before_ns, total), (time, value)), next_value in zip(pairwise(totals), later, strict=False):
            rise = value if _is_restart(total, value) else max(value - total, 0)
            if not next_value < value < total:
                amounts.append(Amount(before_ns if time - before_ns > HOUR_NS else time, time, rise))
        return settled._replace(
            amounts=[one for one in amounts if one.time > totals[-1][0] - self._within_ns]
        )


def _accepted(readings: list[Reading]) -> list[Reading]:
    """Go on with the lowest of four readings that is at most a tenth above the total, or else with the next."""
    places = [0]
    while following := range(places[-1] + 1, min(places[-1] + 5, len(readings))):
        total = readings[places[-1]][1]
        fitting = [one for one in following if total <= readings[one][1] <= total + total / 10]
        places.append(min(fitting, key=lambda one: readings[one][1], default=following[0]))
    return [readings[place] for place in places]


def _without_long_glitches(totals: list[Reading], settled: Settled) -> tuple[list[Reading], Settled]:
    """Return the readings that count, which begin with the open step's total if they undo it, and what to remember."""
    earlier = [one for one in settled.step if one[0] < totals[0][0]]
    readings = earlier + totals
    times, values = zip(*readings, strict=True)
    # Readings are missing after the open step.
    steps = [place for place in range(len(readings) - 1) if not 0 < place < len(earlier)]
    restarts = {*settled.restarts, *(times[at] for at in steps if _is_restart(values[at], values[at + 1]))}

    def restart_days(glitches: list[Glitch]) -> list[int]:
        real = [
            one for one in restarts if not any(times[begin] <= one < times[end] for begin, end in glitches)
        ]
        return sorted({one // DAY_NS: one for one in sorted(real, reverse=True)}.values())

    def is_regular_restart(begin: int, end: int) -> bool:
        lately = [one for one in days if one < times[begin] and one // DAY_NS >= times[begin] // DAY_NS - 30]
        return len(lately) >= 2 and any(_is_restart(values[at], values[at + 1]) for at in (begin, end - 1))

    found = [(begin, end) for begin in steps if (end := _long_glitch_end(readings, begin)) > len(earlier)]
    days = restart_days(_met(found))
    glitches = _met([one for one in found if not is_regular_restart(*one)])
    kept = [one for at, one in enumerate(readings) if not any(begin < at < end for begin, end in glitches)]
    undoable = [
        at
        for at in steps
        if not any(begin <= at < end for begin, end in glitches)
        and (max(values[at + 1 :]) < values[at] or min(values[at + 1 :]) > values[at])
        and values[at] != 0
        and times[-1] - times[at + 1] < 7 * DAY_NS
    ]
    largest = max(undoable, key=lambda at: abs(values[at + 1] - values[at]), default=len(readings))
    settled = settled._replace(step=readings[largest : largest + 2], restarts=restart_days(glitches))
    return kept[kept.index(totals[0]) :] if totals[0] in kept else kept, settled


def _long_glitch_end(readings: list[Reading], begin: int) -> int:
    """Return the place of the last reading that undoes the step after a total in one step of its own, or 0."""
    total, (false_ns, false) = readings[begin][1], readings[begin + 1]
    ends = [0]
    for end in range(begin + 2, len(readings)):
        time, value = readings[end]
        between = [one for _, one in readings[begin + 1 : end]]
        back = value - between[-1]
        is_fall = max(between) < total and back >= (total - false) * 0.9
        is_rise = min(between) > value and false - total >= -back * 0.9
        if (
            (is_fall or is_rise)
            and 0 != total <= value <= total + total / 10
            and time - false_ns <= 7 * DAY_NS
        ):
            ends.append(end)
    return ends[-1]


def _met(glitches: list[Glitch]) -> list[Glitch]:
    """Return the glitches that begin outside of an earlier one."""
    met: list[Glitch] = []
    for begin, end in glitches:
        if not met or begin >= met[-1][1]:
            met.append((begin, end))
    return met


def _is_restart(total: float, value: float) -> bool:
    return value < total * 0.9
