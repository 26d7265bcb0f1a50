"""Full parts of the head give the readings back as they were written, whichever form they take."""

from __future__ import annotations

import tracemalloc

import numpy as np
import pytest

from appliance.model import ValueType
from appliance.tsdb.head import Head
from appliance.tsdb.head_parts import PART_READINGS

SERIES = 3_000


def written(run_max: int) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """Return rows, times and bits that fill two parts and begin a third."""
    rng = np.random.default_rng(run_max)
    count = 2 * PART_READINGS + 500
    jumps = np.where(rng.integers(run_max, size=count) == 0, rng.integers(SERIES, size=count), 1)
    times = np.cumsum(rng.integers(run_max, size=count) == 0) % 7
    return np.cumsum(jumps) % SERIES, times, rng.integers(-(1 << 63), 1 << 63, size=count)


def check(head: Head, rows: np.ndarray, times: np.ndarray, bits: np.ndarray) -> None:
    order = np.argsort(rows, kind="stable")
    found = head.view().sorted()
    assert np.array_equal(found[:3], [rows[order], times[order], bits[order]])
    for row in {*rows[::997].tolist(), *rows[PART_READINGS - 2 : PART_READINGS + 2].tolist()}:
        (chunk,) = head.view().chunks(row, (), value_type=ValueType.INTEGER)
        assert (chunk.times, chunk.values) == (times[rows == row].tobytes(), bits[rows == row].tobytes())


@pytest.mark.parametrize("run_max", [1, 40, 5_000])
def test_readings_stay_when_parts_fill_and_when_rows_move(run_max: int) -> None:
    rows, times, bits = written(run_max)
    head = Head()
    head.append(rows[:100], times[:100], bits[:100])
    early = head.view()
    head.append(rows[100:], times[100:], bits[100:])
    check(head, rows, times, bits)
    assert sorted(early.sorted().bits) == sorted(bits[:100])
    head.move(np.arange(SERIES) - 10)
    check(head, rows[rows >= 10] - 10, times[rows >= 10], bits[rows >= 10])


def test_readings_of_a_gateway_take_about_half_the_memory() -> None:
    rows = np.arange(1_000)
    tracemalloc.start()
    try:
        head = Head()
        for time in range(520):
            head.append(rows, np.full(len(rows), time), rows)
        size_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size_bytes < 11 * head.count
