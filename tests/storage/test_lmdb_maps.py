"""A map fits its file, and the addresses that the process has."""

import resource
from contextlib import closing

import pytest

from appliance.config.load import Config
from appliance.config.sections import StorageOptions
from appliance.daemon.data_files import maps
from appliance.errors import StorageFailed
from appliance.limits import GIB, KIB, MIB
from appliance.model import Position
from appliance.storage import lmdb_maps, lmdb_store
from appliance.storage.lmdb_store import LmdbStore
from appliance.storage.store import StoreBatch

# 39 bits of addresses, with the libraries as low as the kernel's randomisation puts them.
PI_4 = b"""00400000-40000000 r-xp 00000000 b3:02 17 /usr/bin/raftberry
7f40000000-7f80000000 rw-p 00000000 00:00 0
7fffc00000-8000000000 rw-p 00000000 00:00 0 [stack]
"""
VSYSCALL = b"ffffffffff600000-ffffffffff601000 --xp 00000000 00:00 0 [vsyscall]\n"


@pytest.mark.parametrize(
    ("limit_bytes", "free_gib"), [(resource.RLIM_INFINITY, 504), (100 * GIB, 94), (6 * GIB, 2), (GIB, 0)]
)
def test_the_largest_gap_and_the_limit_bound_a_map_and_leave_a_reserve(limit_bytes, free_gib):
    assert lmdb_maps.mappable_bytes(PI_4 + VSYSCALL, limit_bytes) == free_gib * GIB


def test_the_manuals_quota_fits_a_pi_4_with_its_log_and_a_snapshot(monkeypatch):
    free_bytes = lmdb_maps.mappable_bytes(PI_4, resource.RLIM_INFINITY)
    monkeypatch.setattr(maps, "free_address_bytes", lambda: free_bytes)
    monkeypatch.setattr(maps, "store_map_bytes_max", maps.store_map_bytes_max.__wrapped__)
    sizes = maps.map_sizes(Config(storage=StorageOptions(size_max_bytes=250 * GIB)))
    assert 2 * sizes.store_map_bytes + sizes.journal_map_bytes <= free_bytes
    assert maps.mappable_quota_bytes(sizes) >= 250 * GIB
    assert maps.mappable_log_bytes(sizes) >= 25 * GIB


@pytest.mark.parametrize(("wanted", "file", "size"), [(64, 1, 64), (64, 64, 68), (4, 4, 5), (900, 1, 500)])
def test_a_map_has_headroom_within_the_free_addresses(monkeypatch, wanted, file, size):
    monkeypatch.setattr(lmdb_maps, "free_address_bytes", lambda: 500 * GIB + 1)
    assert lmdb_maps.map_size_bytes(wanted_bytes=wanted * GIB, file_bytes=file * GIB) == size * GIB


def test_a_store_that_has_filled_its_map_warned_before_and_opens_with_a_larger_one(tmp_path):
    def fill():
        with closing(LmdbStore.create(tmp_path, map_bytes=MIB)) as store:
            assert not store.is_map_nearly_full()
            for index in range(2, 200):
                try:
                    store.commit(StoreBatch(Position(index, 1), [("keys", b"%d" % index, bytes(15 * KIB))]))
                except StorageFailed:
                    break
            assert store.is_map_nearly_full()

    fill()
    with closing(LmdbStore.open(tmp_path, map_bytes=MIB)) as store:
        store.commit(StoreBatch(Position(200, 1), [("keys", b"more", bytes(200 * KIB))]))
        assert not store.is_map_nearly_full()


def test_an_install_outgrows_the_map_of_the_store_that_it_replaces(tmp_path, monkeypatch):
    monkeypatch.setattr(lmdb_store, "INSTALL_TRANSACTION_BYTES", 100 * KIB)
    records = [("keys", b"%03d" % number, bytes(30 * KIB)) for number in range(150)]
    installer = LmdbStore.create(tmp_path, map_bytes=MIB).begin_install(Position(2, 1))
    installer.add(records)
    with closing(installer.finish()) as store, store.snapshot() as reader:
        assert list(reader.records()) == records
        assert not store.is_map_nearly_full()
