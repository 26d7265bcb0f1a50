"""Measures the pause of a sender before each write: the time since its last answer, or since its last write.

A sender is a connection. But a script may open a connection for each write, and a gateway sends for many sensors on
one, at the same time. In both cases the series tell the senders apart.

Invariant: memory is bounded. Sans-IO; loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Final

from msgspec import Struct

from appliance.replication.writes.outcome import Done, Outcome
from appliance.replication.writes.senders import REMEMBERED_MAX, Connection, subject_of
from appliance.state.write_operations import SmallWrite, Submission
from appliance.times.nanoseconds import SECOND_NS, TIME_MAX

SHARED_NS: Final = 10 * SECOND_NS
"""The time for which a connection counts as shared after two of its writes have overlapped."""


class _Activity(Struct):
    """The writes on one connection, or to one set of series."""

    last_ns: int = -TIME_MAX
    is_waiting: bool = False
    shared_until_ns: int = 0


class Pauses:
    def __init__(self, now_ns: Callable[[], int]) -> None:
        self._now_ns = now_ns
        self._activities: dict[Hashable, _Activity] = {}

    def measure(self, connection: Connection | None, operation: Submission, done: Done) -> tuple[int, Done]:
        """Return the pause before a write, and a wrapper of `done` that notes the answer.

        Operations of one kind without a connection count as if they had the same.
        """
        now_ns = self._now_ns()
        activities = self._activities
        if len(activities) >= REMEMBERED_MAX:
            activities.clear()
        key = connection or (
            "write_batch" if isinstance(operation, SmallWrite) else operation.WhichOneof("kind")
        )
        sender = line = activities.get(key) or activities.setdefault(key, _Activity())
        if line.is_waiting:
            line.shared_until_ns = now_ns + SHARED_NS
        if now_ns < line.shared_until_ns or line.last_ns == -TIME_MAX:
            origin = connection.address if connection else key
            series = hash((origin, subject_of(operation)))
            sender = activities.setdefault(series, _Activity(line.last_ns))
        pause_ns = now_ns - sender.last_ns
        line.last_ns = sender.last_ns = now_ns
        line.is_waiting = True

        def answer(outcome: Outcome) -> None:
            line.last_ns = sender.last_ns = self._now_ns()
            line.is_waiting = False
            done(outcome)

        return pause_ns, answer
