"""Rows that are cut as bytes give the same columns as rows that are split as text."""

from __future__ import annotations

import random

import pytest

from appliance.tools.importer.cells import distinct_cells
from appliance.tools.importer.table import cutting
from appliance.tools.importer.table.cutting import CELL_BYTES_MAX, cut_columns


@pytest.mark.parametrize("collides", [False, True])
@pytest.mark.parametrize("longest", [0, 7, 8, 9, CELL_BYTES_MAX - 1, CELL_BYTES_MAX, CELL_BYTES_MAX + 1])
def test_cells_are_numbered_by_their_first_rows(
    longest: int, collides: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if collides:
        monkeypatch.setattr(cutting, "_hashes", lambda words: words[0] * 0)
    rng = random.Random(longest)
    cells = [
        "",
        "ü" * (longest // 2),
        " " * longest,
        *(("x" * size).ljust(longest, "y") for size in range(longest)),
    ]
    rows = [*(rng.choices(cells, k=3) for _ in range(200)), ["", "", ""]]
    columns = cut_columns("\n".join(map(";".join, rows)), ";", 3)
    assert columns is not None
    for column, expected in zip(columns, map(distinct_cells, zip(*rows, strict=True)), strict=True):
        assert column.cells == expected.cells
        assert column.rows.tolist() == expected.rows.tolist()


@pytest.mark.parametrize("content", ["a\nb,c,d\n", "a\nb\n", "a,b\n\n", 'a,"b"\n'])
def test_rows_of_another_width_or_with_quotes_are_not_cut(content: str) -> None:
    assert cut_columns(content, ",", 2) is None
