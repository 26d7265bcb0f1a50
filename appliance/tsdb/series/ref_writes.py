"""One reading of each of many series, as the log has it: refs in place of names.

    series   of each its ref * 2, + 1 if it holds integers. Behind byte 0 raw <q; 1 first and step, <qq; 2 pcodec
    times    behind byte 0 raw <q; 1 one <q for all; 2 pcodec
    values   8 bytes each, as they are in memory

Durable: golden bytes are in the tests. Pure functions, called on any thread.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray
from pcodec import ChunkConfig, DeltaSpec, ModeSpec, standalone

from appliance import limits
from appliance.errors import InvalidArgument
from appliance.tsdb.encoding.columns import CODEC_PCODEC, CODEC_RAW, Times, unpack_column
from appliance.tsdb.encoding.series_keys import SeriesKey, names_of
from appliance.tsdb.head import Bits
from raftberry.internal.v1 import command_pb2

TypedRefs = NDArray[np.int64]
"""Series as the field has them. A typed ref is the ref * 2, plus 1 if the series holds integers."""

_RAW: Final = b"\0"
_EVEN: Final = b"\1"
_PACKED: Final = b"\2"
_FIRST_AND_STEP: Final = struct.Struct("<qq")
_ONE: Final = struct.Struct("<q")

_REFS: Final = ChunkConfig(
    compression_level=2, mode_spec=ModeSpec.classic(), delta_spec=DeltaSpec.try_consecutive(1)
)
_TIMES: Final = ChunkConfig(compression_level=2, delta_spec=DeltaSpec.no_op())
"""The configuration for times of a message, which are close together and in no order."""


class ListReadings(NamedTuple):
    times: Times
    bits: Bits


@dataclass(frozen=True, slots=True, eq=False)
class NamedList:
    """The readings of a write, with the names of its series. packed: WriteListed.series."""

    packed: bytes
    typed_refs: TypedRefs
    keys: list[SeriesKey]
    times: Times
    bits: Bits

    def columns(self) -> list[command_pb2.SeriesColumns]:
        """Return the readings as a write by name has them."""
        return list(
            map(
                single_column,
                self.keys,
                self.typed_refs.tolist(),
                self.times.tolist(),
                self.bits.view(np.uint64).tolist(),
            )
        )


def single_column(key: SeriesKey, typed_ref: int, time: int, value: int) -> command_pb2.SeriesColumns:
    """Return one reading as a write by name has it. value: its bits, without a sign."""
    sensor, metric = names_of(key)
    return command_pb2.SeriesColumns(
        sensor=sensor,
        metric=metric,
        codec=CODEC_RAW,
        count=1,
        integer=bool(typed_ref & 1),
        times=_ONE.pack(time),
        values=value.to_bytes(8, "little"),
    )


def encode_series(series: TypedRefs) -> bytes:
    if len(series) > 1:
        first, second = series[:2].tolist()
        step = second - first
        if series[-1] == first + step * (len(series) - 1) and (np.diff(series) == step).all():
            return _EVEN + _FIRST_AND_STEP.pack(first, step)
    return _packed(series, _REFS)


def decode_series(packed: bytes, count: int) -> TypedRefs:
    """Decode a list of series. Raises InvalidArgument if the bytes are not a list of `count` series."""
    _check_count(count)
    if packed[:1] == _EVEN and len(packed) == 1 + _FIRST_AND_STEP.size:
        first, step = _FIRST_AND_STEP.unpack_from(packed, 1)
        if 0 < first < 1 << 62 and 0 < first + step * (count - 1) < 1 << 62:
            even: TypedRefs = first + step * np.arange(count)
            return even
    return _unpacked("series", packed, count)


def encode_times(times: Times) -> bytes:
    if (times == times[0]).all():
        return _EVEN + _ONE.pack(int(times[0]))
    return _packed(times, _TIMES)


def list_write(series: bytes, times: Times, bits: Bits) -> command_pb2.WriteListed:
    """Return the message of a write. series: the result of encode_series."""
    return command_pb2.WriteListed(
        count=len(times), series=series, times=encode_times(times), values=bits.tobytes()
    )


def decode_readings(write: command_pb2.WriteListed) -> ListReadings:
    """Decode the readings of a write. Raises InvalidArgument if the bytes are not what the message says."""
    count = write.count
    packed = write.times
    values = write.values
    _check_count(count)
    if packed[:1] == _EVEN and len(packed) == 1 + _ONE.size:
        times = np.full(count, _ONE.unpack_from(packed, 1)[0], np.int64)
    else:
        times = _unpacked("times", packed, count)
    if len(values) != 8 * count:
        raise InvalidArgument("values", f"{len(values)} bytes for {count} readings of 8 bytes")
    return ListReadings(times, np.frombuffer(values, np.int64))


def _packed(column: NDArray[np.int64], config: ChunkConfig) -> bytes:
    if len(column) >= limits.ENCODE_READINGS_MIN:
        packed: bytes = standalone.simple_compress(np.ascontiguousarray(column), config)
        if len(packed) < column.nbytes:
            return _PACKED + packed
    return _RAW + column.tobytes()


def _unpacked(field: str, packed: bytes, count: int) -> NDArray[np.int64]:
    codec = {_RAW: CODEC_RAW, _PACKED: CODEC_PCODEC}.get(packed[:1])
    if codec is None:
        raise InvalidArgument(field, f"{packed[:1].hex() or 'nothing'} is no form of a column")
    try:
        return unpack_column(codec, count, np.dtype(np.int64), packed[1:])
    except ValueError as error:
        raise InvalidArgument(field, str(error)) from error


def _check_count(count: int) -> None:
    if not 0 < count <= limits.READINGS_PER_REQUEST_MAX:
        raise InvalidArgument("count", f"{count} readings; 1 to {limits.READINGS_PER_REQUEST_MAX} are taken")
