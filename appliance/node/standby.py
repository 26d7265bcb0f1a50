"""A node that takes no part, because it waits for the other founders or its data is in doubt.

Invariant: it reports its status and refuses everything else with the reason. It has no journal and no vote. Only on
the local socket it also gives a backup of its own copy.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import NoReturn, TypeAlias

from msgspec.structs import replace

from appliance.alarms.interfaces import Delivery
from appliance.consensus import EventLog
from appliance.errors import NoLeader, Quarantined
from appliance.model import Configuration, Position, Role
from appliance.node.hash_comparison import Comparison
from appliance.node.reads.live_watches import Watcher
from appliance.node.reads.scan import Reservation, RunningScan
from appliance.node.runtime import Node
from appliance.node.status.arrival_reports import ArrivalReports
from appliance.node.status.arrivals import Arrivals
from appliance.node.status.events import EventSubscription
from appliance.node.status.metrics import NodeMetrics
from appliance.node.status.usage import Usage
from appliance.replication.membership.hints import Hints
from appliance.replication.status import NodeStatus, Problem, with_problems
from appliance.replication.writes.outcome import Done
from appliance.replication.writes.senders import Connection
from appliance.state import OperationResult, StateMachine
from appliance.state.alarms.rules import Target
from appliance.state.membership import Change
from appliance.state.retention.policies import PolicyTable
from appliance.state.write_operations import Submission
from appliance.storage.store import StoreReader
from appliance.times.clock import system_clock
from appliance.tsdb.encoding.series_keys import Names, SeriesKey
from appliance.tsdb.query.spec import QueryChunk, QuerySpec
from appliance.tsdb.query.window_means import WindowMeans, Windows
from raftberry.internal.v1 import command_pb2
from raftberry.v1 import reading_pb2

BackupStream: TypeAlias = AsyncGenerator[Sequence[bytes], None]


class StandbyNode:
    """The methods of Node that the ports call, without a running node."""

    def __init__(
        self,
        status: NodeStatus,
        own_backup: Callable[[], BackupStream] | None = None,
        problems: Callable[[], Iterable[Problem]] | None = None,
        state: StateMachine | None = None,
        hints: Hints | None = None,
        checked_bytes: Callable[[], int] = int,
    ) -> None:
        """Create a node that reports `status` and refuses all else.

        Pass `own_backup` only for the local socket: no token here is up to date, and a backup holds secrets. `problems`
        returns the present problems, in place of those in `status`. `state` has the logins and tokens. `hints` takes
        the addresses of `members update`, if the node looks for members. `checked_bytes` returns the progress of the
        check of its files.
        """
        assert status.role in (Role.FOUNDING, Role.QUARANTINED, Role.REMOVED, Role.JOINING, Role.STARTING)
        self._status = status
        self._own_backup = own_backup
        self._problems = problems
        self._checked_bytes = checked_bytes
        self.state = state or StateMachine()
        self.has_data = state is not None
        self.hints = hints
        self.cluster_clock = system_clock
        self.arrivals = Arrivals()
        self.usage = Usage(lambda: self.state.access, system_clock)
        self.arrival_reports = ArrivalReports(status.name, self.arrivals)
        self.on_quorum_change: list[Callable[[bool], None]] = []

    @property
    def name(self) -> str:
        return self._status.name

    def status(self) -> NodeStatus:
        status = replace(self._status, start_check_bytes=self._checked_bytes())
        return status if self._problems is None else with_problems(status, self._problems())

    def metrics(self) -> NodeMetrics:
        return NodeMetrics()

    def check_in_service(self) -> None:
        self.refuse()

    def has_quorum(self, *, within_timeouts: int = 2) -> bool:
        return False

    def retention_lag(self, policies: PolicyTable) -> str:
        return ""

    def wall_ns(self) -> int:
        return self.cluster_clock.wall_ns()

    def events(self) -> EventSubscription:
        return EventSubscription(self.name, EventLog(self.wall_ns), lambda _: "")

    def submit(
        self,
        operation: Submission,
        done: Done,
        *,
        deadline_ns: int | None,
        connection: Connection | None = None,
    ) -> None:
        self.refuse()

    def write(
        self,
        operation: command_pb2.Operation,
        *,
        deadline_ns: int | None,
        connection: Connection | None = None,
    ) -> asyncio.Future[OperationResult]:
        self.refuse()

    async def commit(self, operation: command_pb2.Operation, *, deadline_ns: int | None) -> OperationResult:
        self.refuse()

    async def read_barrier(self, consistency: int, *, deadline_ns: int | None) -> Position:
        self.refuse()

    async def query(self, spec: QuerySpec) -> RunningScan[QueryChunk]:
        self.refuse()

    async def window_means(self, series: Sequence[Names], windows: Windows) -> RunningScan[WindowMeans]:
        self.refuse()

    async def count_stored(self, keys: Sequence[SeriesKey]) -> list[int]:
        self.refuse()

    def open_store(self) -> AbstractAsyncContextManager[StoreReader]:
        self.refuse()

    async def reserve_listing(self, sensor: str, metric: str) -> Reservation:
        self.refuse()

    async def serve_watch(self, *, after_index: int, watcher: Watcher) -> None:
        self.refuse()

    async def transfer_leadership(self, target: str, *, deadline_ns: int | None) -> tuple[str, int]:
        self.refuse()

    @property
    def configuration(self) -> Configuration:
        return Configuration()

    async def change_members(self, change: Change, *, deadline_ns: int | None) -> Configuration:
        self.refuse()

    async def checkpoint(self) -> Position:
        self.refuse()

    async def backup(
        self, consistency: int, *, deadline_ns: int | None, with_spool: bool = True
    ) -> BackupStream:
        """Stream a backup of this node's own data and spool. Refuse unless it is a LOCAL one on the local socket.

        `with_spool` is ignored, because the command on that socket is as new as this node and can read a spool.
        """
        if self._own_backup is None or consistency != reading_pb2.CONSISTENCY_LOCAL:
            self.refuse()
        return self._own_backup()

    async def newest_stored(self) -> NoReturn:
        self.refuse()

    async def verify(
        self, *, deadline_ns: int | None, index: int = 0, reports_progress: bool = False
    ) -> Comparison:
        self.refuse()

    async def state_hash(self) -> tuple[Position, bytes]:
        self.refuse()

    async def silence_of(self, sensor: str, metric: str, *, is_age_enough: bool = False) -> NoReturn:
        self.refuse()

    async def silence_warning(self, instances: object) -> str:
        return ""

    def elapsed_ns(self) -> int:
        return 0

    async def test_alarm_target(self, name: str) -> Delivery:
        self.refuse()

    async def try_heartbeat(self, target: Target) -> Delivery:
        self.refuse()

    def refuse(self) -> NoReturn:
        """Raise the error that says why this node takes no part."""
        reason = "; ".join(self.status().alarms)
        raise (
            Quarantined(reason) if self._status.role in (Role.QUARANTINED, Role.REMOVED) else NoLeader(reason)
        )


AnyNode: TypeAlias = Node | StandbyNode
"""The node behind a port. Its deadlines are absolute, on time.monotonic_ns()."""
