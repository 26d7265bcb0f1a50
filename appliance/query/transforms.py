"""Changes between the values of a column, and arithmetic on it."""

from __future__ import annotations

import math
import operator
from collections.abc import Callable, Iterable, Sequence
from typing import Final

import numpy as np

from appliance.node.budget import Budget
from appliance.query.functions import Arithmetic, Calculation, Transform
from appliance.query.merge import Filled, Times, Value


def _divide(left: int | float, right: int | float) -> int | float:
    """Return a quotient. Like InfluxDB, return 0 if the divisor is 0."""
    return left / right if right else 0


_OPERATIONS: Final[dict[Arithmetic, Callable[[int | float, int | float], int | float]]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": _divide,
}


class Changes:
    """The change from each value of a column to the next, in the order of the answer."""

    def __init__(self, how: Transform, unit_ns: int) -> None:
        self._unit_ns = unit_ns if how.endswith("derivative") else None
        self._takes_negative = not how.startswith("non_negative")
        self._before: tuple[int, int | float] | None = None

    def step(self, time: int, value: Value) -> Value:
        """Return the change that a value brings, if any. A second value at one time is left out."""
        before = self._before
        if value is None or (before is not None and before[0] == time):
            return None
        self._before = time, value
        if before is None:
            return None
        change = value - before[1]
        if self._unit_ns is not None:
            change = change / (abs(time - before[0]) / self._unit_ns)
        return change if change >= 0 or self._takes_negative else None


def changes_of(labels: Times, column: Filled, how: Transform, unit_ns: int) -> Filled:
    """Return what Changes gives for a whole column of windows."""
    indexes = np.flatnonzero(column.is_known)
    with np.errstate(all="ignore"):
        changes = np.diff(column.values[indexes])
        if how.endswith("derivative"):
            changes = changes / (np.abs(np.diff(labels[indexes])) / unit_ns)
    result = Filled(np.zeros(len(labels), changes.dtype), np.zeros(len(labels), bool))
    result.values[indexes[1:]] = changes
    result.is_known[indexes[1:]] = changes >= 0 if how.startswith("non_negative") else True
    return result


def calculate(column: Sequence[Value], calculations: Iterable[Calculation], budget: Budget) -> list[Value]:
    """Apply the arithmetic to a column. Missing values stay missing, and results that overflow become missing."""
    values = list(column)
    for step in budget.checked(calculations):
        apply = _OPERATIONS[step.operator]
        values = [None if value is None else _bounded(apply(value, step.number)) for value in values]
    return [None if value is None or not math.isfinite(value) else value for value in values]


def _bounded(value: int | float) -> int | float:
    """Return a value that is a float if 64 bits do not hold the integer."""
    return float(value) if abs(value) >= 1 << 63 else value
