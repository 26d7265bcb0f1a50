"""Trims a log through an entry that the checkpoint covers: a damaged one, or one that new members cannot apply.

After damage, the journal's file is written anew, because LMDB cannot delete from a damaged page.

Invariant: term, vote and all entries after the checkpoint come from the newest commit, with right checksums. The whole
store is verified first, if a salvage could use the trimmed entries to mend it. Runs while no node does.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import closing

from msgspec.structs import replace

from appliance import features
from appliance.errors import Fatal
from appliance.limits import MIB
from appliance.model import Entry, Position
from appliance.replication.integrity.scrub import check_store_record
from appliance.replication.old_levels import follow_levels
from appliance.replication.upkeep.watch_history import read_history_index
from appliance.state import StateMachine
from appliance.storage import layout
from appliance.storage.batch import LOG_START, JournalState, TrimTo
from appliance.storage.directory import JOURNAL_DIRECTORY, DataDirectory
from appliance.storage.files import write_file
from appliance.storage.journal import Journal
from appliance.storage.lmdb_files import DATA_FILE, CheckDepth, FileCheck
from appliance.storage.lmdb_journal import DAMAGED_FILE, JOURNAL_MAP_BYTES
from appliance.storage.lmdb_journal_copy import replace_data_file
from appliance.storage.remains.lmdb_pages import KEYS_STOP, LmdbPages

log = logging.getLogger(__name__)


def trim_old_entry(journal: Journal, checkpoint: Position) -> None:
    """Trim a log that is whole through its first entry that needs the rules of an old level. Raises CorruptData.

    A new member then gets a snapshot in place of the entries of that level. Those stay for watches.
    """
    found = follow_levels(features.FIRST, _whole_log(journal)).old_entry
    if found and found.index <= checkpoint.index:
        journal.commit([TrimTo(found.index, found.term)])


def _whole_log(journal: Journal) -> Iterator[Entry]:
    """Yield the entries since the cluster began, or none if the first is trimmed."""
    index = LOG_START.index
    while entries := journal.read(index + 1, count_max=16, bytes_max=MIB):
        yield from entries
        index += len(entries)


def trim_damaged_log(directory: DataDirectory, finding: str, check: FileCheck | None = None) -> bool:
    """Trim the log if all damage is in entries that the node no longer needs, and return whether it did.

    The directory must then be opened anew. finding: the error that showed the damage. check: one of full depth, which
    gets the progress of each step. Raises CheckCancelled if another thread cancels that, and the log then stays.
    """
    check = check or FileCheck(CheckDepth.FULL)
    folder = directory.path / JOURNAL_DIRECTORY
    file = folder / DATA_FILE
    file_bytes = file.stat().st_size if file.exists() else 0
    try:
        check.begin("the search for the corruption", file_bytes)
        with closing(LmdbPages(file, scratch=folder, count_read=check.count_read)) as pages:
            state = _trimmed_state(pages, directory)
            if state is None:
                return False
            with directory.store.snapshot() as reader:
                history_index = read_history_index(reader)
            if state.anchor.index > history_index:
                _verify_store(directory, check)
            write_file(directory.path / DAMAGED_FILE, f"{finding}\n".encode())
            first_key = layout.entry_key(state.anchor.index + 1)
            records = (
                (key, layout.encode_state(state) if key == layout.STATE_KEY else pages.record(location))
                for key, location in pages.records.between(first_key, KEYS_STOP)
            )
            kept = pages.records.between(first_key, KEYS_STOP)
            check.begin("the copy of the log", sum(location.size_bytes for _, location in kept))
            map_bytes = max(JOURNAL_MAP_BYTES, 2 * file_bytes)
            replace_data_file(folder, records, map_bytes=map_bytes)
    except Fatal as error:
        log.error("the corrupt log is kept: %s", error)
        return False
    log.error("the disk has damaged old log entries, which are trimmed index=%d", state.anchor.index)
    return True


def _trimmed_state(pages: LmdbPages, directory: DataDirectory) -> JournalState | None:
    """Return the journal's state with its anchor behind the damage, or None if anything else may be lost."""
    is_in_entries = pages.lost and all(keys.stop <= min(layout.NAMES_BEHIND_ENTRIES) for keys in pages.lost)
    if not (pages.is_newest and is_in_entries and layout.STATE_KEY in pages.records):
        return None
    state = layout.decode_state(pages.record(pages.records[layout.STATE_KEY]))
    indexes = range(state.last.index, state.anchor.index, -1)
    lost = next((index for index in indexes if layout.entry_key(index) not in pages.records), None)
    if lost is None:
        return state
    checkpoint = directory.store.checkpoint()
    if lost > checkpoint.index:
        return None
    if lost == state.last.index:
        return replace(state, anchor=state.last)
    # An anchor needs its term, which is lost with the entry.
    next_term = layout.peek_term(pages.record(pages.records[layout.entry_key(lost + 1)]))
    if lost < checkpoint.index:
        return replace(state, anchor=Position(lost + 1, next_term))
    # After a crash during a snapshot's install, the log may be of another history than the checkpoint.
    is_same_history = next_term == checkpoint.term or lost <= state.hard_state.commit_index
    return replace(state, anchor=checkpoint) if is_same_history else None


def _verify_store(directory: DataDirectory, check: FileCheck) -> None:
    """Check the store's tree and each of its records. Raises CorruptData."""
    directory.store.check_file(check)
    check.begin("the check of the readings", directory.store.size_bytes())
    with directory.store.snapshot() as reader:
        for record in reader.records():
            check_store_record(*record)
            check.count_read(len(record[1]) + len(record[2]))
        StateMachine.restore(reader)
