"""Tests that tails stay bounded for every pattern of writes, and that blocks are found quickly."""

from __future__ import annotations

import numpy as np
import pytest

from appliance.model import ValueType
from appliance.tsdb.compaction.block_builder import (
    AS_IS_CHUNKS_MAX,
    AS_IS_READINGS_MIN,
    KEPT_BLOCKS_MAX,
    KEPT_CHUNKS_MAX,
    BlockBuilder,
    block_target,
)
from appliance.tsdb.encoding.columns import CODEC_PCODEC, Chunk
from appliance.tsdb.format.ids import encode_id
from appliance.tsdb.format.tails import TailStats, decode_tail, encode_tail
from appliance.tsdb.series.stats import NOTHING_DROPPED, NOTHING_WRITTEN
from tests.state.fakes import Cluster, small_blocks, write

PAGE_BYTES = 512
SECOND = 10**9
HOUR = 3_600 * SECOND


def burst(begin: int, count: int) -> list[int]:
    return list(range(begin, begin + count * 10**6, 10**6))


def noisy(times: list[int]) -> list[float]:
    return np.round(np.random.default_rng(times[0] % 2**32).normal(20, 3, len(times)), 1).tolist()


def stored_chunks(node: Cluster) -> int:
    """Return the number of chunks that no block holds."""
    key = encode_id(node.the_series().series_ref)
    return len(decode_tail(key, node.store.tables["heads", key]).chunks)


@pytest.mark.parametrize("count", [AS_IS_READINGS_MIN - 1, AS_IS_READINGS_MIN, AS_IS_READINGS_MIN + 1])
@pytest.mark.slow
def test_bursts_with_long_gaps_become_blocks(count: int) -> None:
    node = Cluster(small_blocks(PAGE_BYTES))
    for number in range(120):
        times = burst(number * HOUR, count)
        node.apply(write(times, noisy(times)))
        if number % 10 == 9:
            node.checkpoint()
    series = node.the_series()
    assert series.next_sequence > 1
    assert series.waiting_bytes < (KEPT_BLOCKS_MAX + 3) * block_target(PAGE_BYTES)
    assert len(node.readings()) == 120 * count
    node.restart()


@pytest.mark.slow
def test_only_scattered_bursts_make_late_blocks() -> None:
    node = Cluster(small_blocks(PAGE_BYTES))
    for number in range(120):
        times = burst(1_000 * HOUR + number * HOUR, 600)
        node.apply(write(times, noisy(times)))
        if number % 10 == 9:
            node.checkpoint()
    assert node.store.count("blocks") > 5
    assert node.store.count("late") == 0
    assert node.the_series().span_max < 24 * HOUR
    for number in range(10):
        times = burst(number * 100 * HOUR, 600)
        node.apply(write(times, noisy(times)))
        node.checkpoint()
    assert node.store.count("late") > 0
    assert node.the_series().span_max < 100 * HOUR, "a search looks at some blocks in vain"
    assert len(node.readings()) == 130 * 600


@pytest.mark.long
def test_a_tail_of_more_chunks_than_its_record_can_count_is_made_into_blocks() -> None:
    count = 1 << 16
    tail = [chunk_of(number, size_bytes=40) for number in range(count)]
    built = builder_of(tail).build(tail)
    assert len(built.kept) <= KEPT_CHUNKS_MAX
    stored = [chunk for block in (*built.blocks, *built.late) for chunk in block.chunks]
    kept_and_stored = sorted([*stored, *built.kept], key=lambda chunk: chunk.min_time)
    assert kept_and_stored == tail
    assert len(encode_tail(stats_of(tail), built.kept)) < 4 * block_target(4096)


@pytest.mark.parametrize("beyond", [-1, 0, 1])
def test_a_tail_keeps_a_limited_number_of_chunks_however_small(beyond: int) -> None:
    tail = [chunk_of(number, size_bytes=2) for number in range(KEPT_CHUNKS_MAX + beyond)]
    built = builder_of(tail).build(tail)
    if beyond > 0:
        assert len(built.kept) < 2 * AS_IS_CHUNKS_MAX
        assert built.blocks
    else:
        assert built.kept == tail


def test_many_small_chunks_fill_a_tail_before_its_bytes_do() -> None:
    node = Cluster()
    node.apply(write([0], [1.0]))
    for number in range(KEPT_CHUNKS_MAX + 1):
        times = burst(number * HOUR, 64)
        node.apply(write(times, [1.0] * 64))
    node.reopen()
    assert stored_chunks(node) <= KEPT_CHUNKS_MAX


def chunk_of(number: int, *, size_bytes: int) -> Chunk:
    """Return a burst of readings, an hour after the previous one."""
    half = bytes(size_bytes // 2)
    begin = number * HOUR
    return Chunk(CODEC_PCODEC, AS_IS_READINGS_MIN, half, half, begin, begin + SECOND)


def stats_of(tail: list[Chunk]) -> TailStats:
    return TailStats(
        reading_count=sum(chunk.count for chunk in tail),
        first_time=tail[0].min_time,
        last_time=tail[-1].max_time,
        last_bits=0,
        size_bytes=0,
        next_sequence=0,
        span_max=0,
        written_from=NOTHING_WRITTEN,
        dropped_before=NOTHING_DROPPED,
        roll_up=None,
    )


def builder_of(tail: list[Chunk]) -> BlockBuilder:
    return BlockBuilder(1, stats_of(tail), value_type=ValueType.FLOAT, page_bytes=4096)
