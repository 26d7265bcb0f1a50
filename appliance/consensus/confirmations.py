"""The times at which a majority last confirmed a leader, in the latest term and in earlier ones.

A confirmation is a ReadIndex round that a majority has answered. This node may not know of every one.
Invariant: the times never go back, and a new leader's confirmation does not count for earlier leaders.
"""

from __future__ import annotations

from typing import Final

from appliance.times.nanoseconds import SECOND_NS

TERMS_KEPT: Final = 8
"""The most terms that are remembered. A node may see later leaders before it applies the first entry of a term."""

OUTAGE_NS: Final = 10 * SECOND_NS
"""The time without a confirmation that counts as an outage. An election takes far less, and disconnects no client."""


class Confirmations:
    def __init__(self, heartbeat_ns: int) -> None:
        self._heartbeat_ns = heartbeat_ns
        self._by_term: dict[int, int] = {}
        self._latest_ns: int | None = None
        self.outage_ended_ns = 0
        """The first confirmation since this node's start, or since the last outage."""

    def note(self, term: int, confirmed_ns: int, *, delay_ns: int = 0) -> None:
        """Record that a majority confirmed the leader of `term` at the monotonic time `confirmed_ns`.

        delay_ns: how much later the leader got the echoes. After a stalled link they confirm each round of the stall,
        though nothing could be committed in it. So an outage lasts until they arrive.
        """
        arrived_ns = confirmed_ns + delay_ns
        # An idle leader is confirmed at every second heartbeat, however long the owner has made them.
        outage_ns = max(OUTAGE_NS, 3 * self._heartbeat_ns)
        if self._latest_ns is None or arrived_ns - self._latest_ns > outage_ns:
            self.outage_ended_ns = arrived_ns
        self._latest_ns = max(confirmed_ns, self._latest_ns or 0)
        self._by_term[term] = max(confirmed_ns, self._by_term.get(term, confirmed_ns))
        if len(self._by_term) > TERMS_KEPT:
            del self._by_term[min(self._by_term)]

    def before(self, term: int) -> int | None:
        """Return when a majority last confirmed a leader of an earlier term, or None if that is not known."""
        return max((time for earlier, time in self._by_term.items() if earlier < term), default=None)
