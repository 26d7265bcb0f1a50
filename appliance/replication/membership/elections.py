"""Counts the recent leaders that followed an election timeout. Many of them mean a bad network. Loop thread only."""

from __future__ import annotations

from collections import deque
from typing import Final

from appliance.consensus import Engine
from appliance.times.clock import Clock
from appliance.times.nanoseconds import SECOND_NS

RECENT_NS: Final = 15 * 60 * SECOND_NS


class RecentElections:
    def __init__(self, engine: Engine, clock: Clock) -> None:
        self._engine = engine
        self._clock = clock
        self._elected_ns: deque[int] = deque()
        self._term = 0
        """The term of the last leader that this node has known."""

        self._is_after_start = True
        """Whether a node has started since the cluster lost that leader. The next election may have waited for it."""

    def note_start_of_peer(self) -> None:
        """Excuse the next election if there is no leader, as after the clean restart of one of two voters."""
        self._is_after_start |= self._engine.leader is None

    def note_leader(self) -> None:
        """Count the leader if it is new. Call it when leader or term have changed."""
        engine = self._engine
        if engine.leader is None:
            return
        if engine.term != self._term and not self._is_after_start and engine.has_leader_won_after_timeout():
            self._forget_old()
            self._elected_ns.append(self._clock.monotonic_ns())
        self._term = engine.term
        self._is_after_start = False

    def count(self) -> int:
        """Return the number of such leaders within RECENT_NS."""
        self._forget_old()
        return len(self._elected_ns)

    def _forget_old(self) -> None:
        while self._elected_ns and self._clock.monotonic_ns() - self._elected_ns[0] >= RECENT_NS:
            self._elected_ns.popleft()
