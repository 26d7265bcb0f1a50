"""Finds the layout of a table: its separator, its header, and the rows above the header.

The beginning of the file decides. Pure functions.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from appliance.importing.blocks import read_rows
from appliance.importing.cells import shapes_of
from appliance.importing.number_times import NUMBER_SHAPE
from appliance.importing.refusal import FileRefused, quoted
from appliance.importing.written_times import is_clock, is_date, time_shape

SEPARATORS: Final = (";", "\t", ",")
SEPARATOR_LINE: Final = re.compile(r"sep=(.)\n?", re.IGNORECASE)

ROWS_BELOW_HEADER_MAX: Final = 3
"""The most rows, such as one of units, between the header and the first reading."""

_TIME_WORDS_TEXT: Final = """
    time timestamp date datetime when created updated changed recorded measured epoch unixtime ts utc datum
    zeit uhrzeit zeitstempel zeitpunkt datumzeit fecha hora heure horodatage tijd tijdstip tidspunkt aika
    czas
"""
TIME_WORDS: Final = frozenset(_TIME_WORDS_TEXT.split())
"""Words in column names that mark a column of times."""

LOOSE_TIME_WORDS: Final = frozenset(
    ("data", "ora", "dato", "tid", "start", "stop", "day", "tag", "jour", "dia", "día")
)
"""Words that mark a column of times only if the cells below are times."""

_WORDS: Final = re.compile(r"[^\W\d_]+")
_CAMEL: Final = re.compile(r"(?<=[a-z])(?=[A-Z])")


@dataclass(frozen=True, slots=True)
class Layout:
    """The layout of the table in a file. `names` holds the cells of the header, and is empty if there is none."""

    separator: str
    names: tuple[str, ...]
    header_line: int
    """The number of the header's line. 0 if the file has no header."""

    skipped_lines: int
    """The number of lines up to and including the header."""

    rows_above: int
    """The number of rows above the header. They are left out."""

    sensors: tuple[str, ...] = ()
    """The sensor of each column, in an export that has a column for each series. They stand in the row above the
    names."""


def find_layout(beginning: str) -> Layout:
    """Return the layout of the table that begins in this text."""
    declared = SEPARATOR_LINE.match(beginning)
    if declared:
        separator = declared[1]
        # An empty line replaces the removed one, so that all lines keep their numbers.
        beginning = "\n" + beginning[declared.end() :]
    else:
        separator = _likely_separator(beginning)
    rows = list(read_rows(beginning, separator))
    if _is_wide_export(rows):
        (_, sensors), (line, metrics) = [row for row in rows if any(row[1])][:2]
        return Layout(separator, tuple(metrics), line, line, 0, tuple(sensors))
    header = _find_header(rows)
    if header is None:
        return _without_header(rows, separator)
    line, row = rows[header]
    names = tuple(_name(cell, place) for place, cell in enumerate(row))
    while len(names) > 1 and not names[-1]:
        names = names[:-1]
    above = sum(any(cell.strip() for cell in other) for _, other in rows[:header])
    return Layout(separator, names, line, line, above)


def names_time(name: str) -> bool:
    """Return whether the name of a column says that it holds times."""
    return bool(TIME_WORDS & _words_of(name))


def _is_wide_export(rows: Sequence[tuple[int, list[str]]]) -> bool:
    """Return whether the first two rows name sensors and metrics, as `raftberry export --wide` writes them."""
    first = [row for _, row in rows if any(row)][:2]
    if len(first) < 2 or len(first[0]) != len(first[1]) or len(first[0]) < 2:
        return False
    return first[0][0] == "sensor" and first[1][0] == "time" and all(first[0]) and all(first[1])


def _words_of(name: str) -> set[str]:
    return {word.lower() for part in _CAMEL.split(name) for word in _WORDS.findall(part)}


def _name(cell: str, place: int) -> str:
    """Return the name in a header cell. The first cell may begin with #, because the header may be a comment."""
    name = cell.strip()
    return name.lstrip("#").strip() or name if place == 0 else name


def _likely_separator(beginning: str) -> str:
    """Return the separator with which the most rows have the same width."""
    best = ","
    most = 0
    for separator in SEPARATORS:
        widths = Counter(len(row) for _, row in read_rows(beginning, separator) if len(row) > 1)
        count = max(widths.values(), default=0)
        if count > most:
            best = separator
            most = count
    return best


def _find_header(rows: Sequence[tuple[int, list[str]]]) -> int | None:
    """Return the index of the last row above the first reading that names a time. None if there is none."""
    shapes = [shapes_of([cell.strip() for cell in row]) for _, row in rows]
    found = None
    for place, (_, row) in enumerate(rows):
        if found is not None and place > found + ROWS_BELOW_HEADER_MAX:
            break
        below = [cells for cells in shapes[place + 1 :] if any(cells)][: ROWS_BELOW_HEADER_MAX + 1]
        is_reading = any(time_shape(shape) for shape in shapes[place])
        if not is_reading and any(_is_time_header(name, column, below) for column, name in enumerate(row)):
            found = place
    return found


def _is_time_header(name: str, column: int, below: Sequence[Sequence[str]]) -> bool:
    """Return whether a header cell names a time and there are times below it."""
    words = _words_of(name)
    is_named = bool(words & TIME_WORDS)
    if not is_named and not words & LOOSE_TIME_WORDS:
        return False
    return any(column < len(cells) and _can_be_time(cells[column], is_named) for cells in below)


def _can_be_time(shape: str, is_named: bool) -> bool:
    if time_shape(shape) or is_date(shape) or is_clock(shape):
        return True
    return is_named and NUMBER_SHAPE.fullmatch(shape) is not None


def _without_header(rows: Sequence[tuple[int, list[str]]], separator: str) -> Layout:
    """Return the layout of a file that has no header, or one that names no time."""
    above: list[tuple[int, list[str]]] = []
    for line, row in rows:
        shapes = shapes_of([cell.strip() for cell in row])
        if any(time_shape(shape) for shape in shapes):
            last_line, last = above[-1] if above else (0, [])
            is_header = len(last) == len(row) and all(cell.strip() for cell in last)
            names = tuple(cell.strip() for cell in last) if is_header else ("",) * len(row)
            return Layout(
                separator, names, last_line if is_header else 0, line - 1, max(0, len(above) - is_header)
            )
        if any(cell.strip() for cell in row):
            above.append((line, row))
    if not above:
        raise FileRefused("it holds no rows")
    has_header = any(map(names_time, above[0][1]))
    if has_header and len(above) == 1:
        raise FileRefused("it has a header and no readings")
    line, row = above[1] if has_header else above[0]
    raise FileRefused(
        f"line {line}: {quoted(separator.join(row))} has no time that can be read. Times are like "
        "2026-01-31 12:00:00 or 31.01.2026 12:00, or seconds since 1970 below a column called timestamp"
    )
