"""The journal on LMDB: one environment, one database, layout.py's keys.

Invariant: retained entries are exactly those in (anchor, last] of the state record, which changes
in the transaction that changes the entries. Entries at or below the anchor may still lie there:
they are deleted in bounded portions by the commits that follow a trim, and ignored until then.
A file that is mostly empty, or has a damaged entry among those, is instead copied without them,
a portion after each commit.
`commit` and `begin_boot` on the committer's thread, `read` and `size_bytes` on any.
Measured on 4 KiB pages: one commit sends 16 KB to the device for a small entry.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from contextlib import AbstractContextManager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias

import lmdb

from appliance.errors import CorruptData, StorageFailed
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
from appliance.storage.files import reserve_space, write_file
from appliance.storage.journal import RecoveredJournal
from appliance.storage.lmdb_environment import (
    allocated_bytes,
    create_environment,
    lmdb_errors,
    map_bytes_of,
    open_own_environment,
    used_bytes,
    write_transaction,
)
from appliance.storage.lmdb_files import DATA_FILE, FileCheck
from appliance.storage.lmdb_journal_copy import JournalCopy, open_with_usual_pages, require_room
from appliance.storage.lmdb_leaf_padding import NewestLeaf
from appliance.storage.records import REBUILD_HINT

log = logging.getLogger(__name__)

DAMAGED_FILE: Final = "DISK_DAMAGED"
"""The status reports the disk while this file lies beside the journal's directory."""

JOURNAL_MAP_BYTES: Final = 4 * GIB
"""The map of a journal whose limit is not known, as in a recovery. A larger file gets a larger one."""

SWEEP_ENTRIES_MAX: Final = 2_000
SWEEP_BYTES_MAX: Final = 8 * MIB
"""The most trimmed entries that one commit deletes. It exceeds what a commit usually adds, and bounds the commit's
time: entries that are days old must be read from the disk for it."""

SPARE_BYTES_MAX: Final = 256 * MIB
"""A file is shrunk if it exceeds twice its log by this much. The usual ups and downs of the log stay below that."""

SHRINK_BYTES_MAX: Final = 512 * MIB
"""The most log that is copied for that. A longer one is still kept for a member."""

COPY_ENTRIES_MAX: Final = 2_000
COPY_BYTES_MAX: Final = MIB
"""How much more a commit copies than it has appended. An SD card writes that in a tenth of a second."""

COPY_RETRY_COMMITS: Final = 100
"""The commits between a copy that has written in vain and the next one.

Room to begin one is looked for at each commit, because a node with a full disk makes few."""

RESERVE_STEP_BYTES: Final = MIB
"""The space that is reserved beyond the need, so that few laps of the ring change the file system's records."""

_Transaction: TypeAlias = "lmdb.Transaction[memoryview]"


class _SweepFailed(Exception):
    """A trimmed entry is damaged."""


class _Damage(NamedTuple):
    entry_index: int
    """The log must be trimmed up to here."""

    finding: str


class LmdbJournal:
    """A journal in its own directory. It lacks the entries of the ring: read a node's journal with ring_file.py."""

    def __init__(self, environment: lmdb.Environment) -> None:
        self._directory = Path(environment.path())
        self._copy: JournalCopy | None = None
        self._copied_index = 0
        self._has_copy_failed = False
        self._commits_until_retry = 0
        self._use(environment)

    def _use(self, environment: lmdb.Environment) -> None:
        """Switch to an environment. The one before it closes when its last reader ends."""
        self._environment: lmdb.Environment | None = environment
        with lmdb_errors("journal"):
            self._newest = NewestLeaf(environment, names_behind=layout.NAMES_BEHIND_ENTRIES)
        self._reserved_bytes = 0
        self._swept_index = -1
        """An anchor at or below which no entry is left, or -1."""

        self._damage: _Damage | None = None
        """What a read or the sweep has last found in this file. It ends the sweep, and fails no commit."""

    @classmethod
    def create(cls, directory: Path, *, map_bytes: int = JOURNAL_MAP_BYTES) -> LmdbJournal:
        """Create a new, empty journal. The directory must not exist."""
        return cls(create_environment(directory, map_bytes=map_bytes))

    @classmethod
    def open(
        cls, directory: Path, *, map_bytes: int = JOURNAL_MAP_BYTES, check: FileCheck | None = None
    ) -> LmdbJournal:
        """Open a journal. Raises DataDirectoryRefused if there is none, CorruptData if its file is damaged."""
        return cls(open_with_usual_pages(directory, map_bytes=map_bytes, check=check))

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
            if not reserve_space(self._directory / DATA_FILE, needed_bytes + RESERVE_STEP_BYTES):
                return False
            self._reserved_bytes = needed_bytes + RESERVE_STEP_BYTES
        return True

    def is_sweeping(self) -> bool:
        return self._swept_index == -1 and self._damage is None

    def is_copying(self) -> bool:
        return self._copy is not None

    def begin_boot(self) -> int:
        with lmdb_errors("journal"), self._begin_write() as transaction:
            boot_count = layout.decode_boot_count(transaction.get(layout.BOOT_KEY)) + 1
            transaction.put(layout.BOOT_KEY, layout.encode_boot_count(boot_count))
        return boot_count

    def commit(self, operations: Sequence[JournalOperation]) -> None:
        try:
            state = self._commit(operations)
        except _SweepFailed:
            self._newest.forget()
            state = self._commit(operations)
        self._commits_until_retry -= 1
        if self._copy is None and not self._needs_copy(state):
            self._has_copy_failed = False
        elif self._commits_until_retry <= 0:
            self._advance_copy(state, operations)

    def _commit(self, operations: Sequence[JournalOperation]) -> JournalState:
        with lmdb_errors("journal commit"), self._begin_write() as transaction:
            before = layout.decode_state(transaction.get(layout.STATE_KEY))
            state = before
            for operation in operations:
                state = advance(state, operation, term_at=partial(_term_at, transaction))
                self._apply(transaction, operation)
            if state != before:
                transaction.put(layout.STATE_KEY, layout.encode_state(state))
            if state.anchor.index != self._swept_index and self._damage is None and self._copy is None:
                try:
                    with lmdb_errors("journal"):
                        count, is_done = _sweep(transaction, state)
                except CorruptData as error:
                    self._damage = _Damage(state.anchor.index, str(error))
                    raise _SweepFailed from None
                if count:
                    self._newest.forget()
                self._swept_index = state.anchor.index if is_done else -1
        return state

    def _needs_copy(self, state: JournalState) -> bool:
        assert self._environment is not None, "the journal is closed"
        if self._damage is not None:
            return self._damage.entry_index <= state.anchor.index
        return _is_worth_shrinking(self._environment)

    def _advance_copy(self, state: JournalState, operations: Sequence[JournalOperation]) -> None:
        """Copy a portion after a commit of these operations, and switch to the copy if it is complete."""
        assert self._environment is not None, "the journal is closed"
        map_bytes = map_bytes_of(self._environment)
        if any(isinstance(operation, TruncateFrom | Reset) for operation in operations):
            self._close_copy()
        try:
            if self._copy is None:
                require_room(self._directory, self.size_bytes(), map_bytes=map_bytes)
                self._copy = JournalCopy(self._directory, map_bytes=map_bytes)
                self._copied_index = 0
                self._has_copy_failed = False
            self._copy_entries(self._copy, state, operations)
            if self._copied_index < state.last.index:
                return
            self._copy_other_records(self._copy)
            if self._damage is not None:
                write_file(self._directory.parent / DAMAGED_FILE, f"{self._damage.finding}\n".encode())
        except CorruptData as error:
            self._close_copy()
            if error.log_index is None:
                raise
            return
        except StorageFailed as error:
            if not self._has_copy_failed:
                log.warning("the journal keeps its old file for now: %s", error)
            self._has_copy_failed = True
            if self._copy is not None:
                self._commits_until_retry = COPY_RETRY_COMMITS
            self._close_copy()
            return
        # From here on a failure is fatal, because it is unknown which file has the name.
        self._copy.replace_original()
        self._use(open_own_environment(self._directory, map_bytes=map_bytes))
        self._close_copy()

    def _copy_entries(
        self, copy: JournalCopy, state: JournalState, operations: Sequence[JournalOperation]
    ) -> None:
        appends = [operation for operation in operations if isinstance(operation, Append)]
        sizes_bytes = [len(entry[0]) for append in appends for entry in append.entries]
        bytes_max = COPY_BYTES_MAX + sum(sizes_bytes)
        require_room(self._directory, bytes_max, map_bytes=copy.map_bytes)
        index = max(self._copied_index, state.anchor.index)
        entries = self.read(index + 1, count_max=COPY_ENTRIES_MAX + len(sizes_bytes), bytes_max=bytes_max)
        copy.add(map(layout.encode_entry, entries))
        self._copied_index = index + len(entries)

    def _copy_other_records(self, copy: JournalCopy) -> None:
        with lmdb_errors("journal"), self._begin() as transaction:
            records = ((key, transaction.get(key)) for key in layout.NAMES_BEHIND_ENTRIES)
            copy.add((key, bytes(record)) for key, record in records if record is not None)

    def _close_copy(self) -> None:
        copy, self._copy = self._copy, None
        if copy is not None:
            # The next copy or start deletes what remains.
            with suppress(StorageFailed):
                copy.close()

    def read(self, first_index: int, *, count_max: int, bytes_max: int) -> list[Entry]:
        entries: list[Entry] = []
        size_bytes = 0
        with lmdb_errors("journal"), self._begin() as transaction:
            state = layout.decode_state(transaction.get(layout.STATE_KEY))
            if not state.anchor.index < first_index <= state.last.index:
                return entries
            self._report_known_damage(first_index)
            count = min(count_max, state.last.index - first_index + 1)
            try:
                with lmdb_errors("journal"), transaction.cursor() as cursor:
                    for index in range(first_index, first_index + count):
                        found = cursor.next() if entries else cursor.set_range(layout.entry_key(index))
                        if not found or cursor.key() != layout.entry_key(index):
                            raise CorruptData(f"journal entry {index}", f"is missing; {REBUILD_HINT}")
                        if entries and size_bytes + len(cursor.value()) - layout.ENTRY_OVERHEAD > bytes_max:
                            break
                        entry = layout.decode_entry(index, cursor.value())
                        size_bytes += len(entry[0])
                        entries.append(entry)
            except CorruptData as error:
                error.log_index = first_index + len(entries)
                self._damage = _Damage(error.log_index, str(error))
                raise
        return entries

    def _report_known_damage(self, first_index: int) -> None:
        """Raise CorruptData if damage needs the node's help: a trim past it, or a start because the copy has failed."""
        if (damage := self._damage) is None:
            return
        error = CorruptData("old log", damage.finding)
        if first_index <= damage.entry_index:
            error.log_index = damage.entry_index
            raise error
        # A damaged file cannot be swept, and would only grow.
        if self._has_copy_failed:
            raise error

    def size_bytes(self) -> int:
        assert self._environment is not None, "the journal is closed"
        return _retained_bytes(self._environment)

    def spare_bytes(self) -> int:
        environment = self._environment
        assert environment is not None, "the journal is closed"
        return allocated_bytes(environment) - _retained_bytes(environment)

    def close(self) -> None:
        """Drop the reference to the environment. It closes when the reads in other threads have ended too."""
        self._close_copy()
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


def shrinkable_log_bytes(file_bytes: int) -> int:
    """Return the most log with which a file of this size counts as mostly empty. Negative for a small file."""
    return (file_bytes - SPARE_BYTES_MAX) // 2


def copied_log_bytes_max(file_bytes: int) -> int:
    """Return the most log that is copied to shrink a file of this size."""
    return min(shrinkable_log_bytes(file_bytes), SHRINK_BYTES_MAX)


def _is_worth_shrinking(environment: lmdb.Environment) -> bool:
    bytes_max = copied_log_bytes_max(allocated_bytes(environment))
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
