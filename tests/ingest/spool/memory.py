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


class Process:
    """A spool with a clock, timers and a thread that only the test moves."""

    def __init__(self, file, writer=1):
        self.now_ns = 0
        self.timers = []
        self.jobs = []
        self.spool = memory_spool(self, file, self, writer=writer)

    def monotonic_ns(self):
        return self.now_ns

    def later(self, delay_ns, action):
        self.timers.append((self.now_ns + delay_ns, action))

    def in_thread(self, job, done):
        assert not self.jobs, "one job at a time uses the file"
        self.jobs.append((job, done))

    def wait(self, duration_ns):
        self.now_ns += duration_ns
        for timer in [timer for timer in self.timers if timer[0] <= self.now_ns]:
            self.timers.remove(timer)
            timer[1]()

    def end_job(self):
        job, done = self.jobs.pop()
        try:
            result = job()
        except StorageFailed as error:
            result = error
        done(result)

    def settle(self, duration_ns=0):
        self.wait(duration_ns)
        while self.jobs:
            self.end_job()
