"""Runs the parts of one request at once, so that they share their commits and their waits for the loop.

Invariant: an error waits for the other parts, so that none outlives its request. Loop thread.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, TypeVar

from appliance.node.yielding import maybe_yield

Item = TypeVar("Item")

SERIES_AT_ONCE: Final = 8
"""The series that one request changes at once. Each may hold one of the node's 32 open reads (`ScanCapacity`)."""


async def all_of(parts: Iterable[Awaitable[object]]) -> None:
    """Await the parts at once, and raise the error of the first that has one."""
    for result in await asyncio.gather(*parts, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result


async def for_each(items: Iterable[Item], work: Callable[[Item], Awaitable[object]], *, at_once: int) -> None:
    """Do `work` for each item, for some at once. After an error, no further item begins."""
    pending = list(items)[::-1]

    async def work_off() -> None:
        try:
            while pending:
                await work(pending.pop())
                await maybe_yield()
        finally:
            pending.clear()

    await all_of(work_off() for _ in range(min(at_once, len(pending))))
