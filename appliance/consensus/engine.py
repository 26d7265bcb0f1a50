"""Raft's interface for floor 5: tick, receive, propose, read, transfer leadership. Sans-IO; loop thread only."""

from __future__ import annotations

import random
from collections.abc import Callable
from operator import attrgetter
from typing import cast

from appliance.consensus.confirmations import Confirmations
from appliance.consensus.core import Core
from appliance.consensus.deferral import Deferral
from appliance.consensus.election import Election
from appliance.consensus.events import EventLog
from appliance.consensus.fitness import UNFIT_MS
from appliance.consensus.flow import Flow
from appliance.consensus.guard import Guard
from appliance.consensus.link_probe import LinkProber
from appliance.consensus.log import LogImage
from appliance.consensus.old_entries import OldEntries, ReadLog
from appliance.consensus.options import ConsensusOptions
from appliance.consensus.overtaking import Overtaking
from appliance.consensus.plausible import implausible
from appliance.consensus.promises import Promises
from appliance.consensus.reads import ReadDone, Reads
from appliance.consensus.replica import Replica, Send
from appliance.consensus.slow_link import SlowLink
from appliance.errors import ConditionFailed, NoLeader
from appliance.limits import ENTRY_BYTES_MAX
from appliance.model import Configuration, MemberId, Position, Role
from appliance.state.configuration import encode_configuration
from appliance.times.clock import Clock
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from raftberry.internal.v1 import peer_pb2

_ROLES = {0: Role.FOLLOWER, 1: Role.CANDIDATE, 2: Role.LEADER}

_HAS_WATCHERS = attrgetter("has_watchers")

_REPLICATED_PARTS = 4
"""Entries that no follower needs keep 1/n of `hot_bytes_max` in memory: for watches, and for after an election."""


class Engine:
    """One node's Raft. Its owner calls `tick` when a method says so, and at the time given to `schedule_tick`."""

    # These are read dozens of times for each write. With attrgetter, that needs no frame of the interpreter.
    is_leader = cast(bool, property(attrgetter("_core.is_leader")))
    leader = cast(MemberId | None, property(attrgetter("_core.leader")))
    term = cast(int, property(attrgetter("_core.term")))
    commit_index = cast(int, property(attrgetter("_core.raftCommitIndex")))
    applied_index = cast(int, property(attrgetter("_core.raftLastApplied")))
    leader_commit_index = cast(int, property(attrgetter("_guard.leader_commit_index")))
    live_round = cast(tuple[int, int], property(attrgetter("_guard.live_round")))
    overtaking_round = cast(tuple[int, int], property(attrgetter("_guard.overtaking_round")))

    def __init__(
        self,
        self_id: MemberId,
        boot_count: int,
        *,
        log: LogImage,
        applied: Position,
        apply: Callable[[int, int, bytes], None],
        send: Send,
        send_bulk: Send,
        read_log: ReadLog,
        on_snapshot_needed: Callable[[MemberId], None],
        on_configured: Callable[[], None],
        on_confirmed: Callable[[], None],
        schedule_tick: Callable[[int], None],
        delay_ns: Callable[[], int],
        loop_wait_ns: Callable[[], int],
        may_take_over: Callable[[int], bool],
        options: ConsensusOptions,
        clock: Clock,
        rng: random.Random,
        events: EventLog,
    ) -> None:
        self._replica = Replica(
            self_id,
            boot_count,
            log,
            options,
            clock.monotonic_ns,
            rng,
            events,
            send,
            Confirmations(options.heartbeat_ns),
        )
        self._promises = Promises(self._replica)
        link_prober = LinkProber(self._replica, send_bulk)
        self._guard = Guard(self._replica, self._promises, may_take_over, link_prober, self._snapshot_needed)
        self._report_snapshot_needed = on_snapshot_needed
        self._on_configured = on_configured
        self._schedule_tick = schedule_tick
        self._core = Core(
            self_id,
            log=log,
            outlet=self._guard,
            options=options,
            applied=applied,
            apply=apply,
            on_state_changed=self._on_state_changed,
        )
        self._election = Election(self._replica, self._core, delay_ns)
        self._reads = Reads(self._replica, self._core, on_confirmed)
        self._flow = Flow(self._replica, self._core, self._reschedule, self._guard.send_probe)
        self._overtaking = Overtaking(self._replica, self._reads, send_bulk)
        self._slow_link = SlowLink(self._replica, self._election, send_bulk, loop_wait_ns)
        old_entries = OldEntries(
            self._replica, self._core, read_log, self._guard.on_library_message, self._reschedule
        )
        self._guard.attach(
            self._core,
            self._election,
            self._reads,
            self._flow,
            self._overtaking,
            self._slow_link,
            old_entries,
        )
        self._deferral = Deferral(self._replica, self._core)
        self.led_before = log.term if log.vote == self_id else log.term - 1
        """The last term that this node may have led before it started."""

        self._commit_began_ns: int | None = None
        self._uncommitted_since_ns = 0
        self._heartbeat_due_ns = 0
        log.on_configuration = self._configure
        self._configure()
        self._election.skip_if_only_member()

    # state -----------------------------------------------------------------------------------------------

    @property
    def role(self) -> Role:
        if not self._replica.is_voter:
            return Role.LEARNER
        return Role.LEADER if self.is_leader else Role.CANDIDATE if self._core.is_candidate else Role.FOLLOWER

    def silence(self) -> NoLeader | None:
        """Return a NoLeader error if this node has had no leader for longer than an election takes, else None."""
        silence_ns = self._election.silence_ns()
        if silence_ns is None:
            return None
        silence_s = silence_ns / SECOND_NS
        limit_s = self._replica.options.leader_fallback_ns / SECOND_NS
        return NoLeader(
            f"this node has heard no leader for {silence_s:.1f} s (limit {limit_s:.1f} s): it reaches no majority, "
            "so nothing was done. Start the other nodes, or try one of them; `raftberry status` says which are missing"
        )

    @property
    def has_committed_in_term(self) -> bool:
        """Return whether this leader's NO_OP is committed and applied: only then is its state the cluster's."""
        return self.is_leader and self.applied_index >= self._core.noop_index > 0

    def has_leader_won_after_timeout(self) -> bool:
        return self._election.has_won_after_timeout()

    def uncommitted_ns(self) -> int:
        """Return for how long this leader has had entries to commit, and has committed none."""
        if not self.is_leader or self.commit_index == self._replica.log.last_index:
            return 0
        return self._replica.now_ns() - self._uncommitted_since_ns

    def match_index(self, member: MemberId) -> int:
        return self._core.match_index(member)

    def delay_of(self, follower: MemberId) -> int:
        """Return the nanoseconds by which a follower says that it delays work. It is unfit until it has answered."""
        delay_ms = self._replica.followers[follower].delay_ms
        return (UNFIT_MS if delay_ms is None else delay_ms) * MILLISECOND_NS

    def is_connected(self, member: MemberId) -> bool:
        return member in self._replica.connected

    @property
    def connected(self) -> frozenset[MemberId]:
        return frozenset(self._replica.connected)

    @property
    def connected_members(self) -> frozenset[MemberId]:
        """Return the connected peers that are members in this node's configuration."""
        return self._replica.members & self._replica.connected

    @property
    def dropped_count(self) -> dict[str, int]:
        return self._replica.dropped_count

    def _reschedule(self) -> None:
        self._schedule_tick(self._next_tick_ns())

    def _next_tick_ns(self) -> int:
        """Return the monotonic time at which the next timer is due: election, heartbeat, or deferred entries."""
        if not self.is_leader:
            due_ns = self._election.next_tick_ns()
            if self._promises.is_blocked:
                return min(due_ns, self._replica.now_ns() + self._replica.options.heartbeat_ns)
            return due_ns
        # PySyncObj sends only after its time, not at it.
        due_in_ns = int(self._core.heartbeat_due_in_s() * SECOND_NS) + MILLISECOND_NS
        due_ns = self._replica.now_ns() + due_in_ns
        if self._has_skipped_followers():
            due_ns = min(due_ns, self._heartbeat_due_ns)
        return min(due_ns, self._deferral.ends_ns or due_ns)

    # events ----------------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Commit and apply entries, send heartbeats and start an election, as far as each is due."""
        core = self._core
        if core.is_leader and self._is_cluster_idle():
            self._send_idle_heartbeat()
            self._reads.tick()
            self._reschedule()
            return
        is_stalled = self._commit_ns() > self._replica.options.election_timeout_min_ns
        if not is_stalled and not core.is_leader:
            self._election.tick()
        if core.is_leader:
            self._reads.begin_silent_round(self._replica.options.heartbeat_ns)
            if core.heartbeat_due_in_s() < 0:
                self._check_pace()
        if not core.is_idle:
            committed = core.raftCommitIndex
            core.doTick(0.0)
            core.call_off_election()
            if core.raftCommitIndex > committed:
                self._replica.record("committed", core.raftCommitIndex)
                self._deferral.committed()
                self._uncommitted_since_ns = self._replica.now_ns()
        assert core.raftLastApplied <= core.raftCommitIndex <= self._replica.log.last_index
        self._promises.release()
        self._reads.tick()
        if core.is_leader:
            self._deferral.tick()
            self._heartbeat_skipped_followers()
        due_ns = self._next_tick_ns()
        if is_stalled and not core.is_leader and due_ns <= self._replica.now_ns():
            # A node that cannot store its vote does not campaign. It checks again after a heartbeat period.
            due_ns = self._replica.now_ns() + self._replica.options.heartbeat_ns
        self._schedule_tick(due_ns)

    def _is_cluster_idle(self) -> bool:
        """Return whether this leader has a majority, and all connected members have committed the whole log."""
        replica = self._replica
        last_index = replica.log.last_index
        if self.applied_index != last_index or self._commit_began_ns is not None:
            return False
        if self._deferral.ends_ns is not None or self._has_skipped_followers():
            return False
        for member, progress in replica.followers.items():
            if member in replica.connected and progress.commit_index != last_index:
                return False
        # Otherwise PySyncObj must get its tick, in which a leader without a majority steps down.
        confirmed_ns = self._reads.confirmed_in_term_ns()
        return (
            confirmed_ns is not None
            and replica.now_ns() - confirmed_ns < replica.options.election_timeout_min_ns
        )

    def _send_idle_heartbeat(self) -> None:
        """Send the light Heartbeat frame to all connected members, if one is due.

        It spares both sides PySyncObj's processing of an empty AppendEntries.
        """
        if self._core.heartbeat_due_in_s() > 0:
            return
        replica = self._replica
        self._core.postpone_heartbeat()
        self._reads.begin_silent_round(replica.options.idle_round_ns)
        self._check_pace()
        frame = replica.frame(replica.log.term)
        frame.heartbeat.round = self._reads.begun
        frame.heartbeat.confirmed_ms_ago = self._reads.confirmed_ms_ago() or 0
        for member in replica.others + replica.learners:
            if member in replica.connected:
                replica.send(member, frame)

    def announce_commit(self) -> None:
        """Send the followers the commit index now, unless they have it. Otherwise the next frame carries it."""
        if self.is_leader and self._core.sent_commit_index < self.commit_index:
            self._reads.begin_silent_round(self._replica.options.heartbeat_ns)
            self._core.send_entries()
            self._reschedule()

    @property
    def has_watchers(self) -> bool:
        """Whether clients watch for changes on this node."""
        return self._guard.has_watchers

    @property
    def is_announcement_wanted(self) -> bool:
        """Whether this leader has an unsent commit index that a follower needs before the next heartbeat.

        A follower with watchers needs it, and so do the learners of a single voter.
        """
        if not self.is_leader or self._core.sent_commit_index >= self.commit_index:
            return False
        # If the only voter's disk goes back in time, its learners are the only ones to know what it had committed.
        has_only_learners = bool(self._replica.learners) and not self._replica.others
        return has_only_learners or any(map(_HAS_WATCHERS, self._replica.followers.values()))

    def set_watchers(self, *, has_watchers: bool) -> None:
        """Set whether clients watch for changes on this node. Its acks then ask the leader for each commit at once."""
        self._guard.has_watchers = has_watchers

    def is_plausible(self, member: MemberId, frame: peer_pb2.Frame) -> bool:
        """Return whether a correct node could have sent this frame. If not, count the frame and record an event."""
        reason = implausible(frame, self._replica.log.term)
        is_chunk_of_term = frame.HasField("snapshot_chunk") and frame.term == self._replica.log.term
        if is_chunk_of_term and self._core.leader not in (None, member):
            reason = "second_leader"
        if reason:
            self._replica.drop(reason, member)
        return not reason

    def receive(self, member: MemberId, frame: peer_pb2.Frame) -> bool:
        """Process a Raft frame from a peer. Return True if the caller should call `tick` now."""
        self._guard.needs_tick = False
        self._guard.receive(member, frame)
        if not self.is_leader:
            # The leader's frames postpone the election, so a follower's timer never fires while it hears them.
            self._promises.release()
            self._reschedule()
        return self._guard.needs_tick

    def on_receiving(self, member: MemberId) -> None:
        """Handle a part of a frame that has arrived on a peer's live lane."""
        self._guard.on_receiving(member)
        if not self.is_leader:
            self._reschedule()

    def count_traffic(self, member: MemberId, *, sent_bytes: int = 0, received_bytes: int = 0) -> None:
        """Count bytes other than entries towards what this node's link delivers."""
        if progress := self._replica.followers.get(member):
            progress.link.sent_bytes += sent_bytes
            progress.link.received_bytes += received_bytes

    def peer_up(self, member: MemberId) -> None:
        self._replica.connected.add(member)
        self._core.connect(member)
        self._replica.record("connected", self._replica.log.last_index, member)

    def peer_down(self, member: MemberId) -> None:
        """Handle a broken link: drop what was in flight, and call an early election if the peer was the leader."""
        self._replica.connected.discard(member)
        self._core.disconnect(member)
        self._guard.on_disconnected(member)
        self._deferral.suspend()
        self._replica.record("disconnected", self._replica.log.last_index, member)
        if self._core.leader == member:
            self._election.lost_leader()

    def commit_began(self) -> None:
        """Record that a disk commit of the journal has begun, so that a stalled disk can be noticed."""
        self._commit_began_ns = self._replica.now_ns()

    def commit_finished(self, sequence: int) -> bool:
        """Record that the journal's batch `sequence` is durable, and send the acks and votes that waited for it.

        Return True if the caller should call `tick` now.
        """
        self._commit_began_ns = None
        log = self._replica.log
        was_vote_durable = log.is_vote_durable
        log.made_durable(sequence)
        self._guard.on_durable()
        if not was_vote_durable and log.is_vote_durable:
            # H58: the votes and requests of this term leave only now, and need their time.
            self._election.postpone()
            self._reschedule()
        if self.is_leader:
            return not self._guard.waits_for_acks
        if self._promises.is_blocked:
            self._reschedule()
        # An election that became due while the disk was stalled has waited for this.
        return not self._core.is_idle or self._election.deadline_ns <= self._replica.now_ns()

    def hold_apply(self, *, is_held: bool) -> None:
        """Leave committed entries unapplied, or let the next tick go on with them. Replication does not stop."""
        self._core.is_apply_held = is_held

    def evict_entries(self) -> None:
        """Drop committed entries from memory beyond `hot_bytes_max`, or a smaller bound if no follower needs them."""
        log = self._replica.log
        bytes_max = self._replica.options.hot_bytes_max
        followers = self._replica.others + self._replica.learners if self.is_leader else ()
        log.evict(
            min([self.applied_index, *map(self.match_index, followers)]), bytes_max // _REPLICATED_PARTS
        )
        log.evict(self.commit_index, bytes_max)

    def keep_followers_current(self) -> None:
        """Send the deferred entries now and defer none for a while, because a caller on a follower may need them."""
        self._deferral.suspend()

    def propose(self, command: bytes, *, may_defer: bool = False) -> Position:
        """Append an entry as the leader, send it to the followers, and return its position.

        The first byte of `command` is its type. With `may_defer`, followers that the majority does not need may get it
        a moment later.
        """
        assert self.is_leader
        assert len(command) <= ENTRY_BYTES_MAX
        self._deferral.before_entry(len(command), may_defer=may_defer)
        self._reads.begin_silent_round(self._replica.options.heartbeat_ns)
        self._check_pace()
        if self.commit_index == self._replica.log.last_index:
            self._uncommitted_since_ns = self._replica.now_ns()
        position = self._core.append(command)
        self._reschedule()
        return position

    def propose_configuration(self, configuration: Configuration) -> Position:
        """Append a configuration as the leader. It is in effect at once.

        H13: one change at a time, and only after a committed entry of this term.
        """
        assert self.has_committed_in_term
        assert not self.is_configuration_pending
        return self.propose(encode_configuration(configuration))

    @property
    def is_configuration_pending(self) -> bool:
        """Return whether the configuration in effect is not yet committed, or not yet applied here."""
        return self._replica.log.configuration.index > self.applied_index

    def read_index(self, done: ReadDone) -> None:
        """Request a ReadIndex. `done` gets the index that a read must wait for, or None if this node does not lead."""
        self._reads.ask(done)

    def begin_reads(self) -> None:
        """Start one ReadIndex round for all reads that were requested since the last. A tick does that too."""
        self._reads.begin_due()

    def leader_denied(self, member: MemberId, term: int) -> None:
        """Forget `member` as the leader, because it has answered that it does not lead in `term`."""
        if self._core.leader == member and term >= self.term and not self.is_leader:
            self._core.forget_leader()

    def confirmed_ns(self) -> int | None:
        """Return when a majority last confirmed the leader, or None. A follower knows it from the leader's frames."""
        return self._reads.confirmed_ns if self.is_leader else self._guard.leader_confirmed_ns

    @property
    def outage_ended_ns(self) -> int:
        """When a majority confirmed a leader for the first time since this node's start, or since a long outage."""
        return self._replica.confirmations.outage_ended_ns

    @property
    def has_majority(self) -> bool:
        """Whether this node leads, and was confirmed within a round trip and an election timeout. Any thread."""
        until_ns = self._reads.majority_until_ns
        return self.is_leader and until_ns is not None and self._replica.now_ns() <= until_ns

    def had_majority_until_ns(self) -> int:
        """Return the time until which this leader had a majority.

        It is the present time, unless no majority has confirmed this leader for an election timeout.
        """
        confirmed_ns = self._reads.confirmed_in_term_ns()
        return self._replica.now_ns() if confirmed_ns is None or self.has_majority else confirmed_ns

    def has_majority_since(self, since_ns: int) -> bool:
        """Return whether this node leads, and has not been unconfirmed for an election timeout since that time."""
        now_ns = self._replica.now_ns()
        return (
            self.is_leader and self._reads.regained_ns <= since_ns and self.had_majority_until_ns() >= now_ns
        )

    def confirmed_before_ns(self, term: int) -> int | None:
        """Return when a majority last confirmed a leader of an earlier term, or None if this node does not know."""
        return self._replica.confirmations.before(term)

    def transfer_candidates(self) -> list[MemberId]:
        """Return the connected other voters, which could take over leadership, the most complete log first."""
        connected = [member for member in self._replica.others if member in self._replica.connected]
        return sorted(connected, key=lambda member: (self._core.match_index(member), member), reverse=True)

    def transfer(self, follower: MemberId, *, reason: str = "", store_stalled_ns: int = 0) -> None:
        """Transfer leadership to a follower by TimeoutNow. The caller stops proposing and waits for the outcome (H22).

        Raises ConditionFailed while the follower has not acknowledged the whole log.
        """
        self._deferral.suspend()
        if self._core.match_index(follower) != self._replica.log.last_index:
            raise ConditionFailed("the follower has not acknowledged the whole log yet; try again")
        replica = self._replica
        frame = replica.frame(replica.log.term)
        frame.timeout_now.store_stalled_nano = store_stalled_ns
        attributes = {"reason": reason} if reason else {}
        replica.record("asked_to_take_over", replica.log.last_index, follower, **attributes)
        replica.send(follower, frame)

    def step_down(self, reason: str) -> None:
        """Stop leading, so that the other voters elect a leader. The only voter stays."""
        if self.is_leader and not self._replica.is_alone:
            self._replica.record("stepped_down", self._replica.log.last_index, reason=reason)
            self._core.step_down()
            self._schedule_tick(self._replica.now_ns())

    def has_stored_committed(self, follower: MemberId) -> bool:
        """Return whether a follower has acknowledged all that this leader has committed."""
        return self._replica.followers[follower].acknowledged_index >= self.commit_index

    # snapshots -------------------------------------------------------------------------------------------

    def begin_snapshot_for(self, member: MemberId) -> None:
        """Record that a snapshot is being sent to a follower, whose rejections are ignored meanwhile."""
        self._replica.followers[member].is_sent_snapshot = True
        self._reschedule()

    def end_snapshot_for(self, member: MemberId, installed: Position | None) -> None:
        """End the snapshot transfer to a follower, and resume replication after `installed`, its new position.

        `installed` is None if the transfer failed (H8: nothing else moves its nextIndex).
        """
        progress = self._replica.followers.get(member)
        if progress is None:
            return  # it was removed meanwhile
        progress.is_sent_snapshot = False
        self._flow.forget(member)
        if installed is not None and self.is_leader:
            self._core.receive(
                member,
                {
                    "type": "next_node_idx",
                    "reset": True,
                    "success": False,
                    "next_node_idx": installed.index + 1,
                },
            )

    def admit_snapshot(self, member: MemberId, frame: peer_pb2.Frame) -> None:
        """Follow the sender of a chunk, which may be the first frame of a new leader. The caller must then `tick`.

        A candidate gives up (H50): the snapshot may bring members with which its votes would be a majority.
        Raises Diverged if the snapshot lacks an entry that is committed here.
        """
        chunk = frame.snapshot_chunk
        if not chunk.offset:
            ends = [Position(end.index, end.term) for end in chunk.term_ends]
            self._guard.check_history(member, Position(chunk.snapshot_index, chunk.snapshot_term), ends)
        self._guard.follow_term(member, frame.term)
        self._core.follow(member)
        self._election.heard_leader()

    def install(self, position: Position, configuration: Configuration) -> None:
        """Move log and indexes to a snapshot that the store now holds, which ends at `position`.

        H7: a log that holds the snapshot's last entry keeps the entries after it.
        """
        if not self._replica.log.holds(position):
            self._replica.log.reset(position, configuration)
        self._core.installed(position)
        self._core.call_off_election()
        self._replica.record("installed", position.index)

    def _snapshot_needed(self, member: MemberId) -> None:
        if not self._replica.followers[member].is_sent_snapshot:
            self._report_snapshot_needed(member)

    # helpers ---------------------------------------------------------------------------------------------

    def _configure(self) -> None:
        """Put the log's configuration into effect after it was appended, truncated, or installed with a snapshot."""
        configuration = self._replica.log.configuration
        for member, progress in self._replica.adopt(configuration).items():
            self._guard.forget_vote(member)
            self._flow.on_removed(member, progress.window)
        if not self._replica.is_voter:
            # H51: a request to take over may have come just before. PySyncObj always counts this node's own vote.
            self._core.call_off_election()
        self._election.shorten_if_alone()
        self._core.set_members(self._replica.others, self._replica.learners)
        self._replica.record(
            "configured",
            configuration.index,
            version=configuration.version,
            voters=len(configuration.voters),
            learners=len(configuration.learners),
        )
        self._on_configured()

    def _commit_ns(self) -> int:
        """Return the time that the running commit of the journal has taken. 0 if none is running."""
        return 0 if self._commit_began_ns is None else self._replica.now_ns() - self._commit_began_ns

    def _check_pace(self) -> None:
        """Overtake late frames and give way if the link fails, once per heartbeat. Call it just before a round."""
        if self._overtaking.is_due():
            self._overtaking.send_heartbeats()
            self._slow_link.sample(self._reads.begun)

    def _has_skipped_followers(self) -> bool:
        """Return whether PySyncObj skips a follower, which is paused, or waits for a snapshot or for old entries."""
        for progress in self._replica.followers.values():
            if progress.is_sent_snapshot or progress.window.is_paused or progress.awaits_old_entries:
                return True
        return False

    def _heartbeat_skipped_followers(self) -> None:
        """Once per period, send heartbeats in PySyncObj's place if it skips a follower, and retry the paused ones."""
        if self._has_skipped_followers() and (now_ns := self._replica.now_ns()) >= self._heartbeat_due_ns:
            self._heartbeat_due_ns = now_ns + self._replica.options.heartbeat_ns
            self._reads.send_heartbeats(self._replica.learners)
            self._flow.retry()

    def _on_state_changed(self, old: int, new: int) -> None:
        """Record a change of role, and reset flow control, deferral and the election timer for the new one."""
        # PySyncObj reports a candidate just before it raises the term; in the paper (section 5.2) the term rises
        # first.
        term = self._replica.log.term + (_ROLES[new] is Role.CANDIDATE)
        self._replica.events.record(f"became_{_ROLES[new].value}", term, self._replica.log.last_index)
        for member, progress in self._replica.followers.items():
            progress.forget_term()
            # A peer that stayed paused could never be asked for its vote.
            self._flow.forget(member)
        self._deferral.clear()
        self._uncommitted_since_ns = self._replica.now_ns()
        if _ROLES[old] is Role.LEADER:
            self._election.in_contact()
        if _ROLES[new] is Role.LEADER:
            self._election.has_given_way = False
        if new != 1:
            self._election.postpone()
