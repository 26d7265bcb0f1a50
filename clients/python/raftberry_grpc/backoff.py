"""The pause between two rounds over the nodes."""

from __future__ import annotations

import math
from typing import Final

ROUND_PAUSE_S: Final = 0.1
"""The pause while the cluster elects a leader."""

ELECTION_S: Final = 5.0
"""Trouble that lasts longer is no ordinary failover."""

SMALL_PAUSE_S_MAX: Final = 1.0
LARGE_PAUSE_S_MAX: Final = 4.0
"""The longest pauses for small and for large requests. A program's end, which waits 5 s, still gets an attempt."""

RETRIED_BYTES_PER_S: Final = 10_000
FORGET_AFTER_S: Final = 30.0
"""A failure after so long begins a new trouble. It is above the longest pause of the outbox."""


class Backoff:
    """Lets the pause grow with the time for which the nodes have refused, over all calls of one connection."""

    def __init__(self) -> None:
        self._first_s = self._last_s = -math.inf

    def reset(self) -> None:
        self._last_s = -math.inf

    def pause_s(self, began_s: float, ended_s: float, size_bytes: int, *, is_overloaded: bool) -> float:
        """Note a round that has failed, and return the pause after it. The round's own time counts as pause."""
        if began_s - self._last_s > FORGET_AFTER_S:
            self._first_s = began_s
        self._last_s = ended_s
        lasting_s = began_s - self._first_s - (0.0 if is_overloaded else ELECTION_S)
        pause_s_max = min(max(SMALL_PAUSE_S_MAX, size_bytes / RETRIED_BYTES_PER_S), LARGE_PAUSE_S_MAX)
        return max(ROUND_PAUSE_S, min(lasting_s / 2, pause_s_max) - (ended_s - began_s))
