"""Tells readings above a header from titles. Pure functions.

Invariant: a row that looks like a reading is read, refused, or named in a note.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from appliance.names.from_tags import switch_value
from appliance.tools.importer.cells import shapes_of
from appliance.tools.importer.numbers import Kind, value_shape
from appliance.tools.importer.refusal import another_table, quoted
from appliance.tools.importer.table.blocks import Row
from appliance.tools.importer.table.number_times import is_epoch
from appliance.tools.importer.table.written_times import is_clock, is_date, time_shape


class _Makeup(NamedTuple):
    """The kinds of content in the cells of a row."""

    times: tuple[tuple[int, bool], ...]
    """The place of each time, and whether it is only a date."""

    number_count: int
    text_count: int


def first_reading(rows: Sequence[Row], header: int) -> int | None:
    """Return the index of the first reading above the header, if those there fit its columns.

    Raise FileRefused if they are another table. `rows` are filled, and their cells stripped.
    """
    line, names = rows[header]
    below = next((cells for _, cells in rows[header + 1 :] if _makeup(cells).times), [])
    indexes = [index for index in range(header) if _is_reading(rows[index][1], below)]
    if not indexes:
        return None
    over = rows[indexes[0] - 1][1] if indexes[0] else []
    readings = [rows[index][1] for index in indexes]
    has_own_header = len(over) >= len(readings[0]) and all(over[1:2]) and not _makeup(over).number_count
    if not has_own_header and all(_fits(cells, below, names) for cells in readings):
        return indexes[0]
    # Rows that begin with a label describe the file. So does one row with names of its own.
    if sum(not cells[0][:1].isalpha() for cells in readings) > 1 or (
        has_own_header and set(filter(None, over)) & set(names)
    ):
        raise another_table(line)
    return None


def note_left_out(above: Sequence[Row], below: Sequence[Row], separator: str) -> str:
    """Return a note if rows above a table may be readings, whole or cut. Else return an empty text."""
    reading = next((cells for _, cells in below if _makeup(cells).times), [])
    found = [(line, cells) for line, cells in above if is_fragment(cells) or _is_reading(cells, reading)]
    if not found:
        return ""
    line, cells = found[0]
    more = f"; so are {len(found) - 1} more" if len(found) > 1 else ""
    return f"line {line} is left out because it does not fit the table: {quoted(separator.join(cells))}{more}"


def is_title(cells: Sequence[str]) -> bool:
    """Return whether a row is a label and a value, or several labels that are each followed by a time."""
    filled = [cell for cell in cells if cell]
    labels = filled[::2]
    if len(filled) % 2 or not all(label.lstrip("# ")[:1].isalpha() for label in labels):
        return False
    if _makeup(labels).text_count < len(labels) or switch_value(labels[0]) is not None:
        return False
    return len(labels) == 1 or len(_makeup(filled[1::2]).times) == len(labels)


def has_time(cells: Sequence[str]) -> bool:
    """Return whether a row has a time, written or since 1970."""
    return bool(_makeup(cells).times)


def is_fragment(cells: Sequence[str]) -> bool:
    """Return whether a row may be the end of a reading whose beginning is cut off."""
    # pandas numbers the columns that have no name.
    if len(cells) > 1 and all(cell == str(index) for index, cell in enumerate(cells)):
        return False
    has_digits = any(map(str.isdigit, cells[0]))
    return has_digits and set(cells[0]) <= set("0123456789:.,-+/ TZ") and not _makeup(cells[1:]).text_count


def _fits(cells: Sequence[str], below: Sequence[str], names: Sequence[str]) -> bool:
    return len(cells) in (len(below), len(names)) and _makeup(cells).times[:1] == _makeup(below).times[:1]


def _is_reading(cells: Sequence[str], below: Sequence[str]) -> bool:
    """Return whether a row has a time and a number, and no more text than a reading of the table."""
    found = _makeup(cells)
    if cells[0].startswith("#") or not found.times or not found.number_count:
        return False
    return found.text_count <= _makeup(below).text_count


def _makeup(cells: Sequence[str]) -> _Makeup:
    times: list[tuple[int, bool]] = []
    kinds: list[Kind] = []
    for index, shape in enumerate(shapes_of(list(cells))):
        if time_shape(shape) or is_clock(shape) or (not times and is_epoch(cells[index])):
            times.append((index, is_date(shape)))
        else:
            kinds.append(value_shape(shape).kind)
    return _Makeup(tuple(times), kinds.count(Kind.NUMBER), kinds.count(Kind.TEXT))
