"""Copies a node's spool into a backup, and from there into a new data directory.

Invariant: records keep their order, their writers and their numbers. So the cursors in the backup's state refuse those
that were merged already. Any thread but the loop.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from appliance.errors import StorageFailed, WrittenByNewer
from appliance.limits import MIB
from appliance.storage.spool_file import SPOOL_FILE, DiskSpoolFile, SpoolSnapshot
from appliance.storage.spool_frames import encode_frames, read_slice
from raftberry.internal.v1.spool_pb2 import SpoolRecord

log = logging.getLogger(__name__)


@contextmanager
def spooled_records(data: Path) -> Iterator[Iterator[SpoolRecord]]:
    """Take a snapshot of a data directory's spool, and provide an iterator over its intact records.

    A spool that cannot be read is logged. It must not keep the rest of the data from its backup.
    """

    def warn(why: object) -> None:
        log.warning("the backup lacks messages of %s, so keep that file: %s", data / SPOOL_FILE, why)

    def records(file: SpoolSnapshot) -> Iterator[SpoolRecord]:
        offset = intact_bytes = 0
        try:
            while offset < file.size_bytes():
                found = read_slice(file, offset, file.size_bytes())
                yield from found.records
                offset = found.next_offset
                intact_bytes += found.record_bytes
        except (StorageFailed, WrittenByNewer) as error:
            warn(error)
        if offset > intact_bytes:
            warn(f"{offset - intact_bytes:,} bytes are corrupt or unfinished")

    try:
        snapshot = SpoolSnapshot(data)
    except StorageFailed as error:
        warn(error)
        yield iter(())
        return
    with closing(snapshot):
        yield records(snapshot)


class RestoredSpool:
    """Writes the spool of a new data directory. Without records it makes no file. Raises StorageFailed."""

    def __init__(self, data: Path, old_cluster_id: int, new_cluster_id: int) -> None:
        self._file = DiskSpoolFile(data)
        self._old_cluster_id = old_cluster_id
        self._new_cluster_id = new_cluster_id
        self._frames = bytearray()
        self._written_bytes = 0

    def add(self, record: SpoolRecord) -> None:
        # The new cluster continues the old one's epochs. A foreign cluster's records would lose against all.
        if record.cluster_id == self._old_cluster_id:
            record.cluster_id = self._new_cluster_id
        self._frames += encode_frames([record.SerializeToString()], self._written_bytes + len(self._frames))
        if len(self._frames) >= MIB:
            self.flush()

    def flush(self) -> None:
        if self._frames:
            self._file.write(self._written_bytes, bytes(self._frames))
            self._written_bytes += len(self._frames)
            self._frames.clear()
