"""A leader proposes a forwarded operation once, and only in the term in which it was forwarded."""

from __future__ import annotations

from types import SimpleNamespace

from appliance.limits import PROPOSALS_PENDING_MAX
from appliance.model import MemberId
from appliance.replication.writes.follower_proposals import FollowerProposals
from raftberry.internal.v1 import peer_pb2

PEER = MemberId(3)


class Refusals:
    def __init__(self) -> None:
        self.seen: list[tuple[list[int], bool]] = []

    def __call__(self, member: MemberId, requests: list[int], *, is_overload: bool, text: str = "") -> None:
        assert member == PEER
        self.seen.append((requests, is_overload))


def forward(term: int, *requests: int, boot: int = 1) -> peer_pb2.Frame:
    body = peer_pb2.Forward(requests=requests, operations=[bytes([request % 256]) for request in requests])
    return peer_pb2.Frame(from_member=PEER, boot_count=boot, term=term, forward=body)


def drain(queue: FollowerProposals, term: int) -> list[bytes]:
    taken = []
    queue.fill(
        SimpleNamespace(has_capacity=lambda *_: True, add=lambda operation, _: taken.append(operation)), term
    )
    return taken


def test_a_forwarded_operation_is_taken_once_per_boot_and_number() -> None:
    queue = FollowerProposals(Refusals())
    queue.put(PEER, forward(2, 1, 2), no_room="")
    queue.put(PEER, forward(2, 1, 2, 3), no_room="")
    assert drain(queue, 2) == [b"\1", b"\2", b"\3"]


def test_operation_numbers_start_again_after_a_new_boot() -> None:
    queue = FollowerProposals(Refusals())
    queue.put(PEER, forward(2, 5), no_room="")
    queue.put(PEER, forward(2, 1, boot=2), no_room="")
    assert drain(queue, 2) == [b"\5", b"\1"]


def test_an_operation_forwarded_in_an_earlier_term_is_never_proposed() -> None:
    queue = FollowerProposals(Refusals())
    queue.put(PEER, forward(2, 1), no_room="")
    assert drain(queue, 3) == []
    queue.entered_term(3)
    queue.put(PEER, forward(3, 2), no_room="")
    assert drain(queue, 3) == [b"\2"]


def test_numbers_taken_in_an_earlier_term_are_remembered() -> None:
    """Numbers only rise. The log may hold the operation, so the sender must not be told that it does not."""
    queue = FollowerProposals(Refusals())
    queue.put(PEER, forward(2, 1, 2), no_room="")
    queue.entered_term(3)
    assert [queue.has_taken(PEER, 1, number) for number in (1, 2, 3)] == [True, True, False]
    assert not queue.has_taken(PEER, 2, 1)


def test_a_full_queue_names_the_numbers_that_it_refuses() -> None:
    refusals = Refusals()
    queue = FollowerProposals(refusals)
    queue.put(PEER, forward(2, *range(1, PROPOSALS_PENDING_MAX + 3)), no_room="")
    assert refusals.seen == [([PROPOSALS_PENDING_MAX + 1, PROPOSALS_PENDING_MAX + 2], True)]


def test_gathered_writes_are_counted_and_refused_one_by_one_and_never_taken_again_singly(monkeypatch) -> None:
    monkeypatch.setattr("appliance.replication.writes.follower_proposals.PROPOSALS_PENDING_MAX", 3)
    refusals = Refusals()
    queue = FollowerProposals(refusals)
    gathered = forward(2, 1, 4)
    gathered.forward.request_counts.extend([3, 2])
    queue.put(PEER, gathered, no_room="")
    assert (queue.count, refusals.seen) == (3, [([4, 5], True)])
    assert drain(queue, 2) == [bytes([1])]
    queue.put(PEER, forward(2, 1, 2, 3, 4, 5, 6), no_room="")
    assert drain(queue, 2) == [bytes([6])]
