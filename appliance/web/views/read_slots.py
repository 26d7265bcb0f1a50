"""Limits how many pages read from the store at once, because clients need the readers' pool too."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from appliance.errors import Overloaded

CHARTS_AT_ONCE: Final = 1
"""The number of charts that are read at once. The readers' pool has two threads."""

CHARTS_WAITING_MAX: Final = 24
"""The most charts that wait: six for each of four pages. Further requests are refused."""


class ReadSlots:
    """A queue of charts, of which CHARTS_AT_ONCE are read at once. `taken` raises Overloaded if the queue is full."""

    def __init__(self) -> None:
        self._free = asyncio.Semaphore(CHARTS_AT_ONCE)
        self._waiting_count = 0

    @asynccontextmanager
    async def taken(self) -> AsyncIterator[None]:
        if self._waiting_count >= CHARTS_WAITING_MAX:
            raise Overloaded(
                f"{CHARTS_WAITING_MAX} charts wait on this node already; ask again, or another node"
            )
        self._waiting_count += 1
        try:
            await self._free.acquire()
        finally:
            self._waiting_count -= 1
        try:
            yield
        finally:
            self._free.release()
