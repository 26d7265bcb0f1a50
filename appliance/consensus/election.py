"""Elections: when a node starts one, the pre-vote (Ongaro's thesis, section 9.6), and which nodes are asked.

Invariant: no term rises before a majority has said that it would vote, except on the leader's own request
(TimeoutNow). A node that hears a leader grants no pre-vote, so one that returns deposes no healthy leader (H16).
Deadlines are drawn here, from the random source that is handed in; PySyncObj's own timer is off.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from appliance.consensus.core import Core
from appliance.consensus.fitness import UNFIT_MS, is_far_quicker
from appliance.consensus.replica import Replica
from appliance.model import MemberId
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from raftberry.internal.v1 import peer_pb2

ALONE_TIMEOUT_NS_MAX: Final = 10 * SECOND_NS
"""The longest election timeout of the only voter. No other node can lead in its place, whatever is configured."""


class Election:
    """The election timer and the pre-vote of one node."""

    def __init__(self, replica: Replica, core: Core, delay_ns: Callable[[], int]) -> None:
        self._replica = replica
        self._core = core
        self._delay_ns = delay_ns
        self._abstains_until_ns = 0
        self.has_given_way = False
        """Whether this node has given way for its link, and has not been elected since."""

        self._campaigns: dict[MemberId, tuple[int, int]] = {}
        """The term that each node has last asked pre-votes for, and when."""

        self._attempt = 0
        self._granted: set[MemberId] = set()
        self._heard_leader_ns: int | None = None
        self._timeout_count = 0
        self._contact_ns = 0
        self.deadline_ns = 0
        self.in_contact()
        self.postpone()

    def postpone(self) -> None:
        """Restart the election timer with a new random timeout, and abandon a running pre-vote (paper, section 5.2)."""
        options = self._replica.options
        spread_ns = options.election_timeout_max_ns - options.election_timeout_min_ns
        timeout_ns = options.election_timeout_min_ns + int(self._replica.rng.random() * spread_ns)
        self.deadline_ns = self._replica.now_ns() + timeout_ns
        self.shorten_if_alone()
        self._granted = set()

    def shorten_if_alone(self) -> None:
        """Cap the election timeout if this node is the only voter. Call it when the configuration changes."""
        if not self._replica.others and self._replica.is_voter:
            self.deadline_ns = min(self.deadline_ns, self._replica.now_ns() + ALONE_TIMEOUT_NS_MAX)

    def skip_if_only_member(self) -> None:
        """End the election timeout now if the stored configuration has no other member. Call it only at the start.

        With a learner it runs as usual: that gives the learner time to report that this node's disk has gone back, or
        that the cluster was recovered without it.
        """
        if self._replica.is_voter and len(self._replica.members) == 1:
            self.deadline_ns = self._replica.now_ns()

    def heard_leader(self) -> None:
        """Record a frame from the current leader, and restart the election timer."""
        self._heard_leader_ns = self._replica.now_ns()
        self.in_contact()
        self.postpone()

    def in_contact(self) -> None:
        """Record that the cluster has a leader now, which resets `silence_ns`."""
        self._timeout_count = 0
        self._contact_ns = self._replica.now_ns()

    def silence_ns(self) -> int | None:
        """Return how long this node has been without a leader, or None while an election may still bring one.

        Two of its election timeouts must have passed as well, so that a process that was suspended asks its peers
        first.
        """
        if self._core.is_leader or self._timeout_count < 2:
            return None
        silence_ns = self._replica.now_ns() - self._contact_ns
        return silence_ns if silence_ns >= self._replica.options.leader_fallback_ns else None

    def next_tick_ns(self) -> int:
        """Return when the election timeout ends, or when `silence_ns` begins to report if that is sooner."""
        if self._timeout_count >= 2:
            silent_ns = self._contact_ns + self._replica.options.leader_fallback_ns
            if self._replica.now_ns() < silent_ns < self.deadline_ns:
                return silent_ns
        return self.deadline_ns

    def lost_leader(self) -> None:
        """Shorten the election timeout to a small random delay, because the connection to the leader broke."""
        self._heard_leader_ns = None
        stagger = self._replica.rng.randint(0, self._replica.options.succession_stagger_ns)
        self.deadline_ns = min(self.deadline_ns, self._replica.now_ns() + stagger)

    def hears_leader(self) -> bool:
        """Return whether a frame of the leader has arrived within the shortest election timeout."""
        if self._heard_leader_ns is None:
            return False
        return self._replica.now_ns() - self._heard_leader_ns < self._replica.options.election_timeout_min_ns

    def abstain(self) -> None:
        """Leave the next elections to the others. A leader that gives way has the longest log, and would win them."""
        self._abstains_until_ns = self._replica.now_ns() + 2 * self._replica.options.leader_fallback_ns
        self.has_given_way = True

    def stated_delay_ms(self) -> int:
        """Return how long this node would delay work as the leader, as its frames state it."""
        return UNFIT_MS if self.has_given_way else min(self._delay_ns() // MILLISECOND_NS, UNFIT_MS)

    def _may_campaign(self) -> bool:
        replica = self._replica
        # H58: a new term would discard the vote that waits for the disk.
        return (
            replica.is_voter and replica.log.is_vote_durable and replica.now_ns() >= self._abstains_until_ns
        )

    def tick(self) -> None:
        """Start a pre-vote if the election timeout has passed. A node that may not campaign only forgets its leader."""
        if self._core.is_leader or self._replica.now_ns() < self.deadline_ns:
            return
        self.postpone()
        self._timeout_count += 1
        self._heard_leader_ns = None
        if self._core.leader is not None:
            self._core.forget_leader()
        if not self._may_campaign():
            return
        self._attempt += 1
        self._granted = {self._replica.self_id}
        log = self._replica.log
        self._campaigns[self._replica.self_id] = log.term + 1, self._replica.now_ns()
        self._replica.record("started_pre_vote", log.last_index, attempt=self._attempt)
        frame = self._replica.frame(log.term)
        frame.pre_vote.next_term = log.term + 1
        frame.pre_vote.last_log_index = log.last.index
        frame.pre_vote.last_log_term = log.last.term
        frame.pre_vote.attempt = self._attempt
        if self._timeout_count <= 2:
            # Later it insists, because the quicker voter may be unable to win.
            frame.pre_vote.delay_ms = self.stated_delay_ms()
        for member in self._replica.others:
            self._replica.send(member, frame)
        self._stand_if_won()

    def on_pre_vote(self, member: MemberId, frame: peer_pb2.Frame) -> None:
        """Answer a pre-vote request, without changing term or vote.

        If the candidate's log is behind this follower's, or it is far slower (H56), refuse and run in its place.
        """
        log = self._replica.log
        asked = frame.pre_vote
        self._campaigns[member] = asked.next_term, self._replica.now_ns()
        is_current = (asked.last_log_term, asked.last_log_index) >= (log.last.term, log.last.index)
        # H58: a vote that waits for a slow disk may still decide the running election, which a new one would end.
        is_open = asked.next_term > log.term and log.is_vote_durable and not self._core.is_leader
        is_better = is_open and self._is_better_than(asked)
        granted = is_open and is_current and not is_better and not self.hears_leader()
        reply = self._replica.frame(log.term)
        reply.pre_vote_reply.granted = granted
        reply.pre_vote_reply.attempt = asked.attempt
        self._replica.record(
            "granted_pre_vote" if granted else "refused_pre_vote",
            log.last_index,
            member,
            next_term=asked.next_term,
        )
        self._replica.send(member, reply)
        if is_better or (not is_current and self._core.leader not in (None, self._replica.self_id)):
            self._stand_in()

    def _is_better_than(self, candidate: peer_pb2.PreVote) -> bool:
        """Return whether this node could get the candidate's vote, and is far quicker.

        A slow node with a longer log is needed: as the leader it sends its entries, and then hands over.
        """
        last = self._replica.log.last
        return (
            (last.term, last.index) >= (candidate.last_log_term, candidate.last_log_index)
            and self._may_campaign()
            and is_far_quicker(
                self.stated_delay_ms() * MILLISECOND_NS, than_ns=candidate.delay_ms * MILLISECOND_NS
            )
        )

    def _stand_in(self) -> None:
        """Shorten the election timeout, because a worse candidate has asked for pre-votes, such as a deferred follower.

        The leader's next frame restarts the whole timeout.
        """
        options = self._replica.options
        from_ns = self._replica.now_ns()
        if self._heard_leader_ns is not None:
            from_ns = max(from_ns, self._heard_leader_ns + options.election_timeout_min_ns)
        # With more than three voters, several nodes may do this at once and split the vote.
        has_rivals = len(self._replica.voters) > 3
        stagger = self._replica.rng.randint(0, options.succession_stagger_ns) if has_rivals else 0
        self.deadline_ns = min(self.deadline_ns, from_ns + stagger)

    def on_pre_vote_reply(self, member: MemberId, frame: peer_pb2.Frame) -> None:
        """Count a voter's answer to the current pre-vote, or adopt its term if that is higher."""
        if frame.term > self._replica.log.term:
            if not self._core.is_leader:
                self._core.adopt_term(member, frame.term)
            return
        if member not in self._replica.voters:
            return
        if self._core.is_leader or frame.pre_vote_reply.attempt != self._attempt or not self._granted:
            return
        if frame.pre_vote_reply.granted:
            self._granted.add(member)
            self._stand_if_won()

    def has_won_after_timeout(self) -> bool:
        """Return whether the leader that has just been elected began with a pre-vote. A transfer has none."""
        if self._core.leader not in self._campaigns:
            return False
        term, asked_ns = self._campaigns[self._core.leader]
        # A pre-vote that failed long ago was for the same term as a transfer now.
        is_recent = self._replica.now_ns() - asked_ns < 2 * self._replica.options.leader_fallback_ns
        return term == self._replica.log.term and is_recent

    def _stand_if_won(self) -> None:
        """Start the real election if a majority has granted the pre-vote."""
        if len(self._granted) >= self._replica.majority:
            self._granted = set()
            self._replica.record("won_pre_vote", self._replica.log.last_index, attempt=self._attempt)
            self._core.elect()
