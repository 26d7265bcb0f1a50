"""One node's lease on the shared address: when it takes, renews, announces and releases it.

Invariant: the node takes the address only if the log names it, or if it has no majority, hears no holder, and has just
found that no machine answers for the address. Of two holders that hear each other, exactly one yields. A node that may
be a clone yields to any machine. Sans-IO: `step` returns the next request to the machine, and `finish` takes its reply.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from appliance.replication.serving.interfaces import Reply, Request, Result
from appliance.replication.serving.lease_reports import SILENCE_NS, LeaseReport, best_holder, rank
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from appliance.times.retry_delay import RetryDelay

LIFETIME_NS: Final = 3 * SECOND_NS
"""The time after which the kernel removes an address that was not renewed. packaging/systemd/set-address sets it."""

RENEW_EVERY_NS: Final = 750 * MILLISECOND_NS
"""A quarter of the lifetime, so that a late renewal does not lose the address."""

CHECK_EVERY_NS: Final = 2 * SECOND_NS
"""How often a node without the address checks that it could hold it. Each check is a request to the machine."""

ASK_EVERY_NS: Final = 500 * MILLISECOND_NS
"""The time between two ARP probes, and between the time slots of two nodes. An answer is awaited for 300 ms."""

SILENT_SLOTS_NS: Final = 3 * ASK_EVERY_NS
"""The time for the slots of all silent nodes together. They are likely dead, and must not delay the last node."""

ANNOUNCE_FOR_NS: Final = 2 * LIFETIME_NS
"""The time for which each renewal is announced. The kernel of a former holder that hangs may answer for half of it."""

REMIND_EVERY_NS: Final = 10 * SECOND_NS
"""How often a holder with a majority announces the address, and asks whether another machine answers for it."""

YIELD_SLOT_NS: Final = 2 * ASK_EVERY_NS
"""The time between the slots of holders that meet by ARP alone. In it, one has yielded and the next has noticed."""


class View(Struct, frozen=True, kw_only=True):
    """The node's knowledge of its cluster."""

    number: int
    numbers: list[int]
    """The numbers of all members."""

    epoch: int
    is_named: bool
    is_orphaned: bool
    """Whether the log names no member as the holder: the address is new, its holder was removed, or the cluster was
    restored. The same goes for a possible clone while it does not hold the address."""

    may_be_clone: bool
    """Whether the node is alone, with data from another machine. Its original may run, and only ARP would show that."""

    has_majority: bool
    has_all_reports: bool
    """Whether the node has run with a majority for long enough to have the reports of the other nodes."""

    is_leaving: bool
    closed_port_count: int
    reports: list[LeaseReport]
    """The recent reports of the other nodes."""


class Lease:
    def __init__(self, now_ns: int, nonce: int) -> None:
        """Begin without the address. nonce: a random number of this boot."""
        self._clone_ask_every_ns = REMIND_EVERY_NS // 2 + nonce % (REMIND_EVERY_NS // 2)
        """Random, so that of two clones one notices the other first, and only that one yields."""

        self.refusal_reason = ""
        """The reason why this machine cannot hold the address, or an empty text."""

        self.rival = ""
        """The hardware address of another machine that answered the last question, or an empty text."""

        self._epoch: int | None = None
        """The epoch in which the node has decided to hold the address."""

        self._renewed_ns: int | None = None
        """When the last renewal began. None while the machine does not have the address."""

        self._pending: tuple[Request, int] | None = None
        self._is_checked = False
        self._check_ns = now_ns
        self._retry_ns = RetryDelay(SECOND_NS, 60 * SECOND_NS)
        self._asked_ns = now_ns - REMIND_EVERY_NS
        self._free_ns: int | None = None
        """When the last question ended, if it got no answer."""

        self._rival_since_ns: int | None = None
        self._vacant_ns = now_ns + SILENCE_NS
        """The time since which there is neither a majority nor a holder."""

        self._last_holder = 0
        self._others: dict[int, bool] = {}
        """Whether each node that is heard holds the address, by its number."""

        self._announce_until_ns = 0
        self._announced_ns = now_ns

    @property
    def held_epoch(self) -> int | None:
        """The epoch in which this node holds the address, or None."""
        return None if self._renewed_ns is None else self._epoch

    @property
    def is_wanted(self) -> bool:
        """Whether the node holds the address, or is taking it."""
        return self._epoch is not None

    @property
    def renewal_ns(self) -> int | None:
        """When the next renewal is due. None if the node does not hold the address, or waits for a reply."""
        return None if self._renewed_ns is None or self._pending else self._renewed_ns + RENEW_EVERY_NS

    def can_hold(self, view: View) -> bool:
        """Return whether this node may take the address: its check passed, and it is not leaving.

        An orphaned address may be another cluster's, so an ARP probe must also have found it free.
        """
        is_ours = not view.is_orphaned or self.is_wanted or self._free_ns is not None
        return self._is_checked and not self.refusal_reason and not view.is_leaving and is_ours

    def rival_for_ns(self, now_ns: int) -> int:
        """Return for how long another machine has answered ARP for the address. 0 if none does."""
        return now_ns - self._rival_since_ns if self.rival and self._rival_since_ns is not None else 0

    def resume(self, now_ns: int) -> None:
        """Postpone taking the address without a majority, because this process has hung and missed reports."""
        self._vacant_ns = max(self._vacant_ns, now_ns + SILENCE_NS)

    def step(self, now_ns: int, view: View) -> Request | None:
        """Decide whether to hold the address, and return the next request for the machine, or None."""
        self._observe(now_ns, view)
        if self._epoch is not None and view.is_named:
            self._epoch = view.epoch
        if self._must_yield(now_ns, view):
            self._epoch = None
            self._free_ns = None
        elif self._epoch is None and self._may_take(now_ns, view):
            self._epoch = view.epoch
            self._rival_since_ns = None
            self.rival = ""
            self._announce_until_ns = now_ns + ANNOUNCE_FOR_NS
        if self._pending is not None:
            return None
        request = (
            self._request_as_non_holder(now_ns, view)
            if self._epoch is None
            else self._request_as_holder(now_ns, view)
        )
        if request is not None:
            self._pending = (request, now_ns)
        return request

    def finish(self, now_ns: int, reply: Reply) -> None:
        """Update the lease with the machine's reply to the pending request."""
        assert self._pending is not None
        request, began_ns = self._pending
        self._pending = None
        if request is Request.RELEASE:
            self._renewed_ns = None
            return
        self._is_checked = True
        self._check_ns = now_ns + CHECK_EVERY_NS
        if reply.result in (Result.UNABLE, Result.FAILED):
            self.refusal_reason = reply.text
            self._epoch = None
            self._free_ns = None
            delay_ns = self._retry_ns.take() if reply.result is Result.FAILED else SECOND_NS
            self._check_ns = now_ns + delay_ns
            return
        self.refusal_reason = ""
        if request is Request.ASK:
            self._asked_ns = began_ns
            self._on_arp_result(now_ns, reply.text if reply.result is Result.TAKEN else "")
        elif request is not Request.CHECK:
            self._renewed_ns = began_ns
            self._retry_ns.reset()
            if request is Request.ANNOUNCE:
                self._announced_ns = began_ns

    def _on_arp_result(self, now_ns: int, rival: str) -> None:
        """Record an ARP probe's result. rival: the hardware address that answered, or an empty text."""
        if rival:
            self._free_ns = None
            self._vacant_ns = max(self._vacant_ns, now_ns + ASK_EVERY_NS)
            if self._rival_since_ns is None:
                self._rival_since_ns = now_ns
        else:
            self._free_ns = now_ns
            self._rival_since_ns = None
            if self.rival:
                self._announce_until_ns = now_ns + ANNOUNCE_FOR_NS
        self.rival = rival

    def _observe(self, now_ns: int, view: View) -> None:
        holder = best_holder(view.reports)
        if holder is not None:
            self._last_holder = holder.number
        if holder is not None or view.has_majority or self.is_wanted:
            self._vacant_ns = max(self._vacant_ns, now_ns + 1)
        if not (view.is_orphaned or self.is_wanted) and view.has_majority:
            self._free_ns = None
            self.rival = ""
        others = {report.number: report.held_epoch is not None for report in view.reports}
        has_yielded = any(held and not others.get(number) for number, held in self._others.items())
        # A node that returns may have yielded already, before its first report arrived.
        has_returned = bool(others.keys() - self._others.keys())
        if has_yielded or has_returned:
            # Devices on the other side of a partition may have learned that node's hardware address.
            self._announce_until_ns = now_ns + ANNOUNCE_FOR_NS
        self._others = others

    def _must_yield(self, now_ns: int, view: View) -> bool:
        if self._epoch is None:
            return False
        has_expired = self._renewed_ns is not None and now_ns - self._renewed_ns >= LIFETIME_NS
        if has_expired or view.epoch > self._epoch:
            return True
        if (other := best_holder(view.reports)) is not None:
            return rank(other.held_epoch or 0, other.number) > rank(self._epoch, view.number)
        if view.may_be_clone and self.rival:
            return True
        if view.has_majority or self._rival_since_ns is None:
            return False
        # ARP carries no epoch. The first slot is left to the reports, in case the nodes connect again.
        slot_count = 1 + sum(number > view.number for number in view.numbers)
        return self._asked_ns - self._rival_since_ns >= slot_count * YIELD_SLOT_NS

    def _may_take(self, now_ns: int, view: View) -> bool:
        if not self.can_hold(view) or self._renewed_ns is not None:
            return False
        if view.has_majority:
            other = best_holder(view.reports)
            return (
                view.is_named
                and view.has_all_reports
                and (other is None or (other.held_epoch or 0) < view.epoch)
            )
        is_free = self._free_ns is not None and now_ns - self._free_ns < ASK_EVERY_NS
        return is_free and self._asked_ns >= self._slot_ns(view)

    def _slot_ns(self, view: View) -> int:
        """Return when this node may probe for a vacant address. Nodes get time slots in the order of their numbers.

        The last holder gets no earlier slot, as it has gone silent.
        """
        before = [number for number in view.numbers if number < view.number and number != self._last_holder]
        if any(report.closed_port_count < view.closed_port_count for report in view.reports):
            # A node that devices could not reach waits for a whole round of slots.
            before += view.numbers
        silent_slot_ns = min(ASK_EVERY_NS, SILENT_SLOTS_NS // max(1, len(view.numbers) - 2))
        return self._vacant_ns + sum(
            ASK_EVERY_NS if number in self._others else silent_slot_ns for number in before
        )

    def _request_as_holder(self, now_ns: int, view: View) -> Request | None:
        if self._renewed_ns is None:
            return Request.ANNOUNCE
        if now_ns - self._renewed_ns >= RENEW_EVERY_NS:
            is_reminder_due = view.has_majority and now_ns - self._announced_ns >= REMIND_EVERY_NS
            may_announce = view.has_majority or not self.rival
            is_announced = is_reminder_due or (may_announce and now_ns < self._announce_until_ns)
            return Request.ANNOUNCE if is_announced else Request.HOLD
        period_ns = REMIND_EVERY_NS if view.has_majority and not self.rival else ASK_EVERY_NS
        if view.may_be_clone:
            period_ns = min(period_ns, self._clone_ask_every_ns)
        return Request.ASK if now_ns - self._asked_ns >= period_ns else None

    def _request_as_non_holder(self, now_ns: int, view: View) -> Request | None:
        if self._renewed_ns is not None:
            return Request.RELEASE
        is_due = view.is_orphaned if view.has_majority else now_ns >= self._slot_ns(view)
        if (
            is_due
            and not (self.refusal_reason or view.is_leaving)
            and now_ns - self._asked_ns >= ASK_EVERY_NS
        ):
            return Request.ASK
        return Request.CHECK if now_ns >= self._check_ns else None
