"""The space on this node's disk: its free space, and the free pages in the store's file.

A file of LMDB never shrinks, so deleted readings make space for new readings, but not for the journal or for other
programs.

Invariant: `drop_oldest` frees what the node's own growth takes, and nothing for the files of other programs.
Each checkpoint stores the mark, for this member only, so that a start can tell the two apart. Loop thread.

    meta 'disk': format 1, >QQQQ member id, mark, size that has fitted, size of the journal's files
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Final

from appliance.model import MemberId
from appliance.node.options import NodeOptions
from appliance.storage.store import Record, StorePages

FLOOR_PART: Final = 4
"""The fraction of `disk_free_bytes_min` for which no free pages stand in. The journal needs it, and so does a value
that finds no run of free pages long enough."""

MARGIN_PART: Final = 16
"""The fraction of the store's largest size that `drop_oldest` keeps free, so that no write is refused."""

DELETED_PART: Final = 4
"""The fraction of the store above which a loss is no step of `drop_oldest`, but a delete. It restores the margin."""

DISK_KEY: Final = b"disk"
_FORMAT: Final = 1
_RECORD: Final = struct.Struct(">BQQQQ")


class DiskSpace:
    def __init__(self, options: Callable[[], NodeOptions]) -> None:
        self._options = options
        self.pages = StorePages(0, 0, 0)
        self._with_store_bytes: int | None = None
        """The free space plus the store's file, at the last observation. The store's growth does not change it."""

        self._journal_file_bytes = 0
        self._fitted_bytes = 0
        """The size that the store may keep because it has fitted. Other files lower it, but not below the content."""

        self._observed_mark_bytes: int | None = None
        """The mark at the last observation, which may be one before the start. None if it is not known."""

    def records(self, member: MemberId) -> list[Record]:
        """Return the last observation as a record for a checkpoint, if there is one."""
        if self._observed_mark_bytes is None:
            return []
        sizes = self._observed_mark_bytes, self._fitted_bytes, self._journal_file_bytes
        return [("meta", DISK_KEY, _RECORD.pack(_FORMAT, member, *sizes))]

    def restore(self, member: MemberId, stored: bytes | None) -> None:
        """Go on from the store's record. That of another member came with a snapshot or a backup, and is ignored."""
        if stored is None or len(stored) != _RECORD.size:
            return
        version, owner, *sizes = _RECORD.unpack(stored)
        if (version, owner) == (_FORMAT, member):
            self._observed_mark_bytes, self._fitted_bytes, self._journal_file_bytes = sizes

    def observe(self, free_bytes: int | None, pages: StorePages, journal_file_bytes: int = 0) -> None:
        """Note the free space of the file system, None if unknown, and the journal's size, 0 if unknown."""
        self._with_store_bytes = None if free_bytes is None else free_bytes + pages.file_bytes
        if self._observed_mark_bytes is None:
            self._fitted_bytes = pages.used_bytes
        else:
            if pages.used_bytes < self._fitted_bytes - self._fitted_bytes // DELETED_PART:
                self._fitted_bytes = 0
            journal_before_bytes = self._journal_file_bytes or journal_file_bytes
            journal_growth_bytes = max(journal_file_bytes - journal_before_bytes, 0)
            fitting_bytes = min(pages.used_bytes, self._observed_mark_bytes - journal_growth_bytes)
            self._fitted_bytes = max(self._fitted_bytes - journal_growth_bytes, fitting_bytes)
        self._journal_file_bytes = journal_file_bytes or self._journal_file_bytes
        self.note_pages(pages)

    def note_pages(self, pages: StorePages) -> None:
        """Note the pages of the store. While it fits on the disk, so does the mark."""
        self.pages = pages
        bytes_max = self.store_bytes_max
        if bytes_max is not None and pages.used_bytes <= bytes_max < self._fitted_bytes:
            # At the present size, each drop would make space for growing files, and the next write would drop again.
            # At the largest size, writes would be refused before each drop.
            self._fitted_bytes = (pages.used_bytes + bytes_max) // 2
        self._observed_mark_bytes = self._mark_bytes()

    @property
    def free_bytes(self) -> int | None:
        """The free space of the file system, less the store's growth since it was observed. None if not known."""
        if self._with_store_bytes is None:
            return None
        return max(self._with_store_bytes - self.pages.file_bytes, 0)

    @property
    def store_bytes_max(self) -> int | None:
        """The size of the store's content at which the disk is full. None if it is not known."""
        if self._with_store_bytes is None:
            return None
        return max(self._with_store_bytes - self._options().disk_free_bytes_min, 0)

    @property
    def is_full(self) -> bool:
        """Whether the disk has less space than it must keep. The quota fills on all nodes, a disk on one."""
        return not self._is_enough(self.pages.reusable_bytes)

    @property
    def missing_bytes(self) -> int:
        """The bytes that must be freed before the disk takes writes again."""
        return self._missing_bytes(self.pages.reusable_bytes)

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
        return None if bytes_max is None else max(bytes_max - bytes_max // MARGIN_PART, self._fitted_bytes)

    def _is_enough(self, free_page_bytes: int) -> bool:
        """Return whether the disk would have the space that it must keep, with so many free pages in the store."""
        return not self._missing_bytes(free_page_bytes)

    def _missing_bytes(self, free_page_bytes: int) -> int:
        free_bytes = self.free_bytes
        if free_bytes is None:
            return 0
        bytes_min = self._options().disk_free_bytes_min
        needed_bytes = max(bytes_min - free_page_bytes, bytes_min // FLOOR_PART)
        return max(needed_bytes - free_bytes, 0)
