"""The resources of this process and its machine: memory, bytes written, disk space, clock.

Invariant: a value that cannot be read is None, never a guess. Reads small files of /proc/self and /sys. Only
statvfs(2) may wait for a disk.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from appliance.host.kernel import is_clock_synchronized, load_1m
from appliance.model import Resources
from appliance.storage.wear import WRITTEN

PROC: Final = Path("/proc/self")


def read_resources(data: Path, *, proc: Path = PROC) -> Resources:
    """Read the process's memory, CPU time and writes, and the machine's load, clock, and space on `data`'s disk."""
    times = os.times()
    free, size = _disk(data)
    return Resources(
        memory_bytes=memory_bytes(proc=proc),
        written_bytes=WRITTEN.total_bytes,
        disk_free_bytes=free,
        disk_size_bytes=size,
        cpu_seconds=times.user + times.system,
        load_1m=load_1m(),
        clock_synchronized=is_clock_synchronized(),
    )


def memory_bytes(*, proc: Path = PROC) -> int | None:
    """Return the resident memory that the process has allocated, without the pages of its files."""
    return _number_after(proc / "status", "RssAnon:", unit=1024)


def card_life_used_percent(data: Path, *, sys: Path = Path("/sys")) -> int | None:
    """Return the wear, in percent, that the eMMC which holds `data` reports about itself, or None.

    JESD84 defines its steps: 0x01 is up to 10%, and 0x0b is exceeded. SD cards and disks do not report it.
    """
    try:
        device = data.stat().st_dev
        link = sys / "dev/block" / f"{os.major(device)}:{os.minor(device)}"
        for folder in (link, link / ".."):
            file = folder / "device/life_time"
            if file.exists():
                return max(int(step, 16) for step in file.read_text("ascii").split()) * 10
    except (OSError, ValueError):
        return None
    return None


def _number_after(path: Path, label: str, *, unit: int = 1) -> int | None:
    try:
        for line in path.read_text("ascii", "replace").splitlines():
            if line.startswith(label):
                return int(line.split()[1]) * unit
    except (OSError, ValueError, IndexError):
        return None
    return None


def _disk(data: Path) -> tuple[int | None, int | None]:
    try:
        found = os.statvfs(data)
    except OSError:
        return None, None
    return found.f_bavail * found.f_frsize, found.f_blocks * found.f_frsize
