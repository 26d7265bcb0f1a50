"""Splits the text of a table into blocks of columns. Work on whole columns is much faster than on single cells.

A block without quotes whose lines all have the same number of separators is split at these. Any other block is parsed
by the csv module.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise, zip_longest
from typing import Final

import numpy as np
from msgspec import Struct, field
from msgspec.structs import replace

from appliance.tools.importer.cells import Distinct, distinct_cells, repeated_cell
from appliance.tools.importer.opening import LINE_CHARACTERS_MAX, OpenText
from appliance.tools.importer.refusal import FileRefused, Unreadable, another_table
from appliance.tools.importer.table.cutting import cut_columns

BLOCK_CHARACTERS: Final = 1 << 20
"""The usual upper limit for the text of a block. Larger blocks take more memory, and have less overhead."""

COLUMN_CHARACTERS: Final = 1 << 18
"""The size of a block per column, up to BLOCK_CHARACTERS. Small blocks stay in the processor's cache."""

WIDE_COLUMN_CHARACTERS: Final = 1 << 10
WIDE_BLOCK_CHARACTERS: Final = 1 << 24
"""Each column of a block has a fixed cost. So the blocks of a very wide table grow with its columns, up to this
size."""

MISSING_CELLS_FREE: Final = 1 << 22
MISSING_CELLS_PER_CELL: Final = 20
"""Short rows are filled up to the longest row of their block. Beyond MISSING_CELLS_FREE, this many cells may be added
for each one that the file has."""

QUOTED_CHARACTERS_MAX: Final = 1 << 20
"""The greatest length of a cell in quotes. In a longer one the closing quote is missing."""

_CLOCK_OR_EPOCH: Final = re.compile(r"\d:\d\d|\d{10}")
_NUMBER: Final = re.compile(r"[-+]?[.,]?\d\S*")

Row = tuple[int, list[str]]
"""The number of the line in which a row ends, and its cells."""


class Block(Struct, frozen=True):
    """Rows of a table as columns of equal length."""

    columns: list[Distinct[str]]
    lines: Sequence[int]
    """The line of the file in which each row ends, counted from 1."""

    short_rows: Mapping[int, int] = field(default_factory=dict)
    """The number of cells in each row that has too few, by its line."""

    unfinished_line: int = 0
    """The last line of the file, if it is in this block and has no line end."""

    remark: tuple[int, str] | None = None
    """The line and the text of the first remark to the right of the named columns. All of them are left out."""

    @property
    def row_count(self) -> int:
        return len(self.lines)

    def at(self, indexes: Sequence[int]) -> Block:
        """Return a block with only the rows at these indexes."""
        rows = np.array(indexes, np.intp)
        return replace(
            self,
            columns=[one.at(rows) for one in self.columns],
            lines=[self.lines[index] for index in indexes],
        )

    def cell(self, row: int, column: int) -> str:
        return self.columns[column].cells[int(self.columns[column].rows[row])]

    def row(self, index: int) -> list[str]:
        return [column.cells[column.rows[index]] for column in self.columns]

    def filled(self, index: int) -> frozenset[int]:
        """Return the indexes of the non-empty cells of one row."""
        return frozenset(column_index for column_index, cell in enumerate(self.row(index)) if cell.strip())


def read_blocks(
    text: OpenText, *, separator: str, width: int, skipped_lines: int, header_width: int = 0
) -> Iterator[Block]:
    """Parse a table after `skipped_lines` into blocks of rows, each with `width` columns.

    Short rows are padded with empty cells. Raises FileRefused if a row has more cells, other than remarks. These need
    `header_width`: the number of cells in the header, with the empty ones at its end.
    """
    for _ in range(skipped_lines):
        text.read_line()
    line = text.line_count
    while content := text.read(block_characters(width)):
        block = block_of_text(text, content, line, separator, width, header_width)
        yield block if content.endswith("\n") else replace(block, unfinished_line=text.line_count)
        line = text.line_count


def block_characters(width: int) -> int:
    """Return how many characters to read for one block of a table with `width` columns."""
    usual = min(BLOCK_CHARACTERS, width * COLUMN_CHARACTERS)
    return max(usual, min(width * WIDE_COLUMN_CHARACTERS, WIDE_BLOCK_CHARACTERS))


def block_of_text(
    text: OpenText, content: str, line: int, separator: str, width: int, header_width: int = 0
) -> Block:
    """Parse `content`, the chunk last read from `text`, into a block. `line` is the number of lines before it."""
    if columns := cut_columns(content, separator, width):
        return Block(columns, range(line + 1, text.line_count + 1))
    return block_of_rows(whole_rows(text, content, separator, line), width, separator, header_width)


def read_rows(content: str, separator: str) -> Iterator[Row]:
    """Parse CSV text into (line number, cells). The text may end in the middle of a cell."""
    return _parse(io.StringIO(content), separator, 0)


def whole_rows(text: OpenText, content: str, separator: str, line: int) -> Iterator[Row]:
    """Parse `content`, the chunk last read from `text`, as CSV rows. Read on if it ends within a quoted cell."""
    last_line = text.line_count
    ended = line

    def lines() -> Iterator[str]:
        yield from io.StringIO(content)
        added = 0
        while ended < last_line:
            more = text.read_line()
            if not more or added >= QUOTED_CHARACTERS_MAX:
                raise Unreadable(f'line {ended + 1}: a quote (") is opened and never closed')
            added += len(more)
            yield more

    for ended, row in _parse(lines(), separator, line):
        yield ended, row


def block_of_rows(rows: Iterable[Row], width: int, separator: str = ",", header_width: int = 0) -> Block:
    """Transpose rows into a block of `width` columns, dropping empty lines and padding short rows."""
    lines: list[int] = []
    kept: list[list[str]] = []
    remark = None
    for line, row in rows:
        if len(row) > width and (beyond := " ".join(row[width:]).strip()) and not row[0].startswith("#"):
            _check_is_remark(row, width, header_width, line, separator)
            remark = remark or (line, beyond)
        if row:
            kept.append(row if len(row) <= width else row[:width])
            lines.append(line)
    _check_missing_cells(kept, lines)
    columns = [distinct_cells(column) for column in zip_longest(*kept, fillvalue="")]
    empty = repeated_cell("", len(kept))
    short = {line: len(row) for line, row in zip(lines, kept, strict=True) if len(row) < width}
    return Block(columns + [empty] * (width - len(columns)), lines, short, remark=remark)


def _parse(lines: Iterable[str], separator: str, line: int) -> Iterator[Row]:
    """Parse lines with the csv module. `line` is the number of lines before them."""
    # The default limit of the csv module would refuse a cell of 128 KiB.
    csv.field_size_limit(LINE_CHARACTERS_MAX)
    reader = csv.reader(lines, delimiter=separator, skipinitialspace=True)
    ended = line
    try:
        for row in reader:
            ended = line + reader.line_num
            yield ended, row
    except csv.Error as error:
        raise FileRefused(
            f'line {ended + 1}: a cell has more than 4 MiB; a quote (") that is never closed?'
        ) from error


def _check_missing_cells(rows: Sequence[list[str]], lines: Sequence[int]) -> None:
    """Raise FileRefused if padding all rows to the longest would create far more cells than the file has."""
    lengths = list(map(len, rows))
    longest = max(lengths, default=0)
    if longest * len(rows) > MISSING_CELLS_FREE + (MISSING_CELLS_PER_CELL + 1) * sum(lengths):
        raise FileRefused(
            f"line {lines[lengths.index(longest)]} has {longest} columns, and the lines around it have "
            f"{sum(lengths) // len(rows)} on average: make a file of the long lines, and one of the short"
        )


def _check_is_remark(row: list[str], width: int, header_width: int, line: int, separator: str) -> None:
    """Raise FileRefused if the cells beyond `width` may be readings, or may have been pushed there by a split cell."""
    if all(cell.strip()[:1].isalpha() for cell in row):
        raise another_table(line)
    cause = _why_long(row, separator)
    has_number = any(_NUMBER.fullmatch(cell.strip()) for cell in row[width:])
    if has_number or not header_width or (cause and len(row) > header_width):
        advice = cause or "name each column in the header, or delete the line"
        raise Unreadable(f"line {line}: {len(row)} columns, the header has {width}; {advice}")


def _why_long(row: list[str], separator: str) -> str:
    """Return the likely cause of a row with too many cells, and the remedy. Empty if none shows."""
    if sum(bool(_CLOCK_OR_EPOCH.search(cell)) for cell in row) > 1:
        return "two rows in one line? Put a line end between them, or delete the line"
    if separator == "," and any(
        left[-1:].isdigit() and right[:1].isdigit() for left, right in pairwise(row[1:])
    ):
        return (
            "a decimal comma? Save the numbers in quotes, or with ';' between the columns. Else name each column in "
            "the header"
        )
    return ""
