"""Refused roll-ups and their reasons. No caller waits for a roll-up, so the status reports them.

Invariant: a roll-up that the log refused is not proposed again before REST_NS have passed. Leader; loop thread only.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from msgspec import Struct

from appliance.times.clock import Clock

REST_NS: Final = 3_600_000_000_000
"""The pause before a refused roll-up is tried again. Each try costs a computation and log entries."""


class RollUpName(NamedTuple):
    """The name of one roll-up. `width` is spelled as in the names of its series."""

    sensor: str
    metric: str
    width: str

    def __str__(self) -> str:
        return f"{self.sensor}/{self.metric} to {self.width}"


class _Refusal(Struct, frozen=True):
    reason: str
    until_ns: int


class RollUpRefusals:
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._refusals: dict[RollUpName, _Refusal] = {}
        self._confirmed: dict[RollUpName, _Refusal] = {}
        """The refusals that the running search has met."""

    def foresee(self, name: RollUpName, reason: str) -> None:
        """Record the reason why a roll-up would be refused now. An empty `reason` clears it, unless it is backing
        off.
        """
        if reason:
            self._refusals[name] = _Refusal(reason, 0)
        elif not self._is_backing_off(name):
            self._refusals.pop(name, None)
            return
        self._confirmed[name] = self._refusals[name]

    def add(self, name: RollUpName, reason: str) -> None:
        """Record that the log has refused a roll-up, and hold it back for REST_NS."""
        self._refusals[name] = _Refusal(reason, self._clock.monotonic_ns() + REST_NS)
        self._confirmed[name] = self._refusals[name]

    def _is_backing_off(self, name: RollUpName) -> bool:
        refusal = self._refusals.get(name)
        return refusal is not None and self._clock.monotonic_ns() < refusal.until_ns

    def holds(self, name: RollUpName) -> bool:
        """Return whether a roll-up is recorded as refused, so that it must not be proposed."""
        return name in self._refusals

    def begin_search(self) -> None:
        self._confirmed = {}

    def end_search(self) -> None:
        """Forget the refusals that the search did not meet. Their series or policies were deleted."""
        self._refusals = self._confirmed

    def clear(self) -> None:
        self._refusals = {}

    def problem(self) -> str:
        """Return the text of the problem, or an empty text if nothing is refused."""
        if not self._refusals:
            return ""
        first = min(self._refusals)
        others = f" (and {len(self._refusals) - 1} more)" if len(self._refusals) > 1 else ""
        return (
            f"roll-up of {first}{others} is refused: {self._refusals[first].reason}; its readings are kept until it "
            "can be written, whatever the policy says"
        )
