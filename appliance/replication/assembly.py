"""Builds the parts of a node for `NodeCore`, in groups. Each function returns what it has built.

Invariant: the core calls the `build_` functions once, in the order of this file. So `node` already has each part that a
constructor reads. Jobs of one priority first run in this order too.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from appliance.consensus import Engine
from appliance.model import MemberId, Position
from appliance.replication.clocks.entry_clock import EntryClock
from appliance.replication.hooks import NodeHooks, Send
from appliance.replication.integrity.scrub import Scrub
from appliance.replication.integrity.scrub_progress import SCRUB_KEY, ScrubProgress
from appliance.replication.membership.catch_up import CatchUp
from appliance.replication.membership.changes import Changes
from appliance.replication.membership.divergence import DivergenceCheck
from appliance.replication.membership.elections import RecentElections
from appliance.replication.membership.feature_levels import Levels
from appliance.replication.membership.hello import HelloExchange
from appliance.replication.membership.leadership_transfer import LeadershipTransfer
from appliance.replication.membership.peer_memory import PeerHistory
from appliance.replication.membership.replicas import Replicas
from appliance.replication.membership.shared_settings import SharedSettings
from appliance.replication.membership.superseding import Superseding
from appliance.replication.parts import NodeParts
from appliance.replication.pipeline import CommitPipeline
from appliance.replication.read_barriers import Barriers
from appliance.replication.retention.forward_hold import ForwardHold
from appliance.replication.retention.keeper import RetentionKeeper
from appliance.replication.retention.key_expiry import KeyExpiry
from appliance.replication.retention.reclaim import EagerReclaim
from appliance.replication.retention.space_forecast import SpaceForecast
from appliance.replication.scheduler import Event, Job
from appliance.replication.serving.interfaces import AddressSetter
from appliance.replication.serving.keeper import ServingKeeper
from appliance.replication.snapshots.receiver import SnapshotReceiver
from appliance.replication.snapshots.responses import SnapshotResponses
from appliance.replication.snapshots.sender import SnapshotSender
from appliance.replication.snapshots.transfers import SnapshotTransfers
from appliance.replication.space.kept_size import DISK_KEY, KeptSize
from appliance.replication.space.monitor import SpaceMonitor
from appliance.replication.space.retention_work import RetentionWork
from appliance.replication.upkeep.backpressure import Backpressure
from appliance.replication.upkeep.housekeeping import Housekeeping
from appliance.replication.upkeep.retained_log import RetainedLog
from appliance.replication.upkeep.store_writer import StoreWriter
from appliance.replication.upkeep.work_delay import WorkDelay
from appliance.replication.writes.write_path import WritePath
from appliance.state import StateMachine, StateOptions
from appliance.state.write_operations import with_names
from appliance.storage.store import Store
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1 import command_pb2, peer_pb2

STORE_GRACE_NS: Final = 20 * SECOND_NS
"""How much longer than its journal a serving node's store may stall. Its commits are large, and a move of the broker
disconnects all clients."""


class DiskUse(Struct, frozen=True):
    """The parts for store, log and space that consensus, writes and the background jobs share."""

    store_writer: StoreWriter
    backpressure: Backpressure
    work_delay: WorkDelay
    space: SpaceMonitor
    retained_log: RetainedLog
    scrub_progress: ScrubProgress
    retention_work: RetentionWork


class Retention(Struct, frozen=True):
    """The jobs that decide which keys and readings the leader deletes."""

    key_expiry: KeyExpiry
    space_forecast: SpaceForecast
    forward_hold: ForwardHold
    keeper: RetentionKeeper


class Membership(Struct, frozen=True):
    """The parts that check peers, and change the members, the leader or the feature level."""

    peer_history: PeerHistory
    divergence: DivergenceCheck
    catch_up: CatchUp
    elections: RecentElections
    leadership_transfer: LeadershipTransfer
    levels: Levels
    changes: Changes
    replicas: Replicas
    superseding: Superseding
    shared_settings: SharedSettings
    hello_exchange: HelloExchange


def load_state(options: StateOptions, store: Store) -> StateMachine:
    """Load the state machine from the checkpoint in a store."""
    page_bytes = store.page_bytes() or options.page_bytes
    with store.snapshot() as reader:
        return StateMachine.restore(reader, replace(options, page_bytes=page_bytes))


def build_disk_use(
    node: NodeParts, checkpoint: Position, journal_bytes: int, cpu_ns: Callable[[], int] | None
) -> DiskUse:
    store_writer = StoreWriter(node)
    backpressure = Backpressure(node, store_writer)
    work_delay = WorkDelay(node, backpressure, store_writer, cpu_ns)
    with node.store.snapshot() as reader:
        stored_size = reader.get("meta", DISK_KEY)
        scrub_progress = ScrubProgress(node.me.member_id, reader.get("meta", SCRUB_KEY))
    kept_size = KeptSize(node.me.member_id, stored_size, node.store.size_bytes(), node.log.last_index)
    space = SpaceMonitor(node.options, kept_size)
    retained_log = RetainedLog(
        node,
        checkpoint_index=checkpoint.index,
        journal_bytes=journal_bytes,
        usual_bytes=space.state.log.usual_bytes,
    )
    return DiskUse(
        store_writer, backpressure, work_delay, space, retained_log, scrub_progress, RetentionWork()
    )


def build_engine(
    node: NodeParts,
    disk: DiskUse,
    applied: Position,
    rng: random.Random,
    *,
    tick_job: Job,
    apply: Callable[[int, int, bytes], None],
    send: Send,
) -> Engine:
    """Build Raft. `tick_job` calls its `tick`, and `apply` gets each committed entry after `applied`."""

    def send_snapshot(member: MemberId) -> None:
        if node.engine.is_connected(member):
            node.snapshots.sender.begin(member, node.store, node.state.term_ends)

    return Engine(
        node.me.member_id,
        node.boot_count,
        log=node.log,
        applied=applied,
        apply=apply,
        send=lambda member, frame: send(member, frame, False),
        send_bulk=lambda member, frame: send(member, frame, True),
        read_log=disk.retained_log.read_log,
        on_snapshot_needed=send_snapshot,
        on_configured=partial(node.scheduler.emit, Event.MEMBERS),
        on_confirmed=partial(node.scheduler.emit, Event.CONFIRMED),
        schedule_tick=tick_job.reschedule,
        delay_ns=disk.work_delay.stated_ns,
        loop_wait_ns=disk.work_delay.loop_wait_ns,
        may_take_over=disk.work_delay.may_take_over,
        options=node.consensus_options,
        clock=node.clock,
        rng=rng,
        events=node.events,
    )


def build_pipeline(
    node: NodeParts, peer_history: PeerHistory, on_durable: Callable[[bool], None]
) -> CommitPipeline:
    return CommitPipeline(
        node.engine,
        node.log,
        node.journal,
        node.workers,
        node.clock,
        node.scheduler,
        before_commit=lambda: peer_history.add_to_commit(node.log, node.clock),
        on_committed=on_durable,
    )


def build_write_path(node: NodeParts, disk: DiskUse, entry_clock: EntryClock, send: Send) -> WritePath:
    def with_series_names(operation: command_pb2.Operation) -> command_pb2.Operation | None:
        with node.store.snapshot() as reader:
            return with_names(operation, partial(node.state.find_keys, reader=reader))

    return WritePath(
        node.me,
        node.engine,
        node.log,
        node.pipeline,
        node.clock,
        node.elapsed_clock,
        node.new_frame,
        send,
        node.scheduler,
        is_founded=lambda: bool(node.state.members()),
        no_room=lambda: disk.space.no_room,
        pace_ns=disk.backpressure.pace_ns,
        with_names=with_series_names,
        wall_ns=entry_clock.entry_time_ns,
        may_forward=lambda: entry_clock.is_time_known and node.state.is_level_raised,
    )


def build_read_barriers(node: NodeParts, send: Send) -> Barriers:
    def ask_read_index(leader: MemberId, number: int) -> bool:
        frame = node.new_frame()
        frame.read_index.request = number
        return send(leader, frame, False)

    retry_ns = node.consensus_options.election_timeout_min_ns
    return Barriers(
        node.engine, node.scheduler, ask_read_index, retry_ns, first_number=_first_request_number(node)
    )


def build_snapshots(
    node: NodeParts,
    state_options: StateOptions,
    rng: random.Random,
    *,
    send: Send,
    is_needed: Callable[[Position], bool],
    on_installed: Callable[[Store, StateMachine, Position], None],
) -> SnapshotTransfers:
    def send_chunk(member: MemberId, frame: peer_pb2.Frame) -> bool:
        is_queued = send(member, frame, True)
        if is_queued:
            node.engine.count_traffic(member, sent_bytes=len(frame.snapshot_chunk.data))
        return is_queued

    responses = SnapshotResponses(node.log, node.send_frame)
    sender = SnapshotSender(
        node.engine, node.workers, node.new_frame, send_chunk, node.clock, rng, node.scheduler
    )
    receiver = SnapshotReceiver(
        node.workers,
        lambda: node.store,
        lambda: node.log.term,
        is_needed,
        partial(load_state, state_options),
        on_installed,
        responses.send,
        node.clock,
        node.scheduler,
    )
    return SnapshotTransfers(sender, receiver, responses)


def build_upkeep(node: NodeParts, disk: DiskUse, checkpoint: Position) -> tuple[CatchUp, Housekeeping]:
    """Build the jobs for checkpoints and for trimming the log, which must know the members that are behind."""
    catch_up = CatchUp(node, disk.retained_log, lambda: disk.space.state.disk.free_bytes)
    housekeeping = Housekeeping(
        node,
        checkpoint,
        writer=disk.store_writer,
        retained_log=disk.retained_log,
        monitor=disk.space,
        catch_up=catch_up,
        retention_work=disk.retention_work,
        scrub_record=disk.scrub_progress.record,
    )
    return catch_up, housekeeping


def build_scrub(node: NodeParts, disk: DiskUse, housekeeping: Housekeeping) -> Scrub:
    rebuild_summaries = housekeeping.checkpoints.backfill.rebuild
    return Scrub(
        node, disk.scrub_progress, node.journal, rebuild_summaries, disk.retained_log.trim_past_damage
    )


def build_retention(node: NodeParts, disk: DiskUse, housekeeping: Housekeeping) -> Retention:
    key_expiry = KeyExpiry(node, disk.backpressure)
    reclaim = EagerReclaim(node, housekeeping)
    space_forecast = SpaceForecast(node, housekeeping, reclaim)
    forward_hold = ForwardHold(node, housekeeping)
    keeper = RetentionKeeper(node, disk.space, disk.retention_work, reclaim, forward_hold)
    return Retention(key_expiry, space_forecast, forward_hold, keeper)


def build_membership(
    node: NodeParts,
    disk: DiskUse,
    housekeeping: Housekeeping,
    hooks: NodeHooks,
    *,
    peer_history: PeerHistory,
    divergence: DivergenceCheck,
    catch_up: CatchUp,
    feature_level_max: int,
) -> Membership:
    transfer = LeadershipTransfer(node, housekeeping, disk.work_delay, catch_up.has_caught_up)
    levels = Levels(node, feature_level_max)
    changes = Changes(node, transfer.begin, first_number=_first_request_number(node))
    replicas = Replicas(node, catch_up)
    superseding = Superseding(node, hooks)
    shared_settings = SharedSettings(node.me.shared_settings)
    return Membership(
        peer_history=peer_history,
        divergence=divergence,
        catch_up=catch_up,
        elections=RecentElections(node.engine, node.clock),
        leadership_transfer=transfer,
        levels=levels,
        changes=changes,
        replicas=replicas,
        superseding=superseding,
        shared_settings=shared_settings,
        hello_exchange=HelloExchange(node, peer_history, divergence, levels, superseding, shared_settings),
    )


def build_serving(node: NodeParts, disk: DiskUse, address_setter: AddressSetter) -> ServingKeeper:
    def disk_busy_ns() -> int:
        """Return the time of the journal's running commit, or of a stall of the store if another node could do better.

        A node that still leads has found none with a quicker store.
        """
        stalled_ns = 0 if node.engine.is_leader else disk.backpressure.stalled_ns()
        return max(node.pipeline.busy_ns(), stalled_ns - STORE_GRACE_NS)

    return ServingKeeper(node, address_setter, boot_count=node.boot_count, commit_busy_ns=disk_busy_ns)


def _first_request_number(node: NodeParts) -> int:
    """Return a number above those of all earlier boots, whose replies may still arrive."""
    return node.boot_count << 32
