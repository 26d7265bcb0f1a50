"""A cache of series names, by their spelling in InfluxDB's line protocol.

Invariant: the cache takes at most CACHE_BYTES_MAX, and its names are those of names/from_tags.py. Loop thread only.
"""

from __future__ import annotations

import re
from typing import Final

from appliance.ingest.series import Series
from appliance.limits import NAME_BYTES_MAX
from appliance.names.from_tags import FieldNames

CACHE_BYTES_MAX: Final = 16 << 20
ENTRY_BYTES: Final = 500
"""The estimated memory of one series, besides the text of its line."""

HEAD_BYTES_MAX: Final = 65_535
"""The length of measurement and tags together, as in InfluxDB."""

TAGS_MAX: Final = 256

_COMMA: Final = re.compile(rb"(?<!\\),")
_EQUALS: Final = re.compile(rb"(?<!\\)=")
_ESCAPED_IN_MEASUREMENT: Final = (b",", b" ")
_ESCAPED: Final = (b",", b"=", b" ")


class LineError(ValueError):
    """A line cannot be read. The text says why."""


class Head(dict[bytes, Series]):
    """Measurement and tags of a line. Gives the series of each field key, as the line spells it."""

    __slots__ = ("_cache", "_names")

    def __init__(self, cache: SeriesCache, measurement: str, tags: dict[str, str]) -> None:
        super().__init__()
        self._cache = cache
        self._names = FieldNames(measurement, tags)

    def __missing__(self, key: bytes) -> Series:
        if len(key) > HEAD_BYTES_MAX:
            raise LineError(f"a field's name has more than {HEAD_BYTES_MAX} bytes")
        field = _text(_ESCAPED, key)
        if not field:
            raise LineError("a field has no name")
        if field == "time":
            raise LineError("a field cannot be called time")
        series = self[key] = self._names.of(field)
        self._cache.size_bytes += len(key) + ENTRY_BYTES
        return series


class SeriesCache:
    """Heads of lines by their bytes."""

    def __init__(self) -> None:
        self.heads: dict[bytes, Head] = {}
        self.size_bytes = 0

    def bound(self) -> None:
        """Forget everything if the cache is too large. Call between two lines."""
        if self.size_bytes > CACHE_BYTES_MAX:
            self.clear()

    def clear(self) -> None:
        """Forget everything. Heads refer to their cache, so a cache that is only dropped waits for the collector."""
        self.heads.clear()
        self.size_bytes = 0

    def head(self, raw: bytes) -> Head:
        """Return the cached measurement and tags, or read them. Raises LineError."""
        head = self.heads.get(raw)
        if head is None:
            head = self.heads[raw] = Head(self, *_read_head(raw))
            self.size_bytes += len(raw) + ENTRY_BYTES
        return head


def _read_head(raw: bytes) -> tuple[str, dict[str, str]]:
    """Return measurement and tags."""
    if len(raw) > HEAD_BYTES_MAX:
        raise LineError(f"measurement and tags have more than {HEAD_BYTES_MAX} bytes")
    if raw.count(b",") > TAGS_MAX:
        raise LineError(f"it has more than {TAGS_MAX} tags")
    first, *pieces = _COMMA.split(raw)
    measurement = _text(_ESCAPED_IN_MEASUREMENT, first)
    if not measurement:
        raise LineError("the measurement is missing")
    tags: dict[str, str] = {}
    for piece in pieces:
        key, value = _read_tag(piece)
        if key in tags:
            raise LineError(f"the tag {key[:NAME_BYTES_MAX]} is there twice")
        tags[key] = value
    return measurement, tags


def _read_tag(piece: bytes) -> tuple[str, str]:
    parts = _EQUALS.split(piece, 2)
    if len(parts) != 2 or not parts[0] or not parts[1]:
        raise LineError("a tag is not KEY=VALUE")
    return _text(_ESCAPED, parts[0]), _text(_ESCAPED, parts[1])


def _text(escaped: tuple[bytes, ...], raw: bytes) -> str:
    if b"\\" in raw:
        for character in escaped:
            raw = raw.replace(b"\\" + character, character)
    try:
        return raw.decode()
    except UnicodeDecodeError:
        raise LineError("it is not UTF-8") from None
