"""A disk with the journal's ring: production's RingJournal on pages in memory, which tear, rot and get lost.

Invariant: the inherited MemoryDisk holds every commit as a plain journal would, and the checkers read that. The node
reads `ring` and `backing`. At every start it must find the same there, otherwise `same_in_ring` fails.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Self, TypeVar

from msgspec.structs import replace

from appliance.errors import CorruptData, StorageFailed
from appliance.model import Entry
from appliance.storage.batch import Append, JournalOperation
from appliance.storage.journal import BackingJournal, Journal, NodeJournal, RecoveredJournal
from appliance.storage.ring_journal import RingJournal
from appliance.storage.ring_pages import RING_PAGE_BYTES, SECTOR_BYTES, blank_page
from appliance.storage.store import Store
from tests.simulation.failure import require
from tests.storage.memory import MemoryDisk, MemoryJournal, MemoryStore

Result = TypeVar("Result")

ALL = 1 << 30
PAGE_COUNTS = (3, 16, 16, 128)


class MemoryRing:
    """The interface appliance.storage.ring_journal.Ring in memory."""

    def __init__(self, disk: RingDisk, capacity: int) -> None:
        self._disk = disk
        self.capacity = capacity
        self.pages: list[bytes] = []
        """Empty until the ring is made."""

        self.overwritten: dict[int, bytes] = {}
        """The earlier content of each page that was written since the last commit of the backing journal."""

        self._garbled: set[int] = set()
        """The pages in which a power failure has garbled a sector."""

    def create(self) -> bool:
        disk = self._disk
        if disk.is_full or disk.rng.random() < 0.2:
            disk.counts["no_space"] += 1
            return False
        self.pages = [blank_page(number) for number in range(self.capacity)]
        return True

    def read(self) -> list[bytes]:
        return list(self.pages)

    def write(self, number: int, content: bytes) -> None:
        if content == blank_page(number):
            self.pages[number] = content
            self._garbled.discard(number)
            return
        require(number not in self._garbled, "sound_sectors", "a torn write could leave no older sector")
        old = self.pages[number]
        if self._disk.is_torn:
            self.pages[number] = self._torn(number, old, content)
            raise StorageFailed("simulated disk: the power failed")
        self.overwritten[number] = old
        self.pages[number] = content
        self._disk.write_count += 1

    def close(self) -> None:
        """Do nothing: no file is open."""

    def flip(self, number: int) -> None:
        """Flip a bit in a page's first sector, which always holds a part of the commit."""
        rng = self._disk.rng
        flipped = bytearray(self.pages[number])
        flipped[rng.randrange(SECTOR_BYTES)] ^= 1 << rng.randrange(8)
        self.pages[number] = bytes(flipped)

    def erase(self, number: int) -> None:
        self.pages[number] = bytes([self._disk.rng.choice((0, 0xFF))]) * RING_PAGE_BYTES

    def forget(self, number: int) -> None:
        """Undo the write of a page of this lap."""
        self.pages[number] = self.overwritten[number]

    def _torn(self, number: int, old: bytes, new: bytes) -> bytes:
        """Return what an interrupted write leaves: old and new sectors in any order, and at most one garbled.

        One sector stays old, and one of the commit is not new. A write that counts is SimWorkers.finish_in_kernel.
        """
        rng = self._disk.rng
        starts = range(0, RING_PAGE_BYTES, SECTOR_BYTES)
        new_share = rng.choice((0.2, 0.5, 1))
        sectors = {start: new if rng.random() < new_share else old for start in starts}
        # A sector that holds only zeros after its header of 13 bytes may lie behind the commit.
        missing = rng.choice([start for start in starts if any(new[start + 13 : start + SECTOR_BYTES])])
        sectors[missing] = old
        if rng.random() < 0.5:
            garbled, kept = rng.sample(starts, 2)
            sectors |= {garbled: rng.randbytes(RING_PAGE_BYTES), kept: old}
            self._garbled.add(number)
        torn = b"".join(page[start : start + SECTOR_BYTES] for start, page in sectors.items())
        self._disk.counts["torn"] += torn != old
        return torn


class RingDisk(MemoryDisk):
    """A disk whose journal has a ring. Its own random source keeps its faults from changing the course of a seed."""

    def __init__(self, rng: random.Random | None = None, counts: Counter[str] | None = None) -> None:
        super().__init__()
        self.rng = rng or random.Random(0)
        self.counts: Counter[str] = Counter() if counts is None else counts
        self.backing = MemoryDisk()
        """The journal behind the ring."""

        self.ring = MemoryRing(self, self.rng.choice(PAGE_COUNTS))
        self.write_count = 0
        """The number of pages and transactions that the journal has written."""

        self.is_torn = False
        """True while the power fails: commits do not reach the card, or only in part."""

        self.before_last_page: tuple[bytes | None, bytes | None] | None = None
        """The records of state and peers before the last commit, if that was a page with entries."""

    def open(self) -> tuple[NodeJournal, Store]:
        """Open journal and store for a new process. Raises CorruptData."""
        backing, store = self._open_parts()
        return _Journal(self, RingJournal(self._counting(backing), self.ring)), store

    def _counting(self, backing: Any) -> Any:
        commit = backing.commit

        def counted(operations: Sequence[JournalOperation]) -> None:
            self.write_count += 1
            commit(operations)

        backing.commit = counted
        return backing

    def _open_parts(self) -> tuple[BackingJournal, Store]:
        return MemoryJournal(self.backing), MemoryStore(self)

    def blank(self) -> Self:
        """Return an empty disk of the same form."""
        return type(self)(random.Random(self.rng.getrandbits(64)), self.counts)

    def copy(self) -> Self:
        other = self.blank()
        image = super().copy()
        other.entries = image.entries
        other.image = image.image
        other.state = image.state
        other.peers = image.peers
        other.boot_count = image.boot_count
        other.backing = self.backing.copy()
        other.ring.capacity = self.ring.capacity
        other.ring.pages = list(self.ring.pages)
        other.ring.overwritten = dict(self.ring.overwritten)
        other.ring._garbled = set(self.ring._garbled)
        return other

    def without_last_page(self) -> Self:
        """Return a copy in which the card has forgotten its last page. The checkers know that its entries are gone."""
        assert self.before_last_page is not None
        other = self.copy()
        other.ring.forget(max(self.ring.overwritten))
        other.state, other.peers = self.before_last_page
        last = other.journal_state().last.index
        other.entries = {index: record for index, record in self.entries.items() if index <= last}
        return other

    def tear(self, work: Callable[[], object]) -> None:
        """Let the power fail while `work` commits. A page may be torn, and a transaction changes nothing."""
        image = self.image
        backing = self.backing.copy()
        self.is_torn = True
        with suppress(StorageFailed, CorruptData):
            work()
        self.is_torn = False
        self.counts["torn_drains"] += bool(self.ring.overwritten) and self.backing.lap is not backing.lap
        self.image = image
        self.backing = backing


class _Journal:
    """The node's journal. It repeats each commit in the plain one, and checks the ring's rules."""

    def __init__(self, disk: RingDisk, journal: RingJournal) -> None:
        self._disk = disk
        self._journal = journal
        self._plain = MemoryJournal(disk)
        self.read = journal.read
        self.spare_bytes = journal.spare_bytes
        self.is_copying = journal.is_copying
        self.allow_ring = journal.allow_ring
        self.verify_ring = journal.verify_ring
        self.drain_ring = journal.drain_ring
        self.close = journal.close

    def recover(self, first_index: int = 0) -> RecoveredJournal:
        found = self._journal.recover(first_index)
        require_same(self._journal, found, self._plain, "same_in_ring", first_index)
        self._disk.counts["pages_recovered"] += len(self._disk.ring.overwritten)
        return replace(found, size_bytes=self.size_bytes())

    def begin_boot(self) -> int:
        disk = self._disk
        boot_count = self._plain.begin_boot()
        require(self._journal.begin_boot() == boot_count, "same_in_ring", "another boot count")
        if disk.ring.overwritten:
            # The last process may have died before its flush: the page was readable, but it never reaches the card.
            disk.ring.forget(max(disk.ring.overwritten))
            require_same(
                self._journal,
                outcome(RingJournal(MemoryJournal(disk.backing), disk.ring).recover),
                self._plain,
                "same_in_ring",
            )
        disk.ring.overwritten = {}
        disk.before_last_page = None
        return boot_count

    def commit(self, operations: Sequence[JournalOperation]) -> None:
        disk = self._disk
        disk.check_commit()
        records = (disk.state, disk.peers)
        before = disk.journal_state()
        write_count = disk.write_count
        backing_state = disk.backing.state
        self._journal.commit(operations)
        if disk.is_torn:
            return
        self._plain.commit(operations)
        after = disk.journal_state()
        require(self._journal._lap.state == after, "same_in_ring", f"a commit does not leave {after}")
        disk.before_last_page = None
        require(disk.write_count == write_count + 1, "one_write", "a crash could leave a part of a commit")
        if disk.backing.state is not backing_state:
            disk.counts["drains"] += bool(disk.ring.overwritten)
            disk.ring.overwritten = {}
            return
        disk.counts["pages"] += 1
        if any(isinstance(operation, Append) for operation in operations):
            is_higher = after.hard_state.high_index > before.hard_state.high_index
            require(is_higher, "loss_is_noticed", f"no peer would miss the page that ends at {after.last}")
            disk.before_last_page = records

    def size_bytes(self) -> int:
        """Return the size of the content: trimming must not depend on the disk's form."""
        return self._plain.size_bytes()


def require_same(
    journal: Journal, found: RecoveredJournal | CorruptData, plain: Journal, check: str, first_index: int = 0
) -> None:
    """Check that a journal, which has recovered `found`, holds the same as the plain one, or the same damage."""
    expected = outcome(lambda: plain.recover(first_index))
    require(
        _logical(found) == _logical(expected), check, f"the journal holds {found}, expected is {expected}"
    )
    if isinstance(found, RecoveredJournal):
        require(_entries(journal, found) == _entries(plain, found), check, "other entries")


def outcome(read: Callable[[], Result]) -> Result | CorruptData:
    """Return the result, or the CorruptData that was raised."""
    try:
        return read()
    except CorruptData as error:
        return error


def _entries(journal: Journal, recovered: RecoveredJournal) -> list[Entry] | str:
    found = outcome(lambda: journal.read(recovered.anchor.index + 1, count_max=ALL, bytes_max=ALL))
    # A journal on LMDB remembers damage, and repeats its finding under this heading.
    return str(found).removeprefix("old log: ") if isinstance(found, CorruptData) else found


def _logical(recovered: RecoveredJournal | CorruptData) -> RecoveredJournal | str:
    """Return the recovered state without the parts that differ between files and memory."""
    return str(recovered) if isinstance(recovered, CorruptData) else replace(recovered, size_bytes=0)
