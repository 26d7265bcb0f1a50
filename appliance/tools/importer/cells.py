"""Dictionary-encoded columns, and the shapes of their cells. Pure functions.

The *shape* of a cell is its text with each digit replaced by 0. Thousands of cells have few shapes, and the shape
decides what a cell can mean. So patterns are matched once per shape, not once per cell.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from itertools import count
from typing import Final, Generic, NamedTuple, TypeVar

import numpy as np
from numpy.typing import NDArray

Cell = TypeVar("Cell", bound=Hashable)

_SEPARATOR: Final = "\0"
"""No cell contains this character, because it is removed when a file is opened."""

_DIGITS: Final = str.maketrans("123456789", "000000000")


class Distinct(NamedTuple, Generic[Cell]):
    """A dictionary-encoded column: its distinct `cells` in order of appearance, and for each row an index into them."""

    cells: list[Cell]
    rows: NDArray[np.intp]

    def by_row(self) -> list[Cell]:
        """Decode the column to a list with one cell for each row."""
        return list(map(self.cells.__getitem__, self.rows.tolist()))

    def first_rows(self) -> NDArray[np.intp]:
        """Return for each distinct cell the index of the first row that has it."""
        if len(self.cells) == 1:
            return np.zeros(1, np.intp)
        return np.searchsorted(np.maximum.accumulate(self.rows), np.arange(len(self.cells)))

    def at(self, rows: NDArray[np.intp]) -> Distinct[Cell]:
        """Return the column reduced to the given rows."""
        if len(self.cells) == 1 and len(rows):
            return repeated_cell(self.cells[0], len(rows))
        return distinct_cells(Distinct(self.cells, self.rows[rows]).by_row())


class Group(NamedTuple):
    """Cells of one shape, and their indices among the distinct cells."""

    shape: str
    cells: list[str]
    positions: NDArray[np.intp]


def has_digit(text: str) -> bool:
    """Return whether a text has a digit. One without holds neither a time nor a reading, however it is read."""
    return text[:1].isdigit() or any(map(str.isdigit, text))


def distinct_cells(column: Sequence[Cell]) -> Distinct[Cell]:
    """Dictionary-encode a column."""
    number_of: defaultdict[Cell, int] = defaultdict(count().__next__)
    rows = np.fromiter(map(number_of.__getitem__, column), np.intp, len(column))
    return Distinct(list(number_of), rows)


def repeated_cell(cell: Cell, row_count: int) -> Distinct[Cell]:
    """Return a column that has one cell in all rows. It takes no memory per row."""
    return Distinct([cell], np.broadcast_to(np.intp(0), row_count))


def shapes_of(cells: list[str]) -> list[str]:
    """Return each cell with all its digits replaced by 0."""
    return _SEPARATOR.join(cells).translate(_DIGITS).split(_SEPARATOR) if cells else []


def group_by_shape(cells: list[str]) -> Iterator[Group]:
    """Group cells that are equal except for their digits, and strip the white space around them."""
    shapes = shapes_of(cells)
    if len(set(shapes)) == 1:
        yield _trimmed(Group(shapes[0], cells, np.arange(len(cells))))
        return
    indexes: defaultdict[str, list[int]] = defaultdict(list)
    for index, shape in enumerate(shapes):
        indexes[shape].append(index)
    for shape, found in indexes.items():
        yield _trimmed(Group(shape, [cells[index] for index in found], np.array(found, np.intp)))


def _trimmed(group: Group) -> Group:
    trimmed = group.shape.strip()
    if trimmed == group.shape:
        return group
    return Group(trimmed, [cell.strip() for cell in group.cells], group.positions)
