"""Admits InfluxQL requests: a few at once, and a small one also while long ones hold all slots.

Nothing tells the cost of a request before it runs. So one that is stuck behind long ones gets an *admission run*,
a short attempt without a slot.
If that is not enough, its work is discarded, and it waits for a slot like any other. Loop thread only.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from appliance.errors import Overloaded
from appliance.node.budget import OverBudget

QUERIES_AT_ONCE: Final = 2
"""The number of slots. With two, the requests fit their memory, and writes keep most of the CPU."""

WAIT_S: Final = 10
"""The longest wait for a slot, and for the body of a request."""

STUCK_S: Final = 0.05
"""The time without a free slot after which admission runs begin. A dashboard's burst of short requests causes none."""

ADMISSION_RUN_S: Final = 0.2
"""The length of an admission run. A small request may wait for one and then needs its own, within half a second."""

Work = Callable[[], Awaitable[None]]


class InfluxqlSlots:
    def __init__(self) -> None:
        self._free = asyncio.Semaphore(QUERIES_AT_ONCE)
        self._taken_count = 0
        """The number of times that a slot was taken."""

        self._untried: list[object] = []
        self._is_trying = False

    async def run(self, work: Work, admission_run: Work) -> None:
        """Await `work` in a slot, unless `admission_run` does the same meanwhile. Raises Overloaded after WAIT_S.

        An admission run that is cancelled or refused must leave no trace.
        """
        if not self._free.locked():
            await self._free.acquire()
        elif not await self._wait(admission_run):
            return
        self._taken_count += 1
        try:
            await work()
        finally:
            self._free.release()

    async def _wait(self, admission_run: Work) -> bool:
        """Wait for a slot and return True, or return False if the admission run has answered the request."""
        # A task of its own keeps the place in the queue during the admission run.
        acquiring = asyncio.create_task(self._free.acquire())
        try:
            async with asyncio.timeout(WAIT_S):
                if not (await self._is_admission_run_due(acquiring) and await self._succeeds(admission_run)):
                    return await asyncio.shield(acquiring)
        except BaseException as error:
            self._leave_queue(acquiring)
            if isinstance(error, TimeoutError):
                raise Overloaded(
                    f"{QUERIES_AT_ONCE} queries run on this node already; ask again, or another node"
                ) from error
            raise
        self._leave_queue(acquiring)
        return False

    def _leave_queue(self, acquiring: asyncio.Task[bool]) -> None:
        if not acquiring.cancel() and not acquiring.cancelled():
            self._free.release()

    async def _is_admission_run_due(self, acquiring: asyncio.Task[bool]) -> bool:
        """Wait until the request has a slot (False), or may have its admission run (True).

        The newest request is tried first, so that it does not wait for the runs of a burst of long ones.
        """
        self._untried.append(acquiring)
        try:
            while True:
                taken_count = self._taken_count
                await asyncio.wait([acquiring], timeout=STUCK_S)
                if acquiring.done():
                    return False
                is_stuck = taken_count == self._taken_count
                if is_stuck and not self._is_trying and self._untried[-1] is acquiring:
                    return True
        finally:
            self._untried.remove(acquiring)

    async def _succeeds(self, admission_run: Work) -> bool:
        self._is_trying = True
        try:
            with suppress(TimeoutError, Overloaded, OverBudget):
                async with asyncio.timeout(ADMISSION_RUN_S):
                    await admission_run()
                return True
            return False
        finally:
            self._is_trying = False
