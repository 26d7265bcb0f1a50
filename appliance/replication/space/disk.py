"""The space on this node's disk: its free space, and the free pages in the store's file.

A file of LMDB never shrinks, so deleted readings make space for new readings, but not for the journal or for other
programs.
"""

from __future__ import annotations

from msgspec import Struct

from appliance.replication.space.measurements import SpaceMeasurements
from appliance.storage.store import StorePages


class DiskSpace(Struct, frozen=True, kw_only=True):
    pages: StorePages
    free_bytes: int | None
    store_bytes_max: int | None
    """The size of the store at which the disk is full. It and `free_bytes` are None until the disk is observed."""

    missing_bytes: int
    """The bytes that must be freed before the disk takes writes again."""

    headroom_bytes: int | None
    """The free space whose loss would stop writes, or make `drop_oldest` drop."""

    is_below_floor: bool
    """Whether the disk is too full even for `drop_oldest`. The store then grows by what the other nodes accept.

    A new node needs about 60 MiB more than the floor.
    """

    waits_for_reader: bool
    """Whether the disk is full only because a reader of the store holds free pages. It would hold dropped ones too."""

    can_delete_help: bool
    """Whether deleting readings could end the shortage: the disk would take writes if the store were empty."""

    @property
    def is_full(self) -> bool:
        """Whether free space and reusable pages together are too few, so that writes are refused."""
        return self.missing_bytes > 0


def evaluate_disk(measured: SpaceMeasurements, *, high_watermark_bytes: int) -> DiskSpace:
    """Judge the disk. high_watermark_bytes: the size at which `drop_oldest` holds the store."""
    pages, free_bytes, floor_bytes = measured.pages, measured.free_bytes, measured.floor_bytes
    free_bytes_min = measured.options.disk_free_bytes_min

    def missing_with(free_page_bytes: int) -> int:
        """Return the bytes to free before writes are accepted, if the store had so many bytes of reusable pages."""
        if free_bytes is None:
            return 0
        missing_bytes = free_bytes_min - free_bytes - free_page_bytes
        above_floor_bytes = free_bytes - floor_bytes
        if measured.drops_oldest:
            # A store that keeps its size reuses its own pages, so it may go on below the limit. If drops do not keep
            # up, writes stop halfway to the floor: below the floor, deleting readings would no longer help.
            undropped_bytes = pages.file_bytes - free_page_bytes - high_watermark_bytes
            missing_bytes = min(missing_bytes, max(undropped_bytes, 0) - above_floor_bytes)
        return max(missing_bytes, -above_floor_bytes, 0)

    missing_bytes = missing_with(pages.reusable_bytes)
    needed_bytes = max(free_bytes_min - pages.reusable_bytes, floor_bytes)
    return DiskSpace(
        pages=pages,
        free_bytes=free_bytes,
        store_bytes_max=measured.disk_limit_bytes,
        missing_bytes=missing_bytes,
        headroom_bytes=None if free_bytes is None else free_bytes - needed_bytes,
        is_below_floor=free_bytes is not None and free_bytes < floor_bytes,
        waits_for_reader=missing_bytes > 0 and not missing_with(pages.free_bytes),
        can_delete_help=not missing_with(pages.file_bytes),
    )
