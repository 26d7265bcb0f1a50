"""The messages that were received from the broker and are not acknowledged yet, handed out in batches.

The broker sends a message again until it has read the acknowledgement. So a batch is small, and the next one waits
for the broker's confirmation. The broker's own limit is no help: Mosquitto 2.0.11 exceeds it by thousands.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

WAITING_MAX: Final = 1_000
BATCH_MESSAGES_MAX: Final = 20
"""The most messages with QoS 1 in a batch. These may count twice after a change of leader."""

BATCH_DELAY_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class Arrival:
    """A message as it was received.

    `topic` is empty if it is not UTF-8. `is_repeated` says that the broker may have sent the message before.
    """

    mid: int
    qos: int
    topic: str
    payload: bytes
    is_retained: bool = False
    is_repeated: bool = False


class Inbox:
    """A queue of at most WAITING_MAX messages. The thread of paho calls `put`, the loop thread all else."""

    def __init__(self, call_in_loop: Callable[[Callable[[], None]], None]) -> None:
        self._call_in_loop = call_in_loop
        self._waiting: list[Arrival] = []
        self._has_space = threading.Condition()
        self._changed = asyncio.Event()
        self._confirmations_due = 0
        self._is_closed = False

    def put(self, arrival: Arrival) -> None:
        """Add a message. Blocks while the inbox is full, so that the broker keeps the rest."""
        with self._has_space:
            self._has_space.wait_for(lambda: len(self._waiting) < WAITING_MAX or self._is_closed)
            if self._is_closed:
                return
            self._waiting.append(arrival)
            count = len(self._waiting)
        if count in (1, BATCH_MESSAGES_MAX, WAITING_MAX):
            self._call_in_loop(self._changed.set)

    async def next_batch(self) -> list[Arrival]:
        """Return the oldest messages, which stay until `remove`. An empty list means that the inbox is closed.

        Waits up to BATCH_DELAY_S after the first message for BATCH_MESSAGES_MAX of them.
        """
        await self._wait_until(lambda: bool(self._waiting))
        with suppress(TimeoutError):
            async with asyncio.timeout(BATCH_DELAY_S):
                await self._wait_until(lambda: len(self._waiting) >= BATCH_MESSAGES_MAX)
        # A full inbox cannot wait: the confirmation comes after messages for which there is no space.
        await self._wait_until(lambda: self._confirmations_due <= 0 or len(self._waiting) >= WAITING_MAX)
        with self._has_space:
            repeatable = 0
            for index, arrival in enumerate(self._waiting):
                repeatable += bool(arrival.qos)
                if repeatable > BATCH_MESSAGES_MAX:
                    return self._waiting[:index]
            return self._waiting.copy()

    def remove(self, count: int) -> None:
        """Remove the oldest messages."""
        with self._has_space:
            del self._waiting[:count]
            self._has_space.notify()

    def expect_confirmation(self) -> None:
        """Hold the next batch back until `confirm` is called."""
        self._confirmations_due += 1

    def confirm(self) -> None:
        self._confirmations_due -= 1
        self._changed.set()

    def close(self) -> None:
        """Refuse new messages. Those that wait are still handed out: a broker that crashed may have lost them."""
        with self._has_space:
            self._is_closed = True
            self._has_space.notify()
        self._changed.set()

    async def _wait_until(self, is_ready: Callable[[], bool]) -> None:
        while not (self._is_closed or is_ready()):
            self._changed.clear()
            await self._changed.wait()
