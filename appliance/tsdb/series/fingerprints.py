"""Checksums that distinguish a retried write from another write with the same sequence.

Invariant: the checksum depends on the content, not on its form. A retry may come through another node, which knows
fewer refs of series or packs columns differently. That node may also give another time to a reading that came
without one. So the time of a single reading is left out.

From features.SERIES_REFS on, several single readings have a checksum over columns. Earlier writes are recognized
by `fingerprint_singles`. Pure functions.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterable
from typing import Final

from appliance.tsdb.encoding.columns import Columns
from appliance.tsdb.encoding.series_keys import SeriesKey, encoded_names_of, key_of
from raftberry.internal.v1 import command_pb2

_HEADER: Final = struct.Struct("<IB")
"""The number of a series' readings, and whether they are integers."""


def fingerprint_write(columns: list[tuple[command_pb2.SeriesColumns, Columns]]) -> int:
    """Return the CRC-32 over names, kinds, values and times of decoded columns.

    The time of a single reading is left out.
    """
    checksum = 0
    for message, decoded in columns:
        checksum = _header(message.sensor.encode(), message.metric.encode(), message, checksum)
        if message.count > 1:
            checksum = zlib.crc32(decoded.times.data, checksum)
        checksum = zlib.crc32(decoded.values.data, checksum)
    return checksum


def fingerprint_single(write: command_pb2.WriteReadings) -> int:
    """Return the fingerprint_write of single readings, without decoding them."""
    checksum = 0
    for message in write.columns:
        header = _header(message.sensor.encode(), message.metric.encode(), message, checksum)
        checksum = zlib.crc32(message.values, header)
    return checksum


def fingerprint_singles(keys: Iterable[SeriesKey], kinds: bytes, values: bytes) -> int:
    """Return the fingerprint_single of readings by key. kinds: one byte for each series, 1 for integers."""
    checksum = 0
    for index, key in enumerate(keys):
        checksum = zlib.crc32(b"%b\0%b\0" % encoded_names_of(key), checksum)
        checksum = zlib.crc32(_HEADER.pack(1, kinds[index]), checksum)
        checksum = zlib.crc32(values[8 * index : 8 * index + 8], checksum)
    return checksum


def list_checksum(keys: Iterable[SeriesKey], kinds: bytes) -> int:
    """Return the checksum over the series of several single readings."""
    return zlib.crc32(kinds, zlib.crc32(b"".join(keys)))


def fingerprint_list(checksum: int, values: bytes) -> int:
    """Return the checksum of several single readings. checksum: the list_checksum of their series."""
    return zlib.crc32(values, checksum)


def fingerprint_columns(write: command_pb2.WriteReadings) -> int:
    """Return the fingerprint_list of single readings that come by name."""
    columns = list(write.columns)
    checksum = list_checksum(
        [key_of(message.sensor, message.metric) for message in columns],
        bytes([message.integer for message in columns]),
    )
    return fingerprint_list(checksum, b"".join([message.values for message in columns]))


def _header(sensor: bytes, metric: bytes, message: command_pb2.SeriesColumns, checksum: int) -> int:
    names = zlib.crc32(b"%b\0%b\0" % (sensor, metric), checksum)
    return zlib.crc32(_HEADER.pack(message.count, message.integer), names)
