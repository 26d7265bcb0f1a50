"""The benchmark of many series at a small size: every reading is there, and takes few bytes."""

from __future__ import annotations

import pytest

from benchmarks.loads.gateway_loads import Sizes, kept, stored_count
from tests.process.support.disk_use import RING_BYTES
from tests.process.support.nodes import STEADY

SIZES = Sizes(series=5_000, readings=120, rest_s=0)
"""More readings than memory holds, so that a checkpoint writes a segment meanwhile."""

BYTES_PER_READING_MAX = 14
"""The most bytes per reading, including the journal, which still holds every reading."""


@pytest.mark.long
def test_readings_of_many_series_are_stored_once_and_compactly(start_cluster) -> None:
    # The benchmark repeats no write.
    cluster = start_cluster(settings=STEADY)
    figures = dict(kept(cluster, SIZES))
    count = SIZES.series * SIZES.readings
    bytes_per_reading = figures["5,000 series of 120: disk with journal, bytes a reading"]
    assert bytes_per_reading < BYTES_PER_READING_MAX + RING_BYTES / count
    assert stored_count(cluster.leader()) == count
    cluster.wait_equal_state()
