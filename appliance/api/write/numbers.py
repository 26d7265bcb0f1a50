"""Reads a request with a few elements of numbers in place, without protobuf.

Sensors send a few readings, and loggers send long columns of a few series. For both, parsing and numpy's calls would
cost more than the rest of the conversion. The readers return None for any other request, and refuse nothing. They do
not check keys: the caller takes only those of series that exist. Pure functions.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from google.protobuf.message import DecodeError
from msgspec import Struct

from appliance import limits
from appliance.api.write.layout import ELEMENTS_MIN
from appliance.api.write.message_parts import PART_BYTES, varint_at
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND
from appliance.tsdb.encoding.series_keys import SeriesKey
from raftberry.internal.v1 import wire_pb2

_READINGS_TAG: Final = 0x0A
_TIMES_TAG: Final = 0x22
_KINDS: Final = {0x2A: FLOAT_KIND, 0x32: INTEGER_KIND}

Place = tuple[int, int, int, int]
"""The offsets at which the times of an element begin and end, and those of its values."""

Numbers = tuple[SeriesKey, int, memoryview, memoryview, Place]
"""Key, kind, times and values of an element, and their place. A single reading may lack its time."""


class FewElements(Struct, frozen=True):
    """A request as `read_few` found it, with the ids of its series. Each sequence has one item for each element."""

    keys: Sequence[SeriesKey]
    kinds: Sequence[int]
    ids: Sequence[int]
    counts: Sequence[int]
    times: Sequence[memoryview]
    values: Sequence[memoryview]
    places: Sequence[Place]
    producer_id: str
    sequence: int

    @property
    def is_small(self) -> bool:
        """Whether it makes a SmallWrite: it is too short to be compressed, and has all times or needs only one."""
        is_of_one_moment = not any(self.times) and len(set(self.ids)) == len(self.ids)
        return sum(self.counts) < limits.ENCODE_READINGS_MIN and (all(self.times) or is_of_one_moment)


def read_few(raw: bytes) -> tuple[list[Numbers], int] | None:
    """Decode the leading elements of a WriteRequest in place, and return them with the offset at which they end.

    None unless they are fewer than ELEMENTS_MIN, and all hold numbers.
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
            time_size, time_at = varint_at(raw, key_end + 1)
            is_timed = raw[key_end] == _TIMES_TAG
            if not is_timed:
                time_size, time_at = 0, key_end
            time_end = time_at + time_size
            size, value_at = varint_at(raw, time_end + 1)
            kind = _KINDS.get(raw[time_end])
            if kind is None or not value_at + size == end <= len(raw):
                return None
            if size != (time_size if is_timed else 8) or not size or size & 7:
                return None
            size_bytes += size
            times, values = view[time_at:time_end], view[value_at:end]
            elements.append((raw[key_at:key_end], kind, times, values, (time_at, time_end, value_at, end)))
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
