"""The bytes of a Readings message with one reading: the key of its series, then 20 bytes with time and value.

Requests are taken apart and answers are joined in this form, so that no reading becomes a message of its own. Pure
functions.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from itertools import repeat
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.tsdb.encoding.series_keys import SeriesKey, varint

READING: Final = np.dtype([("time_tag", "<u2"), ("time", "<i8"), ("value_tag", "<u2"), ("value", "<i8")])
"""The end of the message: two packed columns of 8 bytes, each after its tag and length."""

ONE_READING: Final = struct.Struct("<HqHQ")
"""The same layout, for a single message."""

READING_BYTES: Final = READING.itemsize
TIME_TAG: Final = 0x0822
VALUE_TAGS: Final = (0x082A, 0x0832)
"""Tag and length of a float, and of an integer."""

_OPAQUE: Final = np.dtype((np.void, READING_BYTES))
"""A reading without fields, which numpy copies in one piece."""

Readings = NDArray[np.void]
"""An array of the type READING."""


def value_tags_of(listed: NDArray[np.int64]) -> NDArray[np.uint16]:
    """Return the tag of each series' value. listed: as tsdb/series/ref_writes.py has them."""
    return np.array(VALUE_TAGS, np.uint16).take(listed & 1)


def at_each_byte(raw: bytes | bytearray) -> NDArray[np.void]:
    """Return a view whose item N is the READING_BYTES from byte N on."""
    return np.ndarray(len(raw) - READING_BYTES + 1, _OPAQUE, raw, strides=1)


def element(field_tag: bytes, key: SeriesKey, reading: bytes) -> bytes:
    """Return a Readings message as an element of a repeated field."""
    return field_tag + varint(len(key) + READING_BYTES) + key + reading


def join(field_tag: bytes, keys: Sequence[SeriesKey], readings: Readings) -> bytes:
    """Return a repeated field of Readings messages."""
    return b"".join(map(element, repeat(field_tag), keys, readings.view(_OPAQUE).tolist()))
