"""Lets the writes of many boards wait for each other, so that they share one commit.

Invariant: a write waits at most GATHER_S, and not at all if no other came in the GATHER_S before it. Loop thread only.
"""

from __future__ import annotations

import asyncio
from typing import Final

from appliance.times.retry_delay import RetryDelay

GATHER_S: Final = 0.1
WRITES_MAX: Final = 32
"""The size at which a group leaves early. The commit is then a small part of its cost."""

BREAK_S_MIN: Final = 0.2
BREAK_S_MAX: Final = 10.0


class Gathering:
    """Releases writes in groups, one per GATHER_S.

    Waiting would slow down a client that sends its next write as soon as it has an answer. Such clients all arrive
    at the start of a period. So a period whose second half brought no write is followed by a break without waiting.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._waiting: list[asyncio.Future[None]] = []
        self._break_s = RetryDelay(BREAK_S_MIN, BREAK_S_MAX)
        self._break_end_s = float("-inf")
        self._period_end_s = float("-inf")
        self._last_arrival_s = float("-inf")
        self._timer: asyncio.TimerHandle | None = None

    def join(self) -> asyncio.Future[None] | None:
        """Return a future that is done when the write may go on, or None if it may at once."""
        now_s = self._last_arrival_s = self._loop.time()
        if self._timer is None:
            if now_s >= self._period_end_s or now_s < self._break_end_s:
                self._period_end_s = now_s + GATHER_S
                return None
            self._timer = self._loop.call_at(self._period_end_s, self._end_period)
        future = self._loop.create_future()
        self._waiting.append(future)
        if len(self._waiting) >= WRITES_MAX:
            self._timer.cancel()
            self._end_period()
        return future

    def _end_period(self) -> None:
        now_s = self._loop.time()
        if self._last_arrival_s < self._period_end_s - GATHER_S / 2 and len(self._waiting) < WRITES_MAX:
            self._break_end_s = now_s + self._break_s.take()
        else:
            self._break_s.reset()
        self._timer = None
        self._period_end_s = now_s + GATHER_S
        for future in self._waiting:
            if not future.cancelled():
                future.set_result(None)
        self._waiting.clear()
