"""A leader counts only what its followers have told it in its term: for commits, for reads, and as a confirmation.

This checker keeps its own account from the frames, and compares the leader's conclusions with it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from msgspec import Struct, field

from appliance.consensus.reads import ReadDone
from appliance.model import MemberId
from raftberry.internal.v1 import peer_pb2
from tests.simulation.checkers.base import Checker
from tests.simulation.checkers.raft import RaftChecker
from tests.simulation.failure import CheckFailed, require
from tests.simulation.node import Process


class _Account(Struct):
    """What a process has sent and received in one term. Times are those of its monotonic clock."""

    term: int
    acknowledged: dict[MemberId, int] = field(default_factory=dict)
    echoed: dict[MemberId, int] = field(default_factory=dict)
    sent_round: int = 0
    first_sent_ns: dict[int, int] = field(default_factory=dict)
    """Round -> when it first left. An echo proves only that its sender followed at some later moment."""

    confirmed_ns: int | None = None


class QuorumChecker(Checker):
    def __init__(self, raft: RaftChecker) -> None:
        self._raft = raft
        self._accounts: dict[int, _Account] = {}

    def started(self, process: Process) -> None:
        self._accounts.pop(process.station, None)
        engine = process.core.engine
        vars(engine)["read_index"] = partial(self._read_index, process, engine.read_index)

    def sending(self, process: Process, member: MemberId, frame: peer_pb2.Frame) -> None:
        kind = frame.WhichOneof("kind")
        if kind in ("append_entries", "heartbeat"):
            account = self._account_of(process)
            number = getattr(frame, kind).round
            account.sent_round = max(account.sent_round, number)
            account.first_sent_ns.setdefault(number, process.machine.clock.monotonic_ns())

    def before_frame(self, process: Process, member: MemberId, frame: peer_pb2.Frame) -> None:
        kind = frame.WhichOneof("kind")
        if kind not in ("append_entries_reply", "heartbeat_reply") or frame.term != process.core.log.term:
            return
        account = self._account_of(process)
        account.echoed[member] = max(account.echoed.get(member, 0), getattr(frame, kind).round)
        if frame.append_entries_reply.success:
            index = frame.append_entries_reply.next_index - 1
            account.acknowledged[member] = max(account.acknowledged.get(member, 0), index)
        account.confirmed_ns = process.core.engine._reads.confirmed_in_term_ns()

    def after_frame(self, process: Process, member: MemberId, frame: peer_pb2.Frame) -> None:
        is_answer = frame.HasField("append_entries_reply") or frame.HasField("heartbeat_reply")
        if is_answer and process.core.engine.is_leader and frame.term == process.core.log.term:
            self._check_matches(process)
            self._check_confirmation(process)

    def stepped(self, process: Process) -> None:
        if process.core.engine.is_leader:
            self._check_matches(process)

    def _check_matches(self, process: Process) -> None:
        acknowledged = self._account_of(process).acknowledged
        for member in process.core.log.configuration.voters:
            counted = process.core.engine.match_index(member)
            if counted > acknowledged.get(member, 0):
                raise CheckFailed(
                    "match_is_acknowledged",
                    f"{process.machine.name} counts {counted} for a voter that has acknowledged "
                    f"{acknowledged.get(member, 0)} in term {process.core.log.term}",
                )

    def _check_confirmation(self, process: Process) -> None:
        account = self._account_of(process)
        confirmed_ns = process.core.engine._reads.confirmed_in_term_ns()
        if confirmed_ns is None or confirmed_ns == account.confirmed_ns:
            return
        since = [
            member
            for member, number in account.echoed.items()
            if account.first_sent_ns.get(number, 0) >= confirmed_ns
        ]
        if not _is_majority(process, since):
            raise CheckFailed(
                "confirmed_by_fresh_answers",
                f"{process.machine.name} counts as confirmed at {confirmed_ns:,} ns, and only {len(since)} have "
                "answered a round that began then or later",
            )

    def _read_index(self, process: Process, ask: Callable[[ReadDone], None], done: ReadDone) -> None:
        """Ask for a read index, and check the answer (thesis, section 6.4)."""
        earlier_round = self._account_of(process).sent_round
        committed = self._raft.commit_index
        name = process.machine.name

        def checked(index: int | None) -> None:
            if index is not None:
                echoed = self._account_of(process).echoed
                later = [member for member, number in echoed.items() if number > earlier_round]
                finding = f"{name} confirms a read after {len(later)} answers to a later round"
                require(_is_majority(process, later), "read_needs_a_majority", finding)
                finding = f"{name} reads at {index}, and {committed} was committed before"
                require(index >= committed, "read_index_is_current", finding)
            done(index)

        ask(checked)

    def _account_of(self, process: Process) -> _Account:
        account = self._accounts.get(process.station)
        if account is None or account.term != process.core.log.term:
            account = self._accounts[process.station] = _Account(process.core.log.term)
        return account


def _is_majority(leader: Process, followers: list[MemberId]) -> bool:
    voters = leader.core.log.configuration.voters
    return 2 * len({leader.member, *followers}.intersection(voters)) > len(voters)
