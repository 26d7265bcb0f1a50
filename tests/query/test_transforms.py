"""Changes between values, and arithmetic."""

from __future__ import annotations

import numpy as np
import pytest

from appliance.node.budget import Budget
from appliance.query.functions import Calculation, Transform
from appliance.query.merge import Filled, Value
from appliance.query.transforms import Changes, calculate, changes_of

POINTS: list[tuple[int, Value]] = [(0, 5), (10, None), (20, 9), (20, 50), (30, 7)]


def transform(points: list[tuple[int, Value]], how: Transform, unit_ns: int) -> dict[int, Value]:
    changes = Changes(how, unit_ns)
    return {time: change for time, value in points if (change := changes.step(time, value)) is not None}


@pytest.mark.parametrize(
    ("how", "changes"),
    [
        ("difference", {20: 4, 30: -2}),
        ("non_negative_difference", {20: 4}),
        ("derivative", {20: 1.0, 30: -1.0}),
        ("non_negative_derivative", {20: 1.0}),
    ],
)
def test_a_change_has_the_time_of_the_later_value(how: Transform, changes: dict[int, Value]) -> None:
    assert transform(POINTS, how, 5) == changes
    windows = Filled(np.array([5, 0, 9, 7]), np.array([True, False, True, True]))
    assert changes_of(np.array([0, 10, 20, 30]), windows, how, 5).listed() == [
        *map(changes.get, (0, 10, 20, 30))
    ]


def test_a_derivative_counts_time_forward_in_a_reversed_answer() -> None:
    assert transform([(30, 7), (20, 9)], "derivative", 5) == {20: 1.0}


def test_arithmetic_keeps_gaps_and_divides_by_zero_as_influxdb_does() -> None:
    assert calculate([2, None, 5], [Calculation("*", 3), Calculation("-", 1)], Budget()) == [5, None, 14]
    assert calculate([2, None], [Calculation("/", 0)], Budget()) == [0, None]
    assert calculate([3], [Calculation("/", 2)], Budget()) == [1.5]
