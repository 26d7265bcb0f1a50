"""Numbers for the heads (measurement and tags) and the field names of lines, as the lines spell them.

A field of ingest/readings.py is the sum of a head's number, a name's number and a type. So fields may come and go in
any combination, and a line costs one look-up for its head and one for each field.

Invariant: only valid spellings have a number, and a number keeps its meaning. A full vocabulary is therefore replaced,
not emptied. Loop thread only.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple
from zlib import crc32

from appliance.ingest.influx.values import LineError
from appliance.ingest.readings import TYPE_BITS, TYPE_MASK, Field
from appliance.limits import MIB, NAME_BYTES_MAX, ORIGIN_BYTES_MAX
from appliance.names.from_tags import FieldNames
from appliance.names.origins import FIELD_TYPES, encode_source, with_field

VOCABULARY_BYTES_MAX: Final = 32 * MIB
"""Enough for 100,000 heads of 190 bytes."""

WORD_BYTES: Final = 140
"""The memory of a head or a name, besides its text."""

WORD_BYTES_MIN: Final = 280
"""The least that a word counts. So a vocabulary holds 120,000 words at most, which is enough for all series."""

HEAD_BYTES_MAX: Final = 65_535
"""The length of measurement and tags together, as in InfluxDB."""

TAGS_MAX: Final = 256
"""The most tags in a line. A head is parsed without yielding, so this bounds that step."""

_HEAD_SHIFT: Final = 32
_PARSED_BYTES_MAX: Final = 256 << 10
"""The length of the heads that are kept in parsed form."""

_COMMA: Final = re.compile(rb"(?<!\\),")
_EQUALS: Final = re.compile(rb"(?<!\\)=")
_ESCAPED_IN_MEASUREMENT: Final = (b",", b" ")
_ESCAPED: Final = (b",", b"=", b" ")


class _Head(NamedTuple):
    """A parsed head. source: the part of an origin that its fields share."""

    names: FieldNames
    source: bytes


class Vocabulary:
    """Spellings and their numbers, none of which is 0."""

    def __init__(self) -> None:
        self.names: dict[bytes, int] = {}
        self._heads: dict[object, dict[bytes, int]] = {}
        self._spellings = [b""]
        self._size_bytes = 0
        self._parsed: dict[bytes, _Head] = {}
        self._parsed_bytes = 0

    @property
    def size_bytes(self) -> int:
        return self._size_bytes

    @property
    def is_full(self) -> bool:
        return self.excess_bytes > 0

    @property
    def excess_bytes(self) -> int:
        """The memory beyond the limit. A reader may add words to a full vocabulary until its part ends."""
        return self._size_bytes - VOCABULARY_BYTES_MAX

    def heads_of(self, writer: object) -> dict[bytes, int]:
        """Return one writer's map from heads to numbers.

        Writers share no field, so a cached field proves a permission.
        """
        heads = self._heads.get(writer)
        if heads is None:
            heads = self._heads[writer] = {}
            self._size_bytes += WORD_BYTES
        return heads

    def add_head(self, heads: dict[bytes, int], raw: bytes) -> int:
        """Validate a head (measurement and tags), add it to `heads`, and return its new number. Raises LineError."""
        self._parse(raw)
        number = heads[raw] = self._add(raw) << _HEAD_SHIFT
        return number

    def add_name(self, raw: bytes) -> int:
        """Validate a field's name, add it to `names`, and return its new number. Raises LineError."""
        if len(raw) > HEAD_BYTES_MAX:
            raise LineError(f"a field's name has more than {HEAD_BYTES_MAX} bytes")
        name = _text(_ESCAPED, raw)
        if not name:
            raise LineError("a field has no name")
        if name == "time":
            raise LineError("a field cannot be called time")
        number = self.names[raw] = self._add(raw) << TYPE_BITS
        return number

    def describe(self, field: int) -> Field:
        """Return the series and the origin of a field."""
        head = self._parse(self._spellings[field >> _HEAD_SHIFT])
        name = _text(_ESCAPED, self._spellings[field % (1 << _HEAD_SHIFT) >> TYPE_BITS])
        return Field(head.names.of(name), with_field(head.source, name, FIELD_TYPES[field & TYPE_MASK]))

    def _add(self, raw: bytes) -> int:
        self._size_bytes += max(len(raw) + WORD_BYTES, WORD_BYTES_MIN)
        self._spellings.append(raw)
        return len(self._spellings) - 1

    def _parse(self, raw: bytes) -> _Head:
        head = self._parsed.get(raw)
        if head is None:
            measurement, tags = _read_head(raw)
            if self._parsed_bytes > _PARSED_BYTES_MAX:
                self._parsed = {}
                self._parsed_bytes = 0
            head = self._parsed[raw] = _Head(FieldNames(measurement, tags), _source(measurement, tags))
            self._parsed_bytes += len(raw) + WORD_BYTES
        return head


def _source(measurement: str, tags: dict[str, str]) -> bytes:
    """Encode measurement and tags as the part of an origin that the fields of a head share.

    The state only counts an origin that is too large. So a huge head is not sent with each of its fields, but a
    placeholder that is just too large.
    """
    source = encode_source(measurement, tuple(sorted(tags.items())))
    if len(source) <= 2 * ORIGIN_BYTES_MAX:
        return source
    return encode_source(f"{crc32(source):x}".ljust(ORIGIN_BYTES_MAX), ())


def _read_head(raw: bytes) -> tuple[str, dict[str, str]]:
    """Parse a line's head into its unescaped measurement and tags. Raises LineError."""
    if len(raw) > HEAD_BYTES_MAX:
        raise LineError(f"measurement and tags have more than {HEAD_BYTES_MAX} bytes")
    if raw.count(b",") > TAGS_MAX:
        raise LineError(f"it has more than {TAGS_MAX} tags")
    has_escapes = b"\\" in raw
    first, *pieces = _COMMA.split(raw) if has_escapes else raw.split(b",")
    measurement = _text(_ESCAPED_IN_MEASUREMENT, first)
    if not measurement:
        raise LineError("the measurement is missing")
    tags: dict[str, str] = {}
    for piece in pieces:
        parts = _EQUALS.split(piece, 2) if has_escapes else piece.split(b"=", 2)
        if len(parts) != 2 or not parts[0] or not parts[1]:
            raise LineError("a tag is not KEY=VALUE")
        key, value = _text(_ESCAPED, parts[0]), _text(_ESCAPED, parts[1])
        if key in tags:
            raise LineError(f"the tag {key[:NAME_BYTES_MAX]} is there twice")
        tags[key] = value
    return measurement, tags


def _text(escaped: tuple[bytes, ...], raw: bytes) -> str:
    if b"\\" in raw:
        for character in escaped:
            raw = raw.replace(b"\\" + character, character)
    try:
        return raw.decode()
    except UnicodeDecodeError:
        raise LineError("it is not UTF-8") from None
