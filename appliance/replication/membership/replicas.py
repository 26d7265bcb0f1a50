"""Replicas, the members that stay without a vote: their lag, and the texts about them.

The configuration calls them *copies*.

Invariant: nothing here delays a write. A replica that is off or behind is only reported. Loop thread only.
"""

from __future__ import annotations

from typing import Final

from appliance.model import MemberId
from appliance.replication.membership.catch_up import CatchUp
from appliance.replication.parts import NodeParts
from appliance.replication.status import CONFIRM, Problem
from appliance.times.nanoseconds import SECOND_NS

BEHIND_AFTER_NS: Final = 60 * SECOND_NS
"""A replica is far behind if it lacks an entry that was committed this long ago. Its problem says "a minute"."""


class Replicas:
    """Finds lagging replicas, and words their problems."""

    def __init__(self, node: NodeParts, catch_up: CatchUp) -> None:
        self._node = node
        self._catch_up = catch_up

    @property
    def _is_replica(self) -> bool:
        return self._node.me.member_id in self._node.log.configuration.copies

    def without_majority(self) -> Problem | None:
        """Return a replica's own wording of the problem that it sees no majority. None if the general one fits."""
        if self._is_replica and self._node.engine.leader is not None:
            # Only entries tell of the majority, and a copy gets none while it takes a snapshot.
            return Problem("copy_behind", "this replica is catching up: requests through it wait")
        if takeover := self.takeover():
            text = (
                f"this replica does not hear the only node that votes: writes wait or are refused; {takeover}"
            )
            return Problem("no_majority", text)
        return None

    def is_behind(self, member: MemberId) -> bool:
        """Return whether a member is a replica that lags by BEHIND_AFTER_NS or more. False on all but the leader."""
        is_replica = member in self._node.log.configuration.copies
        return is_replica and self._node.engine.is_leader and self._catch_up.lags_by(member, BEHIND_AFTER_NS)

    def consequence(self) -> str:
        """Return the clause that says where new readings are stored while a replica does not get them."""
        members = self._node.members.values()
        voters = [member.name for member in members if member.is_voter]
        if len(voters) == 1 and len(members) == 2:
            return f"new readings are stored on {voters[0]} only"
        return "new readings are stored without it"

    def takeover(self) -> str:
        """Return advice on recovering from the death of the only voter, if this node is its replica and has no
        leader.

        Otherwise return "".
        """
        node = self._node
        configuration = node.log.configuration
        if not self._is_replica or len(configuration.voters) != 1 or node.engine.leader is not None:
            return ""
        voter = node.contacts.name_of(configuration.voters[0])
        return (
            f"if only the board of {voter} is dead, put its card into a new one and type {CONFIRM} there, which loses "
            f"nothing; if {voter} is permanently gone, type `{node.options.own_command} recover` on {node.me.name}, "
            "which then continues with all that it has"
        )
