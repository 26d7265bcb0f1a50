"""Functions that decode, encode and cut chunks of one series. Pure functions, any thread."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from appliance.errors import CorruptData
from appliance.model import FLOAT_TYPE, INTEGER_TYPE, ValueType
from appliance.tsdb.encoding.columns import (
    CODEC_RAW,
    Chunk,
    Columns,
    Times,
    pack,
    sort_keep_last,
    unpack,
    unpack_chunks,
)


def load_chunk(chunk: Chunk, *, value_type: ValueType, where: str) -> Columns:
    """Return the chunk's readings in order of time, each time once. Raises CorruptData."""
    try:
        columns = unpack(
            codec=chunk.codec,
            count=chunk.count,
            value_type=INTEGER_TYPE if chunk.has_integers else value_type,
            times=chunk.times,
            values=chunk.values,
        )
    except ValueError as error:
        raise _damaged(where, error) from error
    if chunk.has_integers and value_type is FLOAT_TYPE:
        columns = Columns(columns.times, columns.values.astype(np.float64))
    return sort_keep_last(columns)


def load_chunks(chunks: Sequence[Chunk], *, value_type: ValueType, where: str) -> Columns:
    """Decode chunks into readings in order of time. Of equal times, the later chunk's wins. Raises CorruptData."""
    if len(chunks) == 1:
        return load_chunk(chunks[0], value_type=value_type, where=where)
    try:
        return sort_keep_last(unpack_chunks(chunks, value_type=value_type))
    except ValueError as error:
        raise _damaged(where, error) from error


def _damaged(where: str, error: ValueError) -> CorruptData:
    return CorruptData(where, f"{error}; rebuild this node from its peers")


def pack_chunk(columns: Columns) -> Chunk:
    """Encode readings as one chunk, compressed if that is smaller. They must be sorted by time, and not empty."""
    codec, times, values = pack(columns.times, columns.values)
    return Chunk(codec, len(columns.times), times, values, int(columns.times[0]), int(columns.times[-1]))


def of_integers(chunk: Chunk) -> Chunk:
    """Mark a chunk that was written before its series was widened."""
    return replace(chunk, has_integers=True)


def widened(chunk: Chunk, *, where: str) -> Chunk:
    """Return a chunk of a series of floats with floats in its bytes, as a tail needs it. Raises CorruptData."""
    if not chunk.has_integers:
        return chunk
    columns = load_chunk(chunk, value_type=FLOAT_TYPE, where=where)
    return raw_chunk(columns.times, columns.values.view(np.int64))[0]


def clip(columns: Columns, first: int, last: int) -> Columns:
    """Return the readings with first <= time <= last."""
    times = columns.times
    if first <= int(times[0]) and int(times[-1]) <= last:
        return columns
    begin = int(times.searchsorted(first))
    end = int(times.searchsorted(last, side="right"))
    # A view would keep the whole decoded block in memory, and a query holds a part of one for each of its series.
    return Columns(times[begin:end].copy(), columns.values[begin:end].copy())


class Span(NamedTuple):
    """A span of time, both ends included."""

    first: int
    last: int

    def meets(self, first: int, last: int) -> bool:
        """Return whether this span overlaps first <= time <= last."""
        return self.first <= last and first <= self.last

    def covers(self, other: Span) -> bool:
        return self.first <= other.first and other.last <= self.last


def outside(times: Times, span: Span) -> NDArray[np.bool_]:
    return (times < span.first) | (times > span.last)


def without(columns: Columns, spans: Sequence[Span]) -> Columns:
    """Return the readings that lie in none of the spans. columns ascend."""
    for span in spans:
        times = columns.times
        begin = np.searchsorted(times, span.first)
        end = np.searchsorted(times, span.last, side="right")
        if begin == 0:
            columns = Columns(times[end:], columns.values[end:])
        elif begin < end:
            is_kept = outside(times, span)
            columns = Columns(times[is_kept], columns.values[is_kept])
    return columns


def chunks_without(
    chunks: Iterable[Chunk], spans: Sequence[Span], *, value_type: ValueType, where: str
) -> list[Chunk]:
    """Return the readings of the chunks that lie outside of the spans. A chunk that meets no span stays as it is."""
    found: list[Chunk] = []
    for chunk in chunks:
        met = [span for span in spans if span.meets(chunk.min_time, chunk.max_time)]
        if not met:
            found.append(chunk)
        elif not any(span.covers(Span(chunk.min_time, chunk.max_time)) for span in met):
            left = without(load_chunk(chunk, value_type=value_type, where=where), met)
            if len(left.times):
                found.append(pack_chunk(left))
    return found


def raw_chunk(times: Times, bits: NDArray[np.int64]) -> list[Chunk]:
    """Return the readings as one chunk, or no chunk if there are none."""
    if not len(times):
        return []
    return [Chunk(CODEC_RAW, len(times), times.tobytes(), bits.tobytes(), int(times.min()), int(times.max()))]
