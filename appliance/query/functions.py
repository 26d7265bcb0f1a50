"""The functions that a query can ask for: aggregates, transforms, arithmetic, and ways to fill empty windows."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

Aggregate = Literal["count", "first", "last", "max", "mean", "min", "spread", "sum"]
Transform = Literal["derivative", "difference", "non_negative_derivative", "non_negative_difference"]
Arithmetic = Literal["+", "-", "*", "/"]
Fill = Literal["none", "null", "previous", "linear"]


@dataclass(frozen=True, slots=True)
class Calculation:
    """One step of arithmetic on a column: the operator and its right side."""

    operator: Arithmetic
    number: int | float
