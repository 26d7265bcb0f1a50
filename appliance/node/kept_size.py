"""The size that a full store keeps under `drop_oldest`, however far the limits of its disk and quota fall.

Invariant: only a snapshot lowers it, so neither other files nor a smaller disk shrink the store. It rises with all
growth except that by *charged* entries, which the node applied while its store was full. Loop thread.

    meta 'disk': format 3, >QQ member id, kept size, or 0 if the store was not full
"""

from __future__ import annotations

import struct
from typing import Final

from appliance.model import MemberId
from appliance.storage.store import Record

DISK_KEY: Final = b"disk"
_FORMAT: Final = 3
_RECORD: Final = struct.Struct(">BQQ")


class KeptSize:
    def __init__(self, member: MemberId, stored: bytes | None, store_bytes: int, last_index: int) -> None:
        """Go on from `stored`, the value of `record` that the store holds. last_index: the end of the log."""
        self._member = member
        recorded_bytes = 0
        if stored is not None and len(stored) == _RECORD.size:
            version, owner, size_bytes = _RECORD.unpack(stored)
            # The record of another member came with a snapshot or a backup.
            recorded_bytes = size_bytes if (version, owner) == (_FORMAT, member) else 0
        self.size_bytes: int = recorded_bytes or store_bytes
        self.is_charging = False
        """True while the store is full, so that new entries must displace old readings."""

        # The log that a start replays was applied before. It is charged only if the store was full at the checkpoint.
        # If it never were, a Pi that loses power every night would outgrow its disk.
        self._replay_end_index = last_index
        self._charges_replay = recorded_bytes > 0

    def charges(self, index: int) -> bool:
        """Return whether the entry that is applied now must displace old readings."""
        return self._charges_replay if index <= self._replay_end_index else self.is_charging

    def keep(self, size_bytes: int) -> None:
        self.size_bytes = max(self.size_bytes, size_bytes)

    def record(self, uncharged_log_bytes: int) -> Record:
        """Return the record for a checkpoint. Its growth is not known yet, so the size of its log stands in."""
        size_bytes = self.size_bytes + uncharged_log_bytes if self.is_charging else 0
        return "meta", DISK_KEY, _RECORD.pack(_FORMAT, self._member, size_bytes)
