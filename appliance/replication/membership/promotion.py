"""Promotion of a learner to a voter, once it has caught up (Raft thesis, 4.2.1).

Invariant: a learner becomes a voter only if the entries that it misses would not delay writes for longer than an
election timeout. It has shown this in its last round: within that time it acknowledged all that the log held when the
round began. Leader only; loop thread only.
"""

from __future__ import annotations

from msgspec import Struct

from appliance.consensus import ConsensusOptions, Engine, LogImage
from appliance.model import MemberId


class _Round(Struct):
    """A catch-up round of one learner: the leader's last index when the round began, and that time."""

    target: int
    began_ns: int


class Promotion:
    def __init__(self, engine: Engine, log: LogImage, options: ConsensusOptions) -> None:
        self._engine = engine
        self._log = log
        self._options = options
        self._rounds: dict[MemberId, _Round] = {}
        self._caught_up: set[MemberId] = set()
        self._term = 0

    def due(self, now_ns: int) -> MemberId | None:
        """Update the learners' progress, and return one that is promotable and has caught up, or None."""
        self._advance_rounds(now_ns)
        for member in self._log.configuration.members:
            if member.is_promotable and not member.is_voter and member.member_id in self._caught_up:
                return member.member_id
        return None

    def refusal_reason(self, member_id: MemberId) -> str | None:
        """Return why a learner can't be promoted yet, or None if it is connected and has caught up."""
        if member_id in self._caught_up and self._engine.is_connected(member_id):
            return None
        if not self._engine.is_connected(member_id):
            return "the learner is not connected to the leader"
        missing = self._log.last_index - self._engine.match_index(member_id)
        return f"the learner is still catching up: {max(missing, 0)} entries are missing"

    def _advance_rounds(self, now_ns: int) -> None:
        """Start a new round for each learner that finished its last, and record who did so within an election
        timeout.
        """
        learners = self._log.configuration.learners
        if self._term != self._engine.term:
            self._term = self._engine.term
            self._rounds.clear()
            self._caught_up.clear()
        for member_id in learners:
            if not self._engine.is_connected(member_id):
                self._rounds.pop(member_id, None)
                self._caught_up.discard(member_id)
                continue
            running = self._rounds.setdefault(member_id, _Round(self._log.last_index, now_ns))
            if self._engine.match_index(member_id) >= running.target:
                if now_ns - running.began_ns <= self._options.election_timeout_min_ns:
                    self._caught_up.add(member_id)
                else:
                    self._caught_up.discard(member_id)
                self._rounds[member_id] = _Round(self._log.last_index, now_ns)
            elif now_ns - running.began_ns > self._options.election_timeout_min_ns:
                self._caught_up.discard(member_id)
        self._rounds = {member: running for member, running in self._rounds.items() if member in learners}
        self._caught_up &= set(learners)
