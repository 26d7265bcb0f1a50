"""Measures for how long this node's callers have got no prompt answer to their writes.

The age of the oldest write would not show that: callers give up at their deadlines, and try again. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from appliance.errors import NoLeader, OutcomeUnknown, Overloaded
from appliance.replication.writes.outcome import Outcome
from appliance.times.nanoseconds import SECOND_NS

PROMPT_NS_MAX: Final = 5 * SECOND_NS
"""The longest wait that ends a delay. A group commit, an election or an SD card's pause takes less."""

RETRY_WITHIN_NS: Final = 10 * SECOND_NS
"""The time after a late answer in which the next write continues the delay. A later one may meet a sound cluster."""


class Waits:
    def __init__(self, now_ns: Callable[[], int]) -> None:
        self._now_ns = now_ns
        self._since_ns = 0
        self._continues_until_ns = 0
        self._failed_ns = 0
        """When a write last failed because of a delay."""

    def delayed_ns(self, *, has_callers: bool) -> int:
        """Return the length of the present delay. One in which writes have failed lasts while they may be retried."""
        now_ns = self._now_ns()
        if has_callers:
            return now_ns - self._since_ns
        return max(0, self._failed_ns - self._since_ns) if now_ns < self._failed_ns + RETRY_WITHIN_NS else 0

    def note_first_caller(self, now_ns: int) -> None:
        """Note a write that arrives while no other waits."""
        if now_ns >= self._continues_until_ns:
            self._since_ns = now_ns

    def note_failure(self) -> None:
        """Note that a write has missed its deadline, or was refused because too many wait at the leader."""
        self._failed_ns = self._now_ns()
        self._continues_until_ns = self._failed_ns + RETRY_WITHIN_NS

    def note_answer(self, outcome: Outcome, submitted_ns: int, now_ns: int) -> None:
        if isinstance(outcome, (NoLeader, OutcomeUnknown)):
            self.note_failure()
        elif now_ns - submitted_ns > PROMPT_NS_MAX:
            self._continues_until_ns = now_ns + RETRY_WITHIN_NS
        elif not isinstance(outcome, Overloaded):  # a quick refusal does not show that writes commit
            self._continues_until_ns = 0
            self._since_ns = now_ns
