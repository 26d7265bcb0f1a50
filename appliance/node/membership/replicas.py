"""Replicas, the members that stay without a vote: their lag, and the texts about them.

Users' texts and the configuration call them *copies*.

Invariant: nothing here delays a write. A replica that is off or behind is only reported. Loop thread only.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final

from appliance.model import MemberId
from appliance.node.parts import NodeParts
from appliance.node.scheduler import Event
from appliance.node.status.status import CONFIRM, Problem
from appliance.times.nanoseconds import SECOND_NS

BEHIND_AFTER_NS: Final = 60 * SECOND_NS
"""A replica is far behind if it lacks an entry that was committed this long ago. `problems` says "a minute"."""

SAMPLE_EVERY_NS: Final = SECOND_NS


class Replicas:
    """Samples the leader's commit index to find lagging replicas, and words their problems."""

    def __init__(self, node: NodeParts) -> None:
        self._node = node
        self._commits: deque[tuple[int, int]] = deque()
        """Samples of time and commit index since this node leads, which are younger than BEHIND_AFTER_NS."""

        self._due_index = 0
        """The commit index of the newest sample that is older."""

        self._job = node.isolated_jobs.add("the lag of replicas", self._sample, on=[Event.LEADERSHIP])

    def _sample(self) -> None:
        engine = self._node.engine
        commits = self._commits
        if not engine.has_committed_in_term:
            commits.clear()
            self._due_index = 0
            return
        now_ns = self._node.clock.monotonic_ns()
        commits.append((now_ns, engine.commit_index))
        while now_ns - commits[0][0] >= BEHIND_AFTER_NS:
            _, self._due_index = commits.popleft()
        self._job.poll_in(SAMPLE_EVERY_NS)

    @property
    def _is_replica(self) -> bool:
        return self._node.me.member_id in self._node.log.configuration.copies

    def without_majority(self) -> Problem | None:
        """Return a replica's own wording of the problem that it sees no majority. None if the general one fits."""
        if self._is_replica and self._node.engine.leader is not None:
            # Only entries tell of the majority, and a copy gets none while it takes a snapshot.
            return Problem("copy_behind", "this copy is catching up: requests through it wait")
        if takeover := self.takeover():
            text = f"this copy does not hear the only node that votes: writes wait or are refused; {takeover}"
            return Problem("no_majority", text)
        return None

    def is_behind(self, member: MemberId) -> bool:
        """Return whether a member is a replica that lags by BEHIND_AFTER_NS or more. False on all but the leader."""
        engine = self._node.engine
        is_replica = member in self._node.log.configuration.copies
        return is_replica and engine.is_leader and engine.match_index(member) < self._due_index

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
            f"nothing; if {voter} is gone for good, type `{node.options.own_command} recover` on {node.me.name}, which "
            "then goes on with all that it has"
        )

    def problems(self) -> Iterator[Problem]:
        """Yield a problem for each connected replica that is far behind."""
        node = self._node
        for member in node.log.configuration.copies:
            if node.engine.is_connected(member) and self.is_behind(member):
                name = node.contacts.name_of(member)
                text = f"the copy {name} is more than a minute behind: {self.consequence()} until it has caught up"
                yield Problem("copy_behind", text, node=name)
