"""Numbers as keys of the store: eight bytes, big-endian, so that the keys sort as the numbers do."""

from __future__ import annotations

import struct
from typing import Final

from appliance.errors import CorruptData

_ID: Final = struct.Struct(">Q")


def encode_id(number: int) -> bytes:
    return _ID.pack(number)


def decode_id(table: str, key: bytes) -> int:
    if len(key) != _ID.size:
        raise CorruptData(f"store {table}", f"key {key!r} is no number")
    number: int = _ID.unpack(key)[0]
    return number
