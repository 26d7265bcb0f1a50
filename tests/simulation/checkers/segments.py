"""The segments on a disk are whole, wherever a crash meets a checkpoint or a compaction."""

from __future__ import annotations

from appliance.storage.store import prefix_stop
from appliance.tsdb.format.segments import read_segments
from tests.simulation.failure import require
from tests.simulation.node import Process


def check_segments(process: Process) -> None:
    """Check the store as a start would find it now. Raise CorruptData if it is damaged."""
    with process.core.store.snapshot() as reader:
        for segment in read_segments(reader):
            row_groups = reader.scan("sheets", segment.key, prefix_stop(segment.key))
            size_bytes = sum(len(record) for _, record in row_groups)
            require(
                segment.newest <= reader.position.index and size_bytes == segment.size_bytes,
                "segments_are_whole",
                f"{process.machine.name} at {reader.position.index} has {size_bytes} bytes of {segment}",
            )
