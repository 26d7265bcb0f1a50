"""Distinguishes data rows above a table's header from titles. Pure functions.

Invariant: a row that looks like a reading is read, refused, or named in a note.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from appliance.names.from_tags import switch_value
from appliance.tools.importer.cells import shapes_of
from appliance.tools.importer.numbers import Kind, value_shape
from appliance.tools.importer.refusal import another_table, quoted
from appliance.tools.importer.table.blocks import Row
from appliance.tools.importer.table.number_times import is_epoch
from appliance.tools.importer.table.written_times import is_clock, is_date, time_shape

_ANY_TIME: Final = re.compile(r"\d:\d\d|\d[-./]\d\d?[-./]\d|(?<!\d)(?:19|20)\d\d")
"""A time of day, a date or a year, in a text of any form."""


class _RowProfile(NamedTuple):
    """The kinds of content in the cells of a row."""

    times: tuple[tuple[int, bool], ...]
    """The column index of each time, and whether it is only a date."""

    number_count: int
    text_count: int


def first_reading(rows: Sequence[Row], header: int) -> int | None:
    """Return the index of the first data row above the header, if such rows fit the header's columns, else None.

    Raises FileRefused if they form another table. `rows` are not empty, and their cells are stripped.
    """
    line, names = rows[header]
    below = next((cells for _, cells in rows[header + 1 :] if _profile(cells).times), [])
    indexes = [index for index in range(header) if _is_reading(rows[index][1], below)]
    if not indexes:
        return None
    over = rows[indexes[0] - 1][1] if indexes[0] else []
    readings = [rows[index][1] for index in indexes]
    has_own_header = len(over) >= len(readings[0]) and all(over[1:2]) and not _profile(over).number_count
    if not has_own_header and all(_fits(cells, below, names) for cells in readings):
        return indexes[0]
    # Rows that begin with a label describe the file. So does one row with names of its own.
    if sum(not cells[0][:1].isalpha() for cells in readings) > 1 or (
        has_own_header and set(filter(None, over)) & set(names)
    ):
        raise another_table(line)
    return None


def note_left_out(above: Sequence[Row], below: Sequence[Row], separator: str) -> str:
    """Return a note if skipped rows above a table look like whole or truncated data rows, else ""."""
    reading = next((cells for _, cells in below if _profile(cells).times), [])
    found = [
        (line, cells)
        for line, cells in above
        if is_fragment(cells) or _is_reading(cells, reading) or _differs_in_time(cells, reading)
    ]
    if not found:
        return ""
    line, cells = found[0]
    more = f"; so are {len(found) - 1} more" if len(found) > 1 else ""
    return f"line {line} is skipped because it does not fit the table: {quoted(separator.join(cells))}{more}"


def unread_rows(above: Sequence[Row], below: Sequence[Row], separator: str) -> tuple[str, ...]:
    """Describe each skipped row above a table that is like its data rows, but for the form of its time."""
    reading = next((cells for _, cells in below if _profile(cells).times), [])
    return tuple(
        f"line {line}, {quoted(separator.join(cells))} has its time in another form"
        for line, cells in above
        if _differs_in_time(cells, reading)
    )


def _differs_in_time(cells: Sequence[str], reading: Sequence[str]) -> bool:
    if len(cells) != len(reading) or cells[0].startswith("#"):
        return False
    time_index = _profile(reading).times[0][0]
    return may_hold_time(cells[time_index]) and has_number([*cells[:time_index], *cells[time_index + 1 :]])


def may_hold_time(text: str) -> bool:
    return _ANY_TIME.search(text) is not None


def has_number(cells: list[str]) -> bool:
    return bool(cells) and any(value_shape(shape).kind is Kind.NUMBER for shape in shapes_of(cells))


def title_text(cells: Sequence[str]) -> str:
    return ",".join(filter(None, cells))


def is_title(cells: Sequence[str]) -> bool:
    """Return whether a row is file metadata: a label and a value, or several labels, each followed by a time."""
    filled = [cell for cell in cells if cell]
    labels = filled[::2]
    if len(filled) % 2 or not all(label.lstrip("# ")[:1].isalpha() for label in labels):
        return False
    if _profile(labels).text_count < len(labels) or switch_value(labels[0]) is not None:
        return False
    return len(labels) == 1 or len(_profile(filled[1::2]).times) == len(labels)


def has_time(cells: Sequence[str]) -> bool:
    """Return whether any cell is a date, a time of day or an epoch timestamp."""
    return bool(_profile(cells).times)


def is_fragment(cells: Sequence[str]) -> bool:
    """Return whether a row may be the rest of a data row whose start was cut off."""
    # pandas numbers the columns that have no name.
    if len(cells) > 1 and all(cell == str(index) for index, cell in enumerate(cells)):
        return False
    has_digits = any(map(str.isdigit, cells[0]))
    return has_digits and set(cells[0]) <= set("0123456789:.,-+/ TZ") and not _profile(cells[1:]).text_count


def _fits(cells: Sequence[str], below: Sequence[str], names: Sequence[str]) -> bool:
    return len(cells) in (len(below), len(names)) and _profile(cells).times[:1] == _profile(below).times[:1]


def _is_reading(cells: Sequence[str], below: Sequence[str]) -> bool:
    """Return whether a row looks like data: a time, a number, and no more text cells than the data row `below`."""
    found = _profile(cells)
    if cells[0].startswith("#") or not found.times or not found.number_count:
        return False
    return found.text_count <= _profile(below).text_count


def _profile(cells: Sequence[str]) -> _RowProfile:
    times: list[tuple[int, bool]] = []
    kinds: list[Kind] = []
    for index, shape in enumerate(shapes_of(list(cells))):
        if time_shape(shape) or is_clock(shape) or (not times and is_epoch(cells[index])):
            times.append((index, is_date(shape)))
        else:
            kinds.append(value_shape(shape).kind)
    return _RowProfile(tuple(times), kinds.count(Kind.NUMBER), kinds.count(Kind.TEXT))
