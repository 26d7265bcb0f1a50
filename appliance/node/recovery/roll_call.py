"""The answering side of the roll call, in which a node whose SD card was moved asks the members what they know of
it.

Invariant: a call changes nothing in consensus. The caller may be a clone, so the address in its call is only passed on
to other callers. Sans-IO; loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from appliance.model import ClusterId, Member, MemberId, PeerMemory, Position
from appliance.replication.core import NodeCore
from appliance.replication.status import CONFIRM, Problem
from appliance.state.configuration import from_member
from appliance.times.clock import Clock
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from raftberry.internal.v1 import peer_pb2

CALL_KEPT_NS: Final = 15 * SECOND_NS
"""The time for which a call counts. A card calls again after a few seconds at most."""

NodeState: TypeAlias = peer_pb2.RollCallResponse.NodeState


class Knowledge(Struct, frozen=True):
    """One node's knowledge of the cluster and of the caller."""

    member_id: MemberId
    node_state: NodeState
    last: Position
    members: tuple[Member, ...]
    memory: PeerMemory
    is_connected: bool = False
    heard_ns: int | None = None


class _Call(Struct, frozen=True):
    member: Member
    machine: str
    is_confirmed: bool
    time_ns: int


class RollCall:
    """Answers roll calls, and remembers the recent callers."""

    def __init__(
        self, cluster_id: ClusterId, clock: Clock, knowledge_of: Callable[[MemberId], Knowledge | None]
    ) -> None:
        """Take `knowledge_of`, which returns what this node knows of a caller, or None if it doubts its data."""
        self._cluster_id = cluster_id
        self._clock = clock
        self._knowledge_of = knowledge_of
        self._calls: dict[MemberId, _Call] = {}
        self._confirmed: dict[MemberId, _Call] = {}
        self._rivalry_ns: dict[MemberId, int] = {}

    def answer(self, request: peer_pb2.RollCallRequest) -> peer_pb2.RollCallResponse | None:
        """Record a roll call, and return what this node knows of the cluster and the caller.

        Return None for another cluster's caller, or if this node doubts its own data.
        """
        caller = MemberId(request.member_id)
        known = self._knowledge_of(caller)
        if known is None or request.cluster_id != self._cluster_id:
            return None
        now_ns = self._clock.monotonic_ns()
        for member in known.members:
            if member.member_id == caller:
                located = replace(member, peer_address=request.peer_address)
                self._note(_Call(located, request.machine, request.confirmed, now_ns))
        return peer_pb2.RollCallResponse(
            member_id=known.member_id,
            node_state=known.node_state,
            last_index=known.last.index,
            last_term=known.last.term,
            members=map(from_member, known.members),
            callers=map(from_member, self.callers()),
            known_boot_count=known.memory.boot_count,
            known_high_index=known.memory.high_index,
            connected=known.is_connected,
            heard_ms_ago=None if known.heard_ns is None else (now_ns - known.heard_ns) // MILLISECOND_NS,
            has_rival=caller in self._rivalry_ns and self._is_fresh(self._rivalry_ns[caller]),
        )

    def callers(self) -> list[Member]:
        """Return the members whose cards have called lately, with the addresses that they gave."""
        return [call.member for call in self._calls.values() if self._is_fresh(call.time_ns)]

    def problems(self) -> list[Problem]:
        """Return a problem that names the moved voters which the owner has yet to confirm, if there are any."""
        calls = [call for call in self._calls.values() if self._is_fresh(call.time_ns)]
        names = sorted(call.member.name for call in calls if call.member.is_voter and not call.is_confirmed)
        text = f"moved cards do not vote automatically: type {CONFIRM} on {' and on '.join(names)}"
        return [Problem("moved_cards", text)] if names else []

    def _note(self, call: _Call) -> None:
        """Store a call. Record a rivalry if two machines are confirmed as the same member at once."""
        member_id = call.member.member_id
        self._calls[member_id] = call
        if call.is_confirmed:
            earlier = self._confirmed.get(member_id)
            if earlier is not None and earlier.machine != call.machine and self._is_fresh(earlier.time_ns):
                self._rivalry_ns[member_id] = call.time_ns
            self._confirmed[member_id] = call

    def _is_fresh(self, time_ns: int) -> bool:
        return self._clock.monotonic_ns() - time_ns < CALL_KEPT_NS


def knowledge_of(core: NodeCore, caller: MemberId) -> Knowledge | None:
    """Return what a node knows of a caller, or None if it takes no part."""
    if core.out_of_service_reason:
        return None
    addresses = {member_id: peer.peer_address for member_id, peer in core.contacts.peers.items()}
    addresses[core.me.member_id] = core.me.peer_address
    is_leading = core.engine.is_leader and core.engine.has_committed_in_term
    return Knowledge(
        core.me.member_id,
        NodeState.NODE_STATE_LEADING if is_leading else NodeState.NODE_STATE_RUNNING,
        core.log.last,
        tuple(
            replace(member, peer_address=addresses.get(member_id) or member.peer_address)
            for member_id, member in core.members.items()
        ),
        core.membership.peer_history.memory_of(caller),
        is_connected=core.engine.is_connected(caller),
        heard_ns=core.heard_ns.get(caller),
    )
