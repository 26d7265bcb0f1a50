"""The key of a series: its two names, encoded as protobuf does in raftberry.v1.Readings.

Requests, answers and the table of series contain the same bytes, so a series is found without decoding its names.

    0A, length, sensor; 12, length, metric. Lengths are varints of one or two bytes, texts are UTF-8.

The series of text with the same names has a key of its own, which begins with 1A in place of 0A.

Pure functions, called on any thread.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from appliance import limits
from appliance.names.roll_ups import is_roll_up
from appliance.names.suffixes import SEPARATOR_BYTE

SeriesKey = bytes

Names = tuple[str, str]
"""Sensor and metric."""


@lru_cache(maxsize=1024)
def varint(number: int) -> bytes:
    """Encode a number as a protobuf varint."""
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


_SENSOR: Final = tuple(b"\x0a" + varint(size) for size in range(limits.NAME_BYTES_MAX + 1))
_METRIC: Final = tuple(b"\x12" + varint(size) for size in range(limits.NAME_BYTES_MAX + 1))
_TEXT_TAG: Final = b"\x1a"
NO_SERIES: Final = b""
"""The key of names that are too long: there is no such series."""


def key_of(sensor: str, metric: str) -> SeriesKey:
    first = sensor.encode()
    second = metric.encode()
    try:
        return _SENSOR[len(first)] + first + _METRIC[len(second)] + second
    except IndexError:
        return NO_SERIES


def text_key(key: SeriesKey) -> SeriesKey:
    """Return the key of the series of text with the same names."""
    return key and _TEXT_TAG + key[1:]


def number_key(key: SeriesKey) -> SeriesKey:
    """Return the key of the series of numbers with the same names. Messages hold these bytes, also for text."""
    return key and b"\x0a" + key[1:]


def is_text_key(key: SeriesKey) -> bool:
    return key.startswith(_TEXT_TAG)


def may_be_roll_up_key(key: SeriesKey) -> bool:
    """Rule out most series that are no roll-ups, without decoding their names."""
    return SEPARATOR_BYTE in key and not is_text_key(key)


def is_roll_up_key(key: SeriesKey) -> bool:
    # The test above is repeated, because a call for each key would slow down writes.
    return SEPARATOR_BYTE in key and not is_text_key(key) and is_roll_up(names_of(key)[1])


def names_of(key: SeriesKey) -> Names:
    sensor, metric = encoded_names_of(key)
    return sensor.decode(), metric.decode()


def encoded_names_of(key: SeriesKey) -> tuple[bytes, bytes]:
    """Return the sensor and the metric of a key, as UTF-8 bytes."""
    size = key[1]
    begin = 2
    if size > 127:
        size = size - 128 | key[2] << 7
        begin = 3
    end = begin + size
    return key[begin:end], key[end + (2 if key[end + 1] < 128 else 3) :]
