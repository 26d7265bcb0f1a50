"""A journal moves to a new file beside its commits, to give space back or to leave damaged pages behind."""

from __future__ import annotations

import random
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from appliance.errors import CorruptData, StorageFailed
from appliance.limits import MIB
from appliance.model import Entry, HardState, MemberId
from appliance.storage import lmdb_journal, lmdb_journal_copy, lmdb_maps
from appliance.storage.batch import Append, BeginLap, Reset, SetHardState, TrimTo, TruncateFrom
from appliance.storage.lmdb_journal import LmdbJournal
from tests.storage.journal_files import content, spoil_in_place
from tests.storage.memory import MemoryDisk, MemoryJournal
from tests.storage.open_files import open_files

LAST = 300


def entry(index: int, term: int = 1) -> Entry:
    return random.Random(index).randbytes(3_000), index, term


FILL = [Append(tuple(map(entry, range(2, LAST + 1))))]


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "journal/data.mdb"


@pytest.fixture
def journal(file: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[LmdbJournal]:
    monkeypatch.setattr(lmdb_journal, "SPARE_BYTES_MAX", MIB // 2)
    monkeypatch.setattr(lmdb_journal, "COPY_ENTRIES_MAX", 8)
    with closing(LmdbJournal.create(file.parent, map_bytes=16 * MIB)) as journal:
        journal.commit(FILL)
        yield journal


def finish(journal: LmdbJournal) -> None:
    for _ in range(LAST):
        if not journal.is_copying():
            return
        journal.commit([])
    raise AssertionError("the copy has no end")


@pytest.mark.parametrize("seed", range(8))
def test_no_commit_is_lost_by_the_copy_or_by_a_crash_during_it(journal, file, tmp_path, seed):
    rng = random.Random(seed)
    model = MemoryJournal(MemoryDisk())
    model.commit(FILL)
    assert journal.begin_boot() == model.begin_boot()
    operations = [TrimTo(LAST - 30, 1)]
    for term in range(2, 10):
        operations += [SetHardState(HardState(term, MemberId(term))), BeginLap(term)]
        journal.commit(operations)
        model.commit(operations)
        with closing(LmdbJournal.open(shutil.copytree(file.parent, tmp_path / "crashed"))) as crashed:
            assert content(journal) == content(crashed) == content(model)
            assert journal.state_and_lap() == crashed.state_and_lap() == model.state_and_lap()
        shutil.rmtree(tmp_path / "crashed")
        state, _ = model.state_and_lap()
        index = rng.randint(state.anchor.index + 1, state.last.index)
        operations, next_index = rng.choice(
            [
                ([], state.last.index + 1),
                ([TrimTo(*model.read(index, count_max=1, bytes_max=0)[0][1:])], state.last.index + 1),
                ([TruncateFrom(state.anchor.index + 2)], state.anchor.index + 2),
                ([Reset(state.anchor.index + 1, term)], state.anchor.index + 2),
            ]
        )
        operations.append(Append(tuple(entry(next_index + offset, term) for offset in range(10))))
    assert file.stat().st_size < MIB


@pytest.mark.parametrize(("trimmed", "is_copied"), [(150, False), (250, True)])
def test_only_a_file_that_is_mostly_empty_is_copied(journal, trimmed, is_copied):
    journal.commit([TrimTo(trimmed, 1)])
    assert journal.is_copying() == is_copied


def test_a_reader_of_the_old_file_outlasts_the_copy(journal, file):
    with journal._begin() as reader:
        journal.commit([TrimTo(LAST - 30, 1)])
        finish(journal)
        assert file.stat().st_size < MIB / 2
        assert sum(len(bytes(record)) for _, record in reader.cursor()) > MIB / 2


def test_a_copy_gives_way_on_a_full_disk_and_begins_again_with_room(journal, file, monkeypatch):
    monkeypatch.setattr(lmdb_journal, "COPY_RETRY_COMMITS", 3)
    journal.commit([TrimTo(LAST - 30, 1)])
    with monkeypatch.context() as patch:
        patch.setattr("appliance.storage.lmdb_journal_copy.FREE_BYTES_MIN", 1 << 60)
        finish(journal)
        assert list(file.parent.iterdir()) == [file]
        assert file.stat().st_size > MIB
    for _ in range(3):
        assert not journal.is_copying(), "each attempt wears the disk"
        journal.commit([])
    finish(journal)
    assert file.stat().st_size < MIB / 2


def trim_on_a_full_disk(journal: LmdbJournal) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(lmdb_journal_copy, "FREE_BYTES_MIN", 1 << 60)
        journal.commit([TrimTo(LAST - 30, 1)])


def test_a_copy_that_had_no_room_to_begin_does_so_with_the_next_trim(journal, file):
    """A node that refuses writes for lack of space makes few other commits."""
    trim_on_a_full_disk(journal)
    journal.commit([TrimTo(LAST - 20, 1)])
    finish(journal)
    assert file.stat().st_size < MIB / 2
    assert set(open_files(file.parent)) == {file.resolve()}, "the old file still takes its space"


def test_a_disk_that_was_full_once_does_not_make_later_damage_stop_all_reads(journal, file):
    trim_on_a_full_disk(journal)
    journal.commit([Append(tuple(map(entry, range(LAST + 1, 3 * LAST))))])
    spoil_in_place(file, entry(LAST)[0])
    with pytest.raises(CorruptData):
        journal.read(LAST, count_max=1, bytes_max=0)
    assert journal.read(LAST + 1, count_max=1, bytes_max=0) == [entry(LAST + 1)]


def test_the_journal_keeps_its_map_while_a_second_store_has_the_addresses(journal, monkeypatch):
    journal.commit([TrimTo(LAST - 30, 1)])
    monkeypatch.setattr(lmdb_maps, "mappable_bytes", lambda *_: MIB)
    finish(journal)
    journal.commit([Append(((bytes(2 * MIB), LAST + 1, 1),))])


def test_a_copy_that_would_lack_a_record_replaces_nothing(journal, file):
    before = file.read_bytes()
    with pytest.raises(StorageFailed):
        lmdb_journal_copy.replace_data_file(file.parent, iter([(b"b", b""), (b"a", b"")]), map_bytes=MIB)
    assert file.read_bytes() == before


def test_damage_that_the_copy_meets_is_reported_until_it_is_trimmed(journal, file, tmp_path):
    spoil_in_place(file, entry(20)[0])
    spoil_in_place(file, entry(60)[0])
    journal.commit([TrimTo(30, 1)])
    finish(journal)
    with pytest.raises(CorruptData) as raised:
        journal.read(31, count_max=1, bytes_max=0)
    assert raised.value.log_index == 60
    journal.commit([TrimTo(61, 1)])
    finish(journal)
    assert "entry 60" in (tmp_path / "DISK_DAMAGED").read_text()
    assert journal.recover().last.index == LAST
