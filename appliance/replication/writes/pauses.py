"""Measures the pause of a sender before each write: the time since its last answer, or since its last write.

A sender is a connection. But a script may open a connection for each write, and a gateway sends for many sensors on
one, at the same time. In both cases the series tell the senders apart.

Invariant: memory is bounded. Sans-IO; loop thread only.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from typing import Final

from msgspec import Struct

from appliance.replication.writes.senders import REMEMBERED_MAX, Connection, subject_of
from appliance.state.write_operations import SmallWrite, Submission
from appliance.times.nanoseconds import SECOND_NS, TIME_MAX

SHARED_NS: Final = 10 * SECOND_NS
"""The time for which a connection counts as shared after two of its writes have overlapped."""


class _Activity(Struct, gc=False):
    """The writes on one connection, or to one set of series."""

    last_ns: int = -TIME_MAX
    is_waiting: bool = False
    shared_until_ns: int = 0


class Pause(Struct, gc=False):
    """The pause before one write. It ended when the write arrived."""

    duration_ns: int
    ended_ns: int
    connection: _Activity
    """That of its connection, or of its kind of operation if it has none."""

    sender: _Activity
    """That of its series if the connection is new or shared. Otherwise that of the connection."""


class Pauses:
    def __init__(self) -> None:
        self._activities: dict[Hashable, _Activity] = {}

    def measure(self, connection: Connection | None, operation: Submission, now_ns: int) -> Pause:
        """Return the pause before a write. Pass it to `begin_pauses` when the write is answered.

        Operations of one kind without a connection count as if they had the same.
        """
        activities = self._activities
        if len(activities) >= REMEMBERED_MAX:
            activities.clear()
        key = connection or (
            "write_batch" if isinstance(operation, SmallWrite) else operation.WhichOneof("kind")
        )
        sender = activity = activities.get(key) or activities.setdefault(key, _Activity())
        if activity.is_waiting:
            activity.shared_until_ns = now_ns + SHARED_NS
        if now_ns < activity.shared_until_ns or activity.last_ns == -TIME_MAX:
            origin = connection.address if connection else key
            series = hash((origin, subject_of(operation)))
            sender = activities.setdefault(series, _Activity(activity.last_ns))
        pause = Pause(now_ns - sender.last_ns, now_ns, activity, sender)
        activity.last_ns = sender.last_ns = now_ns
        activity.is_waiting = True
        return pause


def begin_pauses(answered: Iterable[Pause], now_ns: int) -> None:
    """Begin the next pause of each sender whose write was answered."""
    for pause in answered:
        pause.connection.last_ns = pause.sender.last_ns = now_ns
        pause.connection.is_waiting = False
