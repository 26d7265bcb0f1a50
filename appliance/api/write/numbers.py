"""Reads a request with a few elements of numbers in place, without protobuf.

Sensors send one reading, and loggers send long columns of a few series. For both, parsing and numpy's calls would
cost more than the rest of the conversion. The readers return None for any other request, and refuse nothing. They do
not check keys: the caller takes only those of series that exist. Pure functions.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Final

from google.protobuf.message import DecodeError
from msgspec import Struct

from appliance import limits
from appliance.api.readings_bytes import TIME_TAG, VALUE_TAGS
from appliance.api.write.layout import ELEMENTS_MIN
from appliance.api.write.message_parts import PART_BYTES, varint_at
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND
from appliance.tsdb.encoding.series_keys import SeriesKey
from raftberry.internal.v1 import wire_pb2

_READINGS_TAG: Final = 0x0A
_TIMES_TAG: Final = 0x22
_KINDS: Final = {0x2A: FLOAT_KIND, 0x32: INTEGER_KIND}
_SINGLE_KINDS: Final = {tag: kind for kind, tag in VALUE_TAGS.items()}
_COLUMN_OF_ONE: Final = struct.Struct("<Hq")
"""A packed column of one reading: tag and length, then its eight bytes."""

_KEY_BYTES_MIN: Final = 6
"""The size of the shortest key: tag, length and one byte for each of sensor and metric."""

Single = tuple[SeriesKey, int, int | None, int, int]
"""Key, kind, time if there is one, and bits of a reading, and the offset at which its element ends."""

Numbers = tuple[SeriesKey, int, memoryview, memoryview, tuple[int, int, int]]
"""Key, kind, times and values of an element, and the offsets of its times, its values and its end."""


class FewElements(Struct, frozen=True):
    """A request as `read_few` found it, with the ids of its series. Each sequence has one item for each element."""

    keys: Sequence[SeriesKey]
    kinds: Sequence[int]
    ids: Sequence[int]
    counts: Sequence[int]
    times: Sequence[memoryview]
    values: Sequence[memoryview]
    places: Sequence[tuple[int, int, int]]
    producer_id: str
    sequence: int

    @property
    def is_small(self) -> bool:
        """Whether it makes a batch that is too short to be compressed. One reading has an operation of its own."""
        return 1 < sum(self.counts) < limits.ENCODE_READINGS_MIN


def read_single(raw: bytes) -> Single | None:
    """Decode a WriteRequest that holds exactly one number, without protobuf. None for any other request."""
    if not _KEY_BYTES_MIN < len(raw) <= PART_BYTES or raw[0] != _READINGS_TAG:
        return None
    begin = 2
    end = raw[1] + 2
    if end > 129:  # The element's length is a varint of two bytes.
        begin = 3
        end += (raw[2] << 7) - 127
    value_at = end - _COLUMN_OF_ONE.size
    if value_at < begin + _KEY_BYTES_MIN:
        return None
    if len(raw) != end and (len(raw) < end or raw[end] == _READINGS_TAG):
        return None  # The element is cut off, or another follows.
    tag, bits = _COLUMN_OF_ONE.unpack_from(raw, value_at)
    kind = _SINGLE_KINDS.get(tag)
    if kind is None:
        return None
    time_at = value_at - _COLUMN_OF_ONE.size
    if time_at > begin:
        # No name holds the second byte of this tag, so the end of a key cannot look like a time.
        tag, time = _COLUMN_OF_ONE.unpack_from(raw, time_at)
        if tag == TIME_TAG:
            return raw[begin:time_at], kind, time, bits, end
    return raw[begin:value_at], kind, None, bits, end


def read_few(raw: bytes) -> tuple[list[Numbers], int] | None:
    """Decode the leading elements of a WriteRequest in place, and return them with the offset at which they end.

    None unless they are fewer than ELEMENTS_MIN, and all hold numbers with times.
    """
    elements: list[Numbers] = []
    view = memoryview(raw)
    end = 0
    size_bytes = 0
    try:
        while end < len(raw) and raw[end] == _READINGS_TAG:
            size, key_at = varint_at(raw, end + 1)
            end = key_at + size
            # Give up early if elements of this size would be too many.
            if len(elements) + (len(raw) - key_at) // (size + 2) >= ELEMENTS_MIN:
                return None
            size, at = varint_at(raw, key_at + 1)
            size, at = varint_at(raw, at + size + 1)
            key_end = at + size
            size, time_at = varint_at(raw, key_end + 1)
            value_size, value_at = varint_at(raw, time_at + size + 1)
            kind = _KINDS.get(raw[time_at + size])
            if raw[key_end] != _TIMES_TAG or kind is None or not value_at + size == end <= len(raw):
                return None
            if value_size != size or not size or size & 7:
                return None
            size_bytes += size
            times, values = view[time_at : time_at + size], view[value_at:end]
            elements.append((raw[key_at:key_end], kind, times, values, (time_at, value_at, end)))
    except DecodeError:
        return None
    return (elements, end) if 0 < size_bytes <= 8 * limits.READINGS_PER_REQUEST_MAX else None


def read_rest(raw: bytes, end: int) -> tuple[bytes, int] | None:
    """Return (producer id, sequence) from the bytes after offset `end`. None if they are invalid or hold elements."""
    if end == len(raw):
        return b"", 0
    if len(raw) - end > PART_BYTES:
        return None
    try:
        rest = wire_pb2.WriteRequestParts.FromString(raw[end:])
    except DecodeError:
        return None
    return None if rest.readings else (rest.producer_id, rest.sequence)
