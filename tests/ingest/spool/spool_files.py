"""Makes the spool's files, and merges them into a node in memory."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from appliance.ingest.spool.merger import SpoolMerger
from appliance.ingest.spool.records import spooled_reading
from appliance.ingest.spool.spool import Spool
from appliance.storage.spool_frames import encode_frames
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1.spool_pb2 import SpoolRecord
from tests.ingest.spool.memory import MemorySpoolFile, memory_spool
from tests.memory_node import CLUSTER_ID, NOW_NS, MemoryNode, until

HOUR_NS = 3_600 * SECOND_NS
SERIES = ("door", "open")
GOLDEN = (
    "524253014f000000592763f11383c086090900000000000000100119ff0000000000000020012a04080210033100406c1a62cd8718"
    "3a080a060a0174120131421e0a04646f6f7212046f70656e1900406c1a62cd871821000000000000f83f"
)


def record(value: float, time_ns: int = NOW_NS, known_ns: int = 0, **fields: object) -> SpoolRecord:
    readings = [spooled_reading((SERIES, time_ns, value), known_ns)]
    return SpoolRecord(
        **{"cluster_id": CLUSTER_ID, "time_unix_nano": time_ns, "readings": readings, **fields}
    )


def file_of(*records: SpoolRecord, writer: int = 9) -> MemorySpoolFile:
    for number, each in enumerate(records, 1):
        each.writer, each.number = writer, number
    file = MemorySpoolFile()
    file.data = encode_frames([each.SerializeToString() for each in records], 0)
    return file


@contextmanager
def merging(node: MemoryNode, file: MemorySpoolFile) -> Iterator[Spool]:
    spool = memory_spool(node.clock, file)
    merger = SpoolMerger(node.core, spool, lambda _: None, lambda _: None)
    yield spool
    merger.stop()


async def merge(node: MemoryNode, file: MemorySpoolFile) -> None:
    with merging(node, file):
        await until(lambda: not file.data)
