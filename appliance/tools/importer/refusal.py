"""The error of an import that refuses a file, and the options that may help."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from appliance.errors import RaftberryError
from appliance.util.plural import first_named

LISTED_NAMES_MAX: Final = 30
"""The most names in one message. A table may have thousands of columns."""


class Remedy:
    """A change of import options that may get a file past one check. It is advised only if a dry run confirms it."""

    def __init__(self, effect: str = "", *, is_last_resort: bool = False, **changes: object) -> None:
        """`changes` are fields of ImportOptions, and `effect` explains them to the user if their names do not.

        A last resort drops data or is unlikely. It is tried only if the other remedies of its refusal fail.
        """
        self.effect = effect
        self.is_last_resort = is_last_resort
        self.changes = changes


SKIP_BAD: Final = Remedy("skips what cannot be read, and lists it", is_last_resort=True, skips_bad_cells=True)
ON_OFF: Final = Remedy("reads words such as on and off as 1 and 0", takes_switches=True)


class FileRefused(RaftberryError):
    """A file that cannot be read, or can be read in two ways. The text names the cause."""

    def __init__(self, text: str, *remedies: Remedy, hint: str = "") -> None:
        """`remedies` are option changes to try in dry runs. `hint` is shown if none of them works."""
        super().__init__(text)
        self.remedies = remedies
        self.hint = hint

    def within(self, location: str, *further: Remedy) -> FileRefused:
        """Return a copy of this error with `location` (a file or sheet) as a prefix, and with further remedies."""
        return type(self)(f"{location}: {self}", *self.remedies, *further, hint=self.hint)


class Unreadable(FileRefused):
    """A cell or a line has no meaning. If the last line has no line end, a power cut may be the cause."""


class NoTable(FileRefused):
    """The text has no row that can be read."""


def another_table(line: int) -> FileRefused:
    """Build the error for a second header with different columns in the middle of a file."""
    return FileRefused(f"line {line}: another table begins here, with other columns: make a file of each")


def column_label(name: str) -> str:
    """Return `column NAME` for a message, unless the name is already like `column 3`."""
    return name if name.startswith("column ") else f"column {name}"


def option_name(names: Sequence[str], index: int) -> str:
    """Return a column's name as --time takes it: its header, or `column N` if that is empty or an earlier one's."""
    return names[index] if names[index] and names.index(names[index]) == index else f"column {index + 1}"


def listed(names: Iterable[str]) -> str:
    """Return names for use in a message, joined by commas. A long list is shortened."""
    return first_named(list(names), LISTED_NAMES_MAX)


def quoted(cell: str) -> str:
    """Return a cell for use in a message: shortened, on one line, in quotes."""
    return repr(cell if len(cell) <= 40 else f"{cell[:40]}...")
