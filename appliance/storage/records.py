"""The envelope around every durable record: a format, a checksum, the payload.

Layout, fixed for every format to come: byte 0 format, bytes 1-4 CRC-32 (big-endian) over
format, key and payload, then the payload. The key is under the checksum, so that a record that
turns up under another key is noticed as well as a flipped bit.
Pure functions, called on any thread.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator
from typing import Final

from appliance.errors import CorruptData, WrittenByNewer

RECORD_FORMAT: Final = 1
HEADER: Final = struct.Struct(">BI")
REBUILD_HINT: Final = "this node must not vote with this data"
"""The end of each message about damage.

The node's problem (daemon/lifecycle.py) says what follows: the peers rebuild the node, or it waits for a person.
"""

FORMAT_CHECKSUM: Final = zlib.crc32(bytes([RECORD_FORMAT]))
"""The value with which each checksum begins."""


def encode_record(key: bytes, payload: bytes) -> bytes:
    """Wrap a payload in the envelope: the format, and a CRC-32 that also covers the key."""
    return HEADER.pack(RECORD_FORMAT, zlib.crc32(payload, zlib.crc32(key, FORMAT_CHECKSUM))) + payload


def sound_payload(key: bytes | memoryview, record: bytes | memoryview) -> bytes | None:
    """Return a record's payload if its format and checksum are right, or else None.

    It is the fast form of `decode_record`.
    """
    stored = bytes(record)
    payload = stored[HEADER.size :]
    checksum = zlib.crc32(payload, zlib.crc32(key, FORMAT_CHECKSUM))
    return payload if stored.startswith(HEADER.pack(RECORD_FORMAT, checksum)) else None


def has_right_checksum(key: bytes, pieces: Iterator[bytes]) -> bool:
    """Verify a record of any format without holding all of it. The first piece has at least the header."""
    first = next(pieces)
    _, stored = HEADER.unpack_from(first)
    computed = zlib.crc32(first[:1] + key + first[HEADER.size :])
    for piece in pieces:
        computed = zlib.crc32(piece, computed)
    return bool(computed == stored)


def decode_record(key: bytes, record: bytes | memoryview, *, where: str) -> memoryview:
    """Verify a record's envelope, and return its payload as a view. `where` names the record in the error.

    Raises CorruptData if the checksum is wrong, and WrittenByNewer if it is right but the format is unknown: only a
    newer version writes such a record.
    """
    view = memoryview(record)
    if len(view) < HEADER.size:
        raise CorruptData(
            where, f"record has {len(view)} bytes, at least {HEADER.size} expected; {REBUILD_HINT}"
        )
    record_format, stored = HEADER.unpack_from(view)
    payload = view[HEADER.size :]
    computed = zlib.crc32(payload, zlib.crc32(key, zlib.crc32(view[:1])))
    if stored != computed:
        raise CorruptData(where, f"checksum is {stored:08x}, the bytes give {computed:08x}; {REBUILD_HINT}")
    if record_format != RECORD_FORMAT:
        raise WrittenByNewer(
            f"{where}: record format {record_format} is newer than this version knows "
            f"({RECORD_FORMAT}); start the version that wrote it, or a later one"
        )
    return payload
