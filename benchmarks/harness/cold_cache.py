"""Measures a process whose files are not cached, as on a Pi whose store is far larger than its memory. Needs root."""

from __future__ import annotations

import ctypes
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import psutil
from msgspec import Struct

from appliance.limits import GIB, MIB
from benchmarks.harness import machine

CACHE_BYTES: Final = 64 * MIB
POLL_S: Final = 0.05

_PROCESS_MADVISE: Final = 440
_MADV_PAGEOUT: Final = 21
_LIBC: Final = ctypes.CDLL(None, use_errno=True)


class Cost(Struct):
    """read_count: read calls and page faults that waited for the disk. memory_bytes: the peak, without mapped files."""

    read_bytes: int = 0
    read_count: int = 0
    cpu_s: float = 0.0
    memory_bytes: int = 0


def cost_so_far(pid: int) -> Cost:
    process = psutil.Process(pid)
    counters, memory = process.io_counters(), process.memory_info()
    major_faults = int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[9])
    return Cost(
        counters.read_bytes,
        counters.read_count + major_faults,
        machine.cpu_of([pid]),
        memory.rss - memory.shared,
    )


def evict(data: Path) -> None:
    """Remove journal and store from the kernel's cache, apart from the pages that a process has mapped."""
    for path in data.glob("*/data.mdb"):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _page_out(pid: int) -> None:
    process = os.pidfd_open(pid)
    try:
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            if line.endswith("/data.mdb"):
                start = int(line.partition("-")[0], 16)
                size_bytes = os.path.getsize(line.split(maxsplit=5)[5])
                # One call takes less than 2 GiB.
                for offset in range(0, size_bytes, GIB):
                    span = (ctypes.c_size_t * 2)(start + offset, min(GIB, size_bytes - offset))
                    _LIBC.syscall(_PROCESS_MADVISE, process, span, 1, _MADV_PAGEOUT, 0)
    finally:
        os.close(process)


@contextmanager
def measured(pid: int, data: Path) -> Iterator[Cost]:
    """Yield the cost of a process during the block. Its files are evicted whenever it has read CACHE_BYTES."""
    _page_out(pid)
    evict(data)
    first, cost, is_over = cost_so_far(pid), Cost(), threading.Event()

    def watch() -> None:
        evicted_at_bytes = 0
        is_last = False
        while not is_last:
            is_last = is_over.wait(POLL_S)
            # A command may have ended.
            with suppress(OSError, psutil.Error):
                now = cost_so_far(pid)
                cost.read_bytes = now.read_bytes - first.read_bytes
                cost.read_count = now.read_count - first.read_count
                cost.cpu_s = now.cpu_s - first.cpu_s
                cost.memory_bytes = max(cost.memory_bytes, now.memory_bytes)
                if cost.read_bytes - evicted_at_bytes > CACHE_BYTES:
                    evicted_at_bytes = cost.read_bytes
                    _page_out(pid)
                    evict(data)

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield cost
    finally:
        is_over.set()
        watcher.join()
