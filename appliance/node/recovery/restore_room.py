"""Says before a restore whether the disk has room for it, because a large one takes an hour to fill that disk.

Invariant: only a restore that certainly fails is refused. One that may fail gets a warning. Nothing is written.
"""

from __future__ import annotations

import math
import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from appliance.errors import DiskFull
from appliance.host.filesystem import mount_of
from appliance.limits import MIB, QUEUED_BYTES_MAX
from appliance.node.recovery.backup_file import BackupReader
from appliance.node.recovery.restoring import ROOM_REMEDY, restored_records
from appliance.state.broker.bounds import WILL_BYTES_MAX
from appliance.storage.replacement import BUILDING
from appliance.storage.store import Record
from appliance.util.units import format_mib

UNCOMPRESSED_TYPES: Final = frozenset({"ext2", "ext3", "ext4", "xfs", "tmpfs"})
"""The file systems on which a file certainly takes its size, and whose free space is exact."""

LEFT_OUT_BYTES_MAX: Final = 2 * (QUEUED_BYTES_MAX + WILL_BYTES_MAX)
"""More than a restore leaves out of any backup: mostly the broker's queues and wills, with their keys."""

SCANNED_BYTES_MAX: Final = 2 * LEFT_OUT_BYTES_MAX
"""The size up to which a backup is read to learn what is really left out. That takes seconds."""

STORE_FACTOR: Final = 1.5
"""The size of a store for each byte of its backup, at the upper end: LMDB rounds a large record up to whole pages."""

OTHER_FILES_BYTES: Final = 4 * MIB
"""The journal, its ring and the keys."""

_RECORD_HEADER_BYTES: Final = 7


def check_room(file: Path, data: Path) -> str:
    """Return a warning if the backup may not fit into the data directory, or else an empty text.

    Raises DiskFull if it certainly does not, and CorruptData.
    """
    try:
        folder = next(path for path in (data, *data.parents) if path.exists())
        disk = os.statvfs(folder)
    except OSError:
        # The restore says what is wrong with the directory.
        return ""
    # The restore first deletes what an interrupted one has left.
    left_bytes = _allocated_bytes(data / BUILDING)
    free_bytes = disk.f_bavail * disk.f_frsize + left_bytes
    has = f"the disk of {data} has {format_mib(free_bytes)} free"
    if not file.is_file():
        return f"the size of a backup from a pipe is not known, so it may not fit: {has}"
    backup_bytes = file.stat().st_size
    likely_bytes = math.ceil(backup_bytes * STORE_FACTOR) + OTHER_FILES_BYTES
    if free_bytes >= likely_bytes:
        return ""
    mount = mount_of(folder)
    # The blocks that ext4 keeps for root may let the restore succeed.
    usable_bytes = disk.f_bfree * disk.f_frsize + left_bytes if os.geteuid() == 0 else free_bytes
    if mount is not None and mount.type in UNCOMPRESSED_TYPES and backup_bytes > usable_bytes:
        left_out_bytes = _left_out_bytes(file) if backup_bytes <= SCANNED_BYTES_MAX else LEFT_OUT_BYTES_MAX
        if (least_bytes := backup_bytes - left_out_bytes) > usable_bytes:
            raise DiskFull(
                f"the backup does not fit: {has}, so at least "
                f"{format_mib(least_bytes - free_bytes, rounds_up=True)} is missing, and up to "
                f"{format_mib(likely_bytes - free_bytes, rounds_up=True)}. Nothing was changed; {ROOM_REMEDY}"
            )
    return (
        f"the backup may not fit: it needs up to {format_mib(likely_bytes, rounds_up=True)}, and {has}. "
        "If the disk fills, the restore ends and replaces nothing"
    )


def _left_out_bytes(file: Path) -> int:
    """Read a backup, and return the size of the records that a restore does not take over."""
    all_bytes = 0

    def counting(records: Iterable[Record]) -> Iterator[Record]:
        nonlocal all_bytes
        for record in records:
            all_bytes += _size_bytes(record)
            yield record

    with file.open("rb") as source:
        records = counting(BackupReader(source, where=str(file)).records())
        kept_bytes = sum(map(_size_bytes, restored_records(records)))
    return all_bytes - kept_bytes


def _size_bytes(record: Record) -> int:
    return _RECORD_HEADER_BYTES + sum(map(len, record))


def _allocated_bytes(folder: Path) -> int:
    with suppress(OSError):
        return sum(512 * path.lstat().st_blocks for path in folder.rglob("*"))
    return 0
