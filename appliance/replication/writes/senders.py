"""Finds the senders by gRPC and HTTP that write more often than once a second.

Invariant: a write is frequent if its connection, or its address with the same series, was answered within
FREQUENT_NS. It is also frequent if only its address was, unless that address has several senders, as a router has.
Memory is bounded. Sans-IO; loop thread only.

A script that opens a connection for each sensor looks like several senders, but sends nothing while it waits for an
answer. So a busy address gets a probe now and then, in which its writes may wait. If another write arrives late in
that wait, the address has several senders. They may all be such scripts, so the waits end if they lower its rate.

Neither simple rule would do. In the model of this module's tests, with sensors that write every 10 s:

    rule for a busy address    commits/s for 200 and for 1,000     writes/s of a script that changes
                               sensors behind one router           connection and series each time
    probes                     3.8 and 4.3                         39
    always one sender          18 and 67                           40
    always several senders     3.8 and 4.3                         4
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final, NamedTuple

from msgspec import Struct

from appliance.state.write_operations import SmallWrite, Submission
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS

FREQUENT_NS: Final = 1_250 * MILLISECOND_NS
"""The pause after an answer below which a sender is frequent. It includes a script that sleeps for a second."""

FIRST_PROBE_NS: Final = 2 * SECOND_NS
PROBE_PAUSE_NS_MAX: Final = 17 * SECOND_NS
"""The time for which an address is busy before its first probe. The pauses between probes double up to the limit,
which is no multiple of a sensor's usual period."""

NEXT_WRITE_NS_MAX: Final = 45 * MILLISECOND_NS
"""The time within which all threads of one script have written again after their answers."""

BATCHING_NS: Final = 10 * SECOND_NS
"""The time for which an address counts as several senders after it has shown that."""

KEPT_RATE_MIN: Final = 0.7
"""The part of its rate that an address must keep while it waits."""

MISSING_WRITES_MAX: Final = 3
"""The writes that may be missing from that rate by chance."""

REMEMBERED_MAX: Final = 4_096
"""The most entries in each table, so that a flood of connections cannot fill the memory."""


class Connection(NamedTuple):
    address: Hashable
    """The client's host, with its token."""

    port: Hashable


def subject_of(operation: Submission) -> Hashable:
    """Return the series or the key that an operation writes, by which senders are told apart."""
    if isinstance(operation, SmallWrite):
        return operation.series
    return operation.write_batch.series or operation.put.key


class _Address(Struct):
    """The recent writes from one host with one token, and the state of its probe."""

    answered_ns: int
    busy_since_ns: int = 0
    probe_ns: int = 0
    batches_until_ns: int = 0
    """The time until which its writes may wait: in a probe, or because it has several senders. Otherwise 0."""

    waits_since_ns: int = 0
    """The arrival of its first relaxed write after an entry."""

    counted_since_ns: int = 0
    write_count: int = 0
    """Its writes since the last probe began, or since its waits ended."""

    writes_per_ns: float = 0.0
    """Its rate before the last probe."""

    def count_from(self, now_ns: int) -> None:
        self.counted_since_ns = now_ns
        self.write_count = 0

    def end_batching(self, now_ns: int) -> None:
        """Stop delaying this address's writes, and schedule its next probe with exponential backoff."""
        self.batches_until_ns = 0
        self.probe_ns = now_ns + min(max(now_ns - self.busy_since_ns, FIRST_PROBE_NS), PROBE_PAUSE_NS_MAX)
        self.count_from(now_ns)

    def is_slowed(self, now_ns: int) -> bool:
        """Return whether the address's write rate has clearly fallen since its writes began to be delayed."""
        expected_count = KEPT_RATE_MIN * self.writes_per_ns * (now_ns - self.counted_since_ns)
        return self.write_count + MISSING_WRITES_MAX < expected_count


class SenderRates:
    def __init__(self, wait_ns: int) -> None:
        """Begin without senders. wait_ns: the longest wait of a write that is not frequent."""
        self._wait_ns = wait_ns
        self._answered_ns: dict[Hashable, int] = {}
        """The latest time of the last answer, by connection and by address with series."""

        self._addresses: dict[Hashable, _Address] = {}

    def note_write(self, connection: Connection, operation: Submission, now_ns: int, entry_ns: int) -> bool:
        """Record a write, and return whether its sender is frequent, so that it must not wait for a group commit.

        entry_ns: the time of the last applied entry.
        """
        since_ns = now_ns - FREQUENT_NS
        answered = self._answered_ns
        address = self._addresses.get(connection.address)
        if address is not None and answered.get(connection, since_ns) > since_ns:
            answered[connection] = address.answered_ns = now_ns
            return True
        # A write adds its connection and its series.
        if max(len(answered) + 2, len(self._addresses) + 1) > REMEMBERED_MAX:
            self._forget(since_ns)
        address = self._addresses.setdefault(connection.address, address or _Address(since_ns))
        series = hash((connection.address, subject_of(operation)))
        is_frequent = self._is_one_busy_sender(address, now_ns, entry_ns)
        is_frequent |= answered.get(series, since_ns) > since_ns
        if not is_frequent and address.waits_since_ns <= entry_ns:
            address.waits_since_ns = now_ns
        # A wait must not make the pause before the sender's next write look longer.
        address.answered_ns = now_ns if is_frequent else now_ns + self._wait_ns
        self._answered_ns[connection] = self._answered_ns[series] = address.answered_ns
        return is_frequent

    def _is_one_busy_sender(self, address: _Address, now_ns: int, entry_ns: int) -> bool:
        """Count a write, advance the address's probe, and return whether it is treated as one frequent sender."""
        if now_ns - address.answered_ns >= FREQUENT_NS:
            address.busy_since_ns = now_ns
            address.probe_ns = now_ns + FIRST_PROBE_NS
            address.count_from(now_ns)
            return False
        address.write_count += 1
        # A write that arrives well after a still unanswered one cannot come from the same script.
        is_in_wait = entry_ns < address.waits_since_ns <= now_ns - NEXT_WRITE_NS_MAX
        if address.batches_until_ns and address.is_slowed(now_ns):
            address.end_batching(now_ns)
        elif address.batches_until_ns and is_in_wait:
            address.batches_until_ns = now_ns + BATCHING_NS
        elif 0 < address.batches_until_ns <= now_ns:
            address.end_batching(now_ns)
        elif not address.batches_until_ns and now_ns >= address.probe_ns:
            address.writes_per_ns = address.write_count / (now_ns - address.counted_since_ns)
            address.count_from(now_ns)
            address.batches_until_ns = now_ns + self._wait_ns
        return not address.batches_until_ns

    def _forget(self, since_ns: int) -> None:
        """Drop the senders that were quiet since `since_ns`. Clear a table that would still be half full."""
        answered = {key: time_ns for key, time_ns in self._answered_ns.items() if time_ns > since_ns}
        addresses = {
            key: address for key, address in self._addresses.items() if address.answered_ns > since_ns
        }
        self._answered_ns = answered if len(answered) < REMEMBERED_MAX // 2 else {}
        self._addresses = addresses if len(addresses) < REMEMBERED_MAX // 2 else {}
