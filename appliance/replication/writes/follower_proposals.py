"""Operations that other nodes forwarded to this leader, until they are proposed.

Invariant: an operation is proposed only in the term of its frame, and each number of a boot at most once. The sender
relies on both (see proposals.py). A sender's numbers only rise, in all terms. Loop thread only.
"""

from __future__ import annotations

from collections import deque
from typing import Final, Protocol

from appliance.limits import PROPOSALS_PENDING_BYTES_MAX, PROPOSALS_PENDING_MAX
from appliance.model import MemberId
from appliance.replication.space.needs import needs_space
from appliance.replication.writes.next_entry import NextEntry
from raftberry.internal.v1 import command_pb2, peer_pb2

_REPORT_TAG: Final = command_pb2.Operation(close_notices={}).SerializeToString()[:-1]
"""The first bytes of a report of sent notifications. They spare the leader the decoding of each operation."""


class Refuse(Protocol):
    def __call__(
        self, member: MemberId, requests: list[int], *, is_overload: bool, text: str = ""
    ) -> None: ...


class FollowerProposals:
    def __init__(self, refuse: Refuse) -> None:
        self._refuse = refuse
        self._queue: deque[tuple[bytes, int]] = deque()
        """The operations that were forwarded in `_term`, each with the number of its requests."""

        self._bytes = self._request_count = 0
        self._reports: dict[MemberId, bytes] = {}
        """One report of each sender passes the queue and its limits. If it is late, the leader notifies again."""

        self._taken: dict[MemberId, tuple[int, int]] = {}
        """The boot count and number of the last operation taken from each sender, in whatever term."""

        self._term = 0

    @property
    def count(self) -> int:
        return self._request_count + len(self._reports)

    def put(self, member: MemberId, frame: peer_pb2.Frame, *, no_room: str) -> None:
        """Queue a follower's forwarded operations. Skip duplicates, and refuse those beyond the queue's limits.

        no_room: if not empty, operations that need disk space are refused with this reason.
        """
        self.entered_term(frame.term)
        overloaded: list[int] = []
        without_space: list[int] = []
        for requests, operation in zip(requests_of(frame.forward), frame.forward.operations[:], strict=True):
            request = requests[0]
            if self.has_taken(member, frame.boot_count, request):
                continue
            self._taken[member] = (frame.boot_count, requests[-1])
            if operation.startswith(_REPORT_TAG) and member not in self._reports:
                self._reports[member] = operation
                continue
            if no_room and needs_space(command_pb2.Operation.FromString(operation)):
                without_space += requests
                continue
            if self._request_count >= PROPOSALS_PENDING_MAX or self._bytes > PROPOSALS_PENDING_BYTES_MAX:
                overloaded += requests
                continue
            self._queue.append((operation, len(requests)))
            self._request_count += len(requests)
            self._bytes += len(operation)
        if overloaded:
            self._refuse(member, overloaded, is_overload=True)
        if without_space:
            self._refuse(member, without_space, is_overload=True, text=no_room)

    def has_taken(self, member: MemberId, boot_count: int, request: int) -> bool:
        """Return whether a follower's request number was received before, so that it may have been proposed."""
        return (boot_count, request) <= self._taken.get(member, (0, 0))

    def fill_reports(self, entry: NextEntry, term: int) -> None:
        """Move this term's reports of sent notifications into `entry`, as far as they fit."""
        for member, report in list(self._reports.items()):
            if term == self._term and entry.has_capacity(len(report)):
                entry.add(self._reports.pop(member))

    def fill(self, entry: NextEntry, term: int) -> None:
        """Move this term's operations into `entry`, in their order, while they fit."""
        queue = self._queue
        while queue and term == self._term and entry.has_capacity(len(queue[0][0]), queue[0][1]):
            operation, count = queue.popleft()
            self._request_count -= count
            self._bytes -= len(operation)
            entry.add(operation, count)

    def entered_term(self, term: int) -> None:
        """Discard the queued operations if the term has changed. Their senders will forward them again."""
        if term != self._term:
            self._term = term
            self._queue.clear()
            self._reports.clear()
            self._bytes = self._request_count = 0


def requests_of(forward: peer_pb2.Forward) -> list[range]:
    """Return the request numbers of each forwarded operation. Gathered writes have one each."""
    firsts = forward.requests[:]
    counts = forward.request_counts[:] or [1] * len(firsts)
    return [range(first, first + count) for first, count in zip(firsts, counts, strict=True)]
