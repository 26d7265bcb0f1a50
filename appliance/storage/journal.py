"""The journal's contract: log entries, hard state, peers' memory and boot count, durable together.

Invariant: `commit` returns only when all its operations are on disk, and a crash leaves all of
them or none. `commit` and `begin_boot` are called by one thread (the committer); `read` and
`size_bytes` may be called by any thread meanwhile. All implementations pass the same tests.
A node has a RingJournal in front of an LmdbJournal; the simulator puts it in front of a MemoryJournal.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

from msgspec import Struct

from appliance.model import Entry, HardState, MemberId, PeerMemory, Position
from appliance.storage.batch import JournalOperation, JournalState


class RecoveredJournal(Struct, frozen=True):
    """The content of a journal when it was opened. `boot_count` is the number of earlier starts."""

    anchor: Position
    last: Position
    hard_state: HardState
    peers: Mapping[MemberId, PeerMemory]
    boot_count: int
    size_bytes: int


class Journal(Protocol):
    """The interface of a journal, as the module describes it."""

    def recover(self, first_index: int = 0) -> RecoveredJournal:
        """Verify checksum, contiguity and terms of the entries from `first_index` on, and return the journal's state.

        The last entry is always among them. `read` verifies the others. Raises CorruptData, which names the entry.
        """

    def begin_boot(self) -> int:
        """Increment the stored boot count durably, and return it. The first start is 1."""

    def commit(self, operations: Sequence[JournalOperation]) -> None:
        """Apply all operations atomically and durably, in order, with one transaction or one page of the ring.

        StorageFailed is fatal: it is unknown what is on disk, and the process must end without an answer.
        """

    def read(self, first_index: int, *, count_max: int, bytes_max: int) -> list[Entry]:
        """Return committed entries from first_index on: verified, contiguous, at most count_max.

        Stops before the commands exceed bytes_max, but returns at least one entry if there is one. Empty if
        first_index is not retained: at or before the anchor, or after last.
        """

    def size_bytes(self) -> int:
        """Return the bytes in use, without free pages."""

    def spare_bytes(self) -> int:
        """Return the bytes of the file that later entries can reuse. Any thread."""

    def is_copying(self) -> bool:
        """Return whether the journal is moving to a new file. Each commit, also an empty one, goes on. Any thread."""

    def close(self) -> None:
        """Close the journal. Idempotent."""


class NodeJournal(Journal, Protocol):
    """The journal of a running node, which may have a ring."""

    def allow_ring(self) -> None:
        """Allow a later commit to create the ring."""

    def verify_ring(self) -> None:
        """Check the ring's pages on the disk, which `read` does not touch. Any thread. Raises CorruptData."""

    def drain_ring(self) -> None:
        """Move the ring's entries into the backing journal, and record the ring as empty. Committer's thread."""


class BackingJournal(Journal, Protocol):
    """A journal without a ring, into which a RingJournal drains its entries."""

    def state_and_lap(self) -> tuple[JournalState, int]:
        """Return the journal's state, and the ring's current lap, which is 0 before the first. Raises CorruptData."""

    def closed_lap(self) -> int:
        """Return the last lap that an orderly stop has recorded as empty, or 0. Raises CorruptData."""

    def reserve(self, size_bytes: int) -> bool:
        """Allocate the disk space for the journal to grow by `size_bytes`. Return False if the disk refuses."""

    def is_sweeping(self) -> bool:
        """Return whether trimmed entries are still stored. Each commit deletes a bounded number of them."""
