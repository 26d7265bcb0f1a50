"""Transfers leadership when the leader's link is the bottleneck, since any trickle of bytes keeps a leader (H55).

No rate is too low by itself: all links may be as slow, or the follower's own may be the slow one. So the leader lets
the late followers probe their links (link_probe.py). Invariant: it hands over only if a follower has exchanged with a
majority far more than the leader delivers, and could not do so with the leader at the same time. What the leader's
own busy loop explains is not held against its link. Loop thread only.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

from msgspec import Struct, field

from appliance.consensus.election import Election
from appliance.consensus.fitness import TransferLimit
from appliance.consensus.link_probe import PROBE_NS
from appliance.consensus.progress import LinkUse
from appliance.consensus.replica import Replica, Send
from appliance.limits import KIB, MIB, SNAPSHOT_CHUNK_BYTES
from appliance.model import MemberId
from raftberry.internal.v1 import peer_pb2

PERIOD_NS_MIN: Final = 2 * PROBE_NS
PERIOD_NS_MAX: Final = 16 * PROBE_NS
"""The time over which a link is judged. It doubles while the link stays slow, since probes add to its load."""

GAIN: Final = 2
"""The goal of a probe, as a multiple of the leader's rate. Ping and echo take turns, so links need twice that."""

GOAL_BYTES_MIN: Final = 256 * KIB
"""More than a slow link passes in a burst."""

GOAL_BYTES_MAX: Final = 8 * MIB
"""The largest probe. A leader that delivers more than its 2 MiB/s is limited by CPU and disks, like any other."""

LOOP_WAITS_PER_ECHO: Final = 16
"""The waits for the leader's loop that may make an echo late. It queues behind forwarded writes."""

LOOP_WAITS_PER_PING: Final = 4
"""The same for a ping, which the leader reads, handles and sends back."""


class _Round(Struct, frozen=True):
    number: int
    sent_ns: int


class _Passed(Struct, frozen=True):
    """A follower's report of quick links to a majority."""

    member: MemberId
    quick_members: tuple[int, ...]
    ends_ns: int
    """When its probe of the leader's link is over too."""


class _Period(Struct):
    term: int = 0
    began_ns: int = 0
    length_ns: int = 0
    goal_bytes: int = 0
    """The goal of the probe with which it began. 0: there was none."""

    passed: _Passed | None = None
    successors: list[MemberId] = field(default_factory=list)
    """The followers that are still to be asked to take over, the best first."""

    next_request_ns: int = 0


class SlowLink:
    def __init__(
        self, replica: Replica, election: Election, send_bulk: Send, loop_wait_ns: Callable[[], int]
    ) -> None:
        self._replica = replica
        self._election = election
        self._send_bulk = send_bulk
        self._loop_wait_ns = loop_wait_ns
        self._rounds = deque([_Round(0, 0)])
        """The latest round whose echo is due, and the later ones."""

        self._period = _Period()
        self._sampled_ns = 0
        self._probe_count = 0
        self._limit = TransferLimit()

    def sample(self, round_number: int) -> None:
        """Note the followers whose echo on the live lane is overdue. Call it as the leader, once per heartbeat.

        An echo waits for the frames before it in both directions, and for no disk. round_number: the round that
        leaves now.
        """
        replica, period = self._replica, self._period
        now_ns = replica.now_ns()
        # A longer gap is a pause of this node, and says nothing about a link.
        elapsed_ns = min(now_ns - self._sampled_ns, 2 * replica.options.heartbeat_ns)
        self._sampled_ns = now_ns
        due_round = self._advance_rounds(_Round(round_number, now_ns))
        for progress in replica.followers.values():
            if progress.live_echoed_round < due_round:
                progress.link.late_ns += elapsed_ns
        if period.term != replica.log.term:
            self._begin_period(PERIOD_NS_MIN)
        elif period.successors:
            if now_ns >= period.next_request_ns:
                self._ask_next_successor()
        elif period.passed is not None:
            if now_ns >= period.passed.ends_ns:
                self._decide(period.passed)
        elif now_ns - period.began_ns >= period.length_ns:
            self._end_period()

    def _advance_rounds(self, leaving: _Round) -> int:
        """Note a round that leaves, and return the latest one whose echo should have been read by now."""
        patience_ns = max(self._replica.options.heartbeat_ns, LOOP_WAITS_PER_ECHO * self._loop_wait_ns())
        rounds = self._rounds
        rounds.append(leaving)
        while leaving.sent_ns - rounds[1].sent_ns >= patience_ns:
            rounds.popleft()
        return rounds[0].number

    def on_ping(self, member: MemberId, ping: peer_pb2.LinkProbe) -> None:
        if ping.trial == self._probe_count:
            link = self._replica.followers[member].link
            link.pinged_bytes += len(ping.padding)
            link.ping_count += 1

    def on_probe_passed(self, member: MemberId, report: peer_pb2.LinkTrialPassed) -> None:
        if report.number == self._probe_count and self._period.passed is None:
            self._period.passed = _Passed(
                member, tuple(report.quick_members), self._replica.now_ns() + PROBE_NS
            )

    def _begin_period(self, length_ns: int) -> None:
        replica = self._replica
        self._period = _Period(replica.log.term, replica.now_ns(), length_ns)
        for progress in replica.followers.values():
            # What is in flight may arrive in this period.
            chunk_bytes = SNAPSHOT_CHUNK_BYTES if progress.is_sent_snapshot else 0
            progress.link = LinkUse(sent_bytes=progress.window.bytes + chunk_bytes)

    def _end_period(self) -> None:
        """Begin the next period, with a probe if writes have waited for links."""
        replica = self._replica
        awaited = self._awaited_followers()
        if not awaited:
            self._begin_period(PERIOD_NS_MIN)
            return
        delivered_bytes = sum(
            progress.link.sent_bytes + progress.link.received_bytes for progress in replica.followers.values()
        )
        late_ns = max(replica.followers[member].link.late_ns for member in awaited)
        goal_bytes = max(GAIN * delivered_bytes * PROBE_NS // late_ns, GOAL_BYTES_MIN)
        self._begin_period(min(2 * self._period.length_ns, PERIOD_NS_MAX))
        if goal_bytes > GOAL_BYTES_MAX or not self._may_transfer():
            return
        self._period.goal_bytes = goal_bytes
        self._probe_count += 1
        frame = replica.frame(replica.log.term)
        frame.link_trial.number = self._probe_count
        frame.link_trial.goal_bytes = goal_bytes
        for member in awaited:
            self._send_bulk(member, frame)

    def _awaited_followers(self) -> list[MemberId]:
        """Return the voters that were late for half of the period, and whose acks or forwarded writes were needed."""
        replica = self._replica
        links = {
            member: replica.followers[member].link
            for member in replica.others
            if member in replica.connected and not replica.followers[member].is_sent_snapshot
        }
        if len(links) < replica.majority:
            return []  # each successor would need this node's link too
        late = [member for member, link in links.items() if 2 * link.late_ns >= self._period.length_ns]
        needs_acks = 1 + len(links) - len(late) < replica.majority
        return [
            member
            for member in late
            if links[member].received_bytes or (needs_acks and links[member].sent_bytes)
        ]

    def _may_transfer(self) -> bool:
        return self._limit.allows(self._replica.log.term, self._replica.now_ns())

    def _decide(self, passed: _Passed) -> None:
        """Hand over, unless the follower has found this node's link quick too. It was late for another reason then."""
        replica, period = self._replica, self._period
        period.passed = None
        if passed.member not in replica.others or passed.member not in replica.connected:
            return
        link = replica.followers[passed.member].link
        if 2 * link.pinged_bytes >= period.goal_bytes:
            return
        if 2 * link.ping_count * LOOP_WAITS_PER_PING * self._loop_wait_ns() >= PROBE_NS:
            return  # the pings waited for this node's loop for half of the probe
        # If only the path to that follower is slow, one of its peers has quick links to both. So they go first.
        candidates = [*(member for member in replica.others if member in passed.quick_members), passed.member]
        period.successors = sorted(
            candidates, key=lambda member: replica.followers[member].acknowledged_index, reverse=True
        )
        self._ask_next_successor()

    def _ask_next_successor(self) -> None:
        """Ask the best remaining successor to take over. One whose store is stalled ignores that (H56)."""
        replica, period = self._replica, self._period
        successor = period.successors.pop(0)
        # The request overtakes the entries in flight, which could take minutes. Their senders will repeat them.
        frame = replica.frame(replica.log.term)
        frame.timeout_now.SetInParent()
        if successor in replica.others and self._send_bulk(successor, frame):
            replica.record("asked_to_take_over", replica.log.last_index, successor, reason="slow_link")
            period.next_request_ns = replica.now_ns() + replica.options.leader_fallback_ns
            self._limit.note_attempt(replica.log.term, replica.now_ns())
            self._election.abstain()
        if not period.successors:
            self._begin_period(PERIOD_NS_MIN)
