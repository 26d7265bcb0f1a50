"""Merging and filling of windows."""

from __future__ import annotations

import numpy as np
import pytest

from appliance.query.functions import Aggregate, Fill
from appliance.query.merge import BASES, Value, fill, finish, merge
from appliance.tsdb.query.spec import Aggregation


def filled(values: dict[int, Value], labels: list[int], how: Fill | float, **options: bool) -> list[Value]:
    return fill(np.array([*values]), np.array([*values.values()]), np.array(labels), how, **options).listed()


FIRST = {
    Aggregation.SUM: [10.0, 4.0],
    Aggregation.COUNT: [2, 1],
    Aggregation.MAX: [6.0, 4.0],
    Aggregation.MIN: [4.0, 4.0],
}
SECOND = {
    Aggregation.SUM: [2.0, 9.0],
    Aggregation.COUNT: [1, 3],
    Aggregation.MAX: [2.0, 5.0],
    Aggregation.MIN: [2.0, 1.0],
}


@pytest.mark.parametrize(
    ("aggregate", "values"),
    [
        ("mean", [10 / 2, 6 / 2, 9 / 3]),
        ("sum", [10, 6, 9]),
        ("count", [2, 2, 3]),
        ("max", [6, 4, 5]),
        ("min", [4, 2, 1]),
        ("spread", [2, 2, 4]),
    ],
)
def test_series_merge_into_the_aggregate_of_all_their_readings(
    aggregate: Aggregate, values: list[float]
) -> None:
    """The first series has windows 0 and 10, the second 10 and 20."""
    merged = [
        merge(
            base, [(np.array([0, 10]), np.array(FIRST[base])), (np.array([10, 20]), np.array(SECOND[base]))]
        )
        for base in BASES[aggregate]
    ]
    assert merged[0][0].tolist() == [0, 10, 20]
    assert finish(aggregate, [column for _, column in merged]).tolist() == values


@pytest.mark.parametrize(
    ("how", "column"),
    [
        ("none", [None, 5, None, None, 8]),
        ("null", [None, 5, None, None, 8]),
        ("previous", [None, 5, 5, 5, 8]),
        ("linear", [None, 5, 6, 7, 8]),
        (0, [0, 5, 0, 0, 8]),
    ],
)
def test_windows_without_readings_are_filled(how: Fill | int, column: list[Value]) -> None:
    assert filled({10: 5, 40: 8}, [0, 10, 20, 30, 40], how) == column


def test_integers_are_filled_with_integers() -> None:
    assert filled({10: 5}, [0, 10], 2.5, is_whole=True) == [2, 5]


def test_a_count_of_nothing_is_zero() -> None:
    assert filled({10: 5}, [0, 10], "null", is_count=True) == [0, 5]
