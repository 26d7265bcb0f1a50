"""The cache of series in row groups never answers for another record, and keeps its bound in real memory."""

import tracemalloc

import numpy as np
import pytest

from appliance.tsdb.format.row_groups import Readings, encode_row_group
from appliance.tsdb.query import reader
from appliance.tsdb.query.reader import DecodedSeries


def row_group(first_value, series_count=2, count=3):
    refs = np.arange(series_count).repeat(count)
    times = np.tile(np.arange(count), series_count)
    return encode_row_group(Readings(refs, times, first_value + np.arange(len(refs))))


def test_a_series_is_decoded_once_for_each_content_of_its_record():
    cache = DecodedSeries()
    found = cache.get(b"key", row_group(10), 1)
    assert found[1].tolist() == [13, 14, 15]
    assert cache.get(b"key", row_group(10), 1)[1] is found[1]
    assert cache.get(b"key", row_group(10), 0)[1].tolist() == [10, 11, 12]
    assert cache.get(b"key", row_group(20), 1)[1].tolist() == [23, 24, 25]
    with pytest.raises(ValueError, match="read-only"):
        found[1][0] = 0


@pytest.mark.parametrize(("series_count", "count"), [(2, 1), (100, 20), (1, 2_000)])
@pytest.mark.slow
def test_the_cache_keeps_its_bound_with_keys_and_objects(series_count, count, monkeypatch):
    monkeypatch.setattr(reader, "DECODED_BYTES_MAX", 200_000)
    cache = DecodedSeries()
    records = [bytearray(row_group(number, series_count, count)) for number in range(600)]
    tracemalloc.start()
    try:
        for record in records:
            cache.get(b"key", bytes(record), series_count - 1)
        size_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert 100_000 < size_bytes <= 200_000
