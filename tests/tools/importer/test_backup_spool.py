"""The spool in a backup as a source of an import."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from appliance.ingest.spool.records import spooled_reading
from appliance.state.operations import delete_series
from appliance.tools.importer.backup import read_backup
from appliance.tools.importer.collected import Collected
from raftberry.internal.v1.spool_pb2 import SpoolRecord
from raftberry.v1 import reading_pb2
from tests.ingest.spool.spool_files import SERIES, file_of, merge, record
from tests.memory_node import NOW_NS, memory_node

VALUES = {"float": 1.5, "integer": -(1 << 62) - 1, "huge": 1 << 63, "text": b"open"}


async def test_the_readings_that_wait_are_taken_exactly_and_merged_ones_are_not(tmp_path: Path) -> None:
    path = tmp_path / "lone.backup"
    rows = [(("hall", metric), NOW_NS, value) for metric, value in VALUES.items()]
    (tmp_path / "spool").write_bytes(
        file_of(record(7.0), SpoolRecord(readings=map(spooled_reading, rows))).data
    )
    async with memory_node() as node:
        await merge(node, file_of(record(7.0)))
        await node.commit(delete_series(*SERIES))
        node._data = tmp_path
        stream = await node.backup(reading_pb2.CONSISTENCY_LOCAL, deadline_ns=None)
        path.write_bytes(b"".join([chunk async for chunks in stream for chunk in chunks]))
        await stream.aclose()
    with closing(Collected()) as collected:
        assert read_backup(path, collected) == (len(VALUES), [])
        collected.finish()
        assert {
            collected.series[piece.series[index]].metric: (
                piece.times[index],
                collected.value_of(piece, index),
            )
            for piece in collected.readings()
            for index in range(piece.size)
        } == {metric: (NOW_NS, value) for metric, value in (VALUES | {"text": "open"}).items()}
