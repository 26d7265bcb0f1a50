"""Stores with many small summaries, and the means to read one as if it had none."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from appliance.state import StateOptions
from appliance.tsdb.compaction.summarize import check_summaries
from appliance.tsdb.format.summaries import decode_summaries, decode_summary_key, encode_summaries
from appliance.tsdb.options import SegmentSizes, SummarySizes
from tests.state.fakes import Cluster

SMALL = StateOptions(
    page_bytes=160,
    segments=SegmentSizes(
        own_tail_readings_min=20, segments_per_compaction=3, batch_readings_max=60, purged_blocks_max=5
    ),
    summaries=SummarySizes(row_readings_min=6, record_rows_max=12, due_blocks=3, backfill_readings_max=200),
)


def summary_keys(node: Cluster) -> list[tuple[str, bytes]]:
    return sorted(key for key in node.store.tables if key[0] == "summaries")


def lose_summaries(node: Cluster) -> None:
    for key in summary_keys(node):
        del node.store.tables[key]


def to_format(node: Cluster, record_format: int) -> None:
    """Rewrite the stored summaries in an older format."""
    for table, key in summary_keys(node):
        rows = decode_summaries(key, node.store.tables.pop((table, key)))
        _, old_key, record = encode_summaries(*decode_summary_key(key), rows, record_format)
        node.store.tables[table, old_key] = record


@contextmanager
def without_summaries(node: Cluster) -> Iterator[None]:
    hidden = {key: node.store.tables.pop(key) for key in summary_keys(node)}
    try:
        yield
    finally:
        node.store.tables |= hidden


def are_summaries_right(node: Cluster) -> bool:
    """Check each record in parts, as the scrub does."""
    with node.store.snapshot() as reader:
        for key, record in reader.scan("summaries"):
            row: int | None = 0
            while row is not None:
                is_right, _, row = check_summaries(reader, key, record, first_row=row, count_max=7)
                if not is_right:
                    return False
    return True
