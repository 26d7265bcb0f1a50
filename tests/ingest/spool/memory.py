"""A spool without a disk."""

from __future__ import annotations

from appliance.errors import StorageFailed
from appliance.ingest.spool.keeper import AsyncioSpoolLoop
from appliance.ingest.spool.spool import Spool, SpoolLoop, scan
from appliance.limits import SPOOL_BYTES_MAX
from appliance.times.clock import Clock


class MemorySpoolFile:
    def __init__(self) -> None:
        self.data = b""
        self.write_count = 0
        self.is_failing = False

    def size_bytes(self) -> int:
        return len(self.data)

    def read(self, offset: int, size_bytes: int) -> bytes:
        return self.data[offset : offset + size_bytes]

    def write(self, offset: int, data: bytes) -> None:
        if self.is_failing:
            raise StorageFailed("the disk is full")
        self.write_count += 1
        self.data = self.data[:offset] + data

    def delete(self) -> None:
        self.data = b""


def memory_spool(
    clock: Clock,
    file: MemorySpoolFile | None = None,
    loop: SpoolLoop | None = None,
    *,
    writer: int = 1,
    bytes_max: int = SPOOL_BYTES_MAX,
) -> Spool:
    """Return a spool that has read its file."""
    file = file or MemorySpoolFile()
    spool = Spool(file, loop or AsyncioSpoolLoop(), clock, writer=writer, bytes_max=bytes_max)
    spool.begin(scan(file))
    return spool
