"""Runs nodes as on a disk with slow flushes, and counts those: see slow_flush.cpp."""

from __future__ import annotations

import os
from array import array
from collections.abc import Iterable
from typing import Final

from benchmarks.harness.client import PROGRAM

_LOG: Final = os.memfd_create("flushes")
"""The id of the thread of each slowed flush, as a C `int`. It is in memory, so that it costs the disk nothing."""


def slow_flushes(least_ms: float, most_ms: float) -> tuple[str, ...]:
    """Return the prefix of a command whose flushes take that much longer, and are counted."""
    log = f"/proc/{os.getpid()}/fd/{_LOG}"
    return "env", f"FLUSH_LOG={log}", str(PROGRAM.with_name("slow_flush")), str(least_ms), str(most_ms)


def flush_count(pids: Iterable[int]) -> int:
    """Return how often the present threads of these processes have flushed under `slow_flushes`."""
    threads = {int(thread) for pid in pids for thread in os.listdir(f"/proc/{pid}/task")}
    return sum(thread in threads for thread in array("i", os.pread(_LOG, os.fstat(_LOG).st_size, 0)))
