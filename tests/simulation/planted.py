"""Planted bugs, to measure whether the swarm finds them: python -m tests.simulation.planted NAME --seeds A..B

Invariant: a planted bug changes a fragment of production code in this process only (mutation.py), and no file.
"""

from __future__ import annotations

import argparse
import sys

from appliance.consensus.log import LogImage
from appliance.consensus.reads import Reads
from appliance.node.clocks.cluster_clock import ClusterClock
from appliance.node.reads.barriers import Barriers
from appliance.node.reads.watches import Watches
from appliance.node.snapshots.receiver import SnapshotReceiver
from appliance.state import StateMachine
from appliance.state.producers import Producer, ProducerTable
from appliance.storage import recovery
from appliance.tsdb.compaction.flush import SeriesCapture
from appliance.tsdb.series.origins import OriginTable
from raftberry.internal.v1 import command_pb2
from tests.simulation.mutation import Patch, mutate
from tests.simulation.planted_keeping import KEEPING_BUGS
from tests.simulation.swarm import run_seed
from tests.simulation.world import Plan


def journal_flush_order(patch: Patch) -> None:
    """Send a promise one batch too early, before its own batch is durable."""
    mutate(
        patch,
        LogImage,
        "promise_sequence",
        "self._taken + 1 if self._pending else self._taken",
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
        patch, SnapshotReceiver, "_finish", "incoming.installer.add(records)", "incoming.installer.add([])"
    )


def producer_window(patch: Patch) -> None:
    """Treat a producer's highest sequence as new."""
    mutate(patch, Producer, "is_seen", "if below < 0:", "if below <= 0:")


def producer_checkpoint(patch: Patch) -> None:
    """Write a producer to a checkpoint only after its first sequence, not after later ones."""
    mutate(
        patch,
        ProducerTable,
        "mark",
        "    self.dirty.add(key)\n",
        "    if producer.bits == 1:\n        self.dirty.add(key)\n",
    )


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


BUGS = {
    plant.__name__: plant
    for plant in (
        journal_flush_order,
        vote_persistence,
        vote_recovery,
        snapshot_install,
        producer_window,
        producer_checkpoint,
        watch_resume,
        read_barrier,
        read_round,
        uncommitted_number,
        origin_checkpoint,
        segment_record_first,
        synchronized_clock_outvoted,
        stamps_by_the_old_clock,
        *KEEPING_BUGS,
    )
}


CHECKS = {
    "journal_flush_order": {"promise_is_durable"},
    "vote_persistence": {"promise_is_durable", "one_vote"},
    "snapshot_install": {"state_hash", "content", "state_machine_safety", "no_bug", "amnesia"},
    "producer_window": {"exactly_once"},
    "producer_checkpoint": {"exactly_once", "state_machine_safety", "state_hash"},
    "origin_checkpoint": {"state_hash", "content"},
    "segment_record_first": {"segments_are_whole"},
    "watch_resume": {"watch"},
    "read_barrier": {"linearizable_reads", "registers"},
}
"""The checks that may find each bug, for the bugs that the first seeds find."""


class _ForGood:
    """A patch that lasts until the process ends."""

    def setattr(self, target: object, name: str, value: object) -> None:
        setattr(target, name, value)


def main() -> int:
    """Return 0 if a seed found the bug."""
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.planted", description=__doc__)
    parser.add_argument("name", choices=sorted(BUGS))
    parser.add_argument("--seeds", default="0..200", metavar="A..B", help="half-open")
    parser.add_argument("--size", type=int, help="nodes; drawn from the seed otherwise")
    arguments = parser.parse_args()
    plant = BUGS[arguments.name]
    plant(_ForGood())
    first, _, end = arguments.seeds.partition("..")
    for count, seed in enumerate(range(int(first), int(end)), start=1):
        report = run_seed(Plan(seed, arguments.size, is_keeping=plant in KEEPING_BUGS))
        if report.failure:
            sys.stdout.write(
                f"{arguments.name}: caught by seed {seed}, {count} seeds run, {report.size} nodes: {report.failure}\n"
            )
            return 0
        sys.stdout.flush()
    sys.stdout.write(f"{arguments.name}: not caught by {arguments.seeds}\n")
    return 1


if __name__ == "__main__":
    sys.exit(main())
