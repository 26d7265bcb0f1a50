"""Columns of one series: times and values as numpy arrays, and as the bytes of SeriesColumns.

Invariant: a decoded column has exactly the count that its message claims. No message can cause an allocation beyond
READINGS_PER_REQUEST_MAX. Pure functions, called on any thread.

Measured: pcodec level 4 takes 80 to 150 ns a reading to encode and 13 to decode.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from itertools import groupby, pairwise
from operator import attrgetter, itemgetter
from typing import Any, Final

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray
from pcodec import ChunkConfig, DeltaSpec, ModeSpec, standalone

from appliance import limits
from appliance.errors import InvalidArgument
from appliance.model import FLOAT_TYPE, INTEGER_TYPE, ValueType
from appliance.tsdb.encoding.pcodec_join import join_columns
from appliance.util.plural import counted
from raftberry.internal.v1 import command_pb2

Times = NDArray[np.int64]
Values = NDArray[Any]
"""int64 or float64."""

CODEC_RAW: Final = 0
CODEC_PCODEC: Final = 1
RAW_BYTES_PER_READING: Final = 16

FLOAT_WHOLE_MAX: Final = 1 << 53
"""The number up to which floats hold every whole number exactly."""

assert sys.byteorder == "little", "columns are little-endian, as arm64 and amd64 are"

_CONFIG: Final = ChunkConfig(compression_level=4)
_QUICK: Final = ChunkConfig(
    compression_level=2, mode_spec=ModeSpec.classic(), delta_spec=DeltaSpec.try_consecutive(1)
)
"""The configuration for readings that are encoded again when they go into a block. 128 readings take 12 us instead of
90, and 7.4 bytes each instead of 4."""

_JITTERED: Final = ChunkConfig(compression_level=4, delta_spec=DeltaSpec.try_consecutive(1))
"""The configuration for the times of a clock. pcodec's own search finds the same, in up to three times as long."""

_EVEN_TIMES_PER_BYTE: Final = 4
"""Times count as evenly spaced if the quick configuration gets this many into a byte. pcodec's own search then takes
eight times as long, and its result for 1,000 times has 316 bytes instead of 36."""

_COMPRESSED_MIN: Final = 8
"""The least number of values worth compressing. Fewer are smaller as they are."""

_INTEGERS: Final[np.dtype[Any]] = np.dtype(np.int64)
_FLOATS: Final[np.dtype[Any]] = np.dtype(np.float64)


class Columns(Struct, frozen=True, eq=False, gc=False):
    """Readings of one series in the order they were written; both arrays have the same length."""

    times: Times
    values: Values


class Chunk(Struct, frozen=True, eq=False, gc=False):
    """Readings of one series as written, packed. The codec is that of SeriesColumns.

    has_integers: the values are integers even if the series holds floats by now (series/widening.py).
    """

    codec: int
    count: int
    times: bytes
    values: bytes
    min_time: int
    max_time: int
    has_integers: bool = False


def find(times: Times, among: Times) -> tuple[NDArray[np.intp], NDArray[np.bool_]]:
    """Search a sorted array, which is not empty. Return each item's index in `among`, and a mask of those found.

    The index of a missing item is valid, but means nothing.
    """
    indexes = np.minimum(np.searchsorted(among, times), len(among) - 1)
    return indexes, among[indexes] == times


def value_dtype(value_type: ValueType) -> np.dtype[Any]:
    """Return the numpy dtype of a value type. Text is stored as its id, an integer."""
    return _FLOATS if value_type is FLOAT_TYPE else _INTEGERS


def value_type_in(values: Values) -> ValueType:
    """Return the type of the values in an array."""
    return FLOAT_TYPE if values.dtype == _FLOATS else INTEGER_TYPE


def value_type_of(message: command_pb2.SeriesColumns) -> ValueType:
    """Return the type of the values in a message."""
    return INTEGER_TYPE if message.integer else FLOAT_TYPE


def pack(times: Times, values: Values, *, is_quick: bool = False) -> tuple[int, bytes, bytes]:
    """Encode times and values, with pcodec if there are enough and it is smaller. Return the codec and both as bytes.

    is_quick: compress faster and less, for readings that will be encoded again.
    """
    if len(times) >= limits.ENCODE_READINGS_MIN:
        config = _QUICK if is_quick else _CONFIG
        packed_times = pack_times(np.ascontiguousarray(times), is_quick=is_quick)
        packed_values: bytes = standalone.simple_compress(np.ascontiguousarray(values), config)
        if len(packed_times) + len(packed_values) < RAW_BYTES_PER_READING * len(times):
            return CODEC_PCODEC, packed_times, packed_values
    return CODEC_RAW, times.tobytes(), values.tobytes()


def pack_times(times: Times, *, is_quick: bool = False) -> bytes:
    """Compress times. Their first intervals tell which configurations are worth a try."""
    intervals = [later - earlier for earlier, later in pairwise(times[:_COMPRESSED_MIN].tolist())]
    may_be_even = len(set(intervals)) < len(intervals)
    tried: list[bytes] = []
    if is_quick or may_be_even:
        tried.append(standalone.simple_compress(times, _QUICK))
        if is_quick or len(tried[0]) * _EVEN_TIMES_PER_BYTE <= len(times):
            return tried[0]
    is_jittered = not may_be_even and min(intervals) > 0 and not _change_smoothly(times)
    tried.append(standalone.simple_compress(times, _JITTERED if is_jittered else _CONFIG))
    return min(tried, key=len)


def _change_smoothly(times: Times) -> bool:
    """Return whether each interval is nearer to the one before than to their mean, as those of a shaft's turns are."""
    intervals = np.diff(times).astype(np.float64)
    return bool(np.diff(intervals).var() < intervals.var())


def pack_column(column: NDArray[Any], config: ChunkConfig = _QUICK) -> tuple[int, bytes]:
    """Encode one column of 64-bit numbers, raw or with pcodec, whichever is smaller. Return the codec and the bytes."""
    if len(column) >= _COMPRESSED_MIN:
        packed: bytes = standalone.simple_compress(np.ascontiguousarray(column), config)
        if len(packed) < 8 * len(column):
            return CODEC_PCODEC, packed
    return CODEC_RAW, column.tobytes()


def unpack(*, codec: int, count: int, value_type: ValueType, times: bytes, values: bytes) -> Columns:
    """Decode the result of `pack`. Raises ValueError if the bytes are not `count` readings in this codec."""
    return Columns(
        unpack_column(codec, count, _INTEGERS, times),
        unpack_column(codec, count, value_dtype(value_type), values),
    )


def encode_columns(
    sensor: str,
    metric: str,
    times: Times | bytes,
    values: Values | bytes,
    *,
    value_type: ValueType,
) -> command_pb2.SeriesColumns:
    """Encode readings of one series as a SeriesColumns message.

    times and values have equal length. They are arrays, or the bytes of little-endian int64 and float64 or int64.
    """
    time_column = np.frombuffer(times, _INTEGERS) if isinstance(times, bytes) else times
    dtype = value_dtype(value_type)
    value_column = np.frombuffer(values, dtype) if isinstance(values, bytes) else values
    assert len(time_column) == len(value_column), f"{len(time_column)} times, {len(value_column)} values"
    assert value_column.dtype == dtype, f"values are {value_column.dtype}, not {dtype}"
    codec, packed_times, packed_values = pack(time_column, value_column)
    return command_pb2.SeriesColumns(
        sensor=sensor,
        metric=metric,
        codec=codec,
        count=len(time_column),
        integer=value_type is INTEGER_TYPE,
        times=packed_times,
        values=packed_values,
    )


def decode_columns(columns: command_pb2.SeriesColumns) -> Columns:
    """Decode and validate a SeriesColumns message from any sender. Raises InvalidArgument if it is malformed."""
    count = columns.count
    if not 0 < count <= limits.READINGS_PER_REQUEST_MAX:
        raise InvalidArgument("count", f"{count} readings; 1 to {limits.READINGS_PER_REQUEST_MAX} are taken")
    try:
        return unpack(
            codec=columns.codec,
            count=count,
            value_type=value_type_of(columns),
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


def without_nan(piece: Columns) -> Columns:
    """Return the readings whose value is not NaN."""
    if piece.values.dtype != np.float64:
        return piece
    is_nan = np.isnan(piece.values)
    return Columns(piece.times[~is_nan], piece.values[~is_nan]) if is_nan.any() else piece


def concatenate(parts: list[Columns]) -> Columns:
    """Append one or more parts of one value type to each other. It does not sort, and duplicate times stay."""
    if len(parts) == 1:
        return parts[0]
    return Columns(
        np.concatenate([part.times for part in parts]), np.concatenate([part.values for part in parts])
    )


def unpack_column(
    codec: int, count: int, dtype: np.dtype[Any], packed: bytes | memoryview, *, needed: int | None = None
) -> Values:
    """Decode one column, or its first `needed` values.

    Raises ValueError if the bytes are not `count` readings in this codec, as far as they are decoded.
    """
    needed = count if needed is None else needed
    if codec == CODEC_RAW:
        if len(packed) != 8 * count:
            raise ValueError(f"{len(packed)} bytes for {counted(count)} of 8 bytes")
        return np.frombuffer(packed, dtype, needed)
    if codec != CODEC_PCODEC:
        raise ValueError(f"codec {codec} is not known to this version")
    column = np.empty(needed, dtype)
    try:
        progress = standalone.simple_decompress_into(packed, column)
    except (RuntimeError, TypeError) as error:
        raise ValueError(f"{len(packed)} bytes are no pcodec column: {error}") from error
    if progress.n_processed != needed or (needed == count and not progress.finished):
        raise ValueError(f"the column does not hold {counted(count)}")
    return column


def unpack_chunks(chunks: Sequence[Chunk], *, value_type: ValueType) -> Columns:
    """Decode chunks, one after the other, into one pair of columns. Raises ValueError like `unpack`."""
    dtype = value_dtype(value_type)
    parts = [
        unpack_columns(
            [(chunk.codec, chunk.count, chunk.values) for chunk in same], _INTEGERS if has_integers else dtype
        ).astype(dtype, copy=False)
        for has_integers, same in groupby(chunks, attrgetter("has_integers"))
    ]
    return Columns(
        unpack_columns([(chunk.codec, chunk.count, chunk.times) for chunk in chunks], _INTEGERS),
        parts[0] if len(parts) == 1 else np.concatenate(parts),
    )


def unpack_columns(columns: Sequence[tuple[int, int, bytes]], dtype: np.dtype[Any]) -> Values:
    """Decode columns, each given as codec, count and bytes, into one. Raises ValueError like `unpack`.

    Neighbours with one codec are decoded in one call.
    """
    parts: list[Values] = []
    for codec, same in groupby(columns, itemgetter(0)):
        _, counts, packed = zip(*same, strict=True)
        joined: bytes | None = None
        if codec == CODEC_PCODEC and len(packed) > 1:
            joined = join_columns(packed)
        elif codec == CODEC_RAW and [8 * count for count in counts] == list(map(len, packed)):
            joined = b"".join(packed)
        if joined is None:
            parts += [
                unpack_column(codec, count, dtype, payload)
                for count, payload in zip(counts, packed, strict=True)
            ]
        else:
            parts.append(unpack_column(codec, sum(counts), dtype, joined))
    return parts[0] if len(parts) == 1 else np.concatenate(parts)
