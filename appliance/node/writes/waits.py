"""Measures for how long this node's callers have got no prompt answer to their writes.

The age of the oldest write would not show that: callers give up at their deadlines, and try again. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from appliance.errors import NoLeader, OutcomeUnknown
from appliance.node.writes.outcome import Done, Outcome
from appliance.times.nanoseconds import SECOND_NS

PROMPT_NS_MAX: Final = 5 * SECOND_NS
"""The longest wait that ends a delay. A group commit, an election or an SD card's pause takes less."""

RETRY_WITHIN_NS: Final = 10 * SECOND_NS
"""The time after a late answer in which the next write continues the delay. A later one may meet a sound cluster."""


class Waits:
    def __init__(self, now_ns: Callable[[], int]) -> None:
        self._now_ns = now_ns
        self.since_ns = 0
        """The start of the delay. It means nothing while no write waits."""

        self._continues_until_ns = 0

    def measure(self, done: Done, *, is_alone: bool) -> Done:
        """Return a wrapper of a new write's `done` that notes the answer. is_alone: no other write waits."""
        now_ns = self._now_ns()
        if is_alone and now_ns >= self._continues_until_ns:
            self.since_ns = now_ns
        return partial(self._answer, done, now_ns)

    def _answer(self, done: Done, submitted_ns: int, outcome: Outcome) -> None:
        now_ns = self._now_ns()
        if now_ns - submitted_ns > PROMPT_NS_MAX or isinstance(outcome, (NoLeader, OutcomeUnknown)):
            self._continues_until_ns = now_ns + RETRY_WITHIN_NS
        else:
            self._continues_until_ns = 0
            self.since_ns = now_ns
        done(outcome)
