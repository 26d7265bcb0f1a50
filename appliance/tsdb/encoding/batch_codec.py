"""A batch as the log has it: the message WriteBatch. ../format/README.md shows its columns.

Long runs of one series are taken out of the columns and compressed, so that the head can keep them as they came.
Durable: golden bytes are in the tests. Pure functions, called on any thread.
"""

from __future__ import annotations

import struct
from itertools import accumulate, pairwise
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray
from pcodec import ChunkConfig, DeltaSpec, ModeSpec, standalone

from appliance import limits
from appliance.errors import InvalidArgument
from appliance.times.time_slice import Steps, finish
from appliance.tsdb.encoding.batch import KIND_BITS, KIND_MASK, Batch, SeriesIds
from appliance.tsdb.encoding.columns import (
    CODEC_PCODEC,
    CODEC_RAW,
    Times,
    pack,
    unpack_column,
    value_dtype,
)
from appliance.tsdb.encoding.kinds import FLOAT_KIND, TEXT_KIND, VALUE_TYPES
from appliance.util.plural import counted
from raftberry.internal.v1 import command_pb2

Column = NDArray[np.int64]

# The first byte of a column gives its form: plain int64, evenly spaced, pcodec, or 16-bit offsets from a minimum.
_RAW: Final = b"\0"
_EVEN: Final = b"\1"
_PACKED: Final = b"\2"
_NARROW: Final = b"\3"
_NARROW_READINGS_MIN: Final = 17
"""For fewer series, the calls of numpy cost more than the bytes that they save."""
_NARROW_READINGS_END: Final = 512
"""For fewer series, starting pcodec takes 5% of a write's time and saves a few hundred bytes at most."""

_FIRST_AND_STEP: Final = struct.Struct("<qq")
_ONE: Final = struct.Struct("<q")
_INT64: Final = np.dtype(np.int64)
_EMPTY: Final = np.empty(0, np.int64)

_SERIES: Final = ChunkConfig(
    compression_level=2, mode_spec=ModeSpec.classic(), delta_spec=DeltaSpec.try_consecutive(1)
)
_TIMES: Final = ChunkConfig(compression_level=2, delta_spec=DeltaSpec.no_op())
"""The configuration for times of a message, which are close together and in no order."""


class DecodedBatch(NamedTuple):
    """A batch with all its readings in the columns. runs: the compressed ones, each with its first position there.

    parts: the ids of the batch, with one for each run. lengths: the readings of each part, or None without runs.
    """

    batch: Batch
    runs: list[tuple[int, command_pb2.WriteBatch.Run]]
    parts: SeriesIds
    lengths: Column | None = None


def encode_batch(batch: Batch, write: command_pb2.WriteBatch) -> None:
    """Encode a batch into the empty message `write`."""
    finish(encode_in_steps(batch, write))


def encode_in_steps(batch: Batch, write: command_pb2.WriteBatch) -> Steps[None]:
    """Encode a batch into the empty message `write`, yielding after each long run. Thousands of runs take 100 ms."""
    series, times, bits = batch.series, batch.times, batch.bits
    if runs := _long_runs(series, batch.lengths):
        taken = 0
        for begin, end in runs:
            series_id = int(series[begin])
            values = bits[begin:end].view(np.float64 if series_id & KIND_MASK == FLOAT_KIND else np.int64)
            codec, packed_times, packed_values = pack(times[begin:end], values)
            write.runs.add(
                position=begin - taken,
                series=series_id,
                codec=codec,
                count=end - begin,
                times=packed_times,
                values=packed_values,
            )
            taken += end - begin
            yield
        left = slice(0) if taken == len(series) else _outside(runs, len(series))
        series, times, bits = series[left], times[left], bits[left]
    if len(series):
        write.count = len(series)
        write.series = encode_series(series)
        write.times = encode_times(times)
        write.values = bits.tobytes()
    write.names.extend(batch.names)
    write.texts.extend(batch.texts)
    for series_id, origin in batch.origins:
        write.origins.add(series=series_id, origin=origin)


def _outside(runs: list[tuple[int, int]], count: int) -> NDArray[np.bool_]:
    is_outside = np.ones(count, np.bool_)
    for begin, end in runs:
        is_outside[begin:end] = False
    return is_outside


def _long_runs(series: SeriesIds, lengths: Column | None) -> list[tuple[int, int]]:
    """Return the index ranges of consecutive readings of one series that are long enough to be compressed."""
    least = limits.ENCODE_READINGS_MIN
    if (
        lengths is not None
        and len(lengths) * least <= len(series)
        and min(counts := lengths.tolist()) >= least
    ):
        return list(pairwise(accumulate(counts, initial=0)))
    # A cheap test first: a long run has the same series at a distance of `least` - 1.
    if len(series) < least or not (series[least - 1 :] == series[: len(series) - least + 1]).any():
        return []
    edges = np.concatenate(([0], np.flatnonzero(series[1:] != series[:-1]) + 1, [len(series)]))
    long = np.flatnonzero(edges[1:] - edges[:-1] >= least)
    return list(zip(edges[long].tolist(), edges[long + 1].tolist(), strict=True))


def decode_batch(write: command_pb2.WriteBatch) -> DecodedBatch:
    """Decode and validate a WriteBatch from any sender. Raises InvalidArgument if it is malformed."""
    count = write.count
    runs = write.runs[:]
    _check_count(count + sum([run.count for run in runs]))
    parts = times = bits = _EMPTY
    if count:
        parts = decode_series(write.series, count)
        times = decode_times(write.times, count)
        bits = decode_values(write.values, count)
    series = parts
    lengths = None
    placed: list[tuple[int, command_pb2.WriteBatch.Run]] = []
    if runs:
        parts, lengths, times, bits, placed = _with_runs(parts, times, bits, runs)
        series = parts.repeat(lengths)
    origins = [(origin.series, origin.origin) for origin in write.origins[:]]
    batch = Batch(series, times, bits, write.names[:], write.texts[:], origins)
    _check_references(batch, parts)
    return DecodedBatch(batch, placed, parts, lengths)


def _with_runs(
    series: SeriesIds, times: Times, bits: Column, runs: list[command_pb2.WriteBatch.Run]
) -> tuple[SeriesIds, Column, Times, Column, list[tuple[int, command_pb2.WriteBatch.Run]]]:
    """Decompress the runs, and insert them between the single readings.

    Return `parts` and `lengths` as in DecodedBatch, the times and bits of all readings, and each run with its first
    index.
    """
    is_run = np.zeros(len(series) + len(runs), np.bool_)
    parts = np.empty(len(is_run), np.int64)
    lengths = np.ones(len(is_run), np.int64)
    all_times: list[Column] = []
    all_bits: list[Column] = []
    placed = []
    done = 0
    inserted = 0
    for number, run in enumerate(runs):
        position, count = run.position, run.count
        value_type = VALUE_TYPES.get(run.series & KIND_MASK)
        if not (done <= position <= len(series) and count and value_type):
            raise InvalidArgument("runs", "one of them is empty, out of order or without a kind")
        if done < position:
            all_times.append(times[done:position])
            all_bits.append(bits[done:position])
            done = position
        try:
            all_times.append(unpack_column(run.codec, count, _INT64, run.times))
            all_bits.append(unpack_column(run.codec, count, value_dtype(value_type), run.values).view(_INT64))
        except ValueError as error:
            raise InvalidArgument("runs", str(error)) from error
        is_run[position + number] = True
        parts[position + number] = run.series
        lengths[position + number] = count
        placed.append((position + inserted, run))
        inserted += count
    if len(series):
        parts[~is_run] = series
        all_times.append(times[done:])
        all_bits.append(bits[done:])
    return parts, lengths, _joined(all_times), _joined(all_bits), placed


def _joined(pieces: list[Column]) -> Column:
    return pieces[0] if len(pieces) == 1 else np.concatenate(pieces)


def _check_references(batch: Batch, parts: SeriesIds) -> None:
    """Check that each reading has a kind, and that the names and texts that it points to are there."""
    kinds = parts & KIND_MASK
    if np.count_nonzero(kinds) < len(kinds) or ~(parts.item(parts.argmin()) >> KIND_BITS) >= len(batch.names):
        raise InvalidArgument("series", "one of them has no kind or no name")
    if kinds.item(kinds.argmax()) == TEXT_KIND:
        positions = batch.bits[batch.series & KIND_MASK == TEXT_KIND].view(np.uint64)
        if positions.item(positions.argmax()) >= len(batch.texts):
            raise InvalidArgument("texts", "a reading points to a text that is not there")
    texts = batch.texts
    if texts and (len(texts) > limits.TEXTS_PER_REQUEST_MAX or max(map(len, texts)) > limits.TEXT_BYTES_MAX):
        raise InvalidArgument(
            "texts",
            f"at most {limits.TEXTS_PER_REQUEST_MAX} texts of {limits.TEXT_BYTES_MAX} bytes are taken",
        )
    try:
        b" ".join(texts).decode()
    except UnicodeDecodeError:
        raise InvalidArgument("texts", "one of them is not UTF-8") from None


def encode_series(series: Column) -> bytes:
    if len(series) > 1:
        first, second = series[:2].tolist()
        step = second - first
        last = first + step * (len(series) - 1)
        if (
            min(first, last) > 0
            and series[-1] == last
            and not np.count_nonzero(series[1:] - series[:-1] - step)
        ):
            return _EVEN + _FIRST_AND_STEP.pack(first, step)
    if _NARROW_READINGS_MIN <= len(series) < _NARROW_READINGS_END:
        least = series.item(series.argmin())
        if series.item(series.argmax()) - least < 1 << 16:
            return _NARROW + _ONE.pack(least) + (series - least).astype("<u2").tobytes()
    return _packed(series, _SERIES)


def decode_series(packed: bytes, count: int) -> Column:
    """Decode a column of series. Raises InvalidArgument if the bytes are not `count` series."""
    _check_count(count)
    if packed[:1] == _EVEN and len(packed) == 1 + _FIRST_AND_STEP.size:
        first, step = _FIRST_AND_STEP.unpack_from(packed, 1)
        if 0 < first < 1 << 62 and 0 < first + step * (count - 1) < 1 << 62:
            even: Column = first + step * np.arange(count)
            return even
    if packed[:1] == _NARROW and len(packed) == 1 + _ONE.size + 2 * count:
        least = np.int64(_ONE.unpack_from(packed, 1)[0])
        narrow: Column = np.frombuffer(packed, "<u2", offset=1 + _ONE.size) + least
        return narrow
    return _unpacked("series", packed, count)


def encode_times(times: Times) -> bytes:
    if times[0] == times[-1] and not np.count_nonzero(times != times[0]):
        return _EVEN + _ONE.pack(int(times[0]))
    return _packed(times, _TIMES)


def decode_times(packed: bytes, count: int) -> Times:
    """Decode a column of times. Raises InvalidArgument if the bytes are not `count` times."""
    if packed[:1] == _EVEN and len(packed) == 1 + _ONE.size:
        return np.frombuffer(packed[1:] * count, np.int64)
    return _unpacked("times", packed, count)


def encode_time_bytes(times: bytes) -> bytes:
    """Do as `encode_times` without numpy, for the bytes of fewer than ENCODE_READINGS_MIN times."""
    first = times[:8]
    return _EVEN + first if times == first * (len(times) // 8) else _RAW + times


def time_bytes(packed: bytes, count: int) -> bytes:
    """Return the bytes of `decode_times`, without numpy for the forms that a few times have."""
    form, content = packed[:1], packed[1:]
    if form == _EVEN and len(content) == 8:
        return content * count
    if form == _RAW and len(content) == 8 * count:
        return content
    return decode_times(packed, count).tobytes()


def decode_values(values: bytes, count: int) -> Column:
    """Decode a column of values. Raises InvalidArgument if the bytes are not `count` values."""
    if len(values) != 8 * count:
        raise InvalidArgument("values", f"{len(values)} bytes for {counted(count)} of 8 bytes")
    return np.frombuffer(values, np.int64)


def _packed(column: Column, config: ChunkConfig) -> bytes:
    if len(column) >= limits.ENCODE_READINGS_MIN:
        packed: bytes = standalone.simple_compress(np.ascontiguousarray(column), config)
        if len(packed) < column.nbytes:
            return _PACKED + packed
    return _RAW + column.tobytes()


def _unpacked(field: str, packed: bytes, count: int) -> Column:
    codec = {_RAW: CODEC_RAW, _PACKED: CODEC_PCODEC}.get(packed[:1])
    if codec is None:
        raise InvalidArgument(field, f"{packed[:1].hex() or 'nothing'} is no form of a column")
    try:
        return unpack_column(codec, count, _INT64, packed[1:])
    except ValueError as error:
        raise InvalidArgument(field, str(error)) from error


def _check_count(count: int) -> None:
    if not 0 < count <= limits.READINGS_PER_REQUEST_MAX:
        raise InvalidArgument("count", f"{count} readings; 1 to {limits.READINGS_PER_REQUEST_MAX} are taken")
