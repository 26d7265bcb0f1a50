"""The origin of a series: the measurement, tags and field of the line that wrote it, and the field's type.

Durable: tsdb/format/README.md shows the encoded form. Pure functions.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from enum import IntEnum
from typing import Final, NamedTuple

_ESCAPED_NEWLINE: Final = b"\xff"
"""A newline inside a text, since newlines separate the texts. UTF-8 never has this byte."""

PREFIX_TAG: Final = "raftberry_prefix"
"""Tells the forwarded lines of a separated database from equal ones of other databases, which would replace them."""

OWN_TAG_PREFIX: Final = "raftberry_own_"
"""Begins the key of a line's own tag that has made way for a site's tag of that key, on its way to a Raftberry."""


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


def with_site_tags(own: Mapping[str, str], site: Mapping[str, str]) -> dict[str, str]:
    """Return the tags of a line together with those of its site. `without_site_tags` undoes it."""
    return {OWN_TAG_PREFIX * _makes_way(key, site) + key: value for key, value in own.items()} | dict(site)


def without_site_tags(tags: Mapping[str, str], site: Collection[str]) -> dict[str, str]:
    return {
        key.removeprefix(OWN_TAG_PREFIX * _makes_way(key, site)): value
        for key, value in tags.items()
        if key not in site
    }


def _makes_way(key: str, site: Collection[str]) -> bool:
    # A centre may forward in turn, with the same key.
    while key not in site and key.startswith(OWN_TAG_PREFIX):
        key = key.removeprefix(OWN_TAG_PREFIX)
    return key in site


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
