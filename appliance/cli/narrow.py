"""Fits a wide table and its notes into a terminal. No value is cut, and pipes and files get the usual output."""

from __future__ import annotations

import re
import shutil
import sys
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import click
from rich.cells import cell_len

from appliance.cli.common import note
from appliance.cli.output import Row, emit
from appliance.cli.tables import plain_line, table_lines, title_of

INDENT: Final = "    "

_WORD: Final = re.compile(r"(?:`[^`]*`|\S)+")
"""A suggested command counts as one word, because a line break would spoil it for pasting."""


def emit_fitted(rows: Sequence[Row], columns: Sequence[str], output: str, *, narrow: Sequence[str]) -> None:
    """Print rows like `emit`. A terminal that is too narrow gets the columns `narrow`, the most important first."""
    width = _terminal_width()
    if output == "table" and width and not _fits(rows, columns, width):
        click.echo("\n".join(_folded(rows, narrow, width)))
    else:
        emit(rows, columns, output)


def note_fitted(text: str) -> None:
    """Print a message like `note`. At a terminal, break it between words."""
    if has_terminal():
        click.echo("\n".join(_wrapped(_WORD.findall(text), _terminal_width(), start="raftberry:")), err=True)
    else:
        note(text)


def has_terminal() -> bool:
    """Return whether both output and messages go to a person's terminal, so that no program reads them."""
    return sys.stderr.isatty() and _terminal_width() > 0


def _terminal_width() -> int:
    """Return 0 for a pipe, and for a terminal without a size, which a program has made."""
    return shutil.get_terminal_size((0, 0)).columns if sys.stdout.isatty() else 0


def _fits(rows: Sequence[Row], columns: Sequence[str], width: int) -> bool:
    return all(cell_len(line) <= width for line in table_lines(rows, columns))


def _folded(rows: Sequence[Row], columns: Sequence[str], width: int) -> Iterator[str]:
    """Yield a table of as many columns as fit. Below each row stand its other values, with their titles."""
    used = [column for column in columns if any(row[column] not in (None, "") for row in rows)] or columns
    count = next((count for count in range(len(used), 1, -1) if _fits(rows, used[:count], width)), 1)
    lines = table_lines(rows, used[:count])
    yield next(lines)
    for row, line in zip(rows, lines, strict=True):
        yield line
        rest = [
            f"{title_of(one)}: {plain_line(row, [one])}" for one in used[count:] if row[one] not in (None, "")
        ]
        yield from _wrapped(rest, width, gap="  ")


def _wrapped(pieces: Iterable[str], width: int, *, start: str = "", gap: str = " ") -> list[str]:
    """Fill indented lines with pieces, whole if they fit in one. textwrap would split all, and miscount widths."""
    lines = [start] if start else []
    for piece in pieces:
        if lines and cell_len(lines[-1] + gap + piece) <= width:
            lines[-1] += gap + piece
        elif cell_len(INDENT + piece) > width and len(words := _WORD.findall(piece)) > 1:
            lines += _wrapped(words, width)
        else:
            lines.append(INDENT + piece)
    return lines
