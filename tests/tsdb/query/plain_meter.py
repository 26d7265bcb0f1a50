"""The rule of `increase`, one reading at a time."""

from __future__ import annotations

import math
from collections.abc import Iterable
from fractions import Fraction


def plain_increments(readings: Iterable[tuple[int, float]]) -> dict[int, float]:
    """Return what each reading but the first counted, by its time."""
    rest = [(time, value) for time, value in readings if math.isfinite(value)]
    counted: dict[int, float] = {}
    index = 0
    while index + 1 < len(rest):
        total = rest[index][1]
        tenth = Fraction(abs(total), 10) if isinstance(total, int) else abs(total) / 10
        ahead = [value for _, value in rest[index + 1 : index + 5]]
        fitting = [value for value in ahead if total != 0 and total <= value <= total + tenth]
        for _ in range(ahead.index(min(fitting)) if fitting else 0):
            index += 1
            counted[rest[index][0]] = 0
        index += 1
        time, value = rest[index]
        if value >= total:
            counted[time] = value - total
        else:
            counted[time] = max(value, 0) if float(value) < 0.9 * total else 0
    return counted
