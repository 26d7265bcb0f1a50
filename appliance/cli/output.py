"""Prints rows on standard output as table, json, jsonl or csv.

A row is a dict in column order, and all rows of one output have the same keys. Column names contain the unit. Only
tables make values readable. Rows are printed as they come, so memory does not grow with their number.
"""

from __future__ import annotations

import csv
import io
import json
import math
import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Final

import click

from appliance.cli.standard_streams import OutputFailed
from appliance.cli.tables import Text, plain_line, readable, table_lines
from appliance.client.texts import numbers_of, value_type_of
from appliance.times.text import Instant
from appliance.util.spreadsheet_text import to_spreadsheet
from appliance.util.text_cells import TYPE_COLUMN, text_cell
from raftberry.v1 import reading_pb2

FORMATS: Final = ("table", "json", "jsonl", "csv")

LINES_AT_ONCE: Final = 1_000
"""The number of lines that are printed together. Printing a line alone takes longer than making it."""

_NUMBER: Final = re.compile(r"[+-]?\d+(\.\d+)?", re.ASCII)
"""The text of a key's value that a spreadsheet reads as a number."""

_RAW_IN_JSON: Final = re.compile(r"[^\x00-\x7e\w]")
"""Characters that the json module leaves as they are, and that may be controls or line ends."""

_PLAIN: Final = frozenset({str, int})
"""The types whose values JSON has as they are. Most cells are of these."""

_NESTED: Final = frozenset({dict, list, tuple})

_encode: Final = json.JSONEncoder(ensure_ascii=False).encode
_encode_members: Final = json.JSONEncoder(ensure_ascii=False, separators=(",\n  ", ": ")).encode
"""Puts each member on a line of its own. With `indent`, the json module would use its encoder in Python, which takes
ten times as long."""

Row = dict[str, object]


def emit(rows: Iterable[Row], columns: Sequence[str], output: str) -> None:
    """Print all rows, many at a time."""
    if output == "json":
        found = _json_array(rows)
    elif output == "table":
        found = table_lines(rows, columns)
    else:
        found = lines(rows, columns, output)
    while some := list(islice(found, LINES_AT_ONCE)):
        _print("\n".join(some), output)


def emit_forever(rows: Iterable[Row], columns: Sequence[str], output: str) -> None:
    """Print each row when it comes. json means jsonl, because an array would never end."""
    for line in lines(rows, columns, "jsonl" if output == "json" else output):
        _print(line, output)


def _print(text: str, output: str) -> None:
    """Print lines. The text of users reaches a file or a pipe whole, and JSON stays valid on a terminal."""
    if output in ("json", "jsonl") and (not text.isascii() or "\x7f" in text):
        text = _RAW_IN_JSON.sub(
            lambda found: found[0] if found[0].isprintable() else json.dumps(found[0])[1:-1], text
        )
    # Without `color`, click would remove a terminal's escapes from the text.
    click.echo(text, color=True)


def emit_one(row: Row, output: str) -> None:
    """Print the result of a command: an object in json, lines of `name: value` as a table."""
    try:
        if output == "table":
            click.echo("\n".join(f"{name}: {readable(name, value)}" for name, value in row.items()))
        elif output == "json":
            _print(json.dumps(_plain(row), ensure_ascii=False, indent=1), output)
        else:
            emit([row], list(row), output)
    except OutputFailed as error:
        raise OutputFailed(
            f"{error}. The command did its work; only its result could not be shown."
        ) from error


def emit_change(settings: Row, result: Row, output: str) -> None:
    """Print what a command has set, and its result. For programs the result comes first: CSV is read by position."""
    emit_one(settings | result if output == "table" else result | settings, output)


def lines(rows: Iterable[Row], columns: Sequence[str], output: str) -> Iterator[str]:
    """Yield one line for each row. csv begins with a header."""
    if output == "csv":
        yield _csv_line(list(columns))
    for row in rows:
        if output == "csv":
            yield _csv_row(row, columns)
        elif output == "jsonl":
            yield _encode(_plain(row))
        else:
            yield plain_line(row, columns)


def reading_rows(readings: reading_pb2.Readings, *, with_type: bool = False) -> Iterator[Row]:
    """Yield one row for each reading of a series' columns. with_type: adds TYPE_COLUMN."""
    values: Sequence[float | Text] = [Text(text) for text in readings.text_value] or numbers_of(readings)
    typed = {TYPE_COLUMN: value_type_of(readings).value} if with_type else {}
    for time_unix_nano, value in zip(readings.time_unix_nano, values, strict=True):
        yield {
            "time": Instant(time_unix_nano),
            "sensor": readings.sensor,
            "metric": readings.metric,
            "value": value,
            **typed,
            "time_unix_nano": time_unix_nano,
        }


def _json_array(rows: Iterable[Row]) -> Iterator[str]:
    """Yield what json.dumps with indent=1 makes of a list, without holding it."""
    waiting = ""
    for row in rows:
        yield f"{waiting}," if waiting else "["
        waiting = _json_object(_plain(row))
    yield f"{waiting}\n]" if waiting else "[]"


def _json_object(row: Row) -> str:
    """Return the row as an item of an array with indent=1."""
    if row and _NESTED.isdisjoint(map(type, row.values())):
        return f" {{\n  {_encode_members(row)[1:-1]}\n }}"
    return "\n".join(f" {line}" for line in json.dumps(row, ensure_ascii=False, indent=1).split("\n"))


def _csv_row(row: Row, columns: Sequence[str]) -> str:
    text = row.get("value")
    if not isinstance(text, Text):
        return _csv_line([_csv_text(column, row[column]) for column in columns])
    return ",".join(
        text_cell(text) if column == "value" else _csv_line([_csv_text(column, row[column])])
        for column in columns
    )


def _csv_text(column: str, value: object) -> str:
    """Return a cell that reads back as the value. A text that a spreadsheet would compute begins with `'`."""
    if value is None:
        return ""
    if isinstance(value, str):
        is_number = column == "value" and _NUMBER.fullmatch(value)
        return value if is_number else to_spreadsheet(value)
    if isinstance(value, bool | list | dict):
        return json.dumps(value, ensure_ascii=False)
    return repr(value) if isinstance(value, float) else str(value)


def _csv_line(cells: list[str]) -> str:
    buffer = io.StringIO()
    csv.writer(buffer, lineterminator="").writerow(cells)
    return buffer.getvalue()


def _plain(row: Row) -> Row:
    """Return the row as JSON has it. NaN and infinities become the strings that protobuf's JSON uses."""
    return {key: value if type(value) in _PLAIN else _plain_value(value) for key, value in row.items()}


def _plain_value(value: object) -> object:
    if isinstance(value, Instant):
        return str(value)
    if isinstance(value, float) and not math.isfinite(value):
        return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"
    return value
