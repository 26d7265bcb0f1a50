"""Cuts the bytes of a large protobuf message into parts that are messages themselves.

Parsing a message of two million empty elements takes a tenth of a second and 100 MiB in one call. The parts are parsed
one by one, so a count can be refused early, and the loop is given back in between. Pure functions.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from google.protobuf.message import DecodeError

PART_BYTES: Final = 8 << 10

_VARINT: Final = 0
_DELIMITED: Final = 2
_FIXED_BYTES: Final = {1: 8, 5: 4}
_VARINT_BITS_MAX: Final = 70


def parts_of(raw: bytes) -> Iterator[bytes]:
    """Yield parts of whole fields. A part larger than PART_BYTES is a single field. Raises DecodeError."""
    start = end = 0
    while len(raw) - start > PART_BYTES:
        following = _field_end(raw, end)
        if following - start > PART_BYTES:
            end = following if end == start else end
            yield raw[start:end]
            start = end
        else:
            end = following
    if start < len(raw):
        yield raw[start:]


def has_more_fields(part: bytes, count: int) -> bool:
    """Return whether the message within a single field has more than `count` fields. Raises DecodeError."""
    tag, index = _varint(part, 0)
    if tag & 7 != _DELIMITED:
        return False
    _, index = _varint(part, index)
    for _ in range(count):
        if index >= len(part):
            break
        index = _field_end(part, index)
    return index < len(part)


def _field_end(raw: bytes, start: int) -> int:
    tag, index = _varint(raw, start)
    kind = tag & 7
    if kind in _FIXED_BYTES:
        end = index + _FIXED_BYTES[kind]
    elif kind in (_VARINT, _DELIMITED):
        number, end = _varint(raw, index)
        end += number if kind == _DELIMITED else 0
    else:
        raise DecodeError(f"wire type {kind}")
    if end > len(raw):
        raise DecodeError("a field is cut off")
    return end


def _varint(raw: bytes, index: int) -> tuple[int, int]:
    """Return a number and the place after it."""
    number = shift = 0
    while index < len(raw) and shift < _VARINT_BITS_MAX:
        byte = raw[index]
        number |= (byte & 127) << shift
        index += 1
        if byte < 128:
            return number, index
        shift += 7
    raise DecodeError("a number is cut off")
