"""Operations on the journal, as values. A commit takes a sequence of them, in order.

Invariant: entries are contiguous above the anchor, and their terms never fall. `JournalState` is the state after the
operations, and `advance` computes it. A breach is a bug of the caller, so it is asserted; but a term that was
read back and does not fit is CorruptData, as the disk may have changed it. Operations are made on the loop and
committed on the committer's thread. Raft paper, figure 2 (state that must survive a crash).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from msgspec import Struct
from msgspec.structs import replace

from appliance.errors import CorruptData
from appliance.model import Entry, HardState, MemberId, PeerMemory, Position
from appliance.storage.records import REBUILD_HINT

LOG_START = Position(index=1, term=0)
"""The anchor of a log that never held an entry: PySyncObj counts from 1."""

_NO_HARD_STATE = HardState()


class Append(Struct, frozen=True):
    """Add entries; the first follows the last index of the log."""

    entries: tuple[Entry, ...]


class TruncateFrom(Struct, frozen=True):
    """Drop entries from index on: they conflict with the leader's. high_index stays."""

    index: int


class TrimTo(Struct, frozen=True):
    """Drop entries up to index, which becomes the anchor; term is that entry's term."""

    index: int
    term: int


class Reset(Struct, frozen=True):
    """Drop all entries and start over after (index, term): a snapshot was installed."""

    index: int
    term: int


class SetHardState(Struct, frozen=True):
    """Replace term, vote and commit hint. high_index never falls: the greater of the old and the new one stays."""

    hard_state: HardState


class SetPeers(Struct, frozen=True):
    """Replace what the journal remembers of each peer: its boot count and its highest log index."""

    peers: Mapping[MemberId, PeerMemory]


class BeginLap(Struct, frozen=True):
    """Start a lap of the ring: only its pages count from now on.

    Only RingJournal commits it, to its backing journal.
    """

    lap: int


class CloseLap(Struct, frozen=True):
    """Record that no page of this lap is ever written. The record has no effect on a later lap.

    Every release begins a lap of its own before it writes a page. So even one that does not know this record cannot
    make it untrue.
    """

    lap: int


JournalOperation = Append | TruncateFrom | TrimTo | Reset | SetHardState | SetPeers | BeginLap | CloseLap


class JournalState(Struct, frozen=True):
    """The journal without its entries: anchor < retained entries <= last, and the hard state."""

    anchor: Position = LOG_START
    last: Position = LOG_START
    hard_state: HardState = _NO_HARD_STATE


def advance(
    state: JournalState, operation: JournalOperation, *, term_at: Callable[[int], int]
) -> JournalState:
    """Return the journal's state after one operation, without writing anything. Raises CorruptData.

    term_at reads the term of an entry above the anchor, or 0 where there is none.
    """
    match operation:
        case Append(entries):
            return state_after_append(state, entries)
        case TruncateFrom(index):
            assert index > state.anchor.index, f"truncation from {index} passes {state.anchor}"
            if index > state.last.index:
                return state
            return replace(state, last=Position(index - 1, _held_term(state, index - 1, term_at)))
        case TrimTo(index, term):
            assert state.anchor.index <= index <= state.last.index, f"trim to {index}: {state}"
            held = _held_term(state, index, term_at)
            if term != held:
                raise _wrong_term(index, held, f"trimmed as of term {term}")
            return replace(state, anchor=Position(index, term))
        case Reset(index, term):
            position = Position(index, term)
            return JournalState(position, position, _with_high_index(state.hard_state, index))
        case SetHardState(hard_state):
            return JournalState(
                state.anchor, state.last, _with_high_index(hard_state, state.hard_state.high_index)
            )
        case SetPeers() | BeginLap() | CloseLap():
            return state


def _held_term(state: JournalState, index: int, term_at: Callable[[int], int]) -> int:
    return state.anchor.term if index == state.anchor.index else term_at(index)


def state_after_append(state: JournalState, entries: tuple[Entry, ...]) -> JournalState:
    """Return the journal's state after these entries are appended. Raises CorruptData if their terms fall."""
    index = state.last.index
    term = state.last.term
    for _, entry_index, entry_term in entries:
        assert entry_index == index + 1, f"entry {entry_index} does not follow {index}"
        if entry_term < term:
            raise _wrong_term(index, term, f"followed by term {entry_term}")
        index = entry_index
        term = entry_term
    return JournalState(state.anchor, Position(index, term), _with_high_index(state.hard_state, index))


def _wrong_term(index: int, term: int, reason: str) -> CorruptData:
    return CorruptData(f"journal entry {index}", f"its term reads {term}, it is {reason}; {REBUILD_HINT}")


def _with_high_index(state: HardState, index: int) -> HardState:
    return (
        state if index <= state.high_index else HardState(state.term, state.vote, state.commit_index, index)
    )
