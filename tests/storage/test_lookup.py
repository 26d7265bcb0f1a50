"""One record of a store is found without LMDB, at a cost that does not grow with the store."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from appliance.errors import CorruptData
from appliance.model import Position
from appliance.storage.lmdb_store import LmdbStore
from appliance.storage.remains.lmdb_pages import UnreliableFile
from appliance.storage.remains.store import find_record
from appliance.storage.store import StoreBatch


def key_of(number: int) -> bytes:
    """Return a key so long that the tree gets several levels."""
    return (b"%05d" % number).ljust(300, b"-")


@pytest.fixture
def data(tmp_path: Path) -> Path:
    with closing(LmdbStore.create(tmp_path)) as store:
        puts = [("keys", key_of(number), b"value %d." % number) for number in range(0, 1_000, 2)]
        store.commit(StoreBatch(Position(2, 1), puts))
    return tmp_path


def test_each_key_is_found_and_none_between(data: Path) -> None:
    for number in range(1_001):
        expected = b"value %d." % number if number in range(0, 1_000, 2) else None
        assert find_record(data, "keys", key_of(number)) == expected


def test_an_empty_store_has_no_record(tmp_path: Path) -> None:
    LmdbStore.create(tmp_path).close()
    assert find_record(tmp_path, "meta", b"features") is None


def test_only_the_pages_on_the_way_are_read(data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    read, sizes = UnreliableFile.read, []

    def counting(file: UnreliableFile, offset: int, size_bytes: int) -> bytes:
        sizes.append(size_bytes)
        return read(file, offset, size_bytes)

    monkeypatch.setattr(UnreliableFile, "read", counting)
    assert find_record(data, "keys", key_of(500))
    assert sum(sizes) < 8 * 4_096 < (data / "store.1/data.mdb").stat().st_size / 4


@pytest.mark.parametrize(("sound", "damaged"), [(b"value 500.", b"value 5oo."), (b"00500-", b"00501-")])
def test_a_damaged_record_does_not_count_as_absent(data: Path, sound: bytes, damaged: bytes) -> None:
    file = data / "store.1/data.mdb"
    file.write_bytes(file.read_bytes().replace(sound, damaged))
    with pytest.raises(CorruptData):
        find_record(data, "keys", key_of(500))
