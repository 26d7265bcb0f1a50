"""Decides which members answer, and which are behind. catch_up_progress.py judges how these get on.

A member has caught up when it has stored and applied all that was committed BEHIND_AFTER_NS ago. The leader knows what
it has stored from its acks. A follower that applies late says so in its clock samples: as a leader, it would make
writes wait until it has applied everything. A follower also judges itself by the same rules, because on a link that is
full of missed log the leader's status comes too late.

Invariant: nothing here delays a write. Loop thread only.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from appliance.model import MemberId
from appliance.replication.membership.catch_up_progress import CatchUpProgress, add_sample, latest_sample
from appliance.replication.membership.states import ANSWERS_WITHIN_NS
from appliance.replication.parts import NodeParts
from appliance.replication.scheduler import Event
from appliance.replication.snapshots.sender import TransferProgress
from appliance.replication.snapshots.timeouts import GIVE_UP_NS
from appliance.replication.status import CatchUpStatus, Obstacle
from appliance.replication.upkeep.retained_log import RetainedLog
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1 import peer_pb2

SAMPLE_EVERY_NS: Final = SECOND_NS

BEHIND_AFTER_NS: Final = 10 * SECOND_NS
"""The lag from which a member is behind. A healthy SD card may stall for five seconds."""

FIRST_ACK_NS: Final = 2 * SECOND_NS
"""How long a member may take to answer a new leader, and to get what was committed before."""


class _PartialFrame(NamedTuple):
    """The part that a follower has of the leader's next frame. On a slow link, one frame of entries takes minutes."""

    after_index: int = 0
    """The end of the follower's log meanwhile."""

    size_bytes: int = 0

    def bytes_after(self, index: int) -> int:
        """Return the bytes that continue the log at `index`. A member that is stuck before them waits for no link."""
        return self.size_bytes if index == self.after_index else 0


class _Report(NamedTuple):
    """The report of a follower about itself."""

    late_index: int | None = None
    """Its applied index, while it has not applied what it had committed at the sample before."""

    partial_frame: _PartialFrame = _PartialFrame()
    obstacle: str = ""
    free_bytes: int | None = None


class CatchUp:
    def __init__(
        self, node: NodeParts, retained_log: RetainedLog, free_bytes: Callable[[], int | None]
    ) -> None:
        """Start sampling. free_bytes: returns the free space of this node's disk."""
        self._node = node
        self._retained_log = retained_log
        self._free_bytes = free_bytes
        self.answers_within_ns = max(ANSWERS_WITHIN_NS, node.consensus_options.election_timeout_min_ns)
        self._commits: deque[tuple[int, int]] = deque()
        """Samples of time and the leader's commit index, of which one may be older than HISTORY_NS."""

        self._overtaking_rounds: deque[tuple[int, tuple[int, int]]] = deque()
        """Such samples of the round that has come on the bulk lane. The commit index waits in the live lane with the
        entries, so a follower on a slow link has always applied all that it knows to be committed."""

        self._progress: dict[MemberId, CatchUpProgress] = {}
        self._reports: dict[MemberId, _Report] = {}
        self._own_report = _Report()
        """This node's report as of the last sample, so that not each packet causes one."""

        self._own_commit_index = 0
        self._arriving: dict[MemberId, _PartialFrame] = {}
        """The frame that this node is receiving, by the leader that sends it."""

        self.is_any_behind = len(node.state.configuration.members) > 1
        """Whether a member is away or behind, as the last leader said. A node that starts must assume so."""

        self._leadership: tuple[MemberId | None, int] = (None, 0)
        """The leader and the term at the last sample."""

        self._leadership_ns = 0
        """The time of the first sample with them."""

        self._job = node.isolated_jobs.add("the lag of members", self._sample, on=[Event.LEADERSHIP])

    def reported_state(self) -> object:
        """Return a value that changes when a report must be sent at once."""
        return self._node.engine.is_leader and self.is_any_behind, self._own_report

    def add_report(self, sample: peer_pb2.ClockSample) -> None:
        report = self._own_report
        sample.is_any_behind = self.is_any_behind
        if report.late_index is not None:
            sample.late_applied_index = report.late_index
        sample.partial_frame_after_index, sample.partial_frame_bytes = report.partial_frame
        sample.catch_up_obstacle = report.obstacle
        if report.free_bytes is not None:
            sample.disk_free_bytes = report.free_bytes

    def on_report(self, member: MemberId, sample: peer_pb2.ClockSample) -> None:
        if member == self._node.engine.leader and sample.is_any_behind != self.is_any_behind:
            self.is_any_behind = sample.is_any_behind
            self._node.scheduler.emit(Event.STORAGE)
        if self._node.engine.is_leader:
            self._reports[member] = _Report(
                sample.late_applied_index if sample.HasField("late_applied_index") else None,
                _PartialFrame(sample.partial_frame_after_index, sample.partial_frame_bytes),
                sample.catch_up_obstacle,
                sample.disk_free_bytes if sample.HasField("disk_free_bytes") else None,
            )

    def on_receiving(self, member: MemberId, size_bytes: int) -> None:
        """Count bytes on a peer's live lane that complete no frame."""
        if member == self._node.engine.leader:
            self._arriving[member] = _PartialFrame(
                self._node.log.last_index, self._arrived_bytes() + size_bytes
            )

    def on_frame_complete(self, member: MemberId) -> None:
        """Start the count anew, so that rejected and duplicate frames do not add up to progress."""
        self._arriving.pop(member, None)

    def on_peer_down(self, member: MemberId) -> None:
        self._arriving.pop(member, None)
        if member in self._reports:
            self._reports[member] = self._reports[member]._replace(partial_frame=_PartialFrame())

    def _arrived_bytes(self) -> int:
        """Return how much this follower has of the frame that will continue its log."""
        leader = self._node.engine.leader
        if leader is None or leader not in self._arriving:
            return 0
        return self._arriving[leader].bytes_after(self._node.log.last_index)

    def answers(self, member: MemberId) -> bool:
        """Return whether a member is connected and not silent. One that hangs keeps its connection."""
        node = self._node
        if member == node.me.member_id:
            return True
        if not node.engine.is_connected(member):
            return False
        if not (node.engine.is_leader or member == node.engine.leader):
            return True  # Followers send each other nothing.
        heard_ns = node.heard_ns.get(member, 0)
        has_answered_leader = heard_ns >= self._leadership_ns or node.engine.match_index(member) > 0
        if node.engine.is_leader and not has_answered_leader:
            return not self._is_first_ack_due()
        return node.clock.monotonic_ns() - heard_ns < self.answers_within_ns

    def has_caught_up(self, member: MemberId) -> bool:
        """Return whether this leader has evidence that a member is current."""
        if member == self._node.me.member_id:
            return True
        return self._has_first_sample(member) and not self._is_behind(member)

    def lags_by(self, member: MemberId, age_ns: int) -> bool:
        """Return whether this node knows that a member lacks an entry of this age, which is at most HISTORY_NS."""
        if not self._knows_lag_of(member):
            return False
        engine = self._node.engine
        due_ns = self._node.clock.monotonic_ns() - age_ns
        index = self._index_of(member)
        if not index and self._leadership_ns > due_ns:
            return False  # It has not answered this leader yet.
        is_lane_late = engine.live_round < latest_sample(self._overtaking_rounds, due_ns, (0, 0))
        return index < latest_sample(self._commits, due_ns, 0) or (is_lane_late and not engine.is_leader)

    def status_of(self, member: MemberId) -> CatchUpStatus | None:
        """Return the progress of a member that answers and is behind, as far as this node knows it."""
        if not (self._is_behind(member) and self.answers(member)):
            return None
        now_ns = self._node.clock.monotonic_ns()
        progress = self._progress.get(member) or CatchUpProgress(now_ns)
        report = self._report_of(member)
        return progress.status(now_ns, report.obstacle, report.free_bytes)

    def can_spare_a_voter(self) -> bool:
        """Return whether a majority would remain without one more of the voters that answer and are not behind."""
        voters = [member.member_id for member in self._node.members.values() if member.is_voter]
        current_count = sum(self.answers(voter) and self.status_of(voter) is None for voter in voters)
        return current_count - 1 > len(voters) // 2

    def indexes_after_snapshots(self) -> Iterator[tuple[MemberId, int]]:
        """Yield each member that advances in a snapshot or in the log after it, and the last index that it has then."""
        node = self._node
        now_ns = node.clock.monotonic_ns()
        for member in node.members:
            progress = None if member == node.me.member_id else self._progress.get(member)
            if transfer := node.snapshots.sender.progress_of(member):
                if transfer.stored_bytes:
                    yield member, transfer.position.index
            elif progress and progress.snapshot_index and now_ns - progress.active_ns < GIVE_UP_NS:
                yield member, max(node.engine.match_index(member), progress.snapshot_index)

    def note_outrun(self, member: MemberId, limit: str) -> None:
        """Record that the log which a member needs after its snapshot is trimmed, and for which limit."""
        if progress := self._progress.get(member):
            progress.outrun_limit = limit

    def outrun_limit_of(self, member: MemberId) -> str:
        return self._progress[member].outrun_limit if member in self._progress else ""

    def _knows_lag_of(self, member: MemberId) -> bool:
        """Return whether this node leads that member, or is that member and is connected to its leader."""
        engine = self._node.engine
        if engine.leader is None or (engine.leader, engine.term) != self._leadership:
            return False
        if member == self._node.me.member_id:
            return engine.is_connected(engine.leader)
        return engine.is_leader

    def _report_of(self, member: MemberId) -> _Report:
        return self._own_report if member == self._node.me.member_id else self._reports.get(member, _Report())

    def _transfer_of(self, member: MemberId) -> TransferProgress | None:
        snapshots = self._node.snapshots
        if member == self._node.me.member_id:
            return snapshots.receiver.progress()
        return snapshots.sender.progress_of(member)

    def _stored_index_of(self, member: MemberId) -> int:
        """Return what a member has acknowledged. Of itself, a node counts only what it has applied."""
        engine = self._node.engine
        return engine.applied_index if member == self._node.me.member_id else engine.match_index(member)

    def _index_of(self, member: MemberId) -> int:
        index = self._stored_index_of(member)
        late_index = self._reports.get(member, _Report()).late_index
        return index if late_index is None else min(index, late_index)

    def _has_first_sample(self, member: MemberId) -> bool:
        first_commit_index = self._commits[0][1] if self._commits else self._node.engine.commit_index
        return self._stored_index_of(member) >= max(first_commit_index, 1)

    def _is_first_ack_due(self) -> bool:
        engine = self._node.engine
        is_sampled = (engine.leader, engine.term) == self._leadership
        return is_sampled and self._node.clock.monotonic_ns() - self._leadership_ns >= FIRST_ACK_NS

    def _is_behind(self, member: MemberId) -> bool:
        if self._transfer_of(member) is not None or self.lags_by(member, BEHIND_AFTER_NS):
            return True
        # Just after a start or an election, no lag can have lasted that long.
        return self._knows_lag_of(member) and self._is_first_ack_due() and not self._has_first_sample(member)

    def _sample(self) -> None:
        self._job.poll_in(SAMPLE_EVERY_NS)
        node, engine = self._node, self._node.engine
        me = node.me.member_id
        now_ns = node.clock.monotonic_ns()
        self._sample_leader(now_ns)
        if not engine.is_leader:
            self._reports.clear()
        self._sample_own_log()
        judged = [member for member in node.members if member != me] if engine.is_leader else [me]
        self._progress = {
            member: progress for member in judged if (progress := self._sample_member(member, now_ns))
        }
        if engine.is_leader:
            self.is_any_behind = not all(
                engine.is_connected(member) and self.has_caught_up(member) for member in judged
            )
        elif progress := self._progress.get(me):
            has_failed = node.snapshots.receiver.failure_reason and not node.snapshots.receiver.is_receiving
            self._own_report = self._own_report._replace(
                obstacle=progress.status(now_ns, Obstacle.WRITE_FAILED if has_failed else "").obstacle,
                free_bytes=self._free_bytes() if node.snapshots.receiver.is_receiving else None,
            )

    def _sample_leader(self, now_ns: int) -> None:
        engine = self._node.engine
        if (engine.leader, engine.term) != self._leadership:
            self._leadership = engine.leader, engine.term
            self._leadership_ns = now_ns
            if engine.leader is not None and not engine.is_leader:
                self._commits.clear()  # A follower that returns compares itself with the first index that it hears.
        leader_commit_index = 0 if engine.is_leader else engine.leader_commit_index
        add_sample(self._commits, now_ns, max(engine.commit_index, leader_commit_index))
        add_sample(self._overtaking_rounds, now_ns, engine.overtaking_round)

    def _sample_own_log(self) -> None:
        engine = self._node.engine
        arrived_bytes = self._arrived_bytes()
        self._own_report = _Report(
            engine.applied_index if engine.applied_index < self._own_commit_index else None,
            _PartialFrame(self._node.log.last_index, arrived_bytes) if arrived_bytes else _PartialFrame(),
        )
        self._own_commit_index = engine.commit_index

    def _sample_member(self, member: MemberId, now_ns: int) -> CatchUpProgress | None:
        """Return the member's record with a new sample, or None if it needs none."""
        engine = self._node.engine
        progress = self._progress.get(member)
        is_connected = engine.is_connected(member) if engine.is_leader else self._knows_lag_of(member)
        # A record outlasts a lost link or leader for as long as a transfer does.
        if not is_connected and (progress is None or now_ns - progress.active_ns >= GIVE_UP_NS):
            return None
        # It also outlasts the problem, since a flood may write more than the usual log within BEHIND_AFTER_NS.
        is_finishing = progress is not None and (
            not is_connected or self.lags_by(member, SAMPLE_EVERY_NS) or not self._has_first_sample(member)
        )
        if not (is_finishing or self._is_behind(member)):
            return None
        progress = progress or CatchUpProgress(now_ns)
        index = self._index_of(member)
        partial_bytes = self._report_of(member).partial_frame.bytes_after(index)
        progress.add(now_ns, index, partial_bytes, self._transfer_of(member))
        if engine.is_leader:
            progress.estimate(now_ns, engine.commit_index, self._retained_log.sizes)
        # The end of an install reports no progress, and may outlast the transfer. A member that has given up
        # rejects entries instead, and gets a new transfer.
        if is_connected and self._stored_index_of(member) < progress.snapshot_index:
            progress.active_ns = now_ns
        return progress
