"""Decides what becomes of a member with peers whose SD card is in another board, from the answers to its roll calls.

*The card* is this moved data directory, and *the original* is a node that may still run under the same member id.

Invariant: the card votes under its old id only after its owner has confirmed it, every voter has answered (or every
replica, if no other member votes), and no answer has ever known more of the member than the card holds (DESIGN.md,
"A card in another board"). Sans-IO; loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import Enum, auto
from typing import Final, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from appliance.model import Member, MemberId, PeerMemory
from appliance.node.recovery.force_new_cluster import Holding
from appliance.node.recovery.roll_call import Knowledge, NodeState, RollCall
from appliance.replication.membership.hints import Hints
from appliance.state.configuration import to_member
from appliance.storage.identity import Identity
from appliance.times.clock import Clock
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from raftberry.internal.v1 import peer_pb2

LATE_FRAME_NS: Final = 2 * SECOND_NS
"""The time after a peer's first answer in which it may still read frames of a board that has died."""

REQUEST_OPEN_NS: Final = 15 * SECOND_NS
"""The time after which no member pursues a request for a rebuild any more."""

Answer: TypeAlias = peer_pb2.RollCallResponse


class Step(Enum):
    CLONE = auto()
    """The original runs. The card stays out for good."""

    REBUILD = auto()
    """The card asks the leader for a new id, and then gives up its data."""

    RESUME = auto()
    """The card votes again under its old id."""

    # In all other steps, the card calls again.
    ORIGINAL_CONNECTED = auto()
    """A peer has a link to the original, which may be a stale one."""
    LED = auto()
    """The cluster has a leader without this member. The card waits for its rebuild."""
    DAMAGED = auto()
    """The card's own data is in doubt."""
    OUTDATED = auto()
    """A peer has seen more of this member than the card holds, or the newest log does not list it."""
    TWO_CARDS = auto()
    """A second confirmed card of this member calls."""
    UNCONFIRMED = auto()
    """The owner has not confirmed this card."""
    VOTERS_SILENT = auto()
    """Some voters, or the only voter's replicas, have not answered."""
    VOTERS_UNCONFIRMED = auto()
    """Some voters are moved cards that the owner has not confirmed."""
    REQUEST_OPEN = auto()
    """A member may still carry out this card's request for a rebuild."""


class Verdict(Struct, frozen=True):
    """The next step, and the members that it concerns: the leader, or the members for which the card waits."""

    step: Step
    members: tuple[Member, ...] = ()


class MovedMember:
    """The state machine of a moved SD card: whom it calls, and whether it resumes, is rebuilt or stays out."""

    def __init__(
        self,
        identity: Identity,
        holding: Holding | None,
        clock: Clock,
        *,
        machine: str,
        peer_address: str,
        rebuild_after_ns: int,
    ) -> None:
        """Prepare the roll calls.

        holding: the summary of the card's data, or None if that is in doubt. machine, peer_address: the new board's
        id and address. With `rebuild_after_ns` 0, the card is never rebuilt.
        """
        self._identity = identity
        self._holding = holding
        self._clock = clock
        self._machine = machine
        self._peer_address = peer_address
        self._rebuild_after_ns = rebuild_after_ns
        self._advertised: list[Member] = []
        self.hints = Hints(
            lambda: {member.member_id: member for member in self._stored_members()}, identity.reached
        )
        self._first_answer_ns: dict[int, int] = {}
        self._led_since_ns: int | None = None
        self._is_outdated = False
        self.is_confirmed = False
        """True once the owner has said that this card ran last as the member, and that no other will."""

        self.requested_ns: int | None = None
        """When the card last asked for a rebuild, as long as the cluster may have accepted. It must then ask again."""

        self.roll_call = RollCall(identity.cluster_id, clock, self._knowledge_of)

    def request(self) -> peer_pb2.RollCallRequest:
        return peer_pb2.RollCallRequest(
            cluster_id=self._identity.cluster_id,
            member_id=self._identity.member_id,
            peer_address=self._peer_address,
            machine=self._machine,
            confirmed=self.is_confirmed,
        )

    def to_call(self) -> list[Member]:
        """Return each member once for each address that it may have. The card's original is among them."""
        hinted = (
            replace(member, peer_address=address)
            for member in self.hints.members().values()
            for address in self.hints.of(member.member_id)
        )
        known = (*self._stored_members(), *self._advertised, *hinted, *self.roll_call.callers())
        by_address = {(member.member_id, member.peer_address): member for member in known}
        by_address.pop((self._identity.member_id, self._peer_address), None)
        return list(by_address.values())

    def decide(self, answers: Sequence[Answer], *, asked_ns: int) -> Verdict:
        """Return the next step, from the answers to calls that began at `asked_ns`."""
        self._learn_addresses(answers)
        self._close_request(answers, asked_ns)
        self._note_if_outdated(answers)
        if self._is_proven_clone(answers, asked_ns):
            return Verdict(Step.CLONE)
        is_original_connected = any(answer.connected for answer in answers)
        leaders = _leaders_among(answers)
        if self._is_rebuild_due(is_replaceable=bool(leaders) and not is_original_connected):
            self.requested_ns = self._clock.monotonic_ns()
            return Verdict(Step.REBUILD, leaders)
        if is_original_connected:
            return Verdict(Step.ORIGINAL_CONNECTED)
        peer_answers = [answer for answer in answers if answer.member_id != self._identity.member_id]
        verdict = self._decide_return(peer_answers)
        may_vote = verdict.step is Step.RESUME
        has_asked_for_rebuild = self.requested_ns is not None
        if may_vote and not has_asked_for_rebuild:
            return verdict
        if leaders:
            return Verdict(Step.LED)
        if may_vote and self._is_request_pursued(asked_ns):
            return Verdict(Step.REQUEST_OPEN)
        return verdict

    def is_first(self, answers: Sequence[Answer]) -> bool:
        """Return whether all answers are from waiting cards, of which none has a lower member id than this one."""
        waiting = (NodeState.NODE_STATE_MOVED, NodeState.NODE_STATE_CONFIRMED)
        me = self._identity.member_id
        return all(answer.node_state in waiting and answer.member_id >= me for answer in answers)

    def _stored_members(self) -> Sequence[Member]:
        logged = self._holding.configuration.members if self._holding else ()
        return (*logged, *self._identity.members)

    def _learn_addresses(self, answers: Sequence[Answer]) -> None:
        """Remember where the answers and the other cards' calls locate the members, for the next roll call."""
        self._advertised = [
            to_member(member) for answer in answers for member in (*answer.members, *answer.callers)
        ]
        for caller in self.roll_call.callers():
            # A card that votes again calls no more.
            self.hints.note_found(caller.member_id, caller.peer_address)

    def _note_if_outdated(self, answers: Sequence[Answer]) -> None:
        """Remember for good if a peer has seen more of this member than the card holds."""
        if self._holding is not None:
            self._is_outdated |= any(_knows_more(answer, self._holding.shown) for answer in answers)

    def _is_proven_clone(self, answers: Sequence[Answer], asked_ns: int) -> bool:
        """Return whether the original runs. After a request for a rebuild, the card may have replaced it already."""
        if self.requested_ns is not None:
            return False
        return any(self._proves_original(answer, asked_ns) for answer in answers)

    def _is_request_pursued(self, asked_ns: int) -> bool:
        """Return whether a member may still hold the request for a rebuild, which it would carry out as leader."""
        return self.requested_ns is not None and asked_ns - self.requested_ns <= REQUEST_OPEN_NS

    def _close_request(self, answers: Sequence[Answer], asked_ns: int) -> None:
        """Forget the request for a rebuild if it has run out, and a leader still has the old id."""
        if not self._is_request_pursued(asked_ns):
            led = (answer for answer in answers if answer.node_state == NodeState.NODE_STATE_LEADING)
            if any(
                member.member_id == self._identity.member_id for answer in led for member in answer.members
            ):
                self.requested_ns = None

    def _proves_original(self, answer: Answer, asked_ns: int) -> bool:
        """Return whether the answer shows that the member has run elsewhere while the card was in this board."""
        if answer.member_id == self._identity.member_id:
            return answer.node_state >= NodeState.NODE_STATE_RUNNING
        first_ns = self._first_answer_ns.setdefault(answer.member_id, self._clock.monotonic_ns())
        heard_ns = asked_ns - answer.heard_ms_ago * MILLISECOND_NS
        return answer.HasField("heard_ms_ago") and heard_ns > first_ns + LATE_FRAME_NS

    def _is_rebuild_due(self, *, is_replaceable: bool) -> bool:
        """Track how long the member has been replaceable without a break, and return whether that is long enough.

        is_replaceable: the cluster has a leader, and no link to the original. The wait allows for an original that
        is only slow.
        """
        now_ns = self._clock.monotonic_ns()
        if not is_replaceable:
            self._led_since_ns = None
            return False
        if self._led_since_ns is None:
            self._led_since_ns = now_ns
        return 0 < self._rebuild_after_ns <= now_ns - self._led_since_ns

    def _decide_return(self, answers: Sequence[Answer]) -> Verdict:
        """Return RESUME if the card may vote under its old id, or else the reason why not."""
        holding = self._holding
        if holding is None:
            return Verdict(Step.DAMAGED)
        me = self._identity.member_id
        members = _newest_members(holding, answers)
        is_member = any(member.member_id == me for member in members)
        if not is_member or self._is_outdated:
            return Verdict(Step.OUTDATED)
        if not self.is_confirmed:
            return Verdict(Step.UNCONFIRMED)
        if any(answer.has_rival for answer in answers):
            return Verdict(Step.TWO_CARDS)
        others = [member for member in members if member.member_id != me]
        voters = [member for member in others if member.is_voter]
        # Without another voter, only the replicas can tell that the card is old.
        if silent := _not_answering(voters or others, answers):
            return Verdict(Step.VOTERS_SILENT, silent)
        confirmed = (answer for answer in answers if answer.node_state >= NodeState.NODE_STATE_CONFIRMED)
        if unconfirmed := _not_answering(voters, confirmed):
            return Verdict(Step.VOTERS_UNCONFIRMED, unconfirmed)
        return Verdict(Step.RESUME)

    def _knowledge_of(self, caller: MemberId) -> Knowledge | None:
        holding = self._holding
        if holding is None:
            return None
        me = self._identity.member_id
        return Knowledge(
            me,
            NodeState.NODE_STATE_CONFIRMED if self.is_confirmed else NodeState.NODE_STATE_MOVED,
            holding.last,
            tuple(
                replace(member, peer_address=self._peer_address) if member.member_id == me else member
                for member in holding.configuration.members
            ),
            holding.peers.get(caller, PeerMemory()),
        )


def _leaders_among(answers: Sequence[Answer]) -> tuple[Member, ...]:
    return tuple(
        to_member(member)
        for answer in answers
        for member in answer.members
        if answer.node_state == NodeState.NODE_STATE_LEADING and member.member_id == answer.member_id
    )


def _newest_members(holding: Holding, answers: Sequence[Answer]) -> Sequence[Member]:
    """Return the members of the most up-to-date log, as Raft compares logs."""
    best = max(answers, key=lambda answer: (answer.last_term, answer.last_index), default=None)
    if best is None or (best.last_term, best.last_index) <= (holding.last.term, holding.last.index):
        return holding.configuration.members
    return [to_member(member) for member in best.members]


def _knows_more(answer: Answer, shown: PeerMemory) -> bool:
    return answer.known_boot_count > shown.boot_count or answer.known_high_index > shown.high_index


def _not_answering(members: Iterable[Member], answers: Iterable[Answer]) -> tuple[Member, ...]:
    answered = {answer.member_id for answer in answers}
    return tuple(member for member in members if member.member_id not in answered)
