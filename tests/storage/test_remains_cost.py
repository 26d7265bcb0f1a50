"""The readers of a damaged directory need no memory for each record, and read no value needlessly."""

import os
import tracemalloc
from contextlib import closing
from unittest.mock import Mock

import pytest

from appliance.errors import StorageFailed
from appliance.limits import KIB, MIB
from appliance.model import Position
from appliance.storage.lmdb_store import LmdbStore
from appliance.storage.remains.index import Location, RecordIndex
from appliance.storage.remains.indexed_store import temporary_store
from appliance.storage.remains.journal import JournalRemains
from appliance.storage.remains.lmdb_pages import LmdbPages
from appliance.storage.remains.store import StoreRemains
from appliance.storage.store import StoreBatch
from tests.storage.test_remains import KEYS, PAGE, append, environment_with, found_in, journal_with, overwrite

COUNT = 3_000


def traced(work):
    """Return the result of a function, and the peak of the bytes that it allocated."""
    tracemalloc.start()
    try:
        return work(), tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.slow
@pytest.mark.parametrize("lost_pages", [0, 2])
def test_neither_store_nor_journal_keeps_its_keys_in_memory(tmp_path, lost_pages):
    with closing(LmdbStore.create(tmp_path)) as store:
        store.commit(StoreBatch(Position(2, 1), [("blocks", b"%20d" % n, b"") for n in range(COUNT)]))
    for path in (tmp_path / "store.1/data.mdb", journal_with(tmp_path / "j", [append(2, *[1] * COUNT)])):
        overwrite(path, 0, bytes(lost_pages * PAGE))

    def count():
        with (
            StoreRemains.of_data_directory(tmp_path, scratch=tmp_path) as remains,
            closing(JournalRemains(tmp_path / "j", scratch=tmp_path)) as journal,
        ):
            remains.restore_stale("blocks", len)
            with temporary_store(remains.records(), remains.position, tmp_path) as copy:
                return sum(1 for _ in copy.records()), sum(1 for _ in journal.indexes())

    counts, peak_bytes = traced(count)
    assert counts == (COUNT, COUNT)
    assert peak_bytes < 400 * KIB


def test_an_index_beyond_its_cache_goes_to_a_nameless_file_whose_full_disk_is_named(tmp_path):
    index = RecordIndex(tmp_path)
    keys = [b"%500d" % number for number in range(8_000)]
    for key in keys:
        index[key] = Location(1 << 40, 1)
    links = [f"/proc/self/fd/{name}" for name in os.listdir("/proc/self/fd")]
    (file,) = (link for link in links if os.path.realpath(link).startswith(str(tmp_path)))
    assert os.path.getsize(file) > MIB
    assert (list(index), index[keys[0]], list(tmp_path.iterdir())) == (keys, (1 << 40, 1), [])
    index._table.run("PRAGMA max_page_count = 1")
    with pytest.raises(StorageFailed, match="is full; check the free space"):
        index[bytes(100_000)] = Location(0, 0)


@pytest.mark.parametrize("size_bytes", [MIB - 6, MIB - 5, MIB - 4, 3 * MIB])
def test_a_record_of_several_pieces_is_sound(tmp_path, size_bytes):
    assert found_in(environment_with(tmp_path / "e", {b"a": bytes(size_bytes)})) == ([b"a"], [])


def test_a_damaged_size_is_not_read_into_memory(tmp_path):
    path = environment_with(tmp_path / "e", {b"large": bytes(PAGE), b"z": b""})
    overwrite(path, path.read_bytes().index(b"large") - 5, b"\1")
    os.truncate(path, 32 * MIB)
    found, peak_bytes = traced(lambda: found_in(path))
    assert found == ([b"z"], [(b"", b"z")])
    assert peak_bytes < 5 * MIB


def test_the_search_for_a_few_keys_reads_no_other_values(tmp_path, monkeypatch):
    path = environment_with(tmp_path / "e", dict.fromkeys(KEYS, bytes(8_000)) | {b"z": b""})
    monkeypatch.setattr(os, "pread", Mock(wraps=os.pread))
    with closing(LmdbPages(path, prefixes=(b"z",))) as pages:
        assert (list(pages.records), pages.stale) == ([b"z"], {})
    assert os.pread.call_count < 10
