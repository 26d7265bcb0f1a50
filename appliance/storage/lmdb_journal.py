"""The journal on LMDB: one environment, one database, layout.py's keys.

Invariant: retained entries are exactly those in (anchor, last] of the state record, which changes
in the transaction that changes the entries. Entries at or below the anchor may still lie there:
they are deleted in bounded portions by the commits that follow a trim, and ignored until then.
`commit` and `begin_boot` on the committer's thread, `read` and `size_bytes` on any.
Measured on 4 KiB pages: one commit sends 16 KB to the device for a small entry.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from pathlib import Path
from typing import Final, TypeAlias

import lmdb

from appliance.errors import CorruptData
from appliance.limits import GIB, MIB
from appliance.model import Entry
from appliance.storage import layout
from appliance.storage.batch import (
    Append,
    BeginLap,
    CloseLap,
    JournalOperation,
    JournalState,
    Reset,
    SetPeers,
    TruncateFrom,
    advance,
)
from appliance.storage.files import reserve_space
from appliance.storage.journal import RecoveredJournal
from appliance.storage.lmdb_environment import (
    allocated_bytes,
    create_environment,
    lmdb_errors,
    used_bytes,
    write_transaction,
)
from appliance.storage.lmdb_files import DATA_FILE, FileCheck
from appliance.storage.lmdb_leaf_padding import NewestLeaf
from appliance.storage.lmdb_page_size import open_with_usual_pages, rewritten
from appliance.storage.records import REBUILD_HINT

JOURNAL_MAP_BYTES: Final = 4 * GIB
"""The map of a journal whose limit is not known, as in a recovery. A larger file gets a larger one."""

SWEEP_ENTRIES_MAX: Final = 2_000
SWEEP_BYTES_MAX: Final = 8 * MIB
"""The most trimmed entries that one commit deletes. It exceeds what a commit usually adds, and bounds the commit's
time: entries that are days old must be read from the disk for it."""

SPARE_BYTES_MAX: Final = 512 * MIB
"""The unused part of the file from which a start gives it back. The usual ups and downs of the log stay below it."""

SHRINK_BYTES_MAX: Final = 256 * MIB
"""The most log that a start copies for that. A longer one is still kept for a member."""

RESERVE_STEP_BYTES: Final = MIB
"""The space that is reserved beyond the need, so that few laps of the ring change the file system's records."""

_Transaction: TypeAlias = "lmdb.Transaction[memoryview]"


class _SweepFailed(Exception):
    """A trimmed entry is damaged."""


class LmdbJournal:
    """A journal in its own directory. It lacks the entries of the ring: read a node's journal with ring_file.py."""

    def __init__(self, environment: lmdb.Environment) -> None:
        self._environment: lmdb.Environment | None = environment
        with lmdb_errors("journal"):
            self._newest = NewestLeaf(environment, names_behind=layout.NAMES_BEHIND_ENTRIES)
        self._reserved_bytes = 0
        self._swept_index = -1
        """An anchor at or below which no entry is left, or -1."""

        self._sweep_failure = ""
        """The damage at which the sweep has stopped. Reads report it, so that no commit fails for a needless entry."""

    @classmethod
    def create(cls, directory: Path, *, map_bytes: int = JOURNAL_MAP_BYTES) -> LmdbJournal:
        """Create a new, empty journal. The directory must not exist."""
        return cls(create_environment(directory, map_bytes=map_bytes))

    @classmethod
    def open(
        cls, directory: Path, *, map_bytes: int = JOURNAL_MAP_BYTES, check: FileCheck | None = None
    ) -> LmdbJournal:
        """Open a journal. Raises DataDirectoryRefused if there is none, CorruptData if its file is damaged."""
        environment = open_with_usual_pages(directory, map_bytes=map_bytes, check=check)
        with ExitStack() as on_error:
            on_error.callback(environment.close)
            if _is_worth_shrinking(environment):
                # A copy could skip records behind a damaged page, so all that it takes is verified first.
                first_key = layout.entry_key(cls(environment).recover().anchor.index + 1)
                environment = rewritten(environment, map_bytes=map_bytes, first_key=first_key)
            on_error.pop_all()
        return cls(environment)

    def recover(self, first_index: int = 0) -> RecoveredJournal:
        assert self._environment is not None, "the journal is closed"
        # Without buffers: to copy a small record is faster than to make a view of it.
        with lmdb_errors("journal"), self._environment.begin() as transaction:
            state = layout.decode_state(transaction.get(layout.STATE_KEY))
            chain = layout.EntryChain(state, first_index)
            with transaction.cursor() as cursor:
                if cursor.set_range(layout.entry_key(chain.first_index)):
                    chain.check_all(cursor)
            chain.end()
            peers = layout.decode_peers(transaction.get(layout.PEERS_KEY))
            boot_count = layout.decode_boot_count(transaction.get(layout.BOOT_KEY))
        return RecoveredJournal(
            anchor=state.anchor,
            last=state.last,
            hard_state=state.hard_state,
            peers=peers,
            boot_count=boot_count,
            size_bytes=self.size_bytes(),
        )

    def state_and_lap(self) -> tuple[JournalState, int]:
        with lmdb_errors("journal"), self._begin() as transaction:
            state = layout.decode_state(transaction.get(layout.STATE_KEY))
            return state, layout.decode_lap(transaction.get(layout.LAP_KEY))

    def closed_lap(self) -> int:
        with lmdb_errors("journal"), self._begin() as transaction:
            return layout.decode_closed_lap(transaction.get(layout.CLOSED_KEY))

    def reserve(self, size_bytes: int) -> bool:
        environment = self._environment
        assert environment is not None, "the journal is closed"
        needed_bytes = allocated_bytes(environment) + size_bytes
        if needed_bytes > self._reserved_bytes:
            if not reserve_space(Path(environment.path()) / DATA_FILE, needed_bytes + RESERVE_STEP_BYTES):
                return False
            self._reserved_bytes = needed_bytes + RESERVE_STEP_BYTES
        return True

    def is_sweeping(self) -> bool:
        return self._swept_index == -1 and not self._sweep_failure

    def begin_boot(self) -> int:
        with lmdb_errors("journal"), self._begin_write() as transaction:
            boot_count = layout.decode_boot_count(transaction.get(layout.BOOT_KEY)) + 1
            transaction.put(layout.BOOT_KEY, layout.encode_boot_count(boot_count))
        return boot_count

    def commit(self, operations: Sequence[JournalOperation]) -> None:
        try:
            self._commit(operations)
        except _SweepFailed as failure:
            self._sweep_failure = str(failure)
            self._newest.forget()
            self._commit(operations)

    def _commit(self, operations: Sequence[JournalOperation]) -> None:
        with lmdb_errors("journal commit"), self._begin_write() as transaction:
            before = layout.decode_state(transaction.get(layout.STATE_KEY))
            state = before
            for operation in operations:
                state = advance(state, operation, term_at=partial(_term_at, transaction))
                self._apply(transaction, operation)
            if state != before:
                transaction.put(layout.STATE_KEY, layout.encode_state(state))
            if state.anchor.index != self._swept_index and not self._sweep_failure:
                try:
                    with lmdb_errors("journal"):
                        count, is_done = _sweep(transaction, state)
                except CorruptData as error:
                    raise _SweepFailed(str(error)) from None
                if count:
                    self._newest.forget()
                self._swept_index = state.anchor.index if is_done else -1

    def read(self, first_index: int, *, count_max: int, bytes_max: int) -> list[Entry]:
        if self._sweep_failure:
            raise CorruptData("trimmed log", self._sweep_failure)
        entries: list[Entry] = []
        size_bytes = 0
        with lmdb_errors("journal"), self._begin() as transaction:
            state = layout.decode_state(transaction.get(layout.STATE_KEY))
            if not state.anchor.index < first_index <= state.last.index:
                return entries
            count = min(count_max, state.last.index - first_index + 1)
            with transaction.cursor() as cursor:
                found = cursor.set_range(layout.entry_key(first_index))
                for index in range(first_index, first_index + count):
                    if not found or cursor.key() != layout.entry_key(index):
                        raise CorruptData(f"journal entry {index}", f"is missing; {REBUILD_HINT}")
                    if entries and size_bytes + len(cursor.value()) - layout.ENTRY_OVERHEAD > bytes_max:
                        break
                    entry = layout.decode_entry(index, cursor.value())
                    size_bytes += len(entry[0])
                    entries.append(entry)
                    found = cursor.next()
        return entries

    def size_bytes(self) -> int:
        assert self._environment is not None, "the journal is closed"
        return _retained_bytes(self._environment)

    def close(self) -> None:
        """Drop the reference to the environment. It closes when the reads in other threads have ended too."""
        self._environment = None

    def _apply(self, transaction: _Transaction, operation: JournalOperation) -> None:
        match operation:
            case Append(entries):
                for entry in entries:
                    self._newest.put(transaction, *layout.encode_entry(entry))
            case TruncateFrom(index):
                _delete_from(transaction, index)
                self._newest.forget()
            case Reset(index, _):
                # This also deletes entries that an earlier trim left above a lower anchor. `_sweep` deletes the rest.
                _delete_from(transaction, index + 1)
                self._newest.forget()
            case SetPeers(peers):
                transaction.put(layout.PEERS_KEY, layout.encode_peers(peers))
            case BeginLap(lap):
                transaction.put(layout.LAP_KEY, layout.encode_lap(lap))
            case CloseLap(lap):
                transaction.put(layout.CLOSED_KEY, layout.encode_closed_lap(lap))

    def _begin(self) -> _Transaction:
        assert self._environment is not None, "the journal is closed"
        return self._environment.begin(buffers=True)

    def _begin_write(self) -> AbstractContextManager[_Transaction]:
        assert self._environment is not None, "the journal is closed"
        return write_transaction(self._environment)


def _is_worth_shrinking(environment: lmdb.Environment) -> bool:
    bytes_max = min(allocated_bytes(environment) - SPARE_BYTES_MAX, SHRINK_BYTES_MAX)
    return bytes_max > 0 and _retained_bytes(environment) <= bytes_max


def _retained_bytes(environment: lmdb.Environment) -> int:
    """Return the bytes in use, less an even share for the trimmed entries that wait for the sweep."""
    with lmdb_errors("journal"), environment.begin() as transaction:
        state = layout.decode_state(transaction.get(layout.STATE_KEY))
        record_count = transaction.stat()["entries"]
    retained_count = state.last.index - state.anchor.index + len(layout.NAMES_BEHIND_ENTRIES)
    return used_bytes(environment) * retained_count // max(record_count, retained_count)


def _delete_from(transaction: _Transaction, index: int) -> None:
    with transaction.cursor() as cursor:
        found = cursor.set_range(layout.entry_key(index))
        while found and bytes(cursor.key()) < layout.ENTRIES_STOP:
            # delete() moves on to the next key and is False at the end.
            found = cursor.delete()


def _sweep(transaction: _Transaction, state: JournalState) -> tuple[int, bool]:
    """Delete a bounded number of trimmed entries, those at or below the anchor.

    Return their number, and whether all are gone.
    """
    stop = layout.entry_key(state.anchor.index + 1)
    count = 0
    size_bytes = 0
    with transaction.cursor() as cursor:
        found = cursor.set_range(layout.ENTRIES_START)
        while found and bytes(cursor.key()) < stop:
            if count == SWEEP_ENTRIES_MAX or size_bytes > SWEEP_BYTES_MAX:
                return count, False
            count += 1
            # LMDB trusts the pages that it frees, and no start has verified these.
            record = cursor.value()
            layout.decode_entry(layout.entry_index(bytes(cursor.key())), record)
            size_bytes += len(record)
            found = cursor.delete()
    return count, True


def _term_at(transaction: _Transaction, index: int) -> int:
    record = transaction.get(layout.entry_key(index))
    return 0 if record is None else layout.peek_term(record)
