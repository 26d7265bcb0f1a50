"""Sheets: readings of neighbouring series in one record, sorted by series and time.

If many series have one reading each, a reading takes a few bytes, and no series needs a record of its own. Golden
bytes are in the tests. Format 1, big-endian, without padding:

    sheets     >BQQI level, index and last series of the sheet, its place; see segments.py for the first two
    value      >BII format, series, readings; four columns, each >BI codec, size, then the bytes:
               numbers of the series, readings of each, times, values

A time is stored as the difference to the previous time of the same series. The first time of a series is stored as
the difference to the first time of the previous series. Values of every kind are stored as float64, which keeps all
64 bits. Pure functions, any thread.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray
from pcodec import ChunkConfig, DeltaSpec

from appliance import limits
from appliance.errors import CorruptData
from appliance.state.columns import Times, pack_column, unpack_column
from appliance.state.head import Bits
from appliance.state.record_fields import FORMAT, Cursor, decode

Numbers = NDArray[np.int64]
"""Numbers of series."""

SHEET_READINGS_MAX: Final = limits.BLOCK_READINGS_MAX

_KEY: Final = struct.Struct(">BQQI")
_HEADER: Final = struct.Struct(">BII")
_COUNTS: Final = struct.Struct(">II")
_COLUMN: Final = struct.Struct(">BI")
_INTEGERS: Final[np.dtype[Any]] = np.dtype(np.int64)
_FLOATS: Final[np.dtype[Any]] = np.dtype(np.float64)
_STEPS: Final = ChunkConfig(compression_level=2, delta_spec=DeltaSpec.no_op())
_VALUES: Final = ChunkConfig(compression_level=4)
_BYTES_PER_READING: Final = 5.0
_FILLED: Final = 0.9
"""The share of a sheet's size that is full enough."""


class Readings(NamedTuple):
    """Readings of many series: sorted by series, those of each by time, each time once."""

    numbers: Numbers
    times: Times
    bits: Bits

    def part(self, begin: int, end: int) -> Readings:
        return Readings(self.numbers[begin:end], self.times[begin:end], self.bits[begin:end])


NO_READINGS: Final = Readings(*(np.empty(0, np.int64) for _ in range(3)))


def sort_readings(readings: Readings) -> Readings:
    """Sort readings that were written in this order. Of a series' equal times the last stays."""
    numbers, times, bits = readings
    if len(numbers) < 2:
        return readings
    is_same = numbers[1:] == numbers[:-1]
    if bool((numbers[1:] < numbers[:-1]).any() or (is_same & (times[1:] <= times[:-1])).any()):
        order = np.lexsort((times, numbers))
        numbers, times, bits = numbers[order], times[order], bits[order]
        is_last = np.append((numbers[1:] != numbers[:-1]) | (times[1:] != times[:-1]), True)
        numbers, times, bits = numbers[is_last], times[is_last], bits[is_last]
    return Readings(numbers, times, bits)


def join_readings(parts: list[Readings]) -> Readings:
    """Join readings, the earlier written first."""
    if not parts:
        return NO_READINGS
    return parts[0] if len(parts) == 1 else Readings(*map(np.concatenate, zip(*parts, strict=True)))


def sheet_key(level: int, index: int, last: int, place: int) -> bytes:
    return _KEY.pack(level, index, last, place)


def encode_sheet(readings: Readings) -> bytes:
    numbers, times, bits = readings
    starts = np.flatnonzero(np.append(True, numbers[1:] != numbers[:-1]))
    counts = np.diff(np.append(starts, len(numbers)))
    # Distances wrap around where they exceed 63 bits, and so do the sums that undo them.
    steps = np.diff(times, prepend=0)
    steps[starts] = np.diff(times[starts], prepend=0)
    columns = (
        pack_column(numbers[starts]),
        pack_column(counts),
        pack_column(steps, _STEPS),
        pack_column(bits.view(np.float64), _VALUES),
    )
    parts = [part for codec, packed in columns for part in (_COLUMN.pack(codec, len(packed)), packed)]
    return b"".join((_HEADER.pack(FORMAT, len(starts), len(numbers)), *parts))


def decode_sheet(key: bytes, record: bytes) -> Readings:
    """Decode a sheet. Raises CorruptData, WrittenByNewer."""

    def read(cursor: Cursor) -> Readings:
        series_count, count = cursor.unpack(_COUNTS)
        if not 0 < series_count <= count <= SHEET_READINGS_MAX:
            raise ValueError(f"{count} readings of {series_count} series")
        starting, counts = _unpack(cursor, series_count), _unpack(cursor, series_count)
        steps, values = _unpack(cursor, count), _unpack(cursor, count, _FLOATS)
        if (counts <= 0).any() or int(counts.sum()) != count or (starting[1:] <= starting[:-1]).any():
            raise ValueError("its series make no sense")
        starts = np.cumsum(counts) - counts
        firsts = np.cumsum(steps[starts])
        sums = np.cumsum(steps)
        times = sums + np.repeat(firsts - sums[starts], counts)
        return Readings(np.repeat(starting, counts), times, values.view(np.int64))

    return decode("sheets", key, record, read)


def cut_sheets(readings: Readings, size_max: int) -> Iterator[tuple[int, bytes]]:
    """Yield (last series, record) for sorted readings; none of several readings is longer than size_max."""
    begin, per_reading = 0, _BYTES_PER_READING
    total = len(readings.numbers)
    while begin < total:
        left = min(total - begin, SHEET_READINGS_MAX)
        count = min(max(int(size_max / per_reading), 1), left)
        record = encode_sheet(readings.part(begin, begin + count))
        while len(record) > size_max and count > 1:
            per_reading = len(record) / count
            count = min(max(int(0.97 * size_max / per_reading), 1), count - 1)
            record = encode_sheet(readings.part(begin, begin + count))
        per_reading = max(len(record) / count * (1.0 if len(record) > _FILLED * size_max else 1.01), 0.05)
        yield int(readings.numbers[begin + count - 1]), record
        begin += count


def _unpack(cursor: Cursor, count: int, dtype: np.dtype[Any] = _INTEGERS) -> NDArray[Any]:
    codec, size = cursor.unpack(_COLUMN)
    return unpack_column(codec, count, dtype, cursor.take(size))


def check_sheet(key: bytes, record: bytes) -> None:
    """Raise CorruptData unless the sheet holds what its key says."""
    readings = decode_sheet(key, record)
    if len(key) != _KEY.size or _KEY.unpack(key)[2] != int(readings.numbers[-1]):
        raise CorruptData(
            f"store sheets {key.hex()}", "it holds other series; rebuild this node from its peers"
        )
