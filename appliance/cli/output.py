"""Prints rows on stdout as table, json, jsonl or csv.

A row is a dict in column order, and all rows of one output have the same keys. Column names include the unit. Only
tables format values for people. Rows are streamed, so memory does not grow with their number.
"""

from __future__ import annotations

import csv
import io
import json
import math
import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Final

import click

from appliance.cli.standard_streams import OutputFailed
from appliance.cli.tables import Text, plain_line, readable, table_lines
from appliance.times.text import Instant
from appliance.tools.calls.texts import numbers_of, value_type_of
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

_JSON_SAFE_TYPES: Final = frozenset({str, int})
"""The types whose values JSON has as they are. Most cells are of these."""

_NESTED: Final = frozenset({dict, list, tuple})

_encode: Final = json.JSONEncoder(ensure_ascii=False).encode
_encode_members: Final = json.JSONEncoder(ensure_ascii=False, separators=(",\n  ", ": ")).encode
"""Puts each member on a line of its own. With `indent`, the json module would use its encoder in Python, which takes
ten times as long."""

Row = dict[str, object]


def emit(rows: Iterable[Row], columns: Sequence[str], output: str) -> None:
    """Print rows on stdout in the format `output`, in batches of LINES_AT_ONCE lines."""
    if output == "json":
        found = _json_array(rows)
    elif output == "table":
        found = table_lines(rows, columns)
    else:
        found = lines(rows, columns, output)
    while some := list(islice(found, LINES_AT_ONCE)):
        _print("\n".join(some), output)


def emit_forever(rows: Iterable[Row], columns: Sequence[str], output: str) -> None:
    """Print each row of an endless stream as it arrives. json becomes jsonl, because an array would never end."""
    for line in lines(rows, columns, "jsonl" if output == "json" else output):
        _print(line, output)


def _print(text: str, output: str) -> None:
    """Write text to stdout unchanged, except that JSON gets unprintable characters as escapes.

    Otherwise the terminal filter (standard_streams.py) would escape them in its own way, and break the JSON.
    """
    if output in ("json", "jsonl") and (not text.isascii() or "\x7f" in text):
        text = _RAW_IN_JSON.sub(
            lambda found: found[0] if found[0].isprintable() else json.dumps(found[0])[1:-1], text
        )
    # Without `color`, click would remove a terminal's escapes from the text.
    click.echo(text, color=True)


def emit_one(row: Row, output: str) -> None:
    """Print a single result: as one object in json, or as `name: value` lines in table format."""
    try:
        if output == "table":
            click.echo("\n".join(f"{name}: {readable(name, value)}" for name, value in row.items()))
        elif output == "json":
            _print(json.dumps(_json_safe(row), ensure_ascii=False, indent=1), output)
        else:
            emit([row], list(row), output)
    except OutputFailed as error:
        raise OutputFailed(
            f"{error}. The command did its work; only its result could not be shown."
        ) from error


def emit_change(settings: Row, result: Row, output: str) -> None:
    """Print the settings that a command has applied, together with its result, as one row.

    In machine formats the result's fields come first, because programs read CSV by position. `changed` is last.
    """
    row = settings | result if output == "table" else result | settings
    emit_one(dict(sorted(row.items(), key=lambda field: field[0] == "changed")), output)


def set_result(response: Any) -> Row:
    """Return the position in the log that a setting's response names, and whether the call has changed something."""
    return {"index": response.index, "term": response.term} | changed_field(response)


def changed_field(response: Any) -> Row:
    """Return the field that says whether a call has changed something. It is None if the node does not say."""
    return {"changed": response.changed if response.HasField("changed") else None}


def lines(rows: Iterable[Row], columns: Sequence[str], output: str) -> Iterator[str]:
    """Format each row as one line of csv, jsonl or plain text. csv starts with a header."""
    if output == "csv":
        yield _csv_line(list(columns))
    for row in rows:
        if output == "csv":
            yield _csv_row(row, columns)
        elif output == "jsonl":
            yield _encode(_json_safe(row))
        else:
            yield plain_line(row, columns)


def reading_rows(readings: reading_pb2.Readings, *, with_type: bool = False) -> Iterator[Row]:
    """Yield an output row for each reading in a message. `with_type` adds a column with the value type."""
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
    """Yield the rows as the lines of an indented JSON array, without holding them all in memory."""
    previous = ""
    for row in rows:
        yield f"{previous}," if previous else "["
        previous = _json_object(_json_safe(row))
    yield f"{previous}\n]" if previous else "[]"


def _json_object(row: Row) -> str:
    """Format a row as an indented element of a JSON array."""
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
    """Format a value as a CSV cell, losslessly. Text that a spreadsheet would run as a formula gets a leading `'`."""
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


def _json_safe(row: Row) -> Row:
    """Return the row with times as strings, and NaN and infinities as the strings that protobuf's JSON uses."""
    return {
        key: value if type(value) in _JSON_SAFE_TYPES else _json_safe_value(value)
        for key, value in row.items()
    }


def _json_safe_value(value: object) -> object:
    if isinstance(value, Instant):
        return str(value)
    if isinstance(value, float) and not math.isfinite(value):
        return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"
    return value
