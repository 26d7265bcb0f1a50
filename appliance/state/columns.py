"""Columns of one series: times and values as numpy arrays, and as the bytes of SeriesColumns.

Invariant: a decoded column has exactly the count that its message claims. No message can cause an allocation beyond
READINGS_PER_REQUEST_MAX. Pure functions, called on any thread.

Measured: pcodec level 4 takes 80 to 150 ns a reading to encode and 13 to decode.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate, pairwise
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray
from pcodec import ChunkConfig, DeltaSpec, ModeSpec, standalone

from appliance import limits
from appliance.errors import InvalidArgument
from raftberry.internal.v1 import command_pb2

Times = NDArray[np.int64]
Values = NDArray[Any]
"""int64 or float64."""

CODEC_RAW: Final = 0
CODEC_PCODEC: Final = 1
RAW_BYTES_PER_READING: Final = 16

assert sys.byteorder == "little", "columns are little-endian, as arm64 and amd64 are"

_CONFIG: Final = ChunkConfig(compression_level=4)
_QUICK: Final = ChunkConfig(
    compression_level=2, mode_spec=ModeSpec.classic(), delta_spec=DeltaSpec.try_consecutive(1)
)
"""The configuration for readings that are encoded again when they go into a block. 128 readings take 12 us instead of
90, and 7.4 bytes each instead of 4."""

_COMPRESSED_MIN: Final = 8
"""The least number of figures worth compressing. Fewer are smaller as they are."""

_INTEGERS: Final[np.dtype[Any]] = np.dtype(np.int64)
_FLOATS: Final[np.dtype[Any]] = np.dtype(np.float64)


@dataclass(frozen=True, slots=True, eq=False)
class Columns:
    """Readings of one series in the order they were written; both arrays have the same length."""

    times: Times
    values: Values


@dataclass(frozen=True, slots=True, eq=False)
class Chunk:
    """Readings of one series as written, packed. The codec is that of SeriesColumns."""

    codec: int
    count: int
    times: bytes
    values: bytes
    min_time: int
    max_time: int


def find(times: Times, among: Times) -> tuple[NDArray[np.intp], NDArray[np.bool_]]:
    """Return for each time its place in `among` and whether it is there. among ascends and is not empty."""
    places = np.minimum(np.searchsorted(among, times), len(among) - 1)
    return places, among[places] == times


def value_dtype(*, integer: bool) -> np.dtype[Any]:
    return _INTEGERS if integer else _FLOATS


def pack(times: Times, values: Values, *, is_quick: bool = False) -> tuple[int, bytes, bytes]:
    """Return codec, times and values. The codec is pcodec if there are enough readings and it is smaller."""
    if len(times) >= limits.ENCODE_READINGS_MIN:
        config = _QUICK if is_quick else _CONFIG
        packed_times: bytes = standalone.simple_compress(np.ascontiguousarray(times), config)
        packed_values: bytes = standalone.simple_compress(np.ascontiguousarray(values), config)
        if len(packed_times) + len(packed_values) < RAW_BYTES_PER_READING * len(times):
            return CODEC_PCODEC, packed_times, packed_values
    return CODEC_RAW, times.tobytes(), values.tobytes()


def pack_column(column: NDArray[Any], config: ChunkConfig = _QUICK) -> tuple[int, bytes]:
    """Return (codec, bytes) of 64-bit figures, whichever codec is smaller. `unpack_column` is the inverse."""
    if len(column) >= _COMPRESSED_MIN:
        packed: bytes = standalone.simple_compress(np.ascontiguousarray(column), config)
        if len(packed) < 8 * len(column):
            return CODEC_PCODEC, packed
    return CODEC_RAW, column.tobytes()


def unpack(*, codec: int, count: int, integer: bool, times: bytes, values: bytes) -> Columns:
    """Decode the result of `pack`. Raises ValueError if the bytes are not `count` readings in this codec."""
    return Columns(
        unpack_column(codec, count, _INTEGERS, times),
        unpack_column(codec, count, value_dtype(integer=integer), values),
    )


def encode_columns(
    sensor: str,
    metric: str,
    times: Times | bytes,
    values: Values | bytes,
    *,
    integer: bool,
) -> command_pb2.SeriesColumns:
    """Return the message for readings of one series.

    times and values have equal length. They are arrays, or the bytes of little-endian int64 and float64 or int64.
    """
    time_column = np.frombuffer(times, _INTEGERS) if isinstance(times, bytes) else times
    dtype = value_dtype(integer=integer)
    value_column = np.frombuffer(values, dtype) if isinstance(values, bytes) else values
    assert len(time_column) == len(value_column), f"{len(time_column)} times, {len(value_column)} values"
    assert value_column.dtype == dtype, f"values are {value_column.dtype}, not {dtype}"
    codec, packed_times, packed_values = pack(time_column, value_column)
    return command_pb2.SeriesColumns(
        sensor=sensor,
        metric=metric,
        codec=codec,
        count=len(time_column),
        integer=integer,
        times=packed_times,
        values=packed_values,
    )


def decode_columns(columns: command_pb2.SeriesColumns) -> Columns:
    """Decode a message from any sender. Raises InvalidArgument if the bytes are not what it says."""
    count = columns.count
    if not 0 < count <= limits.READINGS_PER_REQUEST_MAX:
        raise InvalidArgument("count", f"{count} readings; 1 to {limits.READINGS_PER_REQUEST_MAX} are taken")
    try:
        return unpack(
            codec=columns.codec,
            count=count,
            integer=columns.integer,
            times=columns.times,
            values=columns.values,
        )
    except ValueError as error:
        raise InvalidArgument("columns", f"{columns.sensor}/{columns.metric}: {error}") from error


def sort_keep_last(columns: Columns) -> Columns:
    """Return the readings in order of time. Of several readings at one time, the one written last stays."""
    times = columns.times
    values = columns.values
    if len(times) < 2 or bool((times[1:] > times[:-1]).all()):
        return columns
    order = np.argsort(times, kind="stable")
    times = times[order]
    values = values[order]
    is_last = np.append(times[1:] != times[:-1], True)
    return Columns(times[is_last], values[is_last])


def concatenate(parts: list[Columns]) -> Columns:
    """Join parts, which come in the order they were written. There is at least one, and all have one value kind."""
    if len(parts) == 1:
        return parts[0]
    return Columns(
        np.concatenate([part.times for part in parts]), np.concatenate([part.values for part in parts])
    )


def unpack_column(codec: int, count: int, dtype: np.dtype[Any], packed: bytes | memoryview) -> Values:
    """Decode one column. Raises ValueError if the bytes are not `count` readings in this codec."""
    if codec == CODEC_RAW:
        if len(packed) != 8 * count:
            raise ValueError(f"{len(packed)} bytes for {count} readings of 8 bytes")
        return np.frombuffer(packed, dtype)
    column = np.empty(count, dtype)
    _unpack_into(column, codec, packed)
    return column


def unpack_chunks(chunks: Sequence[Chunk], *, integer: bool) -> Columns:
    """Decode chunks, one after the other, into one pair of columns. Raises ValueError like `unpack`."""
    bounds = [0, *accumulate([chunk.count for chunk in chunks])]
    times = np.empty(bounds[-1], _INTEGERS)
    values = np.empty(bounds[-1], value_dtype(integer=integer))
    for chunk, (begin, end) in zip(chunks, pairwise(bounds), strict=True):
        _unpack_into(times[begin:end], chunk.codec, chunk.times)
        _unpack_into(values[begin:end], chunk.codec, chunk.values)
    return Columns(times, values)


def _unpack_into(column: Values, codec: int, packed: bytes | memoryview) -> None:
    if codec == CODEC_RAW:
        column[:] = unpack_column(codec, len(column), column.dtype, packed)
        return
    if codec != CODEC_PCODEC:
        raise ValueError(f"codec {codec} is not known to this version")
    try:
        progress = standalone.simple_decompress_into(packed, column)
    except (RuntimeError, TypeError) as error:
        raise ValueError(f"{len(packed)} bytes are no pcodec column: {error}") from error
    if progress.n_processed != len(column) or not progress.finished:
        raise ValueError(f"the column does not hold {len(column)} readings")
