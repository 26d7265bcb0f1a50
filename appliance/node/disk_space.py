"""The space on this node's disk: its free space, and the free pages in the store's file.

A file of LMDB never shrinks, so deleted readings make space for new readings, but not for the journal or for other
programs.

Invariant: `drop_oldest` frees what the store's own growth takes, and nothing for other files, not even the journal.
Each checkpoint stores the mark, for this member only, so that a start can tell the two apart. Loop thread.

    meta 'disk': format 2, >QQQ member id, mark, size that has fitted
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Final

from appliance.model import MemberId
from appliance.node.options import DROP_OLDEST, NodeOptions
from appliance.storage.store import Record, StorePages

FLOOR_PART: Final = 4
"""The fraction of `disk_free_bytes_min` for which no free pages stand in. The journal needs it, and so does a value
that finds no run of free pages long enough."""

MARGIN_PART: Final = 16
"""The fraction of the store's largest size that `drop_oldest` keeps free, so that no write is refused."""

OVERSHOOT_PART: Final = 8
"""The fraction of `disk_free_bytes_min` by which the store may pass its mark. Drops follow the growth."""

MARK_MIN_PART: Final = 16
"""The fraction of `disk_free_bytes_min` that is the lowest mark. An empty store would otherwise keep no reading."""

DISK_KEY: Final = b"disk"
_FORMAT: Final = 2
_RECORD: Final = struct.Struct(">BQQQ")
_NO_MARK: Final = 2**64 - 1
"""The mark in the record of a checkpoint whose growth is kept. The record is made before that growth is known."""


class DiskSpace:
    def __init__(self, options: Callable[[], NodeOptions]) -> None:
        self._options = options
        self.pages = StorePages(0, 0, 0)
        self._with_store_bytes: int | None = None
        """The free space plus the store's file, at the last observation. The store's growth does not change it."""

        self._fitted_bytes = 0
        """The size that the store may keep because it has fitted. Other files do not lower it."""

        self._observed_mark_bytes: int | None = None
        """The mark at the last observation, which may be one before the start. None if it is not known."""

        self.awaits_history = False
        """True until the store holds the readings from before this node's vote, or from before its space returned."""

    def records(self, member: MemberId) -> list[Record]:
        """Return the last observation as a record for a checkpoint, if there is one."""
        if self._observed_mark_bytes is None:
            return []
        mark_bytes = _NO_MARK if self._keeps_growth else self._observed_mark_bytes
        return [("meta", DISK_KEY, _RECORD.pack(_FORMAT, member, mark_bytes, self._fitted_bytes))]

    def restore(self, member: MemberId, stored: bytes | None) -> None:
        """Go on from the store's record. That of another member came with a snapshot or a backup, and is ignored."""
        if stored is None or len(stored) != _RECORD.size:
            return
        version, owner, *sizes = _RECORD.unpack(stored)
        if (version, owner) == (_FORMAT, member):
            self._observed_mark_bytes, self._fitted_bytes = sizes

    def observe(self, free_bytes: int | None, pages: StorePages) -> None:
        """Note the free space of the file system, None if unknown."""
        self._with_store_bytes = None if free_bytes is None else free_bytes + pages.file_bytes
        if self._observed_mark_bytes is None:
            self._fitted_bytes = pages.used_bytes
        else:
            self._fitted_bytes = max(self._fitted_bytes, min(pages.used_bytes, self._observed_mark_bytes))
        self.note_pages(pages)

    def note_pages(self, pages: StorePages) -> None:
        self.pages = pages
        if self._keeps_growth:
            self._fitted_bytes = max(self._fitted_bytes, pages.used_bytes)
        self._observed_mark_bytes = self._mark_bytes()

    @property
    def _keeps_growth(self) -> bool:
        """Whether the store grows by readings that this node cannot ask a drop for. It must not ask later either."""
        return self.awaits_history or self.is_below_floor

    @property
    def is_below_floor(self) -> bool:
        """Whether the disk is too full even for `drop_oldest`. The store then grows by what the other nodes accept."""
        free_bytes = self.free_bytes
        return free_bytes is not None and free_bytes < self.floor_bytes

    @property
    def floor_bytes(self) -> int:
        """The free space that the file system must have, whatever pages are free in the store."""
        return self._options().disk_free_bytes_min // FLOOR_PART

    @property
    def free_bytes(self) -> int | None:
        """The free space of the file system, less the store's growth since it was observed. None if not known."""
        if self._with_store_bytes is None:
            return None
        return max(self._with_store_bytes - self.pages.file_bytes, 0)

    @property
    def store_bytes_max(self) -> int | None:
        """The size of the store's content that leaves `disk_free_bytes_min` free. None if it is not known."""
        if self._with_store_bytes is None:
            return None
        return max(self._with_store_bytes - self._options().disk_free_bytes_min, 0)

    @property
    def is_full(self) -> bool:
        """Whether the disk has less space than it must keep. The quota fills on all nodes, a disk on one."""
        return not self._is_enough(self.pages.reusable_bytes)

    @property
    def is_low(self) -> bool:
        """Whether other files leave less than `disk_free_bytes_min` beside the content that the store may keep."""
        if self._with_store_bytes is None:
            return False
        kept_bytes = min(self.pages.used_bytes, self._mark_bytes() or 0)
        return self._with_store_bytes - kept_bytes < self._options().disk_free_bytes_min

    @property
    def missing_bytes(self) -> int:
        """The bytes that must be freed before the disk takes writes again."""
        return self._missing_bytes(self.pages.reusable_bytes)

    @property
    def is_floor_the_limit(self) -> bool:
        """Whether the disk would take writes again at its floor, and needs not all of `disk_free_bytes_min`."""
        return (self.free_bytes or 0) + self.missing_bytes == self.floor_bytes

    @property
    def waits_for_reader(self) -> bool:
        """Whether the disk is full only because a reader of the store holds free pages."""
        return self.is_full and self._is_enough(self.pages.free_bytes)

    @property
    def can_delete_help(self) -> bool:
        """Whether an empty store would have space."""
        return self._is_enough(self.pages.file_bytes)

    @property
    def excess_bytes(self) -> int:
        """The bytes that `drop_oldest` should free. 0 also if other files leave too little space for that to help.

        Pages that a reader holds count as free: it would hold those of further drops too.
        """
        mark_bytes = self._mark_bytes()
        if mark_bytes is None or not self._is_enough(self.pages.file_bytes - mark_bytes):
            return 0
        return max(self.pages.used_bytes - mark_bytes, 0)

    def _mark_bytes(self) -> int | None:
        """Return the size of the store's content above which readings are dropped. None if it is not known."""
        bytes_max = self.store_bytes_max
        if bytes_max is None:
            return None
        lowest_bytes = self._options().disk_free_bytes_min // MARK_MIN_PART
        return max(bytes_max - bytes_max // MARGIN_PART, self._fitted_bytes, lowest_bytes)

    def _is_enough(self, free_page_bytes: int) -> bool:
        """Return whether the disk would have the space that it must keep, with so many free pages in the store."""
        return not self._missing_bytes(free_page_bytes)

    def _missing_bytes(self, free_page_bytes: int) -> int:
        free_bytes = self.free_bytes
        mark_bytes = self._mark_bytes()
        if free_bytes is None or mark_bytes is None:
            return 0
        options = self._options()
        bytes_min = options.disk_free_bytes_min
        missing_bytes = bytes_min - free_bytes - free_page_bytes
        if options.when_full == DROP_OLDEST:
            # A store that stays near its mark uses its own pages again, and takes nothing from the disk.
            overshoot_bytes = self.pages.file_bytes - free_page_bytes - mark_bytes
            missing_bytes = min(missing_bytes, overshoot_bytes - bytes_min // OVERSHOOT_PART)
        return max(missing_bytes, self.floor_bytes - free_bytes, 0)
