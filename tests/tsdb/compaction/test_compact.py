"""The size of a compaction's transactions."""

from __future__ import annotations

import pytest

from appliance.state import StateOptions
from appliance.state.operations import write_readings
from appliance.tsdb.options import SegmentSizes
from tests.state.fakes import Cluster, columns

SERIES = 45
SIZES = SegmentSizes(own_tail_readings_min=32, segments_per_compaction=8, batch_readings_max=500)


def write_and_compact(cluster: Cluster, *, per_checkpoint: int) -> list[int]:
    """Write the segments of one compaction. Return the number of series in each of its batches."""
    for _ in range(SIZES.segments_per_compaction):
        times = [10 * cluster.state.position.index + step for step in range(per_checkpoint)]
        written = [
            columns(times, [(time + one) ** 0.5 for time in times], f"s{one}") for one in range(SERIES)
        ]
        cluster.apply(write_readings(written))
        cluster.checkpoint()
    before = cluster.hash()
    counts = []
    while batch := cluster.compact_some():
        counts.append(len(batch.refs))
    assert cluster.hash() == before
    assert sum(counts) == SERIES
    return counts


@pytest.mark.slow
def test_batches_keep_their_size_while_segments_pile_up_and_count_older_readings_that_get_blocks() -> None:
    cluster = Cluster(StateOptions(page_bytes=160, segments=SIZES))

    first, *_, last = (write_and_compact(cluster, per_checkpoint=3) for _ in range(6))
    assert len(last) <= len(first) + 1
    assert max(last) * 3 * SIZES.segments_per_compaction <= 1.5 * SIZES.batch_readings_max

    with_blocks = write_and_compact(cluster, per_checkpoint=4)
    assert max(with_blocks) * 6 * 3 * SIZES.segments_per_compaction <= SIZES.batch_readings_max
