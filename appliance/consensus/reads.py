"""ReadIndex (Ongaro's thesis, section 6.4): linearizable reads without a write (H18).

Invariant: a read is confirmed with the commit index of the moment it was asked, after a majority has answered in
this term to a round that began later, and only once the term's NO_OP is committed. Many reads share a round.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from msgspec import Struct

from appliance.consensus.core import Core
from appliance.consensus.replica import Replica
from appliance.model import MemberId

ReadDone = Callable[[int | None], None]
"""A callback, called once with the index to wait for, or with None if this node does not lead or no longer leads."""


class _Read(Struct):
    round: int
    index: int
    done: ReadDone


class _Round(Struct, frozen=True):
    number: int
    begun_ns: int
    known_delay_ns: int
    """How long the last confirmation before this round had taken."""


class Reads:
    """The leader's ReadIndex rounds. A round is a number that heartbeats carry and followers echo."""

    def __init__(self, replica: Replica, core: Core, on_confirmed: Callable[[], None]) -> None:
        self._on_confirmed = on_confirmed
        self._replica = replica
        self._core = core
        self._waiting: deque[_Read] = deque()
        self._early: list[ReadDone] = []
        """The reads that arrived before this term's NO_OP was committed."""

        self._unconfirmed: deque[_Round] = deque()
        """The rounds of this term that were sent out, and that no majority has echoed yet. The oldest is first."""

        self._term = 0
        self._round = 0
        self.begun = 0
        """The latest round that was sent out, which AppendEntries may carry."""

        self._is_round_due = False
        self._begun_ns = 0
        self._confirmed = 0
        self._delay_ns = 0
        self.confirmed_ns: int | None = None
        """The start of the last round that a majority has echoed. It may be long past when `on_confirmed` is called.

        An echo shows only that its sender followed this leader at some time after that start (H52).
        """

        self.majority_until_ns: int | None = None
        """The time until which this leader takes it that it has a majority, unless it is confirmed again.

        That is a round trip and an election timeout after `confirmed_ns`. A delay counts as the round trip only if an
        earlier round has had it too, unlike that of a freeze or a stalled link. Reads do not rely on this time.
        """

        self.regained_ns = 0
        """The last confirmation that was the first of its term, or the first for an election timeout."""

        self._confirmed_term = 0

    def ask(self, done: ReadDone) -> None:
        """Queue a read for the next round. `done` gets its read index, or None if this node does not lead."""
        if not self._core.is_leader:
            done(None)
        elif self._core.raftCommitIndex < self._core.noop_index:
            self._early.append(done)
        else:
            self._join_round(done)

    def _join_round(self, done: ReadDone) -> None:
        if not self._is_round_due:
            self._round += 1
            self._is_round_due = True
        self._waiting.append(_Read(self._round, self._core.raftCommitIndex, done))

    def tick(self) -> None:
        """Start the round that queued reads wait for, or fail them if this node has lost leadership or changed term."""
        if not self._core.is_leader:
            if self.has_waiting:
                self._fail_all()
            return
        if self._term != self._replica.log.term:
            self._fail_all()
            self._term = self._replica.log.term
            for progress in self._replica.followers.values():
                progress.echoed_round = 0
            self._unconfirmed.clear()
            self._confirmed = self.begun
        if self._early and self._core.raftCommitIndex >= self._core.noop_index:
            early = self._early
            self._early = []
            for done in early:
                self._join_round(done)
        self.begin_due()
        if self._waiting:
            # After a change of members, the echoes so far may be a majority.
            self._confirm()

    def begin_due(self) -> None:
        """Send the heartbeats of a new round, if reads were queued since the last one."""
        if self._is_round_due and self._core.is_leader:
            self._is_round_due = False
            self.send_heartbeats()
            self._confirm()

    def begin_silent_round(self, period_ns: int) -> None:
        """Start a new round without sending a frame, if the last one is `period_ns` old. Call it before sending.

        The next AppendEntries or heartbeat carries its number, and the echoes confirm that this node still leads.
        """
        replica = self._replica
        is_due = replica.now_ns() - self._begun_ns >= period_ns
        if is_due and self._term == replica.log.term and not self._is_round_due:
            self._round += 1
            self._begin()
            if not replica.others:
                self._confirm()

    def send_heartbeats(self, learners: tuple[MemberId, ...] = ()) -> None:
        """Send a heartbeat with the latest round to the other voters, and to these learners."""
        self._begin()
        frame = self._replica.frame(self._replica.log.term)
        frame.heartbeat.round = self.begun
        for member in self._replica.others + learners:
            self._replica.send(member, frame)

    def _begin(self) -> None:
        # A round that is only sent again confirms nothing, so it must not postpone the next one.
        if self._round > self.begun:
            self.begun = self._round
            self._begun_ns = self._replica.now_ns()
            self._unconfirmed.append(_Round(self.begun, self._begun_ns, self._delay_ns))

    def confirmed_ms_ago(self) -> int | None:
        """Return the milliseconds since a majority last confirmed this leader in its term, or None if none has."""
        confirmed_ns = self.confirmed_in_term_ns()
        return None if confirmed_ns is None else (self._replica.now_ns() - confirmed_ns) // 1_000_000

    def confirmed_in_term_ns(self) -> int | None:
        """Return when a majority last confirmed this leader in its term, or None if none has."""
        return self.confirmed_ns if self._confirmed_term == self._replica.log.term else None

    def echoed(self, member: MemberId, round_number: int) -> None:
        """Record that a follower has echoed a round in this term, and complete the reads that are now confirmed."""
        progress = self._replica.followers[member]
        if round_number > progress.echoed_round:
            progress.echoed_round = round_number
            if round_number > self._confirmed:
                self._confirm()

    def _confirm(self) -> None:
        """Find the highest round that a majority has echoed, and complete the reads up to that round."""
        followers = self._replica.followers
        rounds = sorted((followers[member].echoed_round for member in self._replica.others), reverse=True)
        needed = self._replica.majority - 1
        confirmed = self.begun if needed == 0 else rounds[needed - 1]
        latest: _Round | None = None
        while self._unconfirmed and self._unconfirmed[0].number <= confirmed:
            latest = self._unconfirmed.popleft()
        if latest is not None:
            self._note_confirmed(latest)
        while self._waiting and self._waiting[0].round <= confirmed:
            read = self._waiting.popleft()
            read.done(read.index)

    def _note_confirmed(self, confirmed: _Round) -> None:
        before_ns = self.confirmed_in_term_ns()
        self._confirmed = confirmed.number
        self.confirmed_ns = confirmed.begun_ns
        if before_ns is None or self.confirmed_ns - before_ns > self._replica.options.election_timeout_min_ns:
            self.regained_ns = self.confirmed_ns
        self._confirmed_term = self._term
        self._delay_ns = delay_ns = self._replica.now_ns() - self.confirmed_ns
        round_trip_ns = min(delay_ns, confirmed.known_delay_ns)
        options = self._replica.options
        self.majority_until_ns = self.confirmed_ns + min(
            round_trip_ns + options.election_timeout_min_ns, options.leader_fallback_ns
        )
        self._replica.confirmations.note(self._term, self.confirmed_ns, delay_ns=delay_ns)
        self._on_confirmed()

    @property
    def has_waiting(self) -> bool:
        return bool(self._waiting or self._early)

    def _fail_all(self) -> None:
        failed = [read.done for read in self._waiting] + self._early
        self._waiting.clear()
        self._early = []
        self._is_round_due = False
        for done in failed:
            done(None)
