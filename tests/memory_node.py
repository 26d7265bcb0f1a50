"""The real node in memory: runtime, consensus and state machine, without a disk, a port or a process.

`async with memory_node() as node` runs a cluster of one that leads, at the newest feature level. It starts in about
10 ms. It has no threads, its clocks stand still, and its election timeouts outlast any test.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import aclosing, asynccontextmanager, contextmanager
from functools import partial
from typing import Any
from unittest.mock import patch

import numpy as np
from msgspec import Struct, field

from appliance import __version__, features
from appliance.alarms.interfaces import Delivery, DeliveryVerdict, Message
from appliance.consensus import ConsensusOptions
from appliance.errors import NoLeader, NotApplied
from appliance.model import IMPORT_PRODUCER_PREFIX, ClusterId, Member, MemberId
from appliance.names.origins import Origin
from appliance.node.links import CoreLinks
from appliance.node.runtime import Node
from appliance.node.workers import ThreadWorkers
from appliance.replication.core import NodeCore
from appliance.replication.hooks import NodeHooks
from appliance.replication.identity import Self
from appliance.replication.options import NodeOptions
from appliance.replication.writes.outcome import Done
from appliance.replication.writes.senders import Connection
from appliance.state import Applied, OperationResult, StateOptions
from appliance.state.write_operations import Submission
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from appliance.tsdb.encoding.batch import Batch, name_id
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import key_of, text_key
from appliance.tsdb.query.spec import QueryChunk, QuerySpec
from raftberry.internal.v1 import command_pb2, peer_pb2
from tests.names.references import encode_origin
from tests.scenarios.runner.virtual_time import InlineWorkers
from tests.storage.memory import MemoryDisk, MemoryJournal, MemoryStore

NOW_NS = 1_767_607_200 * SECOND_NS
"""2026-01-05T10:00:00Z"""

CLUSTER_ID = ClusterId(0xFF)

_CONSENSUS = ConsensusOptions(
    election_timeout_min_ns=600 * SECOND_NS, election_timeout_max_ns=601 * SECOND_NS
)
_OPTIONS = NodeOptions(default_deadline_ns=120 * SECOND_NS)
"""The deadline outlasts the time that most tests pass, and that a busy machine adds to a running clock."""

_SHORT_WAIT_NS = 250 * MILLISECOND_NS
"""The longest batching delay of a write."""


class SettableClock(Struct, dict=True):
    now_ns: int | None = NOW_NS
    """The wall clock. 0: a clock that was never set. None: both clocks are the machine's."""

    skipped_ns: int = 0
    stopped_ns: int = field(default_factory=time.monotonic_ns)
    is_running: bool = False
    """True if the monotonic clock follows the machine's."""

    @property
    def stands_still(self) -> bool:
        return self.now_ns is not None and not self.is_running

    def monotonic_ns(self) -> int:
        if not self.stands_still:
            self.stopped_ns = max(self.stopped_ns, time.monotonic_ns())
        return self.stopped_ns + self.skipped_ns

    def wall_ns(self) -> int:
        return time.time_ns() + self.skipped_ns if self.now_ns is None else self.now_ns


class Outbox:
    """The messages to alarm targets. Each has `delivery` as its result."""

    def __init__(self) -> None:
        self.messages: list[Message] = []
        self.delivery = Delivery(DeliveryVerdict.SENT)

    def send(self, message: Message, may_send: Callable[[], bool], done: Callable[[Delivery], None]) -> None:
        self.messages.append(message)
        asyncio.get_running_loop().call_soon(done, self.delivery)


class MemoryNode(Node):
    """A Node with the means to look at it, and to make it fail."""

    def __init__(
        self,
        member: Member,
        founders: tuple[Member, ...],
        options: NodeOptions,
        state_options: StateOptions,
        clock: SettableClock,
        workers_class: type[ThreadWorkers],
        disk: MemoryDisk,
    ) -> None:
        self.clock = clock
        self.outbox = Outbox()
        self.operations: list[command_pb2.Operation] = []
        """The committed operations of callers, also those that the state machine refused."""

        self.write_errors: deque[Exception | None] = deque()
        """The error of each of the next writes, or None. A write is committed unless its error is NotApplied."""

        self.fatal_errors: list[BaseException] = []
        self.links: dict[MemberId, CoreLinks] = {}
        self.workers = workers_class(asyncio.get_running_loop(), self.fatal_errors.append)
        self.disk = disk
        self.core = NodeCore(
            Self(member.member_id, member.name, CLUSTER_ID, founders, member.number, __version__),
            MemoryJournal(disk),
            MemoryStore(disk),
            hooks=NodeHooks(send=self._send, wake=self.wake),
            workers=self.workers,
            clock=self.clock,
            rng=random.Random(member.number),
            options=options,
            consensus_options=_CONSENSUS,
            state_options=state_options,
        )
        self.core.applied_listeners.append(self._record)
        super().__init__(self.core, self.workers, self.fatal_errors.append, notifications=self.outbox)

    # what a test does ------------------------------------------------------------------------------------

    async def store(
        self,
        sensor: str,
        metric: str,
        readings: Mapping[int, Any],
        *origins: Origin,
        is_from_mqtt: bool = False,
        is_import: bool = False,
    ) -> OperationResult:
        """Write values by their times. The first value's type decides between floats, integers and text."""
        values = list(readings.values())
        kind = {float: FLOAT_KIND, int: INTEGER_KIND, str: TEXT_KIND}[type(values[0])]
        key = key_of(sensor, metric)
        if kind == TEXT_KIND:
            key, texts, bits = text_key(key), list(map(str.encode, values)), np.arange(len(values))
        else:
            texts, bits = [], np.array(values, type(values[0])).view(np.int64)
        series = name_id(0, kind)
        encoded = [(series, encode_origin(origin)) for origin in origins]
        batch = Batch(
            np.full(len(values), series), np.fromiter(readings, np.int64), bits, [key], texts, encoded
        )
        operation = self.state.write_operation(batch)
        if is_from_mqtt:
            operation.write_batch.is_from_mqtt = True
        if is_import:
            operation.producer_id = IMPORT_PRODUCER_PREFIX + "0" * 32
        return await self.commit(operation)

    async def chunks(self, sensor: str, metric: str) -> list[QueryChunk]:
        """Return all numbers and texts of the series that two globs match."""
        async with aclosing(await self.query(QuerySpec(sensor, metric, include_text=True))) as scan:
            return [chunk async for some in scan for chunk in some]

    async def readings(self, sensor: str, metric: str, *, is_text: bool = False) -> dict[int, Any]:
        """Return the stored values of a series by their times."""
        return {
            time_ns: value
            for chunk in await self.chunks(sensor, metric)
            if chunk.is_text == is_text
            for time_ns, value in zip(chunk.times.tolist(), chunk.values.tolist(), strict=True)
        }

    async def wait(self, duration_ns: int = 0) -> None:
        """Pass time, and return when the leader has committed what is due. To silence alarms, 10 s are an outage."""
        self.pass_time(duration_ns)
        index = None
        while index != self.core.log.last_index:
            index = self.core.log.last_index
            await until(lambda: self.state.position.index == self.core.log.last_index)
            await until(lambda: not self._is_run_planned)

    def pass_time(self, duration_ns: int) -> None:
        """Move both clocks forward. The deadlines of calls that have begun pass too."""
        self.clock.skipped_ns += duration_ns
        if self.clock.now_ns is not None:
            self.clock.now_ns += duration_ns
        self._run_jobs()

    async def trim_log(self) -> int:
        """Write a checkpoint and drop the log up to it, as a node does whose log has grown. Return its index."""
        index = (await self.checkpoint()).index
        self.core.log.trim_to(index)
        self.core.housekeeping.sizes.trimmed_to(index)
        return index

    @contextmanager
    def without_majority(self) -> Iterator[None]:
        """Refuse writes and linearizable reads, and report it in the status, as a node does that hears no leader."""
        with patch.multiple(
            self.core.engine, silence=lambda: NoLeader("no leader is known"), confirmed_ns=lambda: None
        ):
            self._notify_quorum_change()
            yield
        self._notify_quorum_change()

    @contextmanager
    def stalled_disk(self) -> Iterator[None]:
        """Let all writes wait for their commit."""
        self.workers.stall(True)
        try:
            yield
        finally:
            self.workers.stall(False)

    # where it differs from a Node ------------------------------------------------------------------------

    def submit(
        self,
        operation: Submission,
        done: Done,
        *,
        deadline_ns: int | None,
        connection: Connection | None = None,
    ) -> None:
        error = self.write_errors.popleft() if self.write_errors else None
        if isinstance(error, NotApplied):
            raise error
        super().submit(
            operation, lambda outcome: done(error or outcome), deadline_ns=deadline_ns, connection=connection
        )

    def _deadline(self, deadline_ns: int | None) -> int:
        """Convert a caller's deadline, which is on the machine's clock."""
        return super()._deadline(
            deadline_ns and deadline_ns - time.monotonic_ns() + self.clock.monotonic_ns()
        )

    def _set_timer(self, now_ns: int) -> None:
        """Skip the delays by which the node batches or retries its work. They would never end."""
        core = self.core
        ends_ns = [
            core.writes._job.due_ns,
            core.membership.changes._job.due_ns,
            core.engine._deferral.ends_ns or 0,
        ]
        if core.engine.is_leader and core.engine._core.sent_commit_index < core.engine.commit_index:
            core._announcement_job.wake()
        waits_ns = [end - now_ns for end in ends_ns if 0 < end - now_ns <= _SHORT_WAIT_NS]
        if waits_ns and self.clock.stands_still:
            self.clock.stopped_ns += min(waits_ns)
            self.wake()
        super()._set_timer(now_ns)

    def _on_timer(self) -> None:
        """Run only what is due by this node's clock, which may stand still."""
        self._timer_ns = min(self._timer_ns, self.clock.monotonic_ns())
        super()._on_timer()

    def _record(self, applied: Applied) -> None:
        # The broker compares this clock with the machine's.
        self.clock.is_running |= self.state.settings.needs_serving_node
        if applied.command is not None:
            self.operations += (one for one in applied.command.operations if one.origin_member)

    def _send(self, member: MemberId, frame: peer_pb2.Frame, is_bulk: bool) -> bool:
        if member in self.links:
            copy = peer_pb2.Frame.FromString(frame.SerializeToString())
            self._loop.call_soon(self.links[member].on_frame, self.core.me.member_id, copy)
        return member in self.links


async def until(condition: Callable[[], object]) -> None:
    """Let the loop run until a condition holds. The limit only ends a test that would hang."""
    async with asyncio.timeout(60):
        while not condition():
            await asyncio.sleep(0.001)


@asynccontextmanager
async def memory_cluster(
    size: int,
    *,
    level: int = features.LEVEL,
    now_ns: int | None = NOW_NS,
    options: NodeOptions | None = None,
    has_threads: bool = False,
    disk: MemoryDisk | None = None,
    **bounds: Any,
) -> AsyncIterator[list[MemoryNode]]:
    """Run node-1, which leads, node-2 and so on. The feature level stays at `level`. `bounds` are StateOptions.

    `has_threads` is for tests of what happens while a thread works. The nodes start from copies of `disk`.
    """
    founders = tuple(
        Member(MemberId(number), f"node-{number}", number, f"node-{number}:7441")
        for number in range(1, size + 1)
    )
    state_options = StateOptions(**bounds)
    workers_class = ThreadWorkers if has_threads else InlineWorkers
    nodes = [
        MemoryNode(
            member,
            founders,
            options or _OPTIONS,
            state_options,
            SettableClock(now_ns),
            workers_class,
            disk.copy() if disk else MemoryDisk(),
        )
        for member in founders
    ]
    pairs = [(node, other) for node in nodes for other in nodes if other is not node]
    for node in nodes:
        node.core.membership.levels._own = level
    for node, other in pairs:
        assert other.core.check_hello(node.core.hello(other.core.me.member_id)) is None
        node.links[other.core.me.member_id] = CoreLinks(other.core, other)
    for node, other in pairs:
        node.core.on_up(other.core.me.member_id)
    nodes[0].core.engine._election.deadline_ns = 0
    try:
        for node in nodes:
            # A missed wake-up must show, and nothing may depend on the real time.
            with patch("appliance.node.runtime.wake_all_jobs", lambda _scheduler: asyncio.sleep(0)):
                node.start()
        for node in nodes:
            await until(partial(_is_ready, node, level))
            node._notify_quorum_change()
        yield nodes
    finally:
        for node in nodes:
            # An orderly stop would hand the leadership over, and write a checkpoint.
            node.core.retire()
        for node in nodes:
            await node.stop(deadline_ns=0)
            await node.close()
    assert [error for node in nodes for error in node.fatal_errors] == []


@asynccontextmanager
async def memory_node(**options: Any) -> AsyncIterator[MemoryNode]:
    """Run a cluster of one, with the options of `memory_cluster`."""
    async with memory_cluster(1, **options) as (node,):
        yield node


def _is_ready(node: MemoryNode, level: int) -> bool:
    return node.has_quorum() and bool(node.state.members()) and node.state.feature_level == level
