"""The rules of Raft's roles: what a leader, a candidate and a follower may do.

They are the causes of the safety properties in raft.py. A broken rule is frequent, and fails here at once. Its
consequence, such as a lost entry, needs several further faults in the right order.
"""

from __future__ import annotations

from msgspec import Struct

from appliance.consensus.log import LogImage
from appliance.model import CONFIGURATION, MemberId, Position, Role
from raftberry.internal.v1 import peer_pb2
from tests.simulation.checkers.base import Checker
from tests.simulation.failure import CheckFailed
from tests.simulation.node import Process

LEADERS_FRAMES = frozenset({"append_entries", "heartbeat", "snapshot_chunk", "timeout_now"})


class _BeforeFrame(Struct, frozen=True):
    """A process's state when a frame arrives."""

    last: Position
    term: int
    vote: MemberId | None
    is_installing: bool


class _Progress(Struct, frozen=True):
    led_term: int | None
    commit_index: int


class RoleChecker(Checker):
    def __init__(self) -> None:
        self._before: dict[int, _BeforeFrame] = {}
        self._progress: dict[int, _Progress] = {}

    def started(self, process: Process) -> None:
        self._progress[process.station] = _Progress(None, process.core.engine.commit_index)

    def sending(self, process: Process, member: MemberId, frame: peer_pb2.Frame) -> None:
        kind = frame.WhichOneof("kind")
        if kind in LEADERS_FRAMES and not process.core.engine.is_leader:
            _fail(process, "only_leaders_send", f"sends {kind}, and does not lead")

    def before_frame(self, process: Process, member: MemberId, frame: peer_pb2.Frame) -> None:
        log = process.core.log
        is_installing = process.core.snapshots.receiver.is_finishing
        self._before[process.station] = _BeforeFrame(log.last, log.term, log.vote, is_installing)

    def after_frame(self, process: Process, member: MemberId, frame: peer_pb2.Frame) -> None:
        before = self._before[process.station]
        last = process.core.log.last
        if before.is_installing and last != before.last:
            _fail(process, "log_rests_during_install", f"moved its log from {before.last} to {last}")
        if frame.HasField("request_vote"):
            _check_vote(process, member, frame.request_vote, before)
        elif frame.HasField("snapshot_chunk") and process.core.snapshots.receiver.is_receiving:
            _check_chunk(process, frame.term)

    def stepped(self, process: Process) -> None:
        engine = process.core.engine
        log = process.core.log
        before = self._progress[process.station]
        self._progress[process.station] = _Progress(
            log.term if engine.is_leader else None, engine.commit_index
        )
        if engine.commit_index < before.commit_index:
            _fail(process, "commit_never_falls", f"went from {before.commit_index} to {engine.commit_index}")
        if log.last.term > log.term:
            _fail(process, "log_within_term", f"is in term {log.term}, and its log ends at {log.last}")
        if log.configuration.index > engine.commit_index and not _has_configuration_entry(log):
            _fail(
                process,
                "configuration_is_in_the_log",
                f"follows entry {log.configuration.index}, which it lacks",
            )
        is_standing = engine.is_leader or engine._core.is_candidate
        if is_standing and process.member not in log.configuration.voters:
            _fail(process, "only_voters_stand", f"has no vote, and stands or leads in term {log.term}")
        if engine.is_leader:
            _check_leader(process, before)


def _has_configuration_entry(log: LogImage) -> bool:
    return any(command.startswith(CONFIGURATION) for command, _, _ in log.read(log.configuration.index, 1))


def _check_vote(
    process: Process, candidate: MemberId, asked: peer_pb2.RequestVote, before: _BeforeFrame
) -> None:
    """A new vote goes only to a log that is as current as the voter's (paper, section 5.4.1)."""
    log = process.core.log
    is_new_vote = log.vote == candidate and (before.term, before.vote) != (log.term, candidate)
    if is_new_vote and (asked.last_log_term, asked.last_log_index) < (before.last.term, before.last.index):
        theirs = Position(asked.last_log_index, asked.last_log_term)
        _fail(process, "vote_needs_the_log", f"has {before.last}, and votes for a log that ends at {theirs}")


def _check_chunk(process: Process, term: int) -> None:
    """A chunk is a leader's frame like any other: its receiver follows in that term."""
    core = process.core
    if term > core.log.term:
        _fail(process, "chunk_raises_term", f"takes a chunk of term {term}, and stays in {core.log.term}")
    if term == core.log.term and core.engine.role is Role.CANDIDATE:
        _fail(process, "chunk_ends_candidacy", f"takes a chunk of term {term}, and still stands in it")


def _check_leader(process: Process, before: _Progress) -> None:
    """A leader's first commit is of its own term (paper, figure 8), and comes before it changes the members."""
    log = process.core.log
    commit_index = process.core.engine.commit_index
    if log.term_at(commit_index) == log.term:
        return
    if before.led_term == log.term and commit_index > before.commit_index:
        _fail(
            process, "commits_only_own_term", f"leads term {log.term}, and commits the older {commit_index}"
        )
    if log.term_at(log.configuration.index) == log.term:
        _fail(process, "change_needs_own_commit", f"changes the members before a commit in term {log.term}")


def _fail(process: Process, check: str, what: str) -> None:
    raise CheckFailed(check, f"{process.machine.name} {what}")
