"""The error of an import that refuses a file, and the options that may help."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from appliance.errors import RaftberryError

LISTED_NAMES_MAX: Final = 30


class Remedy:
    """Options that may get a file past one check. The user sees them if a dry run confirms them: see advice.py."""

    def __init__(self, effect: str = "", *, is_last_resort: bool = False, **changes: object) -> None:
        """Take fields of ImportOptions. `effect` says what they mean for this file, if their names do not.

        A last resort leaves data out or is unlikely. It is tried only if the other remedies of its refusal fail.
        """
        self.effect = effect
        self.is_last_resort = is_last_resort
        self.changes = changes


SKIP_BAD: Final = Remedy(
    "leaves out what cannot be read, and lists it", is_last_resort=True, skips_bad_cells=True
)
ON_OFF: Final = Remedy("reads words such as on and off as 1 and 0", takes_switches=True)


class FileRefused(RaftberryError):
    """A file that cannot be read, or can be read in two ways. The text names the cause."""

    def __init__(self, text: str, *remedies: Remedy, hint: str = "") -> None:
        """Take the remedies to try. `hint` is shown if none of them works."""
        super().__init__(text)
        self.remedies = remedies
        self.hint = hint

    def within(self, place: str, *further: Remedy) -> FileRefused:
        """Return this refusal with the name of its file or sheet, and with further remedies."""
        return type(self)(f"{place}: {self}", *self.remedies, *further, hint=self.hint)


class Unreadable(FileRefused):
    """A cell or a line has no meaning. If the last line has no line end, a power cut may be the cause."""


class NoTable(FileRefused):
    """The text has no row that can be read."""


def another_table(line: int) -> FileRefused:
    """Return the refusal of a header whose columns are not those of the rows above it."""
    return FileRefused(f"line {line}: another table begins here, with other columns: make a file of each")


def column_label(name: str) -> str:
    """Return how a message names a column. Without a header, its name is `column 3` already."""
    return name if name.startswith("column ") else f"column {name}"


def option_name(names: Sequence[str], index: int) -> str:
    """Return how --time names a column, which may have no name."""
    return names[index] or f"column {index + 1}"


def listed(names: Iterable[str]) -> str:
    """Return names for use in a message, joined by commas. A long list is shortened."""
    every = list(names)
    more = len(every) - LISTED_NAMES_MAX
    return ", ".join(every[:LISTED_NAMES_MAX]) + (f" and {more} more" if more > 0 else "")


def quoted(cell: str) -> str:
    """Return a cell for use in a message: shortened, on one line, in quotes."""
    return repr(cell if len(cell) <= 40 else f"{cell[:40]}...")
