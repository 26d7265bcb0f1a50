"""Finds a text such as `End of data` below a column of times. Pure functions.

Of several columns of times, one with a text counts as a note. A footer must not give its readings the times of another.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache, partial

from msgspec.structs import replace

from appliance.tools.importer.cells import distinct_cells, shapes_of
from appliance.tools.importer.table.blocks import Block
from appliance.tools.importer.table.number_times import NUMBER_SHAPE
from appliance.tools.importer.table.time_plan import is_no_reading
from appliance.tools.importer.table.written_times import is_clock, time_shape

Footers = dict[tuple[int, int], str]
"""Cells by their line and their column."""


def find_footers(block: Block, time_indexes: Iterable[int]) -> Footers:
    """Return the texts after the last time of these columns. One in a full row is a damaged time instead."""
    footers: Footers = {}
    is_full = cache(partial(_is_full, block))
    for index in time_indexes:
        for row in reversed(range(block.row_count)):
            cell = block.cell(row, index).strip()
            if is_no_reading(cell):
                continue
            (shape,) = shapes_of([cell])
            if time_shape(shape) or is_clock(shape) or NUMBER_SHAPE.fullmatch(shape) or is_full(row):
                break
            footers[block.lines[row], index] = cell
    return footers


def _is_full(block: Block, row: int) -> bool:
    """Return whether a row has all the cells that the first one has."""
    return all(
        cell.strip() for cell, first in zip(block.row(row), block.row(0), strict=True) if first.strip()
    )


def without_footers(block: Block, footers: Footers) -> Block:
    """Return a block in which these cells are empty."""
    columns = list(block.columns)
    for index in {index for _, index in footers}:
        cells = zip(block.lines, columns[index].by_row(), strict=True)
        columns[index] = distinct_cells(["" if (line, index) in footers else cell for line, cell in cells])
    return replace(block, columns=columns)
