"""A process opens its store anew for each serving phase, also after an error."""

import gc
from contextlib import closing

import pytest

from appliance.errors import StorageFailed
from appliance.limits import MIB
from appliance.storage.lmdb_store import LmdbStore


def test_a_store_opens_although_garbage_still_refers_to_its_environment(tmp_path):
    gc.disable()
    try:
        with closing(LmdbStore.create(tmp_path, map_bytes=MIB)) as store:
            cycle = [store.snapshot()]
            cycle.append(cycle)
            del cycle
        with closing(LmdbStore.open(tmp_path, map_bytes=MIB)) as reopened:
            assert reopened.checkpoint().index == 1
    finally:
        gc.enable()


def test_a_store_that_is_in_use_is_not_opened_twice(tmp_path):
    with (
        closing(LmdbStore.create(tmp_path, map_bytes=MIB)),
        pytest.raises(StorageFailed, match="already open"),
    ):
        LmdbStore.open(tmp_path, map_bytes=MIB)
