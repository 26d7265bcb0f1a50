"""Samples the wired sensors for as long as the process runs, and gives their readings to the spool.

Invariant: a reading waits in the spool until a majority has it, or it is counted as lost, in the status and the log.
The spool outlives a serving phase, so an invite or a join leaves no gap. Without sensors nothing is written.
Loop thread only.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from appliance.errors import CorruptData, NotApplied, StorageFailed
from appliance.ingest.left_out import REFUSED, LeftOut, Losses
from appliance.ingest.named_rows import NamedRows
from appliance.ingest.spool.records import RECORD_READINGS_MAX, spooled_reading
from appliance.ingest.spool.spool import WRITE_DELAY_NS, Spool
from appliance.ingest.wired import carried
from appliance.ingest.wired.sampler import Sampler
from appliance.limits import CLOCK_EARLIEST_UNIX_NANO, WIRED_SENSORS_MAX
from appliance.node.runtime import Node
from appliance.replication.clocks.cluster_clock import TimeSource
from appliance.replication.status import NodeStatus, Problem
from appliance.storage.files import remove
from appliance.times.clock import Clock
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1.spool_pb2 import SpoolRecord

log = logging.getLogger(__name__)

SOURCE: Final = "wired"
OVERFLOW: Final = "overflow"

LOSS_SHOWN_NS: Final = 86_400 * SECOND_NS
"""The time for which the status reports lost readings."""


class WiredRecorder:
    """The wired sensors of the process. `node_name` may change with a join."""

    def __init__(
        self,
        sys: Path,
        every_ns: int,
        node_name: Callable[[], str],
        clock: Clock,
        spool: Spool,
    ) -> None:
        self._every_ns = every_ns
        self._node_name = node_name
        self._clock = clock
        self._sampler = Sampler(sys, clock, self._wall_ns)
        self._spool = spool
        self._node: Node | None = None
        self._has_begun = asyncio.Event()
        self._time_offset_ns: int | None = None
        """The cluster's time minus the monotonic clock, when this process last had a node."""

        self._round_offset_ns = 0
        """The same for the readings of the current round."""

        self._left_out = LeftOut()
        self._lost = Losses()
        self._lost_ns = 0
        self._carry_problem = ""

    @asynccontextmanager
    async def sampling(self) -> AsyncIterator[None]:
        """Read the sensors every `wired.every` while the body runs, from `begin` on."""
        task = _start(self._sample_forever())
        try:
            yield
        finally:
            task.cancel()

    def begin(self) -> None:
        """Let the sampling start. Call it once the node has started, because a Pi boots with an old time."""
        self._has_begun.set()

    @asynccontextmanager
    async def storing(self, node: Node, left_out: LeftOut, data: Path) -> AsyncIterator[None]:
        """Use this node's clock and report to its status, for the duration of the `with` block.

        Also store the wired readings that a join has left in the directory `data`.
        """
        self._node = node
        self._left_out = left_out
        node.other_fields.append(self.fill_in)
        node.other_problems.append(self.problems)
        task = _start(self._store_carried(node, data))
        try:
            yield
        finally:
            self._time_offset_ns = self._offset_ns()
            self._node = None
            task.cancel()
            await asyncio.wait([task])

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
        """Read all sensors once, and add their readings to the spool. Count them as lost if it is full."""
        self._round_offset_ns = self._offset_ns()
        is_guess = self._node is None or self._node.cluster_clock.source is TimeSource.PROVISIONAL
        rows = await self._sampler.sample(self._node_name())
        if self._spool.is_full:
            self._lose(OVERFLOW, len(rows), "the holding file is full, as the cluster takes no writes")
            return
        for start in range(0, len(rows), RECORD_READINGS_MAX):
            part = rows[start : start + RECORD_READINGS_MAX]
            record = SpoolRecord(
                source=SpoolRecord.WIRED,
                time_unix_nano=max(row[1] for row in part),
                readings=map(spooled_reading, part),
                guessed_offset_nano=self._round_offset_ns if is_guess else None,
            )
            self._spool.add(record, write_within_ns=WRITE_DELAY_NS)

    def count_losses(self, losses: Losses) -> None:
        """Count wired readings that the cluster has refused, for the status and the log."""
        for reason, count in losses.counts.items():
            self._lose(reason, count, losses.examples[reason])

    async def _sample_forever(self) -> None:
        await self._has_begun.wait()
        due_ns = self._clock.monotonic_ns()
        while self._every_ns:
            await self.sample()
            now_ns = self._clock.monotonic_ns()
            due_ns = max(due_ns + self._every_ns, now_ns)
            await asyncio.sleep((due_ns - now_ns) / SECOND_NS)

    def _offset_ns(self) -> int:
        """Return the offset from the monotonic clock to the best known wall time. The merge corrects a wrong one."""
        if self._node is not None:
            return self._node.cluster_clock.wall_ns() - self._clock.monotonic_ns()
        own_ns = self._clock.wall_ns() - self._clock.monotonic_ns()
        return own_ns if self._time_offset_ns is None else max(own_ns, self._time_offset_ns)

    def _wall_ns(self) -> int:
        now_ns = self._clock.monotonic_ns() + self._round_offset_ns
        if now_ns < CLOCK_EARLIEST_UNIX_NANO:
            raise NotApplied("this machine's clock is not set")
        return now_ns

    def _lose(self, reason: str, count: int, example: str) -> None:
        if not count:
            return
        now_ns = self._clock.monotonic_ns()
        if now_ns - self._lost_ns >= LOSS_SHOWN_NS:
            self._lost = Losses()
        self._lost_ns = now_ns
        self._lost.add(reason, count, example)
        self._left_out.add(SOURCE, reason, count, example)

    async def _store_carried(self, node: Node, data: Path) -> None:
        """Store the readings that joins have left in files, and delete each file whose readings are all stored."""
        names = NamedRows()
        for path in await asyncio.to_thread(carried.files_in, data):
            count = 0
            reason = ""
            try:
                with await asyncio.to_thread(path.open, "rb") as file:
                    records = carried.records(file)
                    while (record := await asyncio.to_thread(next, records, None)) is not None:
                        series = record.sensor, record.metric
                        pairs = zip(record.time_unix_nano, record.value, strict=True)
                        rows = [(series, time_ns, value) for time_ns, value in pairs]
                        losses = await names.store(node, rows)
                        count += len(rows) - losses.refused_count
                        if refusal := losses.examples.get(REFUSED):
                            reason = f"{refusal}; {path} keeps all, and each start of this node tries again"
                if not reason:
                    await asyncio.to_thread(remove, path)
            except (OSError, CorruptData, StorageFailed) as error:
                reason = f"{path}: {error}; delete that file and restart this node"
            if reason:
                self._carry_problem = (
                    f"only {count} wired readings from before the join were stored: {reason}"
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
