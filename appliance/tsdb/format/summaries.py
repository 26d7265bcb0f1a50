"""The table `summaries`: statistics of the readings in a series' blocks, one row for each short span of time.

Invariant: the spans of a series' records do not overlap. A record's rows describe exactly the readings that the table
`blocks` has in its span, each time once. A row that begins before the series' first block is void, so that retention
need not rewrite a record. Records are derived: any of them may be missing.

Durable: README.md has the layout, and the tests have golden bytes. Pure functions, called on any thread.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.errors import CorruptData
from appliance.model import FLOAT_TYPE, INTEGER_TYPE, ValueType
from appliance.storage.store import Record, StoreReader
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.columns import Times, Values, pack_column, unpack_column, value_dtype
from appliance.tsdb.encoding.fields import FORMAT, Cursor, decode
from appliance.tsdb.format.blocks import block_key
from appliance.tsdb.format.ids import encode_id

_KEY: Final = struct.Struct(">QQQ")
FORMAT_WITH_DEVIATIONS: Final = 2
FORMAT_WITH_LULLS: Final = 3
_KEY_ENDINGS: Final = {FORMAT: b"", FORMAT_WITH_DEVIATIONS: b"\x02", FORMAT_WITH_LULLS: b"\x03"}
"""The key names the format, so that the search for older records reads keys only."""
_FORMATS: Final = {ending: number for number, ending in _KEY_ENDINGS.items()}
_HEADER: Final = struct.Struct(">BH")
_COLUMN: Final = struct.Struct(">BI")
_SIGN: Final = 1 << 63
_BITS: Final[np.dtype[Any]] = np.dtype(np.int64)

Integers = NDArray[np.int64]
Floats = NDArray[np.float64]
Lengths = NDArray[np.uint64]
"""Differences of times, which need all 64 bits."""
Mask = NDArray[np.bool_]


class Summaries(NamedTuple):
    """Rows in order of time, as columns. The order of the fields is that of the record.

    The fields from `first_time` to `float_sum` leave NaN out. A row of only NaN has `begin` and 0 in them.
    """

    begin: Times
    end: Times
    """With `begin`, the times of the row's first and last reading."""

    reach: Times
    """Every block that begins before this time ends before `begin`. A search for the row's blocks starts here."""

    first_time: Times
    last_time: Times
    min_time: Times
    max_time: Times
    """With `min_time`, the earliest reading that has the extreme."""

    first: Values
    last: Values
    min: Values
    max: Values
    integer_sum: Integers
    """The sum of integers, modulo 2^64. It is 0 for floats."""

    float_sum: Floats
    valid_count: Integers
    nan_count: Integers
    area: Floats
    """The sum of each value times the nanoseconds until the row's next reading."""

    nan_ns: Lengths
    """The time between `begin` and `end` in which a NaN was the newest value."""

    longest_ns: Lengths
    """The longest interval between two of the row's readings."""

    mean_offset: Floats
    """The mean minus `first`, without NaN."""

    squares: Floats
    """The sum of squared deviations from the mean, without NaN. It is -1 in a row of format 1, which lacks both."""

    burst_area: Floats
    """The `area` without `pause_ns`, or 0 if that is 0. Format 1 has 0 from here on."""

    pause_ns: Lengths
    """The time of the pauses that the row's own readings show to end a burst (query/gaps/bursts.py), unless NaN did."""

    opening_ns: Lengths
    """The longest of the first BURST_INTERVALS, which it cannot judge."""

    closing_ns: Lengths
    """The sum of the last BURST_INTERVALS, by which the pause after the row is judged."""

    lull_ns: Floats
    """The time that lulls (query/gaps/lulls.py) add, unless NaN began them. It is -1 in a row before format 3."""

    lull_area: Floats
    """The part of `area` that lies in `lull_ns`. A row before format 3 has 0 from here on."""

    first_ns: Lengths
    last_ns: Lengths
    """With `first_ns`, the row's first and last interval, by which the lulls at its edges are judged."""

    @property
    def has_integers(self) -> bool:
        """Whether the values are integers. A series of floats has such rows from before it was widened."""
        return bool(self.first.dtype == np.int64)

    @property
    def lacks_deviations(self) -> Mask:
        return self.squares < 0

    @property
    def lacks_lulls(self) -> Mask:
        return self.lull_ns < 0

    @property
    def format(self) -> int:
        """The newest format whose columns all rows have."""
        if self.lacks_deviations.any():
            return FORMAT
        return FORMAT_WITH_DEVIATIONS if self.lacks_lulls.any() else FORMAT_WITH_LULLS

    @property
    def row_count(self) -> int:
        return len(self.begin)

    @property
    def lengths_ns(self) -> Lengths:
        return (self.end - self.begin).view(np.uint64)

    def part(self, selection: slice | Mask | Integers) -> Summaries:
        return Summaries._make(column[selection] for column in self)

    def meeting(self, first: int, last: int) -> slice:
        """Return the rows that overlap first <= time <= last."""
        return slice(int(self.end.searchsorted(first)), int(self.begin.searchsorted(last, side="right")))

    def containing(self, times: Times) -> NDArray[np.intp]:
        """Return the index of the row in which each time lies, for those that lie in one."""
        indexes = self.end.searchsorted(times)
        is_before_end = indexes < self.row_count
        indexes = indexes[is_before_end]
        return indexes[self.begin[indexes] <= times[is_before_end]]


_TIME_COLUMNS: Final = slice(1, 7)
"""The columns that are stored as differences to `begin`, which are small."""

COLUMN_COUNTS: Final = {
    FORMAT: Summaries._fields.index("mean_offset"),
    FORMAT_WITH_DEVIATIONS: Summaries._fields.index("lull_ns"),
    FORMAT_WITH_LULLS: len(Summaries._fields),
}
"""The number of columns in each format. A newer one only adds some."""


@cache
def _dtypes(value_type: ValueType) -> list[np.dtype[Any]]:
    """Return the type of each column."""
    others = {
        **dict.fromkeys(("first", "last", "min", "max"), value_dtype(value_type)),
        **dict.fromkeys(
            ("float_sum", "area", "mean_offset", "squares", "burst_area", "lull_ns", "lull_area"),
            np.dtype(np.float64),
        ),
        **dict.fromkeys(
            ("nan_ns", "longest_ns", "pause_ns", "opening_ns", "closing_ns", "first_ns", "last_ns"),
            np.dtype(np.uint64),
        ),
    }
    return [others.get(name, _BITS) for name in Summaries._fields]


def summaries_of(rows: Sequence[Mapping[str, Any]], value_type: ValueType) -> Summaries:
    """Turn rows, each given as its fields by name, into columns."""
    columns = zip(Summaries._fields, _dtypes(value_type), strict=True)
    return Summaries._make(np.array([row[name] for row in rows], dtype) for name, dtype in columns)


def join_summaries(parts: Sequence[Summaries]) -> Summaries:
    """Append one or more parts of one series to each other."""
    if len(parts) == 1:
        return parts[0]
    return Summaries._make(map(np.concatenate, zip(*parts, strict=True)))


def summary_key(ref: int, span: Span, record_format: int = FORMAT) -> bytes:
    """Return the key of a record. The last time leads, so that a search for a time finds the record that holds it."""
    return _KEY.pack(ref, span.last + _SIGN, span.first + _SIGN) + _KEY_ENDINGS[record_format]


def format_of(key: bytes) -> int:
    """Return the format of a record, given a key that `decode_summary_key` accepts."""
    return _FORMATS[key[_KEY.size :]]


def decode_summary_key(key: bytes) -> tuple[int, Span]:
    """Return the series ref and the span of a record. Raises CorruptData."""
    if len(key) < _KEY.size or key[_KEY.size :] not in _FORMATS:
        raise CorruptData("store summaries", f"a key has {len(key)} bytes")
    ref, last, first = _KEY.unpack_from(key)
    return ref, Span(first - _SIGN, last - _SIGN)


def encode_summaries(ref: int, span: Span, rows: Summaries, record_format: int = FORMAT_WITH_LULLS) -> Record:
    key = summary_key(ref, span, record_format)
    matrix = np.stack([column.view(np.int64) for column in rows[: COLUMN_COUNTS[record_format]]])
    matrix[_TIME_COLUMNS] -= rows.begin
    parts = [bytes([record_format]), _HEADER.pack(rows.has_integers, rows.row_count)]
    for codec, packed in map(pack_column, matrix):
        parts += (_COLUMN.pack(codec, len(packed)), packed)
    return "summaries", key, b"".join(parts)


def decode_summaries(key: bytes, record: bytes) -> Summaries:
    """Return the rows of a record, which may be none. Raises CorruptData."""
    _, span = decode_summary_key(key)

    def read(cursor: Cursor) -> Summaries:
        is_integer, count = cursor.unpack(_HEADER)
        dtypes = _dtypes(INTEGER_TYPE if is_integer else FLOAT_TYPE)
        stored_count = COLUMN_COUNTS[format_of(key)]
        columns = [_read_column(cursor, count).view(dtype) for dtype in dtypes[:stored_count]]
        for name, dtype in zip(Summaries._fields[stored_count:], dtypes[stored_count:], strict=True):
            columns.append(np.full(count, -1 if name in ("squares", "lull_ns") else 0, dtype))
        columns[_TIME_COLUMNS] = [column + columns[0] for column in columns[_TIME_COLUMNS]]
        rows = Summaries._make(columns)
        if count and not _is_in_order(rows, span):
            raise ValueError("the rows are not in order of time")
        return rows

    return decode("summaries", key, record, read, wanted=format_of(key))


def decode_row_spans(key: bytes, record: bytes) -> tuple[Times, Lengths]:
    """Return only the begins and the lengths of a record's rows, in a tenth of the time. Raises CorruptData."""

    def read(cursor: Cursor) -> tuple[Times, Lengths]:
        _, count = cursor.unpack(_HEADER)
        begins, lengths = _read_column(cursor, count), _read_column(cursor, count)
        cursor.rest()
        return begins, lengths.view(np.uint64)

    return decode("summaries", key, record, read, wanted=format_of(key))


def _read_column(cursor: Cursor, count: int) -> Integers:
    codec, size = cursor.unpack(_COLUMN)
    return unpack_column(codec, count, _BITS, cursor.take(size))


def _is_in_order(rows: Summaries, span: Span) -> bool:
    is_within = span.covers(Span(rows.begin.item(0), rows.end.item(-1)))
    return is_within and bool((rows.begin <= rows.end).all() and (rows.end[:-1] < rows.begin[1:]).all())


def scan_summaries(
    reader: StoreReader, ref: int, first: int, last: int
) -> Iterator[tuple[Span, bytes, bytes]]:
    """Yield span, key and value of a series' records that overlap first <= time <= last. Raises CorruptData."""
    start = summary_key(ref, Span(TIME_MIN, first))
    for key, record in reader.scan_scattered("summaries", start, encode_id(ref + 1)):
        _, span = decode_summary_key(key)
        if span.first > last:
            return
        yield span, key, record
        if span.last >= last:
            return


def summarized_spans(reader: StoreReader, ref: int) -> dict[Span, bytes]:
    """Return span and key of a series' records in order of time, without reading them. Raises CorruptData."""
    keys = reader.keys("summaries", encode_id(ref), encode_id(ref + 1))
    return {decode_summary_key(key)[1]: key for key in keys}


def first_block_time(reader: StoreReader, ref: int) -> int:
    """Return the time at which a series' first block begins, or TIME_MAX + 1 if it has none."""
    for key, _ in reader.scan("blocks", block_key(ref, TIME_MIN, 0), encode_id(ref + 1)):
        return int.from_bytes(key[8:16], "big") - _SIGN
    return TIME_MAX + 1
