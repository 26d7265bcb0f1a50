"""The guard. It sees every frame before PySyncObj does, and every message of PySyncObj before the network does.

Invariant: the messages that leave keep the promises of the Raft paper although PySyncObj 0.3.17 does not. Each rule
names its hazard. Sans-IO, loop thread only; driven by `Engine`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from appliance.consensus.core import Core, Message
from appliance.consensus.election import Election
from appliance.consensus.flow import Flow
from appliance.consensus.link_probe import LinkProber
from appliance.consensus.old_entries import OldEntries
from appliance.consensus.overtaking import Overtaking
from appliance.consensus.promises import Promises
from appliance.consensus.reads import Reads
from appliance.consensus.reconcile import Accepted, Rejected, contradicts, reconcile
from appliance.consensus.replica import Replica
from appliance.consensus.slow_link import SlowLink
from appliance.errors import Diverged
from appliance.model import MemberId, Position, hex_id
from appliance.state.term_ends import lacks
from appliance.times.nanoseconds import MILLISECOND_NS
from raftberry.internal.v1 import peer_pb2

_ROUTINE = frozenset({"append_entries", "append_entries_reply", "heartbeat", "heartbeat_reply", "link_probe"})
"""The frequent kinds of frames, which often change nothing. Their handlers decide whether a tick is needed."""

_COUNTED = frozenset(
    {
        "append_entries_reply",
        "heartbeat_reply",
        "vote",
        "pre_vote_reply",
        "stale_term",
        "link_probe",
        "link_trial_passed",
    }
)
"""Kinds that count only if a member sent them.

All others are accepted from any peer (thesis, 4.1), because configurations differ while they travel.
"""

_FROM_BEHIND = frozenset({"append_entries", "heartbeat"})
"""The kinds that a leader sends. If their term is old, the sender is sent the current one."""


class Guard:
    """Translates between frames and PySyncObj's messages, and enforces Raft's rules on both.

    It is constructed before Core, which sends through it, and completed by `attach`.
    """

    core: Core
    election: Election
    reads: Reads
    flow: Flow
    overtaking: Overtaking
    slow_link: SlowLink
    old_entries: OldEntries

    def __init__(
        self,
        replica: Replica,
        promises: Promises,
        may_take_over: Callable[[int], bool],
        link_prober: LinkProber,
        on_snapshot_needed: Callable[[MemberId], None],
    ) -> None:
        self._replica = replica
        self._promises = promises
        self._may_take_over = may_take_over
        self._link_prober = link_prober
        self._on_snapshot_needed = on_snapshot_needed
        self._voters_for_me: set[MemberId] = set()
        self._ack_count = 0
        self._verdict: Accepted | Rejected | None = None
        """The result of `reconcile` for the AppendEntries that PySyncObj is processing now."""

        self._answered_ns = 0
        """When this follower last sent the leader a response."""

        self._echoed = (0, 0)
        """The term and ReadIndex round that this follower last answered."""

        self._round_to_echo = 0
        self._known_commit = (0, 0)
        """The term and the highest commit index that its leader has sent for verified entries."""

        self.leader_commit_index = 0
        """The commit index in the last AppendEntries, which may lie beyond this log. Only for the status."""

        self.live_round = self.overtaking_round = (0, 0)
        """The term and the leader's latest ReadIndex round on each lane. Only for the status."""

        self.leader_confirmed_ns: int | None = None
        """The time when a majority last confirmed the leader, as the leader says.

        Even a frame that was delayed counts here, because the broker and the address must follow a new leader at once.
        """

        self._last_report_ns = 0
        """When the last frame with `confirmed_ms_ago` arrived."""

        self._silence_ended_ns = 0
        """When such frames resumed after a gap of more than an election timeout."""

        self.needs_tick = False
        """True if something arrived that a tick can act on."""

        self.has_watchers = False
        """True on a follower whose clients watch for changes. Its acks say so, and it then gets each commit at once."""

        self._acked = (0, 0)
        """The term and index of this follower's last ack."""

        self._acked_ns = 0
        """When that ack was made. It may still wait for the disk."""

    def attach(
        self,
        core: Core,
        election: Election,
        reads: Reads,
        flow: Flow,
        overtaking: Overtaking,
        slow_link: SlowLink,
        old_entries: OldEntries,
    ) -> None:
        self.core = core
        self.election = election
        self.reads = reads
        self.flow = flow
        self.overtaking = overtaking
        self.slow_link = slow_link
        self.old_entries = old_entries

    # outgoing messages of PySyncObj ----------------------------------------------------------------------

    def on_library_message(self, member: MemberId, message: Message) -> None:
        """Convert a message that PySyncObj sends into a frame. Acks and votes wait until they are durable (H1)."""
        kind = message["type"]
        if kind == "append_entries":
            self._send_entries(member, message)
        elif kind == "next_node_idx":
            self._send_answer(member, message)
        elif kind == "request_vote":
            self._send_vote_request(member, message)
        elif kind == "response_vote":
            self.election.postpone()
            frame = self._replica.frame(message["term"])
            frame.vote.SetInParent()
            self._replica.record("granted_vote", self._replica.log.last_index, member)
            self._promises.make(member, frame)
        else:
            raise AssertionError(f"PySyncObj sent {kind}, but we neither forward nor snapshot through it")

    def on_snapshot_needed(self, member: MemberId) -> None:
        self._on_snapshot_needed(member)

    def on_old_entries_needed(self, member: MemberId) -> None:
        self.old_entries.read_for(member)

    def _send_entries(self, member: MemberId, message: Message) -> None:
        """Send PySyncObj's AppendEntries under flow control, unless the follower must not get them yet."""
        if "prevLogIdx" not in message or message["prevLogIdx"] is None:
            return  # PySyncObj's heartbeat for a follower that needs a snapshot (H6); the guard sends its own
        if self._replica.log.durable_term < message["term"]:
            # H37: a lone voter leads without asking. Its learners must not learn of a term that its disk may lose.
            self.flow.refused(member, message["prevLogIdx"] + 1)
            return
        entries = message["entries"]
        if not entries:
            self._replica.send(member, self._entries_frame(message))
            return
        log = self._replica.log
        if self.core.raftCommitIndex < log.configuration.index <= entries[-1][1] and log.has_lost_vote(
            member
        ):
            # H48: with this entry the member would not campaign, and would refuse its vote to voters that lack it.
            self.flow.refused(member, entries[0][1])
            return
        if self._replica.followers[member].is_probing and entries[-1][1] < log.last_index:
            # H45: after a wrong guess, each frame of a backlog would be rejected, and each rejection would restart it.
            self.flow.probe(member, Position(message["prevLogIdx"], message["prevLogTerm"]))
            return
        if self._replica.send(member, self._entries_frame(message)):
            self.flow.sent(member, Position(*entries[-1][1:]), sum([len(entry[0]) for entry in entries]))
        else:
            self.flow.refused(member, message["prevLogIdx"] + 1)

    def send_probe(self, member: MemberId, last_sent: Position) -> None:
        """Ask a paused follower whether it holds the entries up to `last_sent`, by AppendEntries without entries."""
        message: Message = {"term": self._replica.log.term, "commit_index": self.core.raftCommitIndex}
        message.update(prevLogIdx=last_sent.index, prevLogTerm=last_sent.term, entries=[])
        self._replica.send(member, self._entries_frame(message))

    def _entries_frame(self, message: Message) -> peer_pb2.Frame:
        frame = self._replica.frame(message["term"])
        body = frame.append_entries
        body.prev_log_index = message["prevLogIdx"]
        body.prev_log_term = message["prevLogTerm"]
        body.commit_index = message["commit_index"]
        body.round = self.reads.begun
        confirmed_ms_ago = self.reads.confirmed_ms_ago()
        if confirmed_ms_ago is not None:
            body.confirmed_ms_ago = confirmed_ms_ago
        for command, _, term in message["entries"]:
            body.entries.add(term=term, command=command)
        return frame

    def _send_answer(self, member: MemberId, message: Message) -> None:
        """Answer the leader's AppendEntries from `_verdict`: a rejection at once, an ack when it is durable.

        PySyncObj's own answer is ignored: a follower acknowledges only what this message verified (H2).
        """
        verdict = self._verdict
        assert verdict is not None, "an answer without a question"
        frame = self._replica.frame(self._replica.log.term)
        answer = frame.append_entries_reply
        answer.delay_ms = self.election.stated_delay_ms()
        if isinstance(verdict, Rejected):
            answer.next_index = verdict.next_index
            self._replica.record("rejected", verdict.next_index, member)
            self._replica.send(member, frame)
            self._answered_ns = self._replica.now_ns()
            return
        if self._is_repetition(verdict):
            return
        answer.success = True
        answer.next_index = verdict.verified_index + 1
        self._acked = (self._replica.log.term, verdict.verified_index)
        self._acked_ns = self._replica.now_ns()
        answer.round = self._round_to_echo
        answer.wants_news = self.has_watchers
        answer.commit_index = self._known_commit[1]
        if self._promises.make(member, frame):
            self._answered_ns = self._replica.now_ns()
            self._echoed = (self._replica.log.term, self._round_to_echo)

    def _is_repetition(self, verdict: Accepted) -> bool:
        """Return whether this ack was sent less than half a heartbeat ago.

        A heartbeat reply does not count: each probe of flow control follows a heartbeat, and needs an ack (H45).
        """
        said = (self._replica.log.term, verdict.verified_index)
        echoed = (self._replica.log.term, self._round_to_echo)
        is_recent = self._replica.now_ns() - self._acked_ns < self._replica.options.heartbeat_ns // 2
        return said == self._acked and echoed <= self._echoed and is_recent

    def _send_vote_request(self, member: MemberId, message: Message) -> None:
        self._voters_for_me = set()
        frame = self._replica.frame(message["term"])
        frame.request_vote.last_log_index = message["last_log_index"]
        frame.request_vote.last_log_term = message["last_log_term"]
        self._replica.record("requested_vote", message["last_log_index"], member)
        self._promises.make(member, frame)

    # incoming frames -------------------------------------------------------------------------------------

    def receive(self, member: MemberId, frame: peer_pb2.Frame) -> None:
        """Dispatch a peer's frame by its kind. Frames of older terms, and responses of non-members, are dropped."""
        kind = frame.WhichOneof("kind")
        if kind in _COUNTED and member not in self._replica.followers:
            self._replica.drop("not_a_member", member)
            return
        if frame.term < self._replica.log.term and kind not in ("pre_vote", "pre_vote_reply"):
            self._answer_older_term(member, kind)
            return
        self.needs_tick |= kind not in _ROUTINE
        match kind:
            case "append_entries":
                self._on_append_entries(member, frame)
            case "append_entries_reply":
                self._on_append_entries_reply(member, frame)
            case "heartbeat":
                self._on_heartbeat(member, frame)
            case "heartbeat_reply":
                self._on_heartbeat_reply(member, frame)
            case "request_vote":
                self._on_request_vote(member, frame)
            case "vote":
                self._on_vote(member, frame)
            case "pre_vote":
                self.election.on_pre_vote(member, frame)
            case "pre_vote_reply":
                self.election.on_pre_vote_reply(member, frame)
            case "timeout_now":
                if self._replica.is_voter and self._may_take_over(frame.timeout_now.store_stalled_nano):
                    self.core.receive(member, {"type": "timeout_now", "term": frame.term})
            case "stale_term":
                self.follow_term(member, frame.term)
            case "link_trial" | "link_probe" | "link_trial_passed":
                self._on_probe_frame(member, frame)
            case _:
                self._replica.drop(f"unknown_kind_{kind}", member)

    def _on_probe_frame(self, member: MemberId, frame: peer_pb2.Frame) -> None:
        if frame.HasField("link_probe"):
            self.slow_link.on_ping(member, frame.link_probe)
            self._link_prober.on_ping(member, frame.link_probe)
        elif frame.HasField("link_trial_passed"):
            self.slow_link.on_probe_passed(member, frame.link_trial_passed)
        elif self.core.leader == member:
            self._link_prober.begin(member, frame.link_trial)

    def on_receiving(self, member: MemberId) -> None:
        """Take a part of a peer's frame as a sign of life, since its heartbeats or answers wait behind it (H54)."""
        if self.core.leader == member:
            self.election.heard_leader()
            self._answer_at_once(member, 0)
        elif self.core.is_leader and member in self._replica.others:
            self.core.heard(member)

    def _answer_older_term(self, member: MemberId, kind: str | None) -> None:
        """Drop a frame of an older term, or send the current term if it came from a leader.

        PySyncObj never answers it, so a deposed leader would go on for ever (H16).
        """
        if kind in _FROM_BEHIND:
            frame = self._replica.frame(self._replica.log.term)
            frame.stale_term.SetInParent()
            self._replica.send(member, frame)
        else:
            self._replica.drop("older_term", member)

    def follow_term(self, member: MemberId, term: int) -> None:
        self.needs_tick = True
        if term > self._replica.log.term:
            self.core.adopt_term(member, term)
            self._replica.record("adopted_term", self._replica.log.last_index, member)

    # follower --------------------------------------------------------------------------------------------

    def _on_append_entries(self, member: MemberId, frame: peer_pb2.Frame) -> None:
        """Check AppendEntries against the log, truncate on a conflict, and pass only the new entries to PySyncObj."""
        body = frame.append_entries
        log = self._replica.log
        if frame.term == log.term and self._is_second_leader(member):
            self._replica.drop("second_leader", member)
            return
        is_new_leader = frame.term != log.term or self.core.leader != member
        self.leader_commit_index = body.commit_index
        self.live_round = max(self.live_round, (frame.term, body.round))
        first = body.prev_log_index + 1
        entries = [
            (entry.command, first + offset, entry.term) for offset, entry in enumerate(body.entries[:])
        ]
        previous = Position(body.prev_log_index, body.prev_log_term)
        verdict = reconcile(log, previous, entries, self.core.raftCommitIndex)
        if isinstance(verdict, Rejected) or previous.index < log.anchor.index:
            # No entry is compared in these cases, and the leader may go on to a snapshot.
            self.check_history(member, previous)
            if entries:
                self.check_history(member, Position(*entries[-1][1:]))
        message: Message = {"type": "append_entries", "term": frame.term, "entries": []}
        if isinstance(verdict, Rejected):
            message.update(prevLogIdx=previous.index, prevLogTerm=previous.term, commit_index=0)
            if log.holds(previous):  # cannot be: a rejection is about an entry that is not there
                raise AssertionError("rejected a held entry")
        else:
            self._resolve_conflict(member, verdict)
            commit = min(body.commit_index, verdict.verified_index)
            if (frame.term, commit) > self._known_commit:
                self._known_commit = (frame.term, commit)
            message.update(
                prevLogIdx=verdict.previous.index,
                prevLogTerm=verdict.previous.term,
                entries=verdict.entries,
                commit_index=min(commit, log.durable_index),
            )
            if verdict.entries:
                self._replica.record("appended", verdict.verified_index, member, entries=len(verdict.entries))
        self.election.heard_leader()
        if body.HasField("confirmed_ms_ago"):
            self._note_confirmation(frame.term, body.confirmed_ms_ago)
        self._verdict = verdict
        self._round_to_echo = body.round
        self.core.receive(member, message)
        self._verdict = None
        self._answer_at_once(member, body.round)
        self.needs_tick |= is_new_leader or not self.core.is_idle

    def check_history(self, leader: MemberId, held: Position, term_ends: Sequence[Position] = ()) -> None:
        """Raise Diverged if the leader's log cannot contain an entry that is committed here (H49).

        `held` is an entry that the leader has. `term_ends` are the last entries of its earlier terms, if known.
        The caller has dropped frames of older terms, whose leaders may rightly lack such an entry.
        """
        log = self._replica.log
        index = self.core.raftCommitIndex
        committed = Position(index, log.term_at(index) or 0)
        if contradicts(log, committed, held) or lacks(term_ends, committed):
            raise _diverged(leader, index)

    def _is_second_leader(self, member: MemberId) -> bool:
        """Return whether this node leads the current term, or follows another node than `member` in it."""
        return self.core.is_leader or self.core.leader not in (None, member)

    def _resolve_conflict(self, member: MemberId, verdict: Accepted) -> None:
        """Truncate the log at a conflict, before PySyncObj sees the entries.

        The durable index must fall before PySyncObj commits, and PySyncObj sees only a slice of a long log.
        """
        conflict = verdict.conflict_index
        if conflict is None:
            return
        if conflict <= max(self.core.raftCommitIndex, self.core.raftLastApplied):
            raise _diverged(member, self.core.raftCommitIndex)
        self._replica.record("truncated", conflict, member, last_index=self._replica.log.last_index)
        self._replica.log.truncate_from(conflict)

    def _on_heartbeat(self, member: MemberId, frame: peer_pb2.Frame) -> None:
        """Restart the election timer for the leader's heartbeat, and answer it.

        An idle leader gets no second answer to the same ReadIndex round.
        """
        if frame.term > self._replica.log.term:
            return  # the entries of the new term follow at once, and announce the term
        body = frame.heartbeat
        is_confirmed = body.HasField("confirmed_ms_ago")
        if is_confirmed and self.core.leader is None:
            # This node has timed out meanwhile, and no AppendEntries may come soon to announce the leader again.
            self.core.follow(member)
            self.needs_tick = True
        if self.core.leader == member:
            self.election.heard_leader()
            if is_confirmed:
                self._note_confirmation(frame.term, body.confirmed_ms_ago)
        is_repeated = is_confirmed and self.core.leader == member and (frame.term, body.round) <= self._echoed
        if body.is_overtaking:
            self.overtaking_round = frame.term, body.round
            self.overtaking.answer(member, body.round)
            return
        self.live_round = max(self.live_round, (frame.term, body.round))
        if not is_repeated:
            self._reply_alive(member, body.round)

    def _note_confirmation(self, term: int, confirmed_ms_ago: int) -> None:
        """Record when a majority last confirmed the leader of `term`, as the leader's frame says."""
        now_ns = self._replica.now_ns()
        self.leader_confirmed_ns = now_ns - confirmed_ms_ago * MILLISECOND_NS
        # After a silence, the frames that TCP resends or that waited in the socket come first. They may be as old as
        # the silence, so they would make an outage count as time with a majority.
        timeout_ns = self._replica.options.election_timeout_min_ns
        if now_ns - self._last_report_ns > timeout_ns:
            self._silence_ended_ns = now_ns
        self._last_report_ns = now_ns
        if now_ns - self._silence_ended_ns > timeout_ns:
            self._replica.confirmations.note(term, self.leader_confirmed_ns)

    def _answer_at_once(self, member: MemberId, round_number: int) -> None:
        """Send a heartbeat reply if the ReadIndex round is new, or the last response is half a heartbeat old.

        A follower whose ack waits for its disk must not look dead.
        """
        is_silent = self._replica.now_ns() - self._answered_ns >= self._replica.options.heartbeat_ns // 2
        if is_silent or (self._replica.log.term, round_number) > self._echoed:
            self._reply_alive(member, round_number)

    def _reply_alive(self, member: MemberId, round_number: int) -> None:
        """Send the leader a heartbeat reply with the ReadIndex round and the commit index. It acknowledges no entry."""
        self._answered_ns = self._replica.now_ns()
        self._echoed = (self._replica.log.term, round_number)
        frame = self._replica.frame(self._replica.log.term)
        frame.heartbeat_reply.round = round_number
        frame.heartbeat_reply.commit_index = self.core.raftCommitIndex
        frame.heartbeat_reply.delay_ms = self.election.stated_delay_ms()
        self._replica.send(member, frame)

    # candidate -------------------------------------------------------------------------------------------

    def _on_request_vote(self, member: MemberId, frame: peer_pb2.Frame) -> None:
        asked = frame.request_vote
        message: Message = {"type": "request_vote", "term": frame.term}
        message.update(last_log_index=asked.last_log_index, last_log_term=asked.last_log_term)
        self.core.receive(member, message)

    def _on_vote(self, member: MemberId, frame: peer_pb2.Frame) -> None:
        if member in self._voters_for_me:
            self._replica.drop("repeated_vote", member)
            return
        is_counted = member in self._replica.voters and frame.term == self._replica.log.term
        if self.core.is_candidate and is_counted:
            self._voters_for_me.add(member)
            self.core.receive(member, {"type": "response_vote", "term": frame.term})

    # leader ----------------------------------------------------------------------------------------------

    def _on_heartbeat_reply(self, member: MemberId, frame: peer_pb2.Frame) -> None:
        if frame.term > self._replica.log.term:
            self.follow_term(member, frame.term)
        elif self.core.is_leader:
            answer = frame.heartbeat_reply
            self.core.heard(member)
            if not answer.is_overtaking:
                self._replica.followers[member].note_live_answer(answer)
            self.reads.echoed(member, answer.round)
        else:
            self.overtaking.deny_leadership(member)

    def _on_append_entries_reply(self, member: MemberId, frame: peer_pb2.Frame) -> None:
        if frame.term > self._replica.log.term:
            self.follow_term(member, frame.term)
            return
        if not self.core.is_leader:
            self._replica.drop("answer_to_no_leader", member)
            return
        answer = frame.append_entries_reply
        if answer.success and answer.next_index > self._replica.log.last_index + 1:
            self._replica.drop("ack_beyond_log", member)
            return
        progress = self._replica.followers[member]
        is_backlog_held = progress.is_probing and progress.window.is_paused
        progress.is_probing = False
        progress.note_live_answer(answer)
        self.reads.echoed(member, answer.round)
        if answer.success:
            # With its first watcher, the entry that it acknowledges may be committed already, and not announced.
            self.needs_tick |= answer.wants_news and not progress.has_watchers
            progress.has_watchers = answer.wants_news
            self._note_ack(member, answer.next_index - 1)
            if is_backlog_held and self.core.is_leader:
                # The probe should cost a round trip, and not the wait for the next heartbeat.
                self.core.send_entries()
        elif progress.is_sent_snapshot:
            self.core.heard(member)
        else:
            self._step_back(member, answer.next_index)

    def _step_back(self, member: MemberId, next_index: int) -> None:
        """Move nextIndex back after a rejection, but never to or below what is known to match (H4)."""
        progress = self._replica.followers[member]
        matched = max(self.core.match_index(member), progress.acknowledged_index)
        following = self.core.next_index(member)
        target = max(matched + 1, min(following, next_index))
        self.flow.forget(member)
        self.core.receive(
            member, {"type": "next_node_idx", "reset": True, "success": False, "next_node_idx": target}
        )
        # A new leader commits nothing until a follower has caught up, so it does not wait for the next heartbeat.
        # Only once per follower, because each frame that is sent again may bring another rejection.
        if self.core.raftCommitIndex < self.core.noop_index and not progress.was_resent_at_once:
            progress.was_resent_at_once = True
            self.core.send_entries()

    def _note_ack(self, member: MemberId, index: int) -> None:
        """Record that a follower has stored the log up to `index`, for flow control and for the commit index."""
        progress = self._replica.followers[member]
        if index > progress.acknowledged_index:
            self._ack_count += 1
            progress.acknowledged_index = index
            progress.ack_order = self._ack_count
            self.needs_tick |= self._moves_commit(index)
            self._replica.record("matched", index, member)
        self.needs_tick |= self.flow.acknowledged(member, index)
        self.core.heard(member)
        self._count_ack(member)

    def _moves_commit(self, acknowledged: int) -> bool:
        """Return whether the ack may raise the commit index; the tick finds out whether a majority has the entry.

        Entries that are not durable on this node do not count (H1).
        """
        return bool(min(acknowledged, self._replica.log.durable_index) > self.core.raftCommitIndex)

    @property
    def waits_for_acks(self) -> bool:
        """Whether this leader has uncommitted entries that no ack so far can commit, so that a tick is useless."""
        followers = self._replica.followers
        acknowledged = max(
            [followers[member].acknowledged_index for member in self._replica.others], default=0
        )
        is_on_its_way = self._replica.others and self._replica.log.last_index > self.core.raftCommitIndex
        return bool(self.core.is_leader and is_on_its_way and not self._moves_commit(acknowledged))

    def _count_ack(self, member: MemberId) -> None:
        """Pass an ack to PySyncObj, capped at this leader's durable index (H1). nextIndex never falls (H3)."""
        counted = min(self._replica.followers[member].acknowledged_index, self._replica.log.durable_index)
        if counted <= self.core.match_index(member):
            return
        following = self.core.next_index(member)
        self.core.receive_again(
            member, {"type": "next_node_idx", "reset": False, "success": True, "next_node_idx": counted + 1}
        )
        self.core.keep_next_index(member, following)

    # a commit of the journal finished --------------------------------------------------------------------

    def on_durable(self) -> None:
        """Handle a finished disk commit: send the waiting acks and votes, and raise the indexes that it had capped.

        These are the followers' match indexes on a leader, and the commit index on a follower.
        """
        self._promises.release()
        log = self._replica.log
        if self.core.is_leader:
            for member in self._replica.followers:
                self._count_ack(member)
            return
        term, commit = self._known_commit
        if term == log.term:
            self.core.raise_commit(min(commit, log.durable_index))

    def forget_vote(self, member: MemberId) -> None:
        """Drop the vote of a node that is no longer a member (H5)."""
        self._voters_for_me.discard(member)

    def on_disconnected(self, member: MemberId) -> None:
        self._promises.withdraw(member)
        self._acked = (0, 0)
        if progress := self._replica.followers.get(member):
            progress.forget_link()
            self.flow.forget(member)


def _diverged(leader: MemberId, index: int) -> Diverged:
    return Diverged(
        f"the leader ({hex_id(leader)}) lacks entries up to index {index} that were committed here"
    )
