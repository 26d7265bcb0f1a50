"""Readings that do not fit into memory are sorted through a file."""

from __future__ import annotations

import tracemalloc
from contextlib import closing

import numpy as np
import pytest

from appliance.tools.importer import sorted_runs
from appliance.tools.importer.readings import Readings
from appliance.tools.importer.sorted_runs import SortedRuns

PART = 5_000


@pytest.fixture(autouse=True)
def small_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sorted_runs, "RUN_READINGS", 2 * PART)
    monkeypatch.setattr(sorted_runs, "MERGED_READINGS", PART)
    monkeypatch.setattr(sorted_runs, "PIECE_READINGS_MIN", 16)


def part(number: int) -> Readings:
    """Return readings in random order, of which many share their time."""
    series, times, bits = np.random.default_rng(number).integers(0, 5_000, (3, PART))
    return Readings((series % 3).astype(np.uint32), times, bits, np.ones(PART, np.bool_))


def rows(readings: Readings) -> list[tuple[tuple[int, int], int]]:
    return [((int(series), int(time)), int(bits)) for series, time, bits, _ in zip(*readings, strict=True)]


def test_readings_come_back_sorted_without_replaced_or_undone_ones() -> None:
    expected: dict[tuple[int, int], int] = {}
    with closing(SortedRuns()) as runs:
        for number in range(5):
            runs.add(part(number))
            expected.update(rows(part(number)))
            runs.mark()
            runs.add(part(100 + number))
            runs.undo()
        assert [row for piece in runs.merged() for row in rows(piece)] == sorted(expected.items())


def peak_bytes(part_count: int) -> int:
    parts = [part(number) for number in range(2)]
    tracemalloc.start()
    try:
        with closing(SortedRuns()) as runs:
            for number in range(part_count):
                runs.add(parts[number % 2])
            assert sum(piece.size for piece in runs.merged()) > PART
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.slow
def test_ten_times_the_readings_need_no_more_memory() -> None:
    assert peak_bytes(40) < 1.2 * peak_bytes(4)


def test_sorted_input_comes_back_in_large_pieces_however_many_runs_it_takes() -> None:
    with closing(SortedRuns()) as runs:
        for number in range(40):
            # One run begins with the time that ended the one before.
            times = np.arange(PART) + number * PART - (number >= 20)
            runs.add(
                Readings(np.zeros(PART, np.uint32), times, np.full(PART, number), np.ones(PART, np.bool_))
            )
        pieces = list(runs.merged())
    assert len(pieces) <= 80
    assert np.array_equal(np.concatenate([one.times for one in pieces]), np.arange(40 * PART - 1))
    assert np.concatenate([one.bits for one in pieces])[20 * PART - 1] == 20
