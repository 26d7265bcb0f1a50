"""Whether a member has been away for so long that a blank device may take its place.

Invariant: only the leader decides, and counts only the time of its own leadership. So a member that restarts, or that
is the last to return after a power cut, keeps its place. Sans-IO; loop thread only.
"""

from __future__ import annotations

from appliance.consensus import ConsensusEvent
from appliance.errors import ConditionFailed, NoLeader
from appliance.model import Member, MemberId
from appliance.node.core import NodeCore


class Vacancies:
    def __init__(self, core: NodeCore, absence_ns_min: int) -> None:
        """Watch the links from now on. With an `absence_ns_min` of 0, no place is ever given away."""
        self._core = core
        self._absence_ns_min = absence_ns_min
        self._elected_ns = core.clock.monotonic_ns()
        self._left_ns: dict[MemberId | None, int] = {}
        core.events.listeners.append(self._on_event)

    def _on_event(self, event: ConsensusEvent) -> None:
        if event.kind == "became_leader":
            self._elected_ns = self._core.clock.monotonic_ns()
            self._left_ns.clear()
        elif event.kind == "disconnected":
            self._left_ns[event.peer] = self._core.clock.monotonic_ns()

    def check(self, member_id: MemberId) -> Member:
        """Return the member if its place is vacant. Raises ConditionFailed, or NoLeader if this node cannot tell."""
        core = self._core
        member = core.members.get(member_id)
        if not core.engine.is_leader or member is None:
            raise NoLeader("this node does not lead a cluster with that member")
        if member_id == core.me.member_id or core.engine.is_connected(member_id):
            raise still_running(member.name)
        if not self._absence_ns_min:
            raise ConditionFailed(
                "cluster.rebuild_after is 0, so it needs an invite, from `sudo raftberry invite --replace NAME`"
            )
        if core.clock.monotonic_ns() - self._left_ns.get(member_id, self._elected_ns) < self._absence_ns_min:
            raise ConditionFailed(f"that member must first be away for {self._absence_ns_min / 1e9:g} s")
        return member


def still_running(name: str) -> ConditionFailed:
    return ConditionFailed(
        f"another device is running as {name}; give this one a name of its own, and an invite"
    )
