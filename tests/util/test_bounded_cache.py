"""The cache that is bounded by bytes."""

from __future__ import annotations

import pytest

from appliance.util.bounded_cache import BoundedCache


@pytest.mark.parametrize(
    ("size_bytes", "kept"), [(5, [1, 2]), (6, [1, 2]), (7, [None, 2]), (11, [None, None])]
)
def test_the_oldest_values_are_evicted_above_the_bound(size_bytes, kept):
    cache = BoundedCache(10)
    cache.put("first", 1, 4)
    cache.put("second", 2, size_bytes)
    assert [cache.get("first"), cache.get("second")] == kept


def test_a_replaced_value_counts_no_more():
    cache = BoundedCache(10)
    cache.put("key", 1, 8)
    cache.put("key", 2, 3)
    assert (cache.get("key"), cache.size_bytes) == (2, 3)


def test_one_oversized_value_stays_beside_small_ones():
    cache = BoundedCache(12)
    cache.put_even_if_oversized("first", 1, 100)
    cache.put_even_if_oversized("small", 2, 3)
    assert (cache.get("first"), cache.get("small")) == (1, 2)
    cache.put_even_if_oversized("second", 3, 100)
    assert (cache.get("first"), cache.get("second")) == (None, 3)
