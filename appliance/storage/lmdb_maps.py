"""The size of a file's memory map, which is also the size at which LMDB refuses its commits.

A map costs addresses, not memory. It cannot grow while another thread reads, so it is sized when the file is opened.
A Pi 4 has 512 GiB of addresses, where a PC or a Pi 5 has 128 TiB.
"""

from __future__ import annotations

import resource
from pathlib import Path
from typing import Final

from appliance.limits import GIB, KIB

PROCESS_RESERVE_BYTES: Final = 4 * GIB
"""The addresses that the maps leave to the heap and to the threads' stacks."""

HEADROOM_PART: Final = 16
HEADROOM_BYTES_MIN: Final = GIB
"""A file that has outgrown its intended map can still grow by a sixteenth, and by many checkpoints."""

_ALIGNMENT_BYTES: Final = 64 * KIB
"""The largest page of any kernel."""


def map_size_bytes(*, wanted_bytes: int, file_bytes: int) -> int:
    """Return the wanted size, raised to give the file headroom, and lowered to the addresses that are free."""
    headroom_bytes = max(file_bytes // HEADROOM_PART, min(HEADROOM_BYTES_MIN, wanted_bytes // 2))
    size_bytes = min(max(wanted_bytes, file_bytes + headroom_bytes), free_address_bytes())
    return size_bytes - size_bytes % _ALIGNMENT_BYTES


def is_map_nearly_full(*, map_bytes: int, file_bytes: int) -> bool:
    """Return whether less than half of the headroom is left, so that the file should be opened anew."""
    return map_bytes - file_bytes < file_bytes // (2 * HEADROOM_PART)


def free_address_bytes() -> int:
    """Return the size of the largest map that this process can make now, and go on working."""
    limit_bytes, _ = resource.getrlimit(resource.RLIMIT_AS)
    return mappable_bytes(Path("/proc/self/maps").read_bytes(), limit_bytes)


def mappable_bytes(mappings: bytes, limit_bytes: int) -> int:
    """Compute `free_address_bytes` from the text of /proc/PID/maps, and from `ulimit -v`.

    Trying a map instead would for a moment leave the other threads without memory.
    """
    free_bytes = 0
    used_bytes = 0
    previous_end = 0
    for line in mappings.splitlines():
        start, end = (int(address, 16) for address in line.split()[0].split(b"-"))
        # The page [vsyscall] lies among the kernel's addresses.
        if start >= 1 << 63:
            break
        free_bytes = max(free_bytes, start - previous_end)
        used_bytes += end - start
        previous_end = end
    if limit_bytes != resource.RLIM_INFINITY:
        free_bytes = min(free_bytes, max(limit_bytes - used_bytes, 0))
    return free_bytes - min(PROCESS_RESERVE_BYTES, free_bytes // 2)
