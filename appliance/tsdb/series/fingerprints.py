"""Checksums that distinguish a retried write from another write with the same sequence.

Invariant: the checksum depends on the content, not on its form. A retry may come through another node, which knows
fewer refs of series or packs columns differently. That node may also give another time to a reading that came
without one. So the time of a single reading is left out, and the times that the sender gave have `times_checksum`.

Several single readings have a checksum over columns. A stored record of a producer may have their
`fingerprint_parts` instead. Pure functions.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Sequence
from typing import Final

from appliance.tsdb.encoding.batch import KIND_MASK, Batch
from appliance.tsdb.encoding.kinds import FLOAT_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import SeriesKey, encoded_names_of

_HEADER: Final = struct.Struct("<IB")
"""The number of a series' readings, and their kind: 0 for floats, 1 for integers, 2 for texts."""


def fingerprint(batch: Batch, keys: Sequence[SeriesKey]) -> int:
    """Return the checksum of a batch's content. keys: the series of each part, as `Batch.lengths` cuts it."""
    if len(keys) == 1 or len(keys) < len(batch.series):
        return fingerprint_parts(batch, keys)
    return fingerprint_columns(batch, keys)


def fingerprint_columns(batch: Batch, keys: Sequence[SeriesKey]) -> int:
    """Return the CRC-32 over the names, the kinds and the values of single readings."""
    return with_values(batch, series_checksum(batch, keys))


def series_checksum(batch: Batch, keys: Sequence[SeriesKey]) -> int:
    """Return the CRC-32 over a batch's names and kinds. Batches of the same series can reuse it for `with_values`."""
    kinds = ((batch.series & KIND_MASK) - FLOAT_KIND).astype("u1")
    return zlib.crc32(kinds.data, zlib.crc32(b"".join(keys)))


def columns_header(keys: Sequence[SeriesKey], kinds: Sequence[int]) -> bytes:
    """Return the bytes that `series_checksum` sums up."""
    return b"".join(keys) + bytes([kind - FLOAT_KIND for kind in kinds])


def with_values(batch: Batch, checksum: int) -> int:
    """Continue the batch's `series_checksum` over its values and texts, which gives `fingerprint_columns`."""
    return _with_texts(batch, zlib.crc32(batch.bits.tobytes(), checksum))


def fingerprint_parts(batch: Batch, keys: Sequence[SeriesKey]) -> int:
    """Return the CRC-32 over names, kinds, values and times, part by part."""
    checksum = 0
    begin = 0
    times, values = batch.times.tobytes(), batch.bits.tobytes()
    for key, count in zip(
        keys, [1] * len(keys) if batch.lengths is None else batch.lengths.tolist(), strict=True
    ):
        part = slice(8 * begin, 8 * (begin + count))
        checksum = zlib.crc32(part_header(key, count, batch.series.item(begin) & KIND_MASK), checksum)
        if count > 1:
            checksum = zlib.crc32(times[part], checksum)
        checksum = zlib.crc32(values[part], checksum)
        begin += count
    return _with_texts(batch, checksum)


def fingerprint_one(key: SeriesKey, kind: int, value: bytes) -> int:
    """Return the checksum of a batch of one number."""
    assert kind != TEXT_KIND
    return zlib.crc32(part_header(key, 1, kind) + value)


def times_checksum(times: bytes) -> int:
    """Return the checksum of the times that a sender gave, as little-endian int64. It is 0 only for none."""
    return (zlib.crc32(times) or 1) if times else 0


def part_header(key: SeriesKey, count: int, kind: int) -> bytes:
    """Return what `fingerprint_parts` sums up before the times and values of a part."""
    return b"%b\0%b\0" % encoded_names_of(key) + _HEADER.pack(count, kind - FLOAT_KIND)


def _with_texts(batch: Batch, checksum: int) -> int:
    """Continue a checksum over the batch's texts.

    Every input lists them in the order in which they first occur, so a retry has the same order.
    """
    return zlib.crc32(b"\xff".join(batch.texts), checksum)
