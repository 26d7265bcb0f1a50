"""Returns free heap memory to the system while a node that is already large keeps growing.

The C library keeps what one thread frees for that thread. So the peaks of a checkpoint, a query and a large request add
up, although they come one after the other: by some 20 MiB with 100,000 series. A smaller node keeps its free memory
until the next poll of disk_watch.py, because taking it back costs a page fault for every 4 KiB.
"""

from __future__ import annotations

import asyncio
from typing import Final

from appliance.host.memory import give_back
from appliance.host.resources import memory_bytes
from appliance.limits import MIB
from appliance.node.aligned_timers import aligned_delay_s

LARGE_BYTES: Final = 192 * MIB
"""This leaves room for a checkpoint and a large request within the 300 MiB that a node may use."""

GROWTH_BYTES: Final = 4 * MIB
"""A node that grows by less is not trimmed, so an idle one pays only for the poll."""

SMALL_POLL_S: Final = 1.0
LARGE_POLL_S: Final = 0.1


class HeapWatch:
    def __init__(self) -> None:
        self._least_bytes = 0
        """The least memory in use since the last trim."""

    async def run(self) -> None:
        while True:
            await asyncio.sleep(aligned_delay_s(await self.poll()))

    async def poll(self) -> float:
        """Trim the heap if that is due. Return the seconds between this poll and the next."""
        used_bytes = memory_bytes() or 0
        self._least_bytes = min(self._least_bytes, used_bytes)
        if used_bytes <= LARGE_BYTES:
            return SMALL_POLL_S
        if used_bytes > self._least_bytes + GROWTH_BYTES:
            await asyncio.to_thread(give_back)
            self._least_bytes = memory_bytes() or 0
        return LARGE_POLL_S
