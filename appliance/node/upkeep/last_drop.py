"""The record of the last entry that dropped readings. A leader needs it to tell which requests for a drop are met.

meta 'dropped': format 1, >Q index
"""

from __future__ import annotations

import struct
from typing import Final

from appliance.storage.store import Record, Store

_KEY: Final = b"dropped"
_FORMAT: Final = 1
_RECORD: Final = struct.Struct(">BQ")


def dropped_records(index: int) -> list[Record]:
    """Return the record for a checkpoint, if there was a drop."""
    return [("meta", _KEY, _RECORD.pack(_FORMAT, index))] if index else []


def read_dropped_index(store: Store) -> int:
    """Return the last drop that the store's checkpoint covers, or 0 if none is known."""
    with store.snapshot() as reader:
        stored = reader.get("meta", _KEY)
    if stored is None or len(stored) != _RECORD.size:
        return 0
    version, index = _RECORD.unpack(stored)
    return int(index) if version == _FORMAT else 0
