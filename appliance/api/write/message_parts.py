"""Cuts the bytes of a large protobuf message into parts that are messages themselves.

Parsing a message of two million empty elements takes a tenth of a second and 100 MiB in one call. The parts are parsed
one by one, so a count can be refused early, and the event loop runs in between. Pure functions.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Final

import numpy as np
from google.protobuf.message import DecodeError, Message
from numpy.typing import NDArray

PART_BYTES: Final = 8 << 10
"""The most bytes that are parsed in one step. A request up to this size is converted without yielding."""

SHORT_FIELDS_MAX: Final = 400_000
"""The most short fields that are parsed in one call, which takes some 10 ms and 16 MiB."""

_SHORT_FIELD_BYTES: Final = 9
"""With tag and length. Of longer fields, hardly more than SHORT_FIELDS_MAX fit into a request."""

_SCAN_BYTES: Final = 64 << 10
"""Temporary arrays of this size reuse memory. Those of a whole request would cost more in page faults than in work."""

_LONGER_FROM: Final = np.array([1 << 7, 1 << 14, 1 << 21, 1 << 28])
"""The lengths from which a varint has one more byte."""

_VARINT: Final = 0
_DELIMITED: Final = 2
_FIXED_BYTES: Final = {1: 8, 5: 4}
_VARINT_BITS_MAX: Final = 70


def parts_of(raw: bytes | memoryview) -> Iterator[bytes]:
    """Split a protobuf message between its fields into parts of at most PART_BYTES. Raises DecodeError.

    A larger field becomes a part of its own.
    """
    start = end = 0
    while len(raw) - start > PART_BYTES:
        following = _field_end(raw, end)
        if following - start > PART_BYTES:
            end = following if end == start else end
            yield bytes(raw[start:end])
            start = end
        else:
            end = following
    if start < len(raw):
        yield bytes(raw[start:])


def parts_by_trial(raw: memoryview, message_type: type[Message]) -> Iterator[bytes]:
    """Split a message as `parts_of` does, but far faster if its fields are tiny. Raises DecodeError.

    A prefix parses only if it ends between two fields, so protobuf can find the cut.
    """
    while raw:
        part = _parsable_prefix(raw, message_type) or next(parts_of(raw))
        yield part
        raw = raw[len(part) :]


def _parsable_prefix(raw: memoryview, message_type: type[Message]) -> bytes | None:
    for size in range(PART_BYTES, max(PART_BYTES - _SHORT_FIELD_BYTES, 0), -1):
        prefix = bytes(raw[:size])
        with suppress(DecodeError):
            message_type.FromString(prefix)
            return prefix
    return None


def content_of(field: bytes) -> memoryview:
    """Return the payload of one encoded field, or nothing if it is not length-delimited. Raises DecodeError."""
    tag, index = varint_at(field, 0)
    return memoryview(field)[varint_at(field, index)[1] if tag & 7 == _DELIMITED else len(field) :]


def has_more_fields(message: bytes | memoryview, count: int) -> bool:
    """Return whether a message has more than `count` fields. Raises DecodeError."""
    index = 0
    for _ in range(count):
        if index >= len(message):
            break
        index = _field_end(message, index)
    return index < len(message)


def may_have_too_many(raw: bytes, numbers: Collection[int]) -> bool:
    """Return whether the length-delimited fields `numbers`, at any depth, may be too many for one call of protobuf.

    It counts the pairs of bytes that look like the tag and length of a short field, so it may overestimate.
    """
    if len(raw) <= 2 * SHORT_FIELDS_MAX:
        return False
    count = 0
    for start in range(0, len(raw), _SCAN_BYTES):
        # A tag or length may be written with more bytes than it needs: its first byte then has the highest bit.
        low_bits = np.frombuffer(raw, np.uint8)[start : start + _SCAN_BYTES + 1] & 127
        tags = low_bits[:-1] * (low_bits[1:] <= _SHORT_FIELD_BYTES - 2)
        count += sum(int(np.count_nonzero(tags == one << 3 | _DELIMITED)) for one in numbers)
    return count > SHORT_FIELDS_MAX


def field_sizes(sizes: NDArray[np.int64]) -> NDArray[np.int64]:
    """Return the sizes of fields with tag and length, from the sizes of their contents."""
    whole: NDArray[np.int64] = sizes + 2 + _LONGER_FROM.searchsorted(sizes, "right")
    return whole


def _field_end(raw: bytes | memoryview, start: int) -> int:
    tag, index = varint_at(raw, start)
    kind = tag & 7
    if kind in _FIXED_BYTES:
        end = index + _FIXED_BYTES[kind]
    elif kind in (_VARINT, _DELIMITED):
        number, end = varint_at(raw, index)
        end += number if kind == _DELIMITED else 0
    else:
        raise DecodeError(f"wire type {kind}")
    if end > len(raw):
        raise DecodeError("a field is cut off")
    return end


def varint_at(raw: bytes | memoryview, index: int) -> tuple[int, int]:
    """Decode the varint at `index`, and return it with the offset after it. Raises DecodeError."""
    if index < len(raw) and (number := raw[index]) < 128:
        return number, index + 1
    number = shift = 0
    while index < len(raw) and shift < _VARINT_BITS_MAX:
        byte = raw[index]
        number |= (byte & 127) << shift
        index += 1
        if byte < 128:
            return number, index
        shift += 7
    raise DecodeError("a number is cut off")
