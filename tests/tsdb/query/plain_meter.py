"""The rule of `increase` for each kind of meter, one reading at a time."""

from __future__ import annotations

import math
from bisect import bisect_right
from itertools import pairwise
from typing import NamedTuple

DAY = 86_400 * 10**9
HOUR = DAY // 24


class Step(NamedTuple):
    begin: int
    end: int
    amount: float
    is_spread: bool


def is_restart(before, after, below=0.9):
    return after < before and after < below * before


def goes_on(total, later):
    return total != 0 and total <= later <= total + abs(total) / 10


def dropout_end(times, values, top, kind, *, is_spike=False):
    """Return the reading that ends a dropout after the reading `top`, or None."""
    total = values[top]
    if values[top + 1] >= total:
        return None
    longest = 2 * HOUR if kind == "restarting" else 7 * DAY
    ahead = values[top : bisect_right(times, times[top + 1] + longest)]
    back = next((place for place, value in enumerate(ahead) if place and value >= total), None)
    interval = ahead if back is None else ahead[: back + 1]
    steps = [after - before for before, after in pairwise(interval)]
    is_deep = total - min(interval) > abs(total) / 10 and max(ahead) > total
    if kind == "meter" and (is_spike or not is_deep):
        is_undone = steps[-1] >= -0.9 * steps[0]
    else:
        is_undone = max(steps) >= -min(steps) * (0.1 if kind == "lifetime" else 0.5)
    if is_undone and back is None and kind == "lifetime" and not is_spike:
        return top + 1 + steps.index(max(steps))
    return top + back if is_undone and back else None


def glitches(times, values, kind):
    """Yield the readings before and after each interval that may be wrong."""
    last = len(values) - 1
    mirror = [-time for time in reversed(times)], [-value for value in reversed(values)]
    for begin, total in enumerate(values[:-1]):
        fitting = [at for at in range(begin + 1, min(begin + 4, last) + 1) if goes_on(total, values[at])]
        end = min(fitting, key=values.__getitem__, default=begin)
        if end > begin + 1 and (kind != "restarting" or times[end] - times[begin + 1] <= HOUR):
            yield begin, end
        end = dropout_end(times, values, begin, kind)
        if end and (kind != "meter" or goes_on(total, values[end])):
            yield begin, end
        if end := dropout_end(*mirror, begin, kind, is_spike=True):
            before, after = values[last - end], values[last - begin]
            if goes_on(before, after) or (kind == "lifetime" and before > 0):
                yield last - end, last - begin


def accepted(count, found):
    ends = dict(sorted(found))
    places = [0]
    while places[-1] < count - 1:
        places.append(ends.get(places[-1], places[-1] + 1))
    return places


def steps_of(readings, kind="meter"):
    """Return the steps of one meter. readings: pairs of time and value, in order of time."""
    finite = [(time, value) for time, value in readings if math.isfinite(value)]
    if kind == "amount":
        return [Step(time, time + 1, value, False) for time, value in finite]
    if len(finite) < 2:
        return []
    times, values = map(list, zip(*finite, strict=True))
    found = [] if kind == "net" else list(glitches(times, values, kind))
    restarts = (b for a, b in pairwise(accepted(len(times), found)) if is_restart(values[a], values[b]))
    days = {times[at] // DAY for at in restarts}

    def restarts_by_right(at):
        is_regular = sum(abs(day - times[at] // DAY) <= 30 for day in days) >= 2
        return kind == "restarting" or (kind == "meter" and is_regular)

    def is_real(begin, end):
        is_brief = end - begin <= 4 and times[end] - times[begin + 1] <= HOUR
        has_restart = any(is_restart(*pair) for pair in pairwise(values[begin : end + 1]))
        return kind == "meter" and has_restart and not is_brief and restarts_by_right(begin)

    kept = accepted(len(times), [one for one in found if not is_real(*one)])
    steps = []
    for before, at, following in zip(kept, kept[1:], [*kept[2:], kept[-1]], strict=False):
        amount = values[at] - values[before]
        if amount < 0 and kind != "net":
            has_restarted = is_restart(values[before], values[at], 0.5 if kind == "restarting" else 0.9)
            is_new_use = kind != "lifetime" and has_restarted and values[following] >= values[at]
            amount = max(values[at], 0) if is_new_use else 0
        is_spread = times[at] - times[before] > HOUR and not restarts_by_right(at)
        steps.append(Step(times[before], times[at], amount, is_spread))
    return steps


def increase(steps, start, end):
    """Return what the steps count between two times."""
    total = 0
    for begin, until, amount, is_spread in steps:
        if is_spread:
            total += amount * max(min(until, end) - max(begin, start), 0) / (until - begin)
        elif start < until <= end:
            total += amount
    return total
