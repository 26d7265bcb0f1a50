"""Readers of what nodes store below feature level 7: series stats in the table `heads`, and blocks of format 1.

They stay for ever, because such a store must open in every later version. README.md has the layouts, and the tests
have golden bytes. Any thread.
"""

from __future__ import annotations

import struct
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance import limits
from appliance.errors import CorruptData
from appliance.model import FLOAT_TYPE, INTEGER_TYPE, ValueType
from appliance.storage.store import StoreReader
from appliance.tsdb.encoding.columns import Chunk
from appliance.tsdb.encoding.fields import Cursor
from appliance.tsdb.encoding.kinds import kind_of
from appliance.tsdb.format.ids import encode_id
from appliance.tsdb.format.series import decode_series
from appliance.tsdb.format.stats import RollUps
from appliance.tsdb.format.tails import TailStats, decode_tail, waiting_of
from appliance.tsdb.series.stats import COLUMNS, span_bits

_BLOCK_1: Final = struct.Struct(">BBIqI")


def stats_from_tails(reader: StoreReader, next_ref: int) -> tuple[NDArray[np.int64], RollUps]:
    """Read the stats columns and roll-up progress of all series from the tails of a store without the table `facts`.

    next_ref: the ref of the next new series. Later records were left by an interrupted checkpoint.
    """
    columns: list[tuple[int, ...]] = []
    roll_ups: RollUps = {}
    tails = reader.scan("heads")
    tail_key, tail = next(tails, (b"", b""))
    for key, value in reader.scan("series"):
        series = decode_series(key, value)
        if series.series_ref >= next_ref:
            break
        while tail_key < key and tail:
            tail_key, tail = next(tails, (b"", b""))
        if tail_key != key:
            raise CorruptData(
                f"store heads {key!r}",
                f"series {series.sensor}/{series.metric} has no head; rebuild this node from its peers",
            )
        stats, chunks = decode_tail(key, tail)
        kind = kind_of(series.value_type)
        if stats.roll_up is not None:
            roll_ups[series.series_ref] = stats.roll_up
        columns.append(
            (
                series.series_ref,
                kind,
                *stats[:4],
                stats.written_from,
                stats.dropped_before,
                stats.size_bytes,
                stats.next_sequence,
                span_bits(stats.span_max),
                *waiting_of(chunks),
                0,
                0,
            )
        )
    return np.array(columns, np.int64).reshape(-1, len(COLUMNS)).T, roll_ups


def stats_from_tail(reader: StoreReader, ref: int) -> TailStats | None:
    """Return the stats of one series from a store that has no table `facts`, or None if it lacks the series."""
    key = encode_id(ref)
    record = reader.get("heads", key)
    return None if record is None else decode_tail(key, record).stats


def read_block_1(cursor: Cursor, min_time: int) -> tuple[ValueType, Chunk]:
    """Read the only chunk of a block of format 1. min_time: the time in the block's key."""
    codec, is_integer, count, max_time, times_size = cursor.unpack(_BLOCK_1)
    if not 0 < count <= limits.BLOCK_READINGS_MAX:
        raise ValueError(f"{count} readings")
    chunk = Chunk(codec, count, cursor.take(times_size), cursor.rest(), min_time, max_time, bool(is_integer))
    return INTEGER_TYPE if is_integer else FLOAT_TYPE, chunk
