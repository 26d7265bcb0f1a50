"""The error of an import that refuses a file."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from appliance.errors import RaftberryError

LISTED_NAMES_MAX: Final = 30


class FileRefused(RaftberryError):
    """A file that cannot be read, or can be read in two ways. The text names the cause and the remedy."""


class Unreadable(FileRefused):
    """A cell or a line has no meaning. If the last line has no line end, a power cut may be the cause."""


class NoTable(FileRefused):
    """The text has no row with a time."""


def another_table(line: int) -> FileRefused:
    """Return the refusal of a header whose columns are not those of the rows above it."""
    return FileRefused(f"line {line}: another table begins here, with other columns: make a file of each")


def column_label(name: str) -> str:
    """Return how a message names a column. Without a header, its name is `column 3` already."""
    return name if name.startswith("column ") else f"column {name}"


def listed(names: Iterable[str]) -> str:
    """Return names for use in a message, joined by commas. A long list is shortened."""
    every = list(names)
    more = len(every) - LISTED_NAMES_MAX
    return ", ".join(every[:LISTED_NAMES_MAX]) + (f" and {more} more" if more > 0 else "")


def quoted(cell: str) -> str:
    """Return a cell for use in a message: shortened, on one line, in quotes."""
    return repr(cell if len(cell) <= 40 else f"{cell[:40]}...")
