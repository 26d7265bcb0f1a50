"""Planted bugs in consensus, the state and the clocks, and what finds them. See bugs.py."""

from __future__ import annotations

from functools import partial
from typing import Final

from appliance.consensus.log import LogImage
from appliance.consensus.reads import Reads
from appliance.node.reads.watches import Watches
from appliance.replication.clocks.cluster_clock import ClusterClock
from appliance.replication.read_barriers import Barriers
from appliance.replication.snapshots.receiver import SnapshotReceiver
from appliance.state import StateMachine
from appliance.state.operations import put_key
from appliance.state.producers import Producer, ProducerTable
from appliance.storage import recovery
from appliance.tsdb.compaction.flush import SeriesCapture
from appliance.tsdb.series.origins import OriginTable
from raftberry.internal.v1 import command_pb2
from tests.simulation.ablation import leaders
from tests.simulation.bugs import Bug, Search
from tests.simulation.mutation import Patch, mutate
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import calm_world, finish, follower_of, leader_of, process_of, stage
from tests.simulation.world import Plan
from tests.simulation.writes import Write
from tests.state.alarms.batches import Reading


def journal_flush_order(patch: Patch) -> None:
    """Send a promise one batch too early, before its own batch is durable."""
    mutate(
        patch,
        LogImage,
        "promise_sequence",
        "self._taken + 1 if self.has_queued else self._taken",
        "self._taken",
    )


def vote_persistence(patch: Patch) -> None:
    """Write the hard state without the vote."""
    mutate(patch, LogImage, "take_batch", "HardState(self.term, self.vote,", "HardState(self.term, None,")


def vote_recovery(patch: Patch) -> None:
    """Ignore the vote on the disk at a start."""
    mutate(
        patch,
        recovery,
        "plan_recovery",
        "vote=hard_state.vote if term == hard_state.term else None",
        "vote=None",
    )


def snapshot_install(patch: Patch) -> None:
    """Skip the records of a snapshot's last chunk."""
    mutate(
        patch, SnapshotReceiver, "_finish", "incoming.installer.add(records,", "incoming.installer.add([],"
    )


def producer_window(patch: Patch) -> None:
    """Treat a producer's highest sequence as new."""
    mutate(patch, Producer, "is_seen", "if below < 0:", "if below <= 0:")


def producer_checkpoint(patch: Patch) -> None:
    """Write a producer to a checkpoint only after its first sequence, not after later ones."""
    marking = "self.dirty.add(key)"
    for name in ("record", "record_next"):
        mutate(patch, ProducerTable, name, marking, f"producer.bits == 1 and {marking}")


def watch_resume(patch: Patch) -> None:
    """Let a watch that resumes in the trimmed history continue with the entries that are left."""
    mutate(
        patch,
        Watches,
        "watch",
        "else after_index",
        "else max(after_index, self.earliest_index())",
    )


def read_barrier(patch: Patch) -> None:
    """Answer a read before this node has applied what the leader had committed."""
    mutate(patch, Barriers, "_answered", "if index <= self._engine.applied_index:", "if True:")


def read_round(patch: Patch) -> None:
    """Confirm a read by a round that began before the read."""
    mutate(patch, Reads, "_join_round", "_Read(self._round,", "_Read(self.begun,")


def uncommitted_number(patch: Patch) -> None:
    """Write to a new series by the number that an entry on its way would give it."""
    with_refs = StateMachine.with_refs

    def guessing(state: StateMachine, operation: command_pb2.Operation) -> command_pb2.Operation:
        numbered = with_refs(state, operation)
        columns = operation.write.columns
        if not numbered.write_batch.names or len(columns) != 1 or columns[0].count != 1:
            return numbered
        _, next_number = state.series_version
        one = command_pb2.WriteOne(
            series=2 * next_number + columns[0].integer,
            time_unix_nano=int.from_bytes(columns[0].times, "little"),
            value=int.from_bytes(columns[0].values, "little"),
        )
        return command_pb2.Operation(
            producer_id=operation.producer_id, sequence=operation.sequence, write_one=one
        )

    patch.setattr(StateMachine, "with_refs", guessing)


def origin_checkpoint(patch: Patch) -> None:
    """Write the origins of a series to a checkpoint only when the series is new."""
    mutate(patch, OriginTable, "note", "self._series.renamed.add(row)", "pass")


def segment_record_first(patch: Patch) -> None:
    """Write the record of a segment before its row groups."""
    mutate(
        patch,
        SeriesCapture,
        "slices",
        "    yield from self._row_groups()",
        "    row_groups = list(self._row_groups())\n"
        "    yield Slice([self._segment.record] if row_groups else [], [])\n"
        "    yield from row_groups",
    )


def synchronized_clock_outvoted(patch: Patch) -> None:
    """Count a synchronised clock like any other."""
    mutate(patch, ClusterClock, "_read_own", "bool(self._is_synchronized())", "False")


def stamps_by_the_old_clock(patch: Patch) -> None:
    """Forget the time of the log, so that the stamps after a power cut are those of the old clocks."""
    mutate(patch, ClusterClock, "note_entry", "if not self.is_synchronized:", "if False:")


def nodes_return_from_their_disks() -> None:
    """Let a follower return by a snapshot while clients write, and then restart all nodes."""
    with calm_world() as world:
        follower = follower_of(world)
        follower.crash()
        world.run_until(
            lambda: (
                process_of(leader_of(world)).core.log.anchor.index > follower.disk.journal_state().last.index
            )
        )
        world.restart(follower)
        world.run_until(lambda: world.counts["event_installed"] > 0)
        for machine in world.machines:
            machine.crash()
        finish(world)


def a_write_is_repeated_after_a_restart() -> None:
    """Repeat the second write of a producer. Each was followed by a checkpoint."""
    with stage(1) as play:
        (node,) = play.nodes
        play.elect(node)
        write = put_key("k0", b"on")
        write.producer_id = "switch"
        for sequence in (1, 2):
            write.sequence = play.world.reference.by_sequence["switch", sequence] = sequence
            play.propose_operation(node, write)
            play.wait(100)
            play.checkpoint(node)
        play.crash(node)
        play.start(node)
        play.elect(node)
        play.propose_operation(node, write)
        play.finish()


def a_follower_that_lags_is_asked() -> None:
    """Read at a follower whose disk has not taken the last acknowledged write yet."""
    with stage() as play:
        leader, follower, _ = play.nodes
        play.elect(leader)
        play.stall(follower, 300)
        write = play.put(leader)
        play.until(lambda: write.outcome == "ok", "answered_in_time")
        read = play.read(follower)
        play.until(lambda: read.outcome == "ok", "answered_in_time")
        play.finish()


def two_writes_to_new_series_share_an_entry() -> None:
    with stage(1) as play:
        (node,) = play.nodes
        play.elect(node)
        play.wait(200)
        process = process_of(node)
        for identity, sensor in enumerate(("roof", "door"), 1):
            write = Write([Reading(sensor, "t", 1, float(identity))], is_batch=identity == 1)
            play.world.history.reference.meant[identity] = write.readings
            deadline_ns = node.clock.monotonic_ns() + SECOND_NS
            process.call(partial(process.core.submit, write.operation(process), deadline_ns, lambda _: None))
        play.until(lambda: process.core.state.series_count == 2, "liveness")


BUGS: Final = (
    Bug(journal_flush_order, leaders.a_vote_comes_twice, "promise_is_durable"),
    Bug(vote_persistence, leaders.a_vote_comes_twice, "promise_is_durable|one_vote"),
    Bug(vote_recovery, leaders.a_voter_restarts_between_two_candidates, "one_vote"),
    Bug(
        snapshot_install,
        nodes_return_from_their_disks,
        "state_hash|content|state_machine_safety|no_bug|amnesia",
    ),
    Bug(producer_window, a_write_is_repeated_after_a_restart, "exactly_once"),
    Bug(producer_checkpoint, a_write_is_repeated_after_a_restart, "exactly_once"),
    Bug(read_round, leaders.the_leader_is_asked_in_the_very_moment_of_its_fall, "read_needs_a_majority"),
    Bug(read_barrier, a_follower_that_lags_is_asked, "linearizable_reads"),
    Bug(uncommitted_number, two_writes_to_new_series_share_an_entry, "series_numbers"),
    Bug(watch_resume, Search(Plan), "watch"),
    Bug(origin_checkpoint, Search(Plan), "state_hash|content"),
    Bug(segment_record_first, Search(Plan), "segments_are_whole"),
)
