"""The batching delay of the committer. A commit wears an SD card as much for one message as for sixty.

Invariant: no item waits longer than a second less the time of its commit. An awaited item waits only for the publishers
that are expected, as a write does on the leader, unless its urgency lets it wait for a group commit.
"""

from __future__ import annotations

from typing import Final

from appliance.replication.writes.batching import Batching
from appliance.times.nanoseconds import MILLISECOND_NS

BATCH_DELAY_NS_MIN: Final = 500 * MILLISECOND_NS
BATCH_DELAY_NS_MAX: Final = 970 * MILLISECOND_NS
"""The bounds of the batching delay for items that no acknowledgement waits for.

The upper one makes a reading durable within a second. The lower one keeps slow commits from becoming more frequent too.
"""

COMMIT_NS_FIRST: Final = 35 * MILLISECOND_NS
"""The assumed duration of a commit, until some have been measured."""

COMMITS_AVERAGED: Final = 8
"""The inverse weight of a new sample in the moving average, so that one slow commit moves it little."""


class CommitTiming:
    def __init__(self) -> None:
        # Without a wait for the publishers of the last operation, they would split into two groups that alternate, at
        # twice the commits.
        self._batching = Batching()
        self.add_awaited = self._batching.add
        self._commit_ns = COMMIT_NS_FIRST
        """The average time from sending an operation until it is confirmed."""

        self._sent_ns = 0

    @property
    def due_ns(self) -> int:
        """The monotonic time at which to send the waiting items."""
        return self._batching.due_ns(len(self._batching.pauses_ns))

    def begin_batching(self, now_ns: int) -> None:
        """Start the batching delay, because the first item of the next operation has arrived."""
        self._batching.clear()
        self.end_batching(now_ns + max(BATCH_DELAY_NS_MAX - 2 * self._commit_ns, BATCH_DELAY_NS_MIN))

    def end_batching(self, at_ns: int = 0) -> None:
        """End the batching delay at `at_ns` at the latest, by default at once."""
        self._batching.add_delayed(0, at_ns)

    def sent(self, now_ns: int, *, count: int, is_all: bool) -> None:
        """Note that an operation with `count` items was submitted.

        is_all: it emptied the backlog. Otherwise the rest is due at once.
        """
        self._sent_ns = now_ns
        self._batching.sent(count, now_ns, is_full=not is_all)
        if not is_all:
            self.end_batching()

    def confirmed(self, now_ns: int) -> None:
        took_ns = min(now_ns - self._sent_ns, BATCH_DELAY_NS_MIN)
        self._commit_ns += (took_ns - self._commit_ns) // COMMITS_AVERAGED
        self._batching.committed(now_ns)
