"""The origin of a series: the measurement, tags and field of the line that wrote it, and the field's type.

Durable: tsdb/format/README.md shows the encoded form. Pure functions.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final, NamedTuple

_ESCAPED_NEWLINE: Final = b"\xff"
"""A newline inside a text, since newlines separate the texts. UTF-8 never has this byte."""

PREFIX_TAG: Final = "raftberry_prefix"
"""Tells the forwarded lines of a separated database from equal ones of other databases, which would replace them."""


class FieldType(IntEnum):
    """The type of a field in line protocol. The numbers are those of raftberry.v1.Origin."""

    FLOAT = 1
    INTEGER = 2
    UNSIGNED = 3
    BOOLEAN = 4
    STRING = 5


FIELD_TYPES: Final = {field_type.value: field_type for field_type in FieldType}
"""The types by the first byte of an encoded origin."""


class Origin(NamedTuple):
    """The names of a series as they were written, without escapes. tags: keys and values, in order of the keys."""

    measurement: str
    tags: tuple[tuple[str, str], ...]
    field: str
    field_type: FieldType


def encode_source(measurement: str, tags: tuple[tuple[str, str], ...]) -> bytes:
    """Encode a line's measurement and tags: the part of an origin that all fields of the line share."""
    return b"\n".join([_text(measurement), *(_text(text) for tag in tags for text in tag)])


def with_field(source: bytes, field: str, field_type: FieldType) -> bytes:
    """Return the encoded origin of one field of a line. source: the result of `encode_source`."""
    return b"%c%b\n%b" % (field_type, _text(field), source)


def decode_origin(encoded: bytes) -> Origin:
    """Decode an origin. Raises ValueError."""
    field, measurement, *tags = texts_of(encoded)
    return Origin(measurement, tuple(zip(tags[::2], tags[1::2], strict=True)), field, FieldType(encoded[0]))


def texts_of(encoded: bytes) -> list[str]:
    """Return the field, the measurement, and then the key and the value of each tag. Raises ValueError."""
    try:
        return encoded[1:].decode().split("\n")
    except UnicodeDecodeError:
        return [text.replace(_ESCAPED_NEWLINE, b"\n").decode() for text in encoded[1:].split(b"\n")]


def _text(text: str) -> bytes:
    return text.encode().replace(b"\n", _ESCAPED_NEWLINE)
