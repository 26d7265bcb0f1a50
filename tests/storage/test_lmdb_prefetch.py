"""A scattered scan requests the records that it touches and no others, and does not depend on that."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from appliance.model import Position
from appliance.storage.lmdb_prefetch import ADVICE_BYTES, Prefetcher
from appliance.storage.lmdb_store import LmdbReader, LmdbStore
from appliance.storage.store import StoreBatch

VALUES = [Random(number).randbytes(ADVICE_BYTES + 1 if number == 50 else 3_000) for number in range(150)]


def key(number: int) -> bytes:
    """Return a key so long that the tree has three levels."""
    return number.to_bytes(400, "big")


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[LmdbReader]:
    with closing(LmdbStore.create(tmp_path)) as store:
        puts = [("blocks", key(number), value) for number, value in enumerate(VALUES)]
        store.commit(StoreBatch(Position(1, 1), puts))
        with store.snapshot() as opened:
            yield opened


def test_the_records_of_a_range_and_its_two_neighbours_are_requested(reader, monkeypatch) -> None:
    requested = bytearray()

    def advise(descriptor: int, offset: int, size_bytes: int, _advice: int) -> None:
        assert size_bytes <= ADVICE_BYTES
        requested.extend(os.pread(descriptor, size_bytes, offset))

    monkeypatch.setattr(os, "posix_fadvise", advise)
    for first in range(1, len(VALUES)):
        requested.clear()
        found = reader.scan_scattered("blocks", key(first), key(first + 2))
        assert [value for _, value in found] == VALUES[first : first + 2]
        touched = VALUES[first - 1 : first + 3]
        assert all(value in requested for value in touched)
        assert len(requested) < sum(map(len, touched)) + 100


@pytest.mark.parametrize("added_count", [0, 100])
def test_a_backup_requests_each_record_once_and_in_time_with_few_reads(
    tmp_path, monkeypatch, added_count
) -> None:
    requests = []
    monkeypatch.setattr(
        os, "posix_fadvise", lambda file, offset, size, _: requests.append(os.pread(file, size, offset))
    )
    with closing(LmdbStore.create(tmp_path)) as store:
        store.commit(
            StoreBatch(Position(1, 1), [("blocks", bytes([1, n]), value) for n, value in enumerate(VALUES)])
        )
        with store.snapshot() as reader:
            store.commit(
                StoreBatch(Position(2, 1), [("blocks", bytes([0, n]), b"") for n in range(added_count)])
            )
            for _, _, value in reader.records():
                assert any(value[:100] in requested for requested in requests)
    assert sum(VALUES[70] in requested for requested in requests) == 1
    assert len(requests) < len(VALUES) / 2


def test_a_reader_goes_on_after_a_snapshot_has_removed_its_file(reader, tmp_path) -> None:
    (tmp_path / "store.1" / "data.mdb").unlink()
    assert list(reader.scan_scattered("blocks", key(7), key(8))) == [(key(7), VALUES[7])]


@pytest.mark.usefixtures("reader")
def test_pages_with_other_content_end_the_requests_quietly(tmp_path, monkeypatch) -> None:
    random, read = Random(1), os.pread

    def read_spoiled(*arguments: int) -> bytes:
        page = bytearray(read(*arguments))
        if page and random.random() < 0.2:
            page[random.randrange(32)] = random.randrange(256)
        return bytes(page)

    monkeypatch.setattr(os, "pread", read_spoiled)
    monkeypatch.setattr(os, "posix_fadvise", lambda *_: None)
    counts = set()
    for _ in range(100):
        with closing(Prefetcher(tmp_path / "store.1" / "data.mdb")) as prefetcher:
            counts.add(len(list(prefetcher.request_range(b"", b"\xff"))))
    assert min(counts) == 0 < max(counts)
