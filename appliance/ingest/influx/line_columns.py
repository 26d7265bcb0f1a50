"""Splits many lines of the line protocol into columns at once, without a step of Python for each line.

Invariant: the results are those of parser.py. Anything that needs a closer look raises Unusual. Pure functions.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, repeat
from math import isfinite
from operator import mul
from typing import Final, NamedTuple

from appliance.ingest.influx.parser import AUTO, SLICE_BYTES, is_plain_number, number, time_of, unit_by_size

NAMES_BYTES_MAX: Final = 32 * SLICE_BYTES
"""The size of the names of one slice. Each field repeats the measurement and tags of its line."""

_NOT_LINE_MARKS: Final = bytes(set(range(256)) - set(b' \n\r\t\v\f"\\'))
_NOT_FIELD_MARKS: Final = bytes(set(range(256)) - set(b",="))


class Unusual(Exception):
    """The body must be read line by line."""


class Fields(NamedTuple):
    """The fields of some lines, one after the other."""

    names: list[bytes]
    """`MEASUREMENT,TAGS FIELD` of each field."""

    values: list[bytes]
    stamps: list[bytes]
    """Empty if the lines have no times."""


def slices_of(body: bytes) -> Iterator[bytes]:
    """Yield whole lines of at most SLICE_BYTES, without the newlines at both ends."""
    start = 0
    while start < len(body):
        end = len(body)
        if end - start > SLICE_BYTES:
            end = body.rfind(b"\n", start, start + SLICE_BYTES) + 1
            if not end:
                raise Unusual
        yield body[start:end].strip(b"\n")
        start = end


def fields_of(lines: bytes) -> Fields:
    """Return the fields of lines that are all `HEAD FIELDS TIME`, or all `HEAD FIELDS`."""
    marks = lines.translate(None, _NOT_LINE_MARKS) + b"\n"
    shape = b"  \n" if marks.startswith(b"  ") else b" \n"
    width = len(shape)
    words = lines.split()
    if len(words) != len(marks) or marks != shape * (len(words) // width):
        raise Unusual
    heads = words[0::width]
    fields = words[1::width]
    stamps = words[2::width] if width == 3 else []
    joined = b",".join(fields)
    pieces = joined.replace(b"=", b",").split(b",")
    if joined.translate(None, _NOT_FIELD_MARKS) + b"," != b"=," * (len(pieces) // 2):
        raise Unusual
    if len(pieces) > 2 * len(heads):
        counts = list(map(bytes.count, fields, repeat(b"=")))
        if sum(map(mul, map(len, heads), counts)) > NAMES_BYTES_MAX:
            raise Unusual
        heads = list(chain.from_iterable(map(repeat, heads, counts)))
        stamps = list(chain.from_iterable(map(repeat, stamps, counts)))
    return Fields(list(map(b" ".join, zip(heads, pieces[0::2], strict=True))), pieces[1::2], stamps)


def times_of(stamps: list[bytes], unit_ns: int) -> list[int]:
    """Return the times in nanoseconds since 1970."""
    try:
        if stamps.count(stamps[0]) == len(stamps):
            return [time_of(stamps[0], unit_ns)] * len(stamps)
        if not b"".join(stamps).isdigit() or len(set(map(len, stamps))) > 1:
            raise Unusual
        # If the earliest and the latest are valid, all are.
        earliest, latest = min(stamps), max(stamps)
        time_of(earliest, unit_ns)
        time_of(latest, unit_ns)
        if unit_ns == AUTO:
            unit_ns = unit_by_size(earliest)
            if unit_ns != unit_by_size(latest):
                raise Unusual
    except ValueError:
        raise Unusual from None
    return [time * unit_ns for time in map(int, stamps)]


def values_of(texts: list[bytes]) -> list[float]:
    """Return the values. Whole numbers with an `i` stay exact."""
    try:
        values = list(map(float if is_plain_number(b"".join(texts)) else number, texts))
    except ValueError:
        raise Unusual from None
    if not isfinite(sum(values)):
        raise Unusual
    return values
