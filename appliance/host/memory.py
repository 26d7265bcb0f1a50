"""Limits the memory that the C library keeps, and the length of the passes of Python's garbage collector.

Invariant: nothing here changes what a program computes. Call `bound_memory` once, before there are threads;
`freeze_heap` when a start has loaded its data; and `give_back` from a thread that may wait.
Measured with 10 million readings: RssAnon was 174 MiB after a query over all of them, and 107 MiB after free memory was
returned.
"""

from __future__ import annotations

import ctypes
import gc
import sys
import time
from collections.abc import Callable
from typing import Any, Final

from appliance.limits import MIB

_LIBC: Final = ctypes.CDLL(None)

_TRIM_THRESHOLD: Final = -1
_MMAP_THRESHOLD: Final = -3
_ARENA_MAX: Final = -8
"""The parameters of mallopt in glibc's malloc.h."""

_PR_SET_THP_DISABLE: Final = 41
"""The option of prctl in linux/prctl.h."""

MMAP_BYTES: Final = 2 * MIB
"""Larger blocks are mapped separately and unmapped when freed. Setting this keeps glibc from raising it to 32 MiB.

Requests and the columns of a merge stay below it: a page fault for every 4 KiB costs more than the work on them.
"""

ARENAS: Final = 16
"""The most arenas, about one per thread. If gRPC's threads share the loop's, 64 clients write 5% slower."""

TRIM_BYTES: Final = MIB // 2
"""The free memory that an arena keeps at its end. `give_back` can return it only for the first arena."""

OLDEST: Final = 2
"""The generation of the collector whose survivors are frozen."""

LASTING_S: Final = 600.0
"""The time for which memory in use must stay doubled before a full pass searches it for garbage."""

BRIEF_S: Final = 30.0
"""The same for memory that has doubled twice. A checkpoint of 100,000 keys needs that much for some seconds."""

YOUNG: Final = (2_000, 1, 1)
"""The collector's thresholds. A pass over the oldest generation sees at most about 20,000 objects with them.

With Python's (700, 10, 10) such a pass can see 70,000 objects and hold the interpreter for 10 ms. The first threshold
is high because the objects of waiting writes are freed without a pass.
"""


def bound_memory() -> None:
    """Tune glibc's malloc to return free memory to the system, and Python's collector to keep its passes short."""
    gc.set_threshold(*YOUNG)
    if hasattr(_LIBC, "mallopt"):
        _LIBC.mallopt(_MMAP_THRESHOLD, MMAP_BYTES)
        _LIBC.mallopt(_TRIM_THRESHOLD, TRIM_BYTES)
        _LIBC.mallopt(_ARENA_MAX, ARENAS)
    # numpy asks for transparent huge pages. They make all of a sparsely written array resident, and refill what
    # `give_back` has returned.
    _LIBC.prctl(_PR_SET_THP_DISABLE, *map(ctypes.c_ulong, (1, 0, 0, 0)))
    if _survivors.collected not in gc.callbacks:
        gc.callbacks.append(_survivors.collected)


def freeze_heap() -> None:
    """Run a full garbage collection and freeze the loaded data, so that no later pass delays the first queries."""
    _survivors.begin_anew()
    gc.collect()
    # Python starts a full pass only when new objects number a quarter of the last pass's survivors. Collect again,
    # now that those are frozen, so that they no longer count.
    gc.collect()


def give_back() -> None:
    """Return free pages in the middle of the heap to the system.

    Takes some milliseconds, without the interpreter's lock.
    """
    if hasattr(_LIBC, "malloc_trim"):
        _LIBC.malloc_trim(0)


class Survivors:
    """Exempts survivors of a pass over the oldest generation from later passes, until memory in use has doubled.

    With ten thousand series each such pass would hold the interpreter for 30 ms (measured) without finding a cycle. A
    cycle that is frozen and becomes garbage later waits for the next full pass, and full passes become ever rarer. So
    the objects of a connection or a request must not form a cycle, and `script/check memory` looks for such cycles.
    Memory that a query or a checkpoint needs for a while causes none: see LASTING_S and BRIEF_S. Memory is measured by
    the allocator's count of blocks, which takes 0.05 ms for two million. Counting the frozen objects would walk through
    all of them: 25 ms for 240,000, in the middle of a query that creates and drops as many.
    """

    def __init__(self, clock_s: Callable[[], float] = time.monotonic) -> None:
        self._clock_s = clock_s
        self._is_full_pass_next = True
        self._blocks_max = 0
        self._due_s: dict[int, float] = {}
        """When a full pass is due, for each limit that memory in use is above."""

    def begin_anew(self) -> None:
        """Treat the next pass as a full one: the memory that it leaves becomes the baseline for `_has_grown`."""
        self._is_full_pass_next = True

    def collected(self, phase: str, info: dict[str, Any]) -> None:
        """Freeze the survivors after a pass over the oldest generation. Registered in gc.callbacks."""
        if phase != "stop" or info["generation"] < OLDEST:
            return
        gc.freeze()
        blocks = sys.getallocatedblocks()
        if self._is_full_pass_next:
            self._is_full_pass_next = False
            self._blocks_max = 2 * blocks
            self._due_s = {}
        elif self._has_grown(blocks):
            self._is_full_pass_next = True
            gc.unfreeze()

    def _has_grown(self, blocks: int) -> bool:
        """Return whether `blocks` has stayed above twice the baseline for LASTING_S, or four times for BRIEF_S."""
        now_s = self._clock_s()
        waits_s = {self._blocks_max: LASTING_S, 2 * self._blocks_max: BRIEF_S}
        self._due_s = {
            limit: self._due_s.get(limit, now_s + wait_s)
            for limit, wait_s in waits_s.items()
            if blocks > limit
        }
        return any(now_s >= due_s for due_s in self._due_s.values())


_survivors: Final = Survivors()
