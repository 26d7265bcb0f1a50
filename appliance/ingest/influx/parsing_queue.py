"""The queue in which bodies wait to be parsed. Parsed readings and their names take many times the bytes of a body.

Invariant: at most PARSERS_MAX bodies above SMALL_BODY_BYTES are parsed at once, and none begins a part while
UNSTORED_BYTES_MAX of parsed readings and temporary vocabularies wait for the cluster. Loop thread only.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, nullcontext
from typing import Final

from appliance.errors import NoLeader, OutcomeUnknown, Overloaded
from appliance.limits import KIB, MESSAGE_BYTES_MAX, MIB

PART_BYTES: Final = 512 * KIB
"""A part of a body ends when its readings take more memory than this: some 20,000 numbers."""

ATOMIC_PART_BYTES: Final = MESSAGE_BYTES_MAX + MIB
"""The same for a body with a sequence, which must be one part."""

UNSTORED_BYTES_MAX: Final = 8 * MIB
"""The memory of parsed parts at which parsing pauses, so that it cannot run ahead of a slow cluster."""

PARSERS_MAX: Final = 2
"""With two, one slow body does not hold up the others."""

SMALL_BODY_BYTES: Final = 2 * KIB
"""Bodies up to this size never wait. The limit on the number of bodies bounds their memory."""

_AT_ONCE: Final = nullcontext()


class ParsingQueue:
    """The queue of a node. All its ports share it."""

    def __init__(self) -> None:
        self._parsers = asyncio.Semaphore(PARSERS_MAX)
        self._unstored_bytes = 0
        self._has_shrunk = asyncio.Event()
        self._failure_count = 0
        self._failure = ""

    def slot(self, body_bytes: int) -> AbstractAsyncContextManager[None]:
        """Return a context that waits for a parser slot, in which a body of this size parses one part.

        Entering it raises Overloaded if the cluster failed to store another part meanwhile. So without a majority, a
        body in the queue is answered no later than the one before it.
        """
        return _AT_ONCE if body_bytes <= SMALL_BODY_BYTES else self._wait_for_slot()

    @asynccontextmanager
    async def _wait_for_slot(self) -> AsyncIterator[None]:
        failure_count = self._failure_count
        async with self._parsers:
            while self._unstored_bytes >= UNSTORED_BYTES_MAX and self._failure_count == failure_count:
                self._has_shrunk.clear()
                await self._has_shrunk.wait()
            if self._failure_count != failure_count:
                raise Overloaded(f"this write waited for another, which failed: {self._failure}")
            yield

    @contextmanager
    def storing(self, size_bytes: int) -> Iterator[None]:
        """Count a parsed part's memory within the `with` block, and pass a failure on to the waiting bodies.

        Enter this as soon as the part has left its parser slot.
        """
        self._unstored_bytes += size_bytes
        try:
            yield
        except (NoLeader, OutcomeUnknown, Overloaded) as error:
            self._failure_count += 1
            self._failure = error.message
            raise
        finally:
            self._unstored_bytes -= size_bytes
            self._has_shrunk.set()
