"""Splits the text of a table into blocks of columns. Work on whole columns is much faster than on single cells.

A block without quotes whose lines all have the same number of separators is split at these. Any other block is parsed
by the csv module.
"""

from __future__ import annotations

import csv
import io
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from appliance.importing.cells import Distinct, distinct_cells
from appliance.importing.cutting import cut_columns
from appliance.importing.opening import LINE_CHARACTERS_MAX, OpenText
from appliance.importing.refusal import FileRefused

BLOCK_CHARACTERS: Final = 1 << 20
COLUMN_CHARACTERS: Final = 1 << 18
"""The size of a block per column, up to BLOCK_CHARACTERS. Small blocks stay in the processor's cache."""

QUOTED_CHARACTERS_MAX: Final = 1 << 20
"""The greatest length of a cell in quotes. In a longer one the closing quote is missing."""


@dataclass(frozen=True, slots=True)
class Block:
    """Rows of a table as columns of equal length."""

    columns: list[Distinct[str]]
    lines: Sequence[int]
    """The line of the file in which each row ends, counted from 1."""

    @property
    def row_count(self) -> int:
        """Return how many rows there are."""
        return len(self.lines)

    def at(self, places: Sequence[int]) -> Block:
        """Return a block of the rows at these places."""
        rows = np.array(places, np.intp)
        columns = [distinct_cells(Distinct(one.cells, one.rows[rows]).by_row()) for one in self.columns]
        return Block(columns, [self.lines[place] for place in places])

    def row(self, place: int) -> list[str]:
        """Return the cells of one row."""
        return [column.cells[column.rows[place]] for column in self.columns]


def read_blocks(text: OpenText, *, separator: str, width: int, skipped_lines: int) -> Iterator[Block]:
    """Yield the rows after the skipped lines, each with `width` cells.

    Missing cells at the end of a row are empty. Raise FileRefused if a row has more cells.
    """
    for _ in range(skipped_lines):
        text.read_line()
    line = text.line_count
    while content := text.read(min(BLOCK_CHARACTERS, width * COLUMN_CHARACTERS)):
        content = _with_closed_quotes(text, content, line)
        if columns := cut_columns(content, separator, width):
            yield Block(columns, range(line + 1, text.line_count + 1))
        else:
            yield _parse(content, separator, width, line)
        line = text.line_count


def read_rows(content: str, separator: str, line: int = 0) -> Iterator[tuple[int, list[str]]]:
    """Yield each row with the number of the line in which it ends. `line` is the number of lines before `content`."""
    # The default limit of the csv module would refuse a cell of 128 KiB.
    csv.field_size_limit(LINE_CHARACTERS_MAX)
    reader = csv.reader(io.StringIO(content), delimiter=separator, skipinitialspace=True)
    ended = line
    try:
        for row in reader:
            ended = line + reader.line_num
            yield ended, row
    except csv.Error as error:
        raise FileRefused(
            f'line {ended + 1}: a cell has more than 4 MiB; a quote (") that is never closed?'
        ) from error


def _with_closed_quotes(text: OpenText, content: str, line: int) -> str:
    """Return the content, extended to the end of a quoted cell that is open at its end."""
    if content.count('"') % 2 == 0:
        return content
    parts = [content]
    added = 0
    while added < QUOTED_CHARACTERS_MAX and (more := text.read_line()):
        parts.append(more)
        added += len(more)
        if more.count('"') % 2:
            return "".join(parts)
    opened = line + 1 + content.count("\n", 0, content.rfind('"'))
    raise FileRefused(f'line {opened}: a quote (") is opened and never closed')


def _parse(content: str, separator: str, width: int, line: int) -> Block:
    """Parse text with the csv module."""
    lines: list[int] = []
    rows: list[list[str]] = []
    for number, row in read_rows(content, separator, line):
        if len(row) != width:
            row = _fitted(row, width, number)
        rows.append(row)
        lines.append(number)
    columns = list(zip(*rows, strict=True)) or [()] * width
    return Block([distinct_cells(column) for column in columns], lines)


def _fitted(row: list[str], width: int, line: int) -> list[str]:
    """Return the row with as many cells as the header has. Only a comment may have more."""
    if any(cell.strip() for cell in row[width:]) and not row[0].startswith("#"):
        raise FileRefused(
            f"line {line}: {len(row)} columns, the header has {width}; a decimal comma? Save the numbers in quotes, or "
            "with ';' between the columns"
        )
    return row[:width] + [""] * (width - len(row))
