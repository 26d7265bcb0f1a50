"""`python -m tests.system.soak.node ARGS` runs this tree, and logs what holds its memory at SIGUSR1 and SIGUSR2.

It applies its policies every half minute, so that a short retention bounds the data.
"""

from __future__ import annotations

import ctypes
import gc
import json
import os
import runpy
import signal
import sys
from collections import Counter
from functools import partial
from typing import Final

from appliance.host.memory import freeze_heap, give_back
from appliance.host.resources import memory_bytes
from appliance.replication import options

MARK: Final = "memory figures: "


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


if __name__ == "__main__":
    signal.signal(signal.SIGUSR1, log_sizes)
    signal.signal(signal.SIGUSR2, log_frozen_garbage)
    options.NodeOptions = partial(options.NodeOptions, retention_interval_ns=30_000_000_000)
    runpy.run_module("appliance", run_name="__main__")
