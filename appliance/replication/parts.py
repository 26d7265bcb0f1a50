"""Protocol of the running node for its own parts. NodeCore implements it; it breaks an import cycle."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Protocol

from appliance.consensus import ConsensusOptions, Engine, EventLog, LogImage
from appliance.model import Member, MemberId
from appliance.replication.clocks.cluster_clock import ClusterClock
from appliance.replication.clocks.elapsed_clock import ElapsedClock
from appliance.replication.identity import Self
from appliance.replication.isolated_jobs import IsolatedJobs
from appliance.replication.membership.contacts import Contacts
from appliance.replication.options import NodeOptions
from appliance.replication.pipeline import CommitPipeline
from appliance.replication.scheduler import Scheduler
from appliance.replication.snapshots.transfers import SnapshotTransfers
from appliance.replication.workers import Workers
from appliance.replication.writes.outcome import Done
from appliance.replication.writes.write_path import WritePath
from appliance.state import StateMachine
from appliance.storage.journal import NodeJournal
from appliance.storage.store import Store
from appliance.times.clock import Clock
from raftberry.internal.v1 import command_pb2, peer_pb2


class NodeParts(Protocol):
    """Shared parts of a node. Read them each time, because an installed snapshot replaces state and store."""

    me: Self
    boot_count: int
    clock: Clock
    cluster_clock: ClusterClock
    elapsed_clock: ElapsedClock
    options: NodeOptions
    consensus_options: ConsensusOptions
    workers: Workers
    scheduler: Scheduler
    isolated_jobs: IsolatedJobs
    state: StateMachine
    journal: NodeJournal
    store: Store
    log: LogImage
    engine: Engine
    pipeline: CommitPipeline
    events: EventLog
    contacts: Contacts
    writes: WritePath
    snapshots: SnapshotTransfers
    heard_ns: dict[MemberId, int]
    """Time of the last message from each peer."""

    out_of_service_reason: str
    """Why the node takes no part: it is quarantined, diverged, removed or stopping. Empty if it takes part."""

    @property
    def members(self) -> Mapping[MemberId, Member]:
        """Return the members of the configuration in effect."""

    def submit(self, operation: command_pb2.Operation, deadline_ns: int, done: Done) -> None:
        """Queue an operation for replication; `done` gets its result or error. May raise NotApplied at once."""

    def new_frame(self) -> peer_pb2.Frame:
        """Return an empty frame with this node's id, boot count, term and highest acknowledged index."""

    def send_frame(self, member: MemberId, fill: Callable[[peer_pb2.Frame], None]) -> bool:
        """Send a frame that `fill` completes. Returns False if the peer is not connected, or its queue is full."""

    def quarantine(self, reason: str) -> None:
        """Take no part any more, because the node's data is in doubt."""

    def diverge(self, reason: str) -> None:
        """Stop taking part for good, and keep the data: it has committed entries that the cluster lacks."""

    def remove(self, reason: str) -> None:
        """Take no part any more, because the node was removed from the cluster."""
