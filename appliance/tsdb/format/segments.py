"""Segments: the readings of many series that one checkpoint stored in row groups, and compacted segments.

A checkpoint writes one segment of level 0. Several of them are compacted into one of level 1, and several of level 1
into tails and blocks. Golden bytes are in the tests.

    segments   >BQ level, log index of      format 1, >QQQqq readings, bytes, last series that it holds for certain,
               its newest checkpoint        first time, last time

Invariant: each reading counts once. A compaction proceeds from series to series (tsdb/compaction/compact.py). Up to the
last series that it reached, its own segment counts; after it, the segments that it replaces count. Readings of a series
up to its `compacted_index` are in tails and blocks, and don't count here. Row groups without a record in this table are
ignored, and the next checkpoint deletes them. Pure functions, any thread.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.storage.store import Record, StoreReader
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.encoding.fields import FORMAT, Cursor, decode

LEVEL_COMPACTED: Final = 1
LEVEL_TAILS: Final = 2
"""A compaction of this level leaves no segment: every series goes into tails and blocks."""

COMPLETE: Final = (1 << 64) - 1

_KEY: Final = struct.Struct(">BQ")
_VALUE: Final = struct.Struct(">QQQqq")


class Segment(NamedTuple):
    """The record of one segment.

    `newest` is the log index of its newest checkpoint. `reached` is the last series that it certainly holds, or
    COMPLETE.
    """

    level: int
    newest: int
    reading_count: int = 0
    size_bytes: int = 0
    reached: int = COMPLETE
    first_time: int = (1 << 63) - 1
    last_time: int = -(1 << 63)

    @property
    def key(self) -> bytes:
        """The key of this record, which is also the key prefix of its row groups."""
        return _KEY.pack(self.level, self.newest)

    @property
    def record(self) -> Record:
        fields = (self.reading_count, self.size_bytes, self.reached, self.first_time, self.last_time)
        return "segments", self.key, bytes([FORMAT]) + _VALUE.pack(*fields)

    @property
    def is_complete(self) -> bool:
        return self.reached == COMPLETE

    def extended(self, times: Times, size_bytes: int) -> Segment:
        """Return the segment with more readings, whose row groups have this size."""
        return self._replace(
            reading_count=self.reading_count + len(times),
            size_bytes=self.size_bytes + size_bytes,
            first_time=min(self.first_time, int(times.min())),
            last_time=max(self.last_time, int(times.max())),
        )

    def replaces(self, other: Segment) -> bool:
        """Return whether `other` is an input of the compaction that writes this segment."""
        return other.level < self.level and other.newest <= self.newest


def decode_segment(key: bytes, record: bytes) -> Segment:
    def read(cursor: Cursor) -> Segment:
        level, newest = _KEY.unpack(key)
        return Segment(level, newest, *cursor.unpack(_VALUE))

    return decode("segments", key, record, read)


def segment_of(row_group_key: bytes) -> Segment:
    """Return the segment to which a row group's key belongs, with only its level and log index set."""
    return Segment(*_KEY.unpack_from(row_group_key))


def read_segments(reader: StoreReader) -> list[Segment]:
    """Return all segments, oldest first. The output of a running compaction comes after its inputs."""
    found = [decode_segment(key, record) for key, record in reader.scan("segments")]
    return sorted(found, key=lambda segment: (segment.newest, segment.level))


def segments_of(segments: Iterable[Segment], ref: int, compacted_index: int) -> Iterator[Segment]:
    """Yield the segments from which a series' readings must be read, the oldest first.

    The others have been compacted for this series, or their compaction has not reached it yet.
    """
    segments = list(segments)
    unfinished = [segment for segment in segments if not segment.is_complete]
    for segment in segments:
        is_replaced = any(one.replaces(segment) and ref <= one.reached for one in unfinished)
        if segment.newest > compacted_index and ref <= segment.reached and not is_replaced:
            yield segment


def counts_for(
    segments: Iterable[Segment],
    segment: Segment,
    refs: NDArray[np.int64],
    compacted_indexes: NDArray[np.int64],
) -> NDArray[np.bool_]:
    """Return a mask of the series whose readings must be read from `segment`. It is `segments_of` for many series."""
    replaced = [one.reached for one in segments if not one.is_complete and one.replaces(segment)]
    is_counted: NDArray[np.bool_] = compacted_indexes < segment.newest
    if not segment.is_complete:
        is_counted &= refs <= segment.reached
    return is_counted & (refs > max(replaced)) if replaced else is_counted


def orphans(reader: StoreReader) -> list[tuple[str, bytes]]:
    """Return the prefixes of row groups without a segment: a crash interrupted the checkpoint that wrote them."""
    known = {segment.key for segment in read_segments(reader)}
    found = {key[: _KEY.size] for key in reader.keys("sheets")}
    return [("sheets", prefix) for prefix in sorted(found - known)]
