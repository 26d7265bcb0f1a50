"""A journal whose small commits go to a ring of pages, and drain into the backing journal many at a time.

Invariant: the journal is the backing journal's content, followed by the ring's pages of the backing journal's lap.
Every commit is one write: a page, or a transaction that takes the ring's content along and begins the next lap.
DESIGN.md goes through the crashes. `commit`, `begin_boot` and `drain_ring` on the committer's thread, the others on
any: they share only the reference to an immutable `_Lap`.
"""

from __future__ import annotations

import traceback
from collections.abc import Mapping, Sequence
from enum import Enum, auto
from typing import Final, Protocol

from msgspec import Struct
from msgspec.structs import replace

from appliance.errors import CorruptData, StorageFailed
from appliance.limits import MIB
from appliance.model import Entry, HardState, MemberId, PeerMemory, Position
from appliance.storage.batch import (
    Append,
    BeginLap,
    CloseLap,
    JournalOperation,
    JournalState,
    SetHardState,
    SetPeers,
    state_after_append,
)
from appliance.storage.journal import BackingJournal, RecoveredJournal
from appliance.storage.layout import ENTRY_OVERHEAD
from appliance.storage.records import REBUILD_HINT
from appliance.storage.ring_pages import (
    RingPage,
    blank_page,
    damaged_page,
    encode_page,
    is_ring_sound,
    pages_of_lap,
)

LAP_ENTRIES_MAX: Final = 1_000
"""The number of entries at which the ring counts as full. It bounds the time of a drain."""

DRAIN_BYTES_MAX: Final = 2 * MIB
"""The disk space that is reserved for a drain, because a start must make one even on a full disk."""

RETRY_COMMITS: Final = 1_000
"""The commits between two attempts to create the ring. Each attempt may write the whole file in vain."""


class Ring(Protocol):
    """The pages on the disk: a file, or the simulator's memory."""

    @property
    def capacity(self) -> int:
        """The number of pages."""

    def create(self) -> bool:
        """Create the ring with blank pages, durably, and raise the directory's format.

        False if that failed.
        """

    def read(self) -> list[bytes]:
        """Return all pages, or none if the ring does not exist. Any thread. Raises CorruptData."""

    def write(self, number: int, content: bytes) -> None:
        """Replace one page, and return when it is durable. Raises StorageFailed."""

    def close(self) -> None: ...


class _Phase(Enum):
    """Whether this process may write pages."""

    NO_RING = auto()
    """Before the first lap, and from the loss of an empty ring until a new one is made."""
    NEEDS_LAP = auto()
    """The lap is closed, or an earlier process began it, whose last page may be readable but not durable."""
    OWN_LAP = auto()
    """This process began the lap, so small commits become pages."""


class _Lap(Struct, frozen=True):
    """The journal's state, and the part of it that only the ring holds. Lap 0 is the time before the ring."""

    number: int
    drained_last: Position
    """The end of the backing journal, which `entries` follow."""

    state: JournalState
    page_count: int = 0
    entries: tuple[Entry, ...] = ()
    peers: Mapping[MemberId, PeerMemory] | None = None


class RingJournal:
    """A NodeJournal made of a ring and a backing journal."""

    def __init__(self, backing: BackingJournal, ring: Ring) -> None:
        """Load the pages of the current lap from the ring, if it exists. It writes nothing. Raises CorruptData."""
        self._backing = backing
        self._ring = ring
        self._has_failed = False

        self._may_create_ring = False
        self._commits_until_retry = 0
        self._pages_to_blank: list[int] = []
        self._lap = self._empty_lap()
        has_ring = self._lap.number > 0
        if has_ring and backing.closed_lap() == self._lap.number:
            has_ring = self._is_empty_ring_sound()
        else:
            self._read_pages()
        self._phase = _Phase.NEEDS_LAP if has_ring else _Phase.NO_RING

    def _is_empty_ring_sound(self) -> bool:
        try:
            contents = self._ring.read()
        except CorruptData:
            return False
        return is_ring_sound(contents, self._lap.number)

    def _read_pages(self) -> None:
        lap = self._lap
        contents = self._ring.read()
        if lap.number and not contents:
            raise CorruptData("journal/ring", f"is missing; {REBUILD_HINT}")
        pages, self._pages_to_blank = pages_of_lap(contents, lap.number)
        for page in pages:
            if page.entries and page.entries[0][1] != lap.state.last.index + 1:
                raise damaged_page(lap.page_count, f"does not follow entry {lap.state.last.index}")
            lap = _with_page(lap, page)
        self._lap = lap

    def recover(self, first_index: int = 0) -> RecoveredJournal:
        recovered = self._backing.recover(first_index)
        lap = self._lap
        return replace(
            recovered,
            anchor=lap.state.anchor,
            last=lap.state.last,
            hard_state=lap.state.hard_state,
            peers=recovered.peers if lap.peers is None else lap.peers,
            size_bytes=self.size_bytes(),
        )

    def begin_boot(self) -> int:
        boot_count = self._backing.begin_boot()
        if self._phase is _Phase.NEEDS_LAP:
            # The node will acknowledge the entries that it found, so they must be durable.
            self.commit(())
        return boot_count

    def allow_ring(self) -> None:
        self._may_create_ring = True

    def drain_ring(self) -> None:
        if self._phase is _Phase.OWN_LAP:
            self._commit(None, [CloseLap(self._lap.number + 1)])
            # Only a process that began a lap writes its pages. So the next page follows a commit that ends this lap.
            self._phase = _Phase.NEEDS_LAP

    def commit(self, operations: Sequence[JournalOperation]) -> None:
        self._commit(_as_page(self._lap, operations) if self._may_add_page(self._lap) else None, operations)

    def _commit(self, page: RingPage | None, operations: Sequence[JournalOperation]) -> None:
        """Write the page if there is one and it fits. Otherwise drain the ring, together with the operations."""
        if self._has_failed:
            raise StorageFailed("journal: an earlier commit failed; the process must end")
        # It stays set if anything below raises. After a failed fsync, nobody knows what the disk holds.
        self._has_failed = True
        lap = self._lap
        content = None if page is None else encode_page(lap.page_count, page)
        if page is None or content is None or not self._has_space_to_drain(lap):
            self._drain(lap, operations)
        else:
            after = _with_page(lap, page)
            self._ring.write(lap.page_count, content)
            self._lap = after
        self._has_failed = False

    def read(self, first_index: int, *, count_max: int, bytes_max: int) -> list[Entry]:
        lap = self._lap
        drained = lap.drained_last
        entries: list[Entry] = []
        if first_index <= drained.index:
            try:
                entries = self._backing.read(first_index, count_max=count_max, bytes_max=bytes_max)
            except CorruptData as error:
                error.is_in_log = True
                # The frames would keep the file open, and LMDB opens a file only once in a process.
                traceback.clear_frames(error.__traceback__)
                raise
            # A drain may have ended meanwhile. The ring's entries continue only a log that ends where they begin.
            if not entries or entries[-1][1:] != (drained.index, drained.term):
                return entries
        size_bytes = sum(len(entry[0]) for entry in entries)
        start = max(first_index - drained.index - 1, 0)
        for entry in lap.entries[start : start + count_max - len(entries)]:
            size_bytes += len(entry[0])
            if entries and size_bytes > bytes_max:
                break
            entries.append(entry)
        return entries

    def verify_ring(self) -> None:
        lap = self._lap
        if not lap.page_count:
            return
        contents = self._ring.read()[: lap.page_count]
        # The next lap may have overwritten pages during the read. The entries are then in the backing journal.
        if self._lap.number == lap.number:
            pages, _ = pages_of_lap(contents, lap.number)
            if len(pages) < lap.page_count:
                raise damaged_page(len(pages), "has a wrong checksum, or is of an earlier lap")

    def size_bytes(self) -> int:
        return self._backing.size_bytes() + sum(ENTRY_OVERHEAD + len(entry[0]) for entry in self._lap.entries)

    def spare_bytes(self) -> int:
        return self._backing.spare_bytes()

    def is_copying(self) -> bool:
        return self._backing.is_copying()

    def close(self) -> None:
        self._ring.close()
        self._backing.close()

    def _may_add_page(self, lap: _Lap) -> bool:
        is_full = lap.page_count == self._ring.capacity or len(lap.entries) >= LAP_ENTRIES_MAX
        needs_commits = self._backing.is_sweeping() or self._backing.is_copying()
        return self._phase is _Phase.OWN_LAP and not is_full and not needs_commits

    def _has_space_to_drain(self, lap: _Lap) -> bool:
        return lap.page_count > 0 or self._backing.reserve(DRAIN_BYTES_MAX)

    def _drain(self, lap: _Lap, operations: Sequence[JournalOperation]) -> None:
        """Commit the ring's content and the operations to the backing journal, and begin the next lap with them."""
        if self._phase is not _Phase.NO_RING or self._try_to_create_ring():
            self._backing.commit([*_operations_of(lap), *operations, BeginLap(lap.number + 1)])
            self._phase = _Phase.OWN_LAP
            # A bad sector that a later torn write did not reach would look like damage. No page counts at this moment.
            while self._pages_to_blank:
                number = self._pages_to_blank.pop()
                self._ring.write(number, blank_page(number))
        else:
            self._backing.commit(operations)
        self._lap = self._empty_lap()

    def _try_to_create_ring(self) -> bool:
        """Create the ring if it is allowed and an attempt is due. Return whether it exists now."""
        if not self._may_create_ring:
            return False
        self._commits_until_retry -= 1
        if self._commits_until_retry > 0:
            return False
        self._commits_until_retry = RETRY_COMMITS
        return self._ring.create()

    def _empty_lap(self) -> _Lap:
        state, number = self._backing.state_and_lap()
        return _Lap(number, state.last, state)


def _with_page(lap: _Lap, page: RingPage) -> _Lap:
    """Return the lap's state after one more page is added. Raises CorruptData if the terms fall."""
    state = state_after_append(lap.state, page.entries)
    state = replace(state, hard_state=replace(state.hard_state, commit_index=page.commit_index))
    peers = lap.peers if page.peers is None else page.peers
    return _Lap(lap.number, lap.drained_last, state, lap.page_count + 1, lap.entries + page.entries, peers)


def _as_page(lap: _Lap, operations: Sequence[JournalOperation]) -> RingPage | None:
    """Convert a commit's operations to a ring page, or return None if they must go to the backing journal.

    Only the peers notice a disk that forgets its last page. So a page may promise only what they would miss: a higher
    high index.
    """
    hard = lap.state.hard_state
    commit_index = hard.commit_index
    high_index = hard.high_index
    entries: tuple[Entry, ...] = ()
    peers = None
    for operation in operations:
        # Class patterns would make a set and look up names at each match, while an acknowledgement waits.
        if isinstance(operation, Append) and operation.entries and operation.entries[-1][1] > high_index:
            entries += operation.entries
            high_index = entries[-1][1]
        elif isinstance(operation, SetHardState) and _promises_no_more(
            operation.hard_state, hard, high_index
        ):
            commit_index = operation.hard_state.commit_index
        elif isinstance(operation, SetPeers):
            peers = dict(operation.peers)
        else:
            return None
    return RingPage(lap.number, commit_index, entries, peers)


def _promises_no_more(new: HardState, old: HardState, high_index: int) -> bool:
    return new.term == old.term and new.vote == old.vote and new.high_index <= high_index


def _operations_of(lap: _Lap) -> list[JournalOperation]:
    """Return the journal operations that write the content of a lap's pages to the backing journal."""
    if not lap.page_count:
        return []
    operations: list[JournalOperation] = [Append(lap.entries), SetHardState(lap.state.hard_state)]
    if lap.peers is not None:
        operations.append(SetPeers(lap.peers))
    return operations
