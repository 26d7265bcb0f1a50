"""The node as the client API sees it. Its common parts are in node/interfaces.py.

Errors are those of appliance/errors.py. A caller that is cancelled only stops waiting: its proposal may still be
applied.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from typing import Protocol

from appliance.devices.descriptions import DescribedState
from appliance.model import Configuration, Member, Position, Role
from appliance.node.alarms.interfaces import Delivery
from appliance.node.interfaces import (
    IsVisible,
    ReadableNode,
    SeriesSlices,
    Slices,
    WritableNode,
)
from appliance.node.status.arrival_reports import ArrivalReports
from appliance.node.status.arrivals import Arrivals
from appliance.node.status.status import WiredSensorStatus
from appliance.node.writes.outcome import Done
from appliance.state import EntryEffects, KeyRecord, SeriesInfo, SeriesLatest
from appliance.state.access import AccessTable
from appliance.state.alarms.rules import Target
from appliance.state.alarms.table import AlarmTable
from appliance.state.membership import Change
from appliance.state.retention.policies import Retention
from appliance.state.settings.table import SettingsTable
from appliance.tsdb.encoding.batch import Batch, SeriesIds
from appliance.tsdb.encoding.series_keys import SeriesKey
from raftberry.internal.v1 import command_pb2


class AppliedEffects(Protocol):
    """The changes that one applied entry made."""

    @property
    def index(self) -> int: ...
    @property
    def effects(self) -> EntryEffects: ...


class Watcher(Protocol):
    def take(self, applied: AppliedEffects) -> bool:
        """Take the changes of an entry that match, and begin to send them.

        False: the next entry must wait until `ready` returns.
        """

    async def ready(self) -> None: ...


class HashProgress(Protocol):
    """How far a member is with the hash that it computes now."""

    @property
    def readings_hashed(self) -> int: ...
    @property
    def readings_total(self) -> int: ...


class Comparison(Protocol):
    """The state hashes of all members at position; b"" for a member that did not answer."""

    @property
    def position(self) -> Position: ...
    @property
    def own(self) -> bytes: ...
    @property
    def hashes(self) -> Sequence[tuple[str, bytes]]: ...
    @property
    def is_equal(self) -> bool: ...
    @property
    def is_running(self) -> bool: ...
    @property
    def progress(self) -> Mapping[str, HashProgress]: ...


class RunningBackup(Protocol):
    """The bytes of a backup file, piece by piece. Always call aclose(): it ends the read transaction."""

    def __aiter__(self) -> AsyncIterator[Sequence[bytes]]: ...
    async def aclose(self) -> None: ...


class ConsensusEvent(Protocol):
    """An event of consensus on this node, with the fields of raftberry.v1.ConsensusEvent."""

    @property
    def node(self) -> str: ...
    @property
    def kind(self) -> str: ...
    @property
    def term(self) -> int: ...
    @property
    def index(self) -> int: ...
    @property
    def peer(self) -> str: ...
    @property
    def attributes(self) -> Mapping[str, str]: ...
    @property
    def time_unix_nano(self) -> int: ...
    @property
    def number(self) -> int: ...


class EventSubscription(Protocol):
    """The events from now on, several at a time. missed_count rises when this subscriber is too slow."""

    @property
    def missed_count(self) -> int: ...
    def __aiter__(self) -> AsyncIterator[Sequence[ConsensusEvent]]: ...
    async def aclose(self) -> None: ...


class PeerStatus(Protocol):
    """A member as this node sees it, with the fields of raftberry.v1.Peer. `heard_ms_ago` is None if never heard."""

    @property
    def name(self) -> str: ...
    @property
    def member_id(self) -> str: ...
    @property
    def number(self) -> int: ...
    @property
    def peer_address(self) -> str: ...
    @property
    def connected(self) -> bool: ...
    @property
    def match_index(self) -> int: ...
    @property
    def heard_ms_ago(self) -> int | None: ...
    @property
    def voter(self) -> bool: ...
    @property
    def refused(self) -> str: ...
    @property
    def differing_settings(self) -> Sequence[str]: ...


class NodeStatus(Protocol):
    """The fields of raftberry.v1.GetStatusResponse, by their names.

    The API reads them by name, so only a few are listed here.
    """

    @property
    def name(self) -> str: ...
    @property
    def role(self) -> Role: ...
    @property
    def cluster_id(self) -> str: ...
    @property
    def peers(self) -> Sequence[PeerStatus]: ...
    @property
    def wired_sensors(self) -> Sequence[WiredSensorStatus]: ...
    @property
    def alarms(self) -> Sequence[str]: ...


class State(DescribedState, Protocol):
    """The parts of the state machine that calls read between two applied entries. Globs: '' means '*'."""

    @property
    def position(self) -> Position: ...
    def latest(self, sensor: str, metric: str) -> Iterable[SeriesLatest]: ...
    def series(self, sensor: str, metric: str, *, include_text: bool = False) -> Iterable[SeriesInfo]: ...
    def begin_latest(
        self, sensor: str, metric: str, is_visible: IsVisible | None = None, *, include_text: bool = False
    ) -> SeriesSlices[SeriesLatest]: ...
    def begin_series(
        self, sensor: str, metric: str, is_visible: IsVisible | None = None, *, include_text: bool = False
    ) -> SeriesSlices[SeriesInfo]: ...
    @property
    def feature_level(self) -> int: ...
    @property
    def takes_refs(self) -> bool: ...
    @property
    def takes_batches(self) -> bool: ...
    @property
    def ref_generation(self) -> object: ...
    def series_id(self, key: SeriesKey) -> int: ...
    def series_ids(self, keys: Sequence[SeriesKey]) -> SeriesIds: ...
    def write_steps(
        self, batch: Batch, *, has_sequence: bool = False
    ) -> Iterator[command_pb2.Operation | None]: ...
    def keeps_spelling(self, sensor: str, metric: str) -> bool: ...
    def producer_highest(self, producer_id: str, token: str) -> int: ...
    def key(self, key: str) -> KeyRecord | None: ...
    def begin_keys(
        self, prefix: str, limit: int, is_visible: Callable[[str], bool] | None = None
    ) -> Slices[KeyRecord]: ...
    def members(self) -> Sequence[Member]: ...
    @property
    def retention(self) -> Retention: ...
    @property
    def configuration(self) -> Configuration: ...
    @property
    def access(self) -> AccessTable: ...
    @property
    def settings(self) -> SettingsTable: ...
    @property
    def alarms(self) -> AlarmTable: ...


class WriteTarget(Protocol):
    """The parts of the node that the conversion of a write needs. A snapshot replaces `state`."""

    @property
    def state(self) -> State: ...

    def wall_ns(self) -> int:
        """Return the time for readings that have none. Raises NotApplied."""


class ApiNode(ReadableNode, WritableNode, Protocol):
    """The running node as the client API sees it."""

    @property
    def name(self) -> str: ...

    @property
    def state(self) -> State:
        """The replicated state. Read it on the loop thread only."""

    @property
    def arrivals(self) -> Arrivals: ...

    @property
    def arrival_reports(self) -> ArrivalReports: ...

    @property
    def on_quorum_change(self) -> list[Callable[[bool], None]]: ...

    def submit(self, operation: command_pb2.Operation, tell: Done, *, deadline_ns: int | None) -> None:
        """Propose an operation. tell is called once with its outcome, in a later turn of the loop.

        NotApplied may be raised at once instead: then tell is not called.
        """

    async def read_barrier(self, consistency: int, *, deadline_ns: int | None) -> Position: ...

    async def serve_watch(self, *, after_index: int, watcher: Watcher) -> None:
        """Give the watcher every applied entry that follows `after_index`. Never returns by itself."""

    def status(self) -> NodeStatus: ...

    async def transfer_leadership(self, target: str, *, deadline_ns: int | None) -> tuple[str, int]: ...

    @property
    def configuration(self) -> Configuration: ...

    async def change_members(self, change: Change, *, deadline_ns: int | None) -> Configuration: ...

    def events(self) -> EventSubscription: ...

    async def checkpoint(self) -> Position: ...

    async def backup(self, consistency: int, *, deadline_ns: int | None) -> RunningBackup: ...

    async def verify(
        self, *, deadline_ns: int | None, index: int = 0, reports_progress: bool = False
    ) -> Comparison: ...

    async def state_hash(self) -> tuple[Position, bytes]: ...

    def elapsed_ns(self) -> int:
        """Return the present time on the clock that alarms use."""

    async def test_alarm_target(self, name: str) -> Delivery:
        """Send a test message from this node. Raises NotFound, RateLimited."""

    async def try_heartbeat(self, target: Target) -> Delivery:
        """Send a plain message to a target that is not set yet."""

    def retention_doubt(self) -> str:
        """Return why this leader deletes and rolls up nothing at present.

        Empty: it does, or this node is not the leader.
        """
