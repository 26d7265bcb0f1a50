"""Batches a quick series of small entries for the followers that the majority does not need: one frame, one commit.

Invariant: a follower is deferred only if the others, which acknowledged the entry before, make a majority. It gets its
entries after DEFERRAL_NS_MAX, or when no entry has followed for PAUSE_NS. So a write waits PAUSE_NS longer if one of
the others stalls. What counts as committed does not change. Loop thread only.
"""

from __future__ import annotations

from typing import Final

from appliance.consensus.core import Core
from appliance.consensus.replica import Replica
from appliance.limits import KIB
from appliance.model import MemberId
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS

SMALL_ENTRY_BYTES_MAX: Final = 4 * KIB
"""The largest entry that is deferred. Larger ones fill pages of their own, so a group commit saves little."""

QUICK_COMMIT_NS_MAX: Final = 5 * MILLISECOND_NS
"""The longest commit latency after which the next entry is deferred.

With slower disks or networks, CPU matters less than taking the first ack of all followers.
"""

PAUSE_NS: Final = 15 * MILLISECOND_NS
"""The gap between entries that ends a series. It is also what a write loses if a needed follower stalls."""

DEFERRAL_NS_MAX: Final = 40 * MILLISECOND_NS
"""The most that a deferred follower lags. A longer time would batch more, and make its local reads older."""

SUSPENSION_NS: Final = SECOND_NS
"""How long nothing is deferred after a caller needed a follower to be current, since more such calls may follow."""


class Deferral:
    """Decides, on the leader, which followers get the next entries late and in one batch."""

    def __init__(self, replica: Replica, core: Core) -> None:
        self._replica = replica
        self._core = core
        self._last_entry_ns = 0
        self._was_quick = False
        """True if the last entry was committed within QUICK_COMMIT_NS_MAX."""

        self._limit_ns = 0
        self._suspended_until_ns = 0
        self.ends_ns: int | None = None
        """When the deferred followers get their entries at the latest. None: no follower is deferred."""

    def before_entry(self, size_bytes: int, *, may_defer: bool) -> None:
        """Begin, extend or end the deferral for the entry of `size_bytes` that is about to be appended."""
        now_ns = self._replica.now_ns()
        gap_ns = now_ns - self._last_entry_ns
        self._last_entry_ns = now_ns
        is_in_series = self._was_quick and gap_ns < PAUSE_NS
        self._was_quick = False
        if not (may_defer and is_in_series and size_bytes <= SMALL_ENTRY_BYTES_MAX):
            self.clear()
        elif self.ends_ns is None:
            if now_ns >= self._suspended_until_ns:
                self._begin(now_ns)
        elif now_ns + gap_ns < self._limit_ns:
            self.ends_ns = min(now_ns + PAUSE_NS, self._limit_ns)
        else:
            # The next entry would come too late to carry the others.
            self.clear()

    def committed(self) -> None:
        """Record whether the last entry was committed quickly. Call it when the commit index rises."""
        self._was_quick = self._replica.now_ns() - self._last_entry_ns <= QUICK_COMMIT_NS_MAX

    def _begin(self, now_ns: int) -> None:
        """Defer the voters that are not among the quickest majority and can wait, if there are any."""
        replica = self._replica
        needed = replica.up_to_date()[: replica.majority - 1]
        spare = [member for member in replica.others if member not in needed and self._can_wait(member)]
        if spare and len(needed) == replica.majority - 1:
            self.ends_ns = now_ns + PAUSE_NS
            self._limit_ns = now_ns + DEFERRAL_NS_MAX
            self._core.send_nothing_to(spare)

    def _can_wait(self, member: MemberId) -> bool:
        """Return whether a follower has no watchers, and was sent the whole log. A pause would slow a catch-up."""
        progress = self._replica.followers[member]
        if progress.has_watchers or progress.is_probing or progress.is_sent_snapshot:
            return False
        return self._core.next_index(member) > self._replica.log.last_index

    def tick(self) -> None:
        """Send the deferred entries if their time has come."""
        if self.ends_ns is not None and self._replica.now_ns() >= self.ends_ns:
            self._end()

    def suspend(self) -> None:
        """Send the deferred entries now, and defer none for SUSPENSION_NS."""
        self._suspended_until_ns = self._replica.now_ns() + SUSPENSION_NS
        if self.ends_ns is not None:
            self._end()

    def _end(self) -> None:
        self.clear()
        self._core.send_entries()

    def clear(self) -> None:
        """Stop deferring, without sending. The next AppendEntries carry the entries that the followers lack."""
        if self.ends_ns is not None:
            self.ends_ns = None
            self._core.send_nothing_to(())
