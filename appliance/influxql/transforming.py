"""Changes between the values of a column, and arithmetic on it. Pure functions."""

from __future__ import annotations

import math
import operator
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from appliance.influxql.statements import Arithmetic, Calculation, Transform
from appliance.influxql.windows import Value


def _divide(left: int | float, right: int | float) -> int | float:
    """Return a quotient. Like InfluxDB, return 0 if the divisor is 0."""
    return left / right if right else 0


_OPERATIONS: Final[dict[Arithmetic, Callable[[int | float, int | float], int | float]]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": _divide,
}


def transform(points: Iterable[tuple[int, Value]], how: Transform, unit_ns: int) -> dict[int, Value]:
    """Return the change from each value to the next, by the time of the later one.

    points: in the order of the answer. Those without a value, and those at the time of the last one, are left out.
    """
    changes: dict[int, Value] = {}
    before: tuple[int, int | float] | None = None
    for time, value in points:
        if value is None or (before is not None and before[0] == time):
            continue
        if before is not None:
            change = value - before[1]
            if how.endswith("derivative"):
                change = change / (abs(time - before[0]) / unit_ns)
            if change >= 0 or not how.startswith("non_negative"):
                changes[time] = change
        before = time, value
    return changes


def calculate(column: Sequence[Value], calculations: Iterable[Calculation]) -> list[Value]:
    """Apply the arithmetic to a column. Missing values stay missing, and results that overflow become missing."""
    values = list(column)
    for step in calculations:
        apply = _OPERATIONS[step.operator]
        values = [None if value is None else _bounded(apply(value, step.number)) for value in values]
    return [None if value is None or not math.isfinite(value) else value for value in values]


def _bounded(value: int | float) -> int | float:
    """Return a value that is a float if 64 bits do not hold the integer."""
    return float(value) if abs(value) >= 1 << 63 else value
