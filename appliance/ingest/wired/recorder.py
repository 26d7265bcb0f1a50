"""Samples the wired sensors for as long as the process runs, and stores their readings whenever the node can.

Invariant: a reading waits in memory until a majority has it, or it is counted as lost, in the status and the log. The
readings outlive a serving phase, so an invite or a join leaves no gap. Without sensors nothing is written. Loop thread.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Final

from appliance.errors import CorruptData, NotApplied, StorageFailed
from appliance.ingest.left_out import LeftOut, Losses
from appliance.ingest.named_rows import NamedRows
from appliance.ingest.readings import Row
from appliance.ingest.wired import carried
from appliance.ingest.wired.sampler import Sampler
from appliance.limits import CLOCK_EARLIEST_UNIX_NANO, WIRED_SENSORS_MAX, WIRED_WAITING_MAX
from appliance.node.runtime import Node
from appliance.node.status.status import NodeStatus, Problem
from appliance.storage.files import remove
from appliance.times.clock import Clock
from appliance.times.nanoseconds import SECOND_NS

log = logging.getLogger(__name__)

SOURCE: Final = "wired"
OVERFLOW: Final = "overflow"

RETRY_S: Final = 1.0
FINISH_S_MAX: Final = 1.0

LOSS_SHOWN_NS: Final = 86_400 * SECOND_NS
"""The time for which the status tells of lost readings."""


class WiredRecorder:
    """The wired sensors of the process, and their readings that wait. `node_name` may change with a join."""

    def __init__(
        self,
        sys: Path,
        every_ns: int,
        node_name: Callable[[], str],
        clock: Clock,
        *,
        waiting_max: int = WIRED_WAITING_MAX,
    ) -> None:
        self._every_ns = every_ns
        self._node_name = node_name
        self._clock = clock
        self._sampler = Sampler(sys, clock, self._wall_ns)
        self._waiting_max = waiting_max
        self._waiting: deque[Row] = deque(maxlen=waiting_max)
        self._sent_count = 0
        """The number of the oldest readings that are on their way to the cluster."""

        self._has_waiting = asyncio.Event()
        self._is_drained = asyncio.Event()
        self._is_drained.set()
        self._node: Node | None = None
        self._left_out = LeftOut()
        self._lost = Losses()
        self._lost_ns = 0
        self._carry_problem = ""

    @asynccontextmanager
    async def sampling(self) -> AsyncIterator[None]:
        """Read the sensors every `wired.every` while the body runs."""
        task = _start(self._sample_forever())
        try:
            yield
        finally:
            task.cancel()
            if self._waiting:
                log.warning(
                    "%d wired readings are lost: the node ends before they were stored", len(self._waiting)
                )

    @asynccontextmanager
    async def storing(self, node: Node, left_out: LeftOut, data: Path) -> AsyncIterator[None]:
        """Store the readings through this node while the body runs, and those that a join left in `data`."""
        self._node = node
        self._left_out = left_out
        node.other_fields.append(self.fill_in)
        node.other_problems.append(self.problems)
        node.before_hand_over.append(self._finish)
        tasks = [
            _start(self._store_forever(node)),
            _start(self._store_carried(node, data)),
        ]
        try:
            yield
        finally:
            self._node = None
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    def fill_in(self, status: NodeStatus) -> NodeStatus:
        every_seconds = self._every_ns / SECOND_NS
        return replace(status, wired_sensors=self._sampler.statuses(), wired_every_seconds=every_seconds)

    def problems(self) -> list[Problem]:
        found = [Problem("wired_not_carried", self._carry_problem)] if self._carry_problem else []
        if self._sampler.unread_count:
            count = self._sampler.unread_count
            text = f"{count} wired sensors are not read: a node reads at most {WIRED_SENSORS_MAX}"
            found.append(Problem("wired_sensor_limit", text))
        if self._clock.monotonic_ns() - self._lost_ns < LOSS_SHOWN_NS:
            for reason, count in self._lost.counts.items():
                text = f"{count} wired readings were not stored: {self._lost.examples[reason]}"
                found.append(Problem("wired_readings_lost", text))
        return found

    async def sample(self) -> None:
        """Read all sensors once. Their readings then wait, and displace the oldest if too many do."""
        rows = await self._sampler.sample(self._node_name())
        if not rows:
            return
        displaced_count = max(0, len(self._waiting) + len(rows) - self._waiting_max)
        self._note_overflow(max(0, displaced_count - self._sent_count))
        self._sent_count = max(0, self._sent_count - displaced_count)
        self._waiting.extend(rows)
        self._is_drained.clear()
        self._has_waiting.set()

    async def _sample_forever(self) -> None:
        due_ns = self._clock.monotonic_ns()
        while self._every_ns:
            await self.sample()
            now_ns = self._clock.monotonic_ns()
            due_ns = max(due_ns + self._every_ns, now_ns)
            await asyncio.sleep((due_ns - now_ns) / SECOND_NS)

    def _wall_ns(self) -> int:
        if self._node is not None:
            return self._node.wall_ns()
        if (now_ns := self._clock.wall_ns()) < CLOCK_EARLIEST_UNIX_NANO:
            raise NotApplied("this machine's clock is not set")
        return now_ns

    async def _store_forever(self, node: Node) -> None:
        names = NamedRows()
        while True:
            await self._has_waiting.wait()
            rows = list(islice(self._waiting, carried.RECORD_READINGS_MAX))
            self._sent_count = len(rows)
            is_stored = False
            try:
                is_stored = await self._try_to_store(node, names, rows)
            finally:
                # Newer readings may have displaced some of these meanwhile.
                for _ in range(self._sent_count if is_stored else 0):
                    self._waiting.popleft()
                self._note_overflow(0 if is_stored else len(rows) - self._sent_count)
                self._sent_count = 0
            if not self._waiting:
                self._has_waiting.clear()
                self._is_drained.set()

    async def _try_to_store(self, node: Node, names: NamedRows, rows: Sequence[Row]) -> bool:
        """Store readings, or count them as lost if the cluster never takes them. Return False to be called again."""
        losses = await names.try_to_store(node, rows)
        if losses is None:
            await asyncio.sleep(RETRY_S)
            return False
        for reason, count in losses.counts.items():
            self._lose(reason, count, losses.examples[reason])
        return True

    def _note_overflow(self, count: int) -> None:
        reason = (
            f"at most {self._waiting_max:,} wait while the cluster takes no writes, and the oldest go first"
        )
        self._lose(OVERFLOW, count, reason)

    def _lose(self, reason: str, count: int, example: str) -> None:
        if not count:
            return
        now_ns = self._clock.monotonic_ns()
        if now_ns - self._lost_ns >= LOSS_SHOWN_NS:
            self._lost = Losses()
        self._lost_ns = now_ns
        self._lost.add(reason, count, example)
        self._left_out.add(SOURCE, reason, count, example)

    async def _finish(self) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self._is_drained.wait(), FINISH_S_MAX)

    async def _store_carried(self, node: Node, data: Path) -> None:
        names = NamedRows()
        for path in await asyncio.to_thread(carried.files_in, data):
            count = 0
            try:
                with await asyncio.to_thread(path.open, "rb") as file:
                    records = carried.records(file)
                    while (record := await asyncio.to_thread(next, records, None)) is not None:
                        series = record.sensor, record.metric
                        pairs = zip(record.time_unix_nano, record.value, strict=True)
                        rows = [(series, time_ns, value) for time_ns, value in pairs]
                        while not await self._try_to_store(node, names, rows):
                            pass
                        count += len(rows)
                await asyncio.to_thread(remove, path)
            except (OSError, CorruptData, StorageFailed) as error:
                self._carry_problem = (
                    f"only {count} wired readings from before the join were stored: {path}: {error}; "
                    "delete that file and restart this node"
                )
                log.error("%s", self._carry_problem)
            else:
                log.info("stored the wired readings from before the join count=%d", count)


def _start(work: Coroutine[None, None, None]) -> asyncio.Task[None]:
    """Start a task whose failure is logged at once. No caller awaits its result."""

    def note(task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()):
            log.error("the work for wired sensors has ended: %r", error, exc_info=error)

    task = asyncio.create_task(work, name="wired")
    task.add_done_callback(note)
    return task
