"""Spools at their limits, on a node in memory. Their costs are counted, because a healthy node never has the file."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from appliance.ingest.spool.merger import SPAN_BYTES_MAX
from appliance.ingest.spool.records import RECORD_READINGS_MAX, spooled_reading
from appliance.ingest.spool.spool import scan
from appliance.storage.spool_frames import FRAME_OVERHEAD_BYTES, MARKER, SLICE_BYTES, encode_frames
from tests.ingest.spool.memory import MemorySpoolFile
from tests.ingest.spool.spool_files import SERIES, file_of, merge, record
from tests.memory_node import NOW_NS, memory_node
from tests.state.broker import changes as c


@pytest.mark.parametrize(
    "data",
    [
        pytest.param(MARKER * (SLICE_BYTES // 2), id="markers"),
        pytest.param(encode_frames([b"\xff" * 64] * (SLICE_BYTES // 50), 0), id="frames without records"),
        pytest.param(encode_frames([b"\xff" * 3 * SLICE_BYTES], 0), id="one long frame"),
    ],
)
def test_a_damaged_file_is_read_at_most_twice(data: bytes) -> None:
    file = MemorySpoolFile()
    file.data = data
    with patch.object(file, "read", wraps=file.read) as read:
        assert scan(file).damaged_bytes == len(data)
    # Slices overlap by the header of a frame.
    assert sum(call.args[1] - FRAME_OVERHEAD_BYTES for call in read.call_args_list) <= 2 * len(data)


@pytest.mark.parametrize(("more", "count"), [(-1, 1), (0, 1), (1, 2)])
async def test_an_operation_takes_readings_up_to_its_limit(more: int, count: int) -> None:
    readings = [spooled_reading((SERIES, NOW_NS - n, 1.0)) for n in range(1, RECORD_READINGS_MAX + more)]
    async with memory_node() as node:
        await merge(node, file_of(record(1.0, readings=readings), record(1.0)))
        assert node.state.reading_count == RECORD_READINGS_MAX + more
        assert sum(each.change_broker.HasField("spool") for each in node.operations) == count


async def test_large_retained_messages_are_merged_in_bounded_operations() -> None:
    records = [record(1.0, changes=[c.retain(f"t{n}", bytes(SPAN_BYTES_MAX // 5))]) for n in range(12)]
    async with memory_node() as node:
        await merge(node, file_of(*records))
        assert node.state.broker.merged_retained_count == len(records)
        assert max(each.ByteSize() for each in node.operations) <= SPAN_BYTES_MAX
