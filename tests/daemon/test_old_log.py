"""Which damage to the log a node can go on with, and when it finds damage in a large file."""

from __future__ import annotations

import random
import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from appliance.daemon.data_files.old_log import trim_damaged_log
from appliance.errors import CorruptData
from appliance.model import HardState, MemberId, Position
from appliance.replication.upkeep.watch_history import history_record
from appliance.state import StateMachine
from appliance.state.operations import put_key
from appliance.storage import lmdb_files, lmdb_journal, lmdb_journal_copy
from appliance.storage.batch import Append, SetHardState, TrimTo
from appliance.storage.directory import DataDirectory
from appliance.storage.lmdb_journal import DAMAGED_FILE
from appliance.storage.recovery import recover
from appliance.storage.store import StoreBatch
from tests.node.recovery.founders import entry_of, open_directory

LAST = 80
HARD = HardState(2, MemberId(12), LAST - 30, LAST)


def value_of(index: int) -> bytes:
    return random.Random(index).randbytes(150)


ENTRIES = [(entry_of(put_key(f"k{one}", value_of(one))), one, 1 + (one > 60)) for one in range(2, LAST + 1)]


def make_node(folder: Path, checkpoint: int) -> None:
    with open_directory(folder) as directory:
        directory.journal.begin_boot()
        directory.journal.commit([Append(tuple(ENTRIES)), SetHardState(HARD)])
        state = StateMachine()
        for entry, index, term in ENTRIES[: checkpoint - 1]:
            state.apply_entry(index, term, entry)
        for batch in state.capture_checkpoint().batches(directory.store.snapshot):
            directory.store.commit(batch)


def spoil(file: Path, mark: bytes) -> None:
    assert mark in file.read_bytes()
    file.write_bytes(file.read_bytes().replace(mark, bytes(len(mark))))


def trim(folder: Path) -> Position | None:
    """Return the new anchor, after checking that all behind it is kept. None if the log was left as it was."""
    file = folder / "data/journal/data.mdb"
    before = file.read_bytes()
    with open_directory(folder) as directory:
        is_trimmed = trim_damaged_log(directory, "why")
    assert (file.read_bytes() != before) == (folder / "data" / DAMAGED_FILE).exists() == is_trimmed
    if not is_trimmed:
        return None
    with open_directory(folder) as directory:
        found, plan = recover(directory.journal, directory.store)
        assert (found.hard_state, found.boot_count, plan.last) == (HARD, 1, Position(LAST, 2))
        kept = directory.journal.read(plan.anchor.index + 1, count_max=LAST, bytes_max=1 << 20)
        assert kept == ENTRIES[plan.anchor.index - 1 :]
    return plan.anchor


@pytest.mark.parametrize(
    ("damaged", "checkpoint", "anchor"),
    [
        ([], 40, None),
        ([2, 20], 40, Position(21, 1)),
        ([60], 70, Position(61, 2)),
        ([40], 40, Position(40, 1)),
        ([70], 70, Position(70, 2)),
        ([60], 60, None),
        ([20, 41], 40, None),
        ([LAST], LAST, Position(LAST, 2)),
        ([LAST], LAST - 1, None),
    ],
)
def test_a_log_is_trimmed_only_through_entries_that_the_checkpoint_holds(
    tmp_path, damaged, checkpoint, anchor
):
    make_node(tmp_path, checkpoint)
    for index in damaged:
        spoil(tmp_path / "data/journal/data.mdb", value_of(index))
    assert trim(tmp_path) == anchor


@pytest.mark.parametrize(
    ("part", "mark"), [("store.1", value_of(9)), ("journal", b"fboot")], ids=["store", "boots"]
)
def test_the_log_stays_for_a_salvage_if_more_is_damaged(tmp_path, part, mark):
    make_node(tmp_path, 40)
    spoil(tmp_path / "data/journal/data.mdb", value_of(20))
    spoil(tmp_path / "data" / part / "data.mdb", mark)
    assert trim(tmp_path) is None


@pytest.mark.parametrize("damaged", [2, 39, 40, 41, LAST])
def test_a_start_verifies_the_log_from_the_checkpoint_on_and_a_read_the_rest(tmp_path, damaged):
    make_node(tmp_path, 40)
    spoil(tmp_path / "data/journal/data.mdb", value_of(damaged))
    with open_directory(tmp_path) as directory:
        if damaged < 40:
            assert recover(directory.journal, directory.store)[0].hard_state == HARD
        else:
            with pytest.raises(CorruptData, match=f"entry {damaged}"):
                recover(directory.journal, directory.store)
        with pytest.raises(CorruptData, match=f"entry {damaged}"):
            directory.journal.read(2, count_max=LAST, bytes_max=1 << 20)


def test_the_store_is_not_read_for_entries_that_only_a_member_could_use(tmp_path):
    make_node(tmp_path, 40)
    with open_directory(tmp_path) as directory:
        directory.store.commit(StoreBatch(directory.store.checkpoint(), [history_record(30)]))
    spoil(tmp_path / "data/journal/data.mdb", value_of(20))
    spoil(tmp_path / "data/store.1/data.mdb", value_of(9))
    assert trim(tmp_path) == Position(21, 1)


def test_damage_that_the_sweep_meets_on_a_full_disk_fails_no_commit_and_is_mended(tmp_path, monkeypatch):
    monkeypatch.setattr(lmdb_journal_copy, "FREE_BYTES_MIN", 1 << 60)
    make_node(tmp_path, 40)
    spoil(tmp_path / "data/journal/data.mdb", value_of(20))
    with open_directory(tmp_path) as directory:
        directory.journal.commit([TrimTo(30, 1)])
        with pytest.raises(CorruptData, match="entry 20") as raised:
            directory.journal.read(31, count_max=1, bytes_max=0)
        assert raised.value.is_in_log
    assert trim(tmp_path) == Position(30, 1)


@pytest.mark.parametrize(("trimmed", "is_shrunk"), [(5, False), (75, True)])
def test_the_first_commit_gives_back_a_file_that_is_large_and_nearly_empty(
    tmp_path, monkeypatch, trimmed, is_shrunk
):
    make_node(tmp_path, LAST)
    monkeypatch.setattr(lmdb_journal, "SWEEP_ENTRIES_MAX", 2)
    with open_directory(tmp_path) as directory:
        directory.journal.commit([TrimTo(trimmed, ENTRIES[trimmed - 2][2])])
    file = tmp_path / "data/journal/data.mdb"
    size_bytes = file.stat().st_size
    monkeypatch.setattr(lmdb_journal, "SPARE_BYTES_MAX", 10_000)
    monkeypatch.setattr(lmdb_journal, "SHRINK_BYTES_MAX", 10_000)
    with open_directory(tmp_path) as directory:
        directory.journal.commit([])
        found = directory.journal.recover()
        assert (found.hard_state, found.boot_count) == (HARD, 1)
        assert (
            directory.journal.read(trimmed + 1, count_max=LAST, bytes_max=1 << 20) == ENTRIES[trimmed - 1 :]
        )
    assert (file.stat().st_size < size_bytes / 2) == is_shrunk


@pytest.mark.slow
def test_no_zeroed_sector_costs_a_vote_or_a_later_entry(tmp_path):
    make_node(tmp_path, 70)
    file = tmp_path / "data/journal/data.mdb"
    sound = file.read_bytes()
    old_page = sound.index(value_of(10)) // 4_096
    for offset in range(0, len(sound), 512):
        file.write_bytes(sound[:offset] + bytes(512) + sound[offset + 512 :])
        (tmp_path / "data" / DAMAGED_FILE).unlink(missing_ok=True)
        if not trim(tmp_path) and offset // 4_096 == old_page:
            # Then the sector must be the unused middle of its page.
            with open_directory(tmp_path) as directory:
                directory.journal.recover()


@pytest.mark.parametrize(("part", "folder"), [("store", "store.1"), ("journal", "journal")])
def test_a_large_file_is_walked_after_an_unclean_end_until_it_passes(tmp_path, monkeypatch, part, folder):
    make_node(tmp_path, LAST)
    monkeypatch.setattr(lmdb_files, "WALK_BYTES_MAX", 0)
    with (tmp_path / "data" / folder / "data.mdb").open("r+b") as file:
        file.seek(file.read().index(value_of(40)) // 4_096 * 4_096)
        file.write(bytes(4_096))
    with open_directory(tmp_path) as directory:
        assert getattr(directory, part)
        shutil.copytree(directory.path, tmp_path / "crashed/data")
    for _ in range(2):
        with open_directory(tmp_path / "crashed") as directory, pytest.raises(CorruptData, match="corrupt"):
            getattr(directory, part)


@pytest.mark.parametrize("has_crashed", [False, True])
def test_a_look_at_the_identity_neither_causes_nor_spares_a_walk(tmp_path, monkeypatch, has_crashed):
    make_node(tmp_path, LAST)
    if has_crashed:
        (tmp_path / "data/LOCK").write_text("7\n")
    monkeypatch.setattr(lmdb_files, "WALK_BYTES_MAX", 0)
    monkeypatch.setattr(lmdb_files, "TreeWalk", walk := Mock(wraps=lmdb_files.TreeWalk))
    DataDirectory.open_as_found(tmp_path / "data").close()
    with open_directory(tmp_path) as directory:
        assert directory.store.checkpoint().index == LAST
    assert walk.called == has_crashed
