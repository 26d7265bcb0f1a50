"""The count of written bytes follows the commits, and not the page cache."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from appliance.limits import KIB, MIB
from appliance.model import Position
from appliance.storage import wear
from appliance.storage.lmdb_environment import COMMIT_BYTES_MIN
from appliance.storage.lmdb_store import LmdbStore
from appliance.storage.ring_file import RingFile
from appliance.storage.ring_pages import blank_page
from appliance.storage.store import StoreBatch
from appliance.storage.wear import ALLOCATION_BYTES, CHANGE_TIME_BYTES, WRITTEN, WriteCount


def counted_bytes(store: LmdbStore, value: bytes) -> int:
    before_bytes = WRITTEN.total_bytes
    store.commit(StoreBatch(Position(2, 1), [("meta", b"key", value)]))
    return WRITTEN.total_bytes - before_bytes


@pytest.mark.skipif(not wear._THREAD_IO.exists(), reason="this kernel does not count the writes of a thread")
def test_a_transaction_counts_its_pages_and_the_growth_of_its_file(tmp_path: Path) -> None:
    with closing(LmdbStore.create(tmp_path)) as store:
        assert MIB < counted_bytes(store, bytes(MIB)) - ALLOCATION_BYTES <= MIB + 20 * KIB
        small = [counted_bytes(store, bytes([number])) for number in range(10)]
        assert COMMIT_BYTES_MIN <= small[-1] <= 20 * KIB


def test_a_transaction_counts_its_records_on_a_kernel_without_accounting(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(wear, "_THREAD_IO", tmp_path / "missing")
    with closing(LmdbStore.create(tmp_path)) as store:
        assert counted_bytes(store, b"small") == COMMIT_BYTES_MIN + ALLOCATION_BYTES
        assert counted_bytes(store, bytes(MIB)) == MIB + ALLOCATION_BYTES


def test_a_page_of_the_ring_counts_once(tmp_path: Path) -> None:
    with closing(RingFile(tmp_path / "ring", lambda: None)) as ring:
        assert ring.create()
        before_bytes = WRITTEN.total_bytes
        ring.write(0, blank_page(0))
        assert WRITTEN.total_bytes - before_bytes == 4 * KIB


def test_only_an_interval_with_a_write_counts_the_times_of_change() -> None:
    count = WriteCount()
    count.end_interval()
    assert count.total_bytes == 0
    count.add_flush(1)
    count.add_flush(4 * KIB)
    count.end_interval()
    count.end_interval()
    assert count.total_bytes == 8 * KIB + CHANGE_TIME_BYTES
