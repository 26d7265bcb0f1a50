"""`python -m tests.system.soak.node ARGS` runs this tree, and logs what holds its memory at SIGUSR1 and SIGUSR2.

It applies its policies every half minute, so that a short retention bounds the data. Its caches are small, because
they would otherwise fill for hours, and that would hide a leak.
"""

from __future__ import annotations

import ctypes
import functools
import gc
import json
import os
import runpy
import signal
import sys
from collections import Counter, deque
from functools import lru_cache, partial
from importlib import import_module
from typing import Final
from unittest.mock import patch

from appliance.host import memory
from appliance.host.journald import recent_log
from appliance.host.memory import bound_memory, freeze_heap, give_back
from appliance.host.resources import memory_bytes
from appliance.util.bounded_cache import BoundedCache

MARK: Final = "memory figures: "

CACHE_BYTES_MAX: Final = 128 << 10
LRU_ENTRIES_MAX: Final = 128
RECENT_LINES: Final = 20
BOUNDS: Final = {
    "appliance.consensus.events.EVENTS_KEPT": 256,
    "appliance.limits.ALARM_EVENTS_MAX": 10,
    "appliance.node.status.arrivals.ENTRIES_MAX": 50,
    "appliance.replication.writes.pauses.REMEMBERED_MAX": 128,
    "appliance.replication.writes.senders.REMEMBERED_MAX": 128,
    "appliance.rpc.server.ADMISSIONS_MAX": 32,
}


class Mallinfo2(ctypes.Structure):
    _fields_ = tuple(
        (name, ctypes.c_size_t)
        for name in "arena ordblks smblks hblks hblkhd usmblks fsmblks uordblks fordblks keepcost".split()  # noqa: SIM905
    )


mallinfo2 = ctypes.CDLL(None).mallinfo2
mallinfo2.restype = Mallinfo2


def log(figures: dict[str, int]) -> None:
    os.write(2, f"{MARK}{json.dumps(figures)}\n".encode())


def log_sizes(*_: object) -> None:
    # The node does this once a minute. The curve would otherwise show how long ago that was.
    give_back()
    heap = mallinfo2()
    log(
        {
            "anonymous_bytes": memory_bytes(),
            "used_bytes": heap.uordblks + heap.hblkhd,
            "free_bytes": heap.fordblks,
            "block_count": sys.getallocatedblocks(),
        }
    )


def log_frozen_garbage(*_: object) -> None:
    """Count by type the garbage that the node's own passes of the collector no longer visit, and free it."""
    gc.collect()
    gc.unfreeze()
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    gc.set_debug(0)
    log(Counter(type(garbage).__qualname__ for garbage in gc.garbage))
    gc.garbage.clear()
    gc.unfreeze()
    freeze_heap()


def bound_memory_and_tables() -> None:
    """Also lower the bounds of what the load fills, and shorten the interval of the policies.

    These modules load gRPC, which must wait until the command has set its environment.
    """
    bound_memory()
    for name, bound in BOUNDS.items():
        module, _, constant = name.rpartition(".")
        # Unlike setattr, this fails if the name has changed.
        patch.object(import_module(module), constant, bound).start()
    # This buffer has taken its bound at the import.
    patch.object(recent_log, "_lines", deque(maxlen=RECENT_LINES)).start()
    assembly = import_module("appliance.daemon.assembly")
    assembly.ConsensusOptions = partial(assembly.ConsensusOptions, hot_bytes_max=4 * CACHE_BYTES_MAX)
    assembly.NodeOptions = partial(assembly.NodeOptions, retention_interval_ns=30_000_000_000)


def small_lru_cache(maxsize=128, typed=False):
    return lru_cache(min(maxsize, LRU_ENTRIES_MAX) if isinstance(maxsize, int) else maxsize, typed)


if __name__ == "__main__":
    # Modules make some caches when they are imported.
    functools.lru_cache = small_lru_cache
    initialise = BoundedCache.__init__
    BoundedCache.__init__ = lambda cache, bytes_max: initialise(cache, min(bytes_max, CACHE_BYTES_MAX))
    memory.bound_memory = bound_memory_and_tables
    signal.signal(signal.SIGUSR1, log_sizes)
    signal.signal(signal.SIGUSR2, log_frozen_garbage)
    runpy.run_module("appliance", run_name="__main__")
