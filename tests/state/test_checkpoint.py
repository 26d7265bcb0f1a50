"""Checkpoints: exact while apply goes on, small when little changed; blocks and their bytes."""

from __future__ import annotations

import numpy as np
import pytest
from msgspec.structs import replace

from appliance import features, limits
from appliance.errors import CorruptData
from appliance.model import Position
from appliance.state import StateMachine, StateOptions
from appliance.state.operations import delete_series, encode_command, put_key
from appliance.state.retention.policies import drop_readings
from appliance.storage.store import StoreBatch
from appliance.tsdb.format.blocks import Block, decode_block
from appliance.tsdb.format.stats import StoredStats, stats_record
from appliance.tsdb.series.stats import NEXT_SEQUENCE, READING_COUNT, SIZE_BYTES
from tests.state.alarms.home import FREEZER, Home
from tests.state.fakes import NOW, Cluster, FakeReader, columns, seeds, small_blocks, write
from tests.state.random_operations import OPTIONS
from tests.state.releases.histories import random_history
from tests.state.releases.replay import STEPS


def test_a_batch_holds_its_position_whatever_is_applied_before_it_is_encoded() -> None:
    node, still = Cluster(), Cluster()
    for target in (node, still):
        target.apply(write([1, 2], [1.0, 2.0], producer_id="p", sequence=1), put_key("k", b"1"))
    work = node.state.capture_checkpoint()
    node.apply(write([2, 3], [9.0, 9.0], producer_id="p", sequence=2), put_key("k", b"2"), put_key("l", b""))
    for batch in work.batches(node.store.reader):
        node.store.commit(batch)
    restored = node.restored()
    assert restored.position == work.position == Position(3, 1)
    assert restored.hash(node.store.reader()) == still.hash()
    live = node.hash()
    node.state.checkpoint_done(work)
    assert node.hash() == live
    node.restart()


def test_an_unchanged_state_writes_only_its_position() -> None:
    node = Cluster()
    node.apply(write([1], [1.0]))
    node.checkpoint()
    assert node.state.checkpoint_cost() == 0
    (batch,) = node.state.capture_checkpoint().batches(node.store.reader)
    assert {put[0] for put in batch.puts} == {"meta"}
    assert not list(batch.deletes)


def test_two_checkpoints_at_once_are_a_bug() -> None:
    state = StateMachine()
    state.capture_checkpoint()
    with pytest.raises(AssertionError):
        state.capture_checkpoint()


def blocks_of(node: Cluster) -> list[Block]:
    return [
        decode_block(key, value)
        for (table, key), value in sorted(node.store.tables.items())
        if table in ("blocks", "late")
    ]


def page_share(node: Cluster) -> float:
    """Return the part of their LMDB pages that the blocks fill."""
    sizes = [
        len(value) + limits.BLOCK_RECORD_OVERHEAD
        for (table, _), value in node.store.tables.items()
        if table in ("blocks", "late")
    ]
    return sum(sizes) / sum(-(-size // limits.PAGE_BYTES) * limits.PAGE_BYTES for size in sizes)


def noisy(times: list[int]) -> list[float]:
    return np.round(np.random.default_rng(len(times)).normal(20, 3, len(times)), 2).tolist()


def test_large_chunks_are_stored_as_they_came_several_to_a_block() -> None:
    node = Cluster()
    messages = [list(range(begin, begin + 1_000)) for begin in range(0, 40_000, 1_000)]
    for times in messages:
        node.apply(write(times, noisy(times)))
    node.checkpoint()
    chunks = [chunk for block in blocks_of(node) for chunk in block.chunks]
    assert len(chunks) > 36
    assert all(chunk.count == 1_000 for chunk in chunks)
    first = columns(messages[0], noisy(messages[0]))
    assert (chunks[0].times, chunks[0].values) == (first.times, first.values)
    assert page_share(node) > 0.97
    sizes = sum(len(value) for (table, _), value in node.store.tables.items() if table == "blocks")
    assert next(node.state.series("", "")).size_bytes == sizes


@pytest.mark.slow
def test_small_chunks_are_encoded_anew_and_fill_pages() -> None:
    node = Cluster()
    values = noisy(list(range(30_000)))
    for begin in range(0, 30_000, 50):
        node.apply(write(list(range(begin, begin + 50)), values[begin : begin + 50]))
    node.reopen()
    assert page_share(node) > 0.95
    assert len(blocks_of(node)) < 30_000 * 3 // 8_000 + 2


def test_blocks_are_bounded_where_readings_compress_to_nothing() -> None:
    node = Cluster()
    count = 3 * limits.BLOCK_READINGS_MAX
    node.apply(write(list(range(count)), [1.0] * count))
    node.apply(write(list(range(count, 2 * count)), [1.0] * count))
    node.reopen()
    sizes = [chunk.count for block in blocks_of(node) for chunk in block.chunks]
    assert sum(sizes) == 2 * count
    assert max(sizes) <= limits.BLOCK_READINGS_MAX


@pytest.mark.slow
def test_single_readings_fill_blocks_and_the_rest_stays_tail() -> None:
    node = Cluster(small_blocks(1024))
    total = 3_005
    for begin in range(0, total, 50):
        node.apply(*(write([time], [float(time)]) for time in range(begin, min(begin + 50, total))))
    node.checkpoint()
    assert sum(chunk.count for block in blocks_of(node) for chunk in block.chunks) < total
    assert len(next(value for (table, _), value in node.store.tables.items() if table == "heads")) < 2_100
    node.restart()


HOUR = 3_600 * 10**9


@pytest.mark.slow
def test_a_backfill_beside_live_readings_rewrites_no_block_and_leaves_them_narrow() -> None:
    """A year of hours is filled in while a reading a second comes in: each block is written once."""
    node = Cluster(small_blocks(512))
    live, filled = 9_000 * HOUR, 0
    written: dict[bytes, int] = {}
    for _ in range(12):
        for _ in range(4):
            times = [filled + index * HOUR for index in range(150)]
            filled = times[-1] + HOUR
            node.apply(write(times, noisy(times)))
            now = [live + index * 10**9 for index in range(60)]
            live = now[-1] + 10**9
            node.apply(write(now, noisy(now)))
        node.checkpoint()
        for (table, key), value in node.store.tables.items():
            if table in ("blocks", "late"):
                assert written.setdefault(key, hash(value)) == hash(value)
    spans = [block.max_time - block.min_time for block in blocks_of(node)]
    assert len(spans) > 15
    assert max(spans) < 1_000 * HOUR
    node.restart()


def test_scattered_late_readings_do_not_widen_the_blocks_of_the_others() -> None:
    """Readings with the time of a clock that was not set lie years apart from the rest."""
    node = Cluster(small_blocks(512))
    rng = np.random.default_rng(3)
    for turn in range(60):
        now = [(10**6 + turn * 60 + index) * 10**9 for index in range(60)]
        late = [int(time) * 10**9 for time in rng.integers(0, 10**6, 12)]
        node.apply(write(now, noisy(now)), write(late, noisy(late)))
        if turn % 6 == 5:
            node.checkpoint()
    assert node.store.count("late") > 0
    assert node.the_series().span_max < 3_600 * 10**9
    node.restart()


def test_the_hash_ignores_the_layout_and_covers_every_reading() -> None:
    one, other, different = Cluster(), Cluster(small_blocks(64)), Cluster()
    for node in (one, other, different):
        node.apply(write(list(range(40)), [1.0] * 40))
        node.apply(write([3, 4], [2.0, float("nan")]))
    other.checkpoint()
    other.apply()
    one.apply()
    different.apply(write([3], [2.5]))
    assert one.hash() == other.hash() != different.hash()


def test_the_cost_of_a_checkpoint_follows_the_amount_of_change() -> None:
    node = Cluster()
    node.apply(*(write(list(range(500)), list(np.arange(500.0)), f"s{number}") for number in range(10)))
    full = node.state.checkpoint_cost()
    node.checkpoint()
    node.apply(write([1000], [1.0], "s1"))
    assert full > node.state.checkpoint_cost() * 5 > 0


@pytest.mark.slow
def test_the_cost_estimates_what_a_checkpoint_writes() -> None:
    node = Cluster(StateOptions(page_bytes=1024))
    rng = np.random.default_rng(5)
    for turn in range(400):
        name = f"s{rng.integers(6)}"
        count = int(rng.choice([1, 1, 1, 40, 200, 600]))
        times = list(range(turn * 1_000, turn * 1_000 + count))
        node.apply(write(times, rng.normal(size=count).tolist(), name))
        if turn % 40 == 20:
            node.apply(drop_readings([(name, "m", turn * 900)]))
        if turn % 90 == 80:
            node.apply(delete_series(name, "m"))
        if turn % 50 == 30:
            cost = node.state.checkpoint_cost()
            work = node.state.capture_checkpoint()
            node.apply(write(times, rng.normal(size=count).tolist(), name))
            size_bytes = 0
            for batch in work.batches(node.store.reader):
                puts = list(batch.puts)
                size_bytes += sum(len(value) for table, _, value in puts if table != "series")
                node.store.commit(replace(batch, puts=puts))
            assert size_bytes * 0.4 <= cost <= size_bytes * 2
            node.state.checkpoint_done(work)
    node.checkpoint()
    assert node.state.checkpoint_cost() == 0


@pytest.mark.parametrize(("table", "what"), [("meta", "there is none"), ("facts", "has no head")])
def test_a_store_with_records_missing_is_refused(table: str, what: str) -> None:
    node = Cluster()
    node.apply(write([1], [1.0]))
    node.checkpoint()
    tables = {key: value for key, value in node.store.tables.items() if key[0] != table}
    with pytest.raises(CorruptData, match=what):
        StateMachine.restore(FakeReader(node.store.position, tables))


def test_a_checkpoint_and_a_hash_keep_a_firing_alarm_whose_series_is_deleted_meanwhile() -> None:
    home = Home(replace(FREEZER, for_ns=0))
    home.read(5.0)
    check_captures_during(home, encode_command([delete_series("*", "*")], time_unix_nano=NOW, elapsed_nano=1))


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(1, 20))
def test_no_entry_changes_a_checkpoint_or_a_hash_that_is_under_way(seed: int) -> None:
    node = Cluster(OPTIONS, level=features.FIRST)
    for step in random_history(features.LEVEL, seed, entry_count=150 if seed else 50):
        if step not in STEPS:
            check_captures_during(node, bytes.fromhex(step))


def check_captures_during(node: Cluster, command: bytes) -> None:
    """Apply an entry after a checkpoint and a hash have begun. Both must show the state before it."""
    before = node.hash()
    node.begin_checkpoint()
    prepared = node.state.begin_hash(node.store.reader())
    node.state.apply(node.state.position.index + 1, 1, command)
    while not prepared.capture_some():
        pass
    node.end_checkpoint()
    assert (prepared.run(), node.restored().hash(node.store.reader())) == (before, before)


@pytest.mark.parametrize("column", [READING_COUNT, SIZE_BYTES, NEXT_SEQUENCE])
def test_stats_with_a_number_that_cannot_be_incremented_are_corrupt(column: int) -> None:
    node = Cluster()
    node.commit(write([1], [1.0]))
    node.checkpoint()
    stats = StoredStats(*next(node.store.reader().scan("facts"))).columns()
    stats[column] = (1 << 63) - 1
    node.store.commit(StoreBatch(node.state.position, [stats_record(0, stats, {})]))
    with pytest.raises(CorruptData, match="a count of"):
        node.restored()


def test_a_checkpoint_is_released_only_when_all_its_cut_series_are(monkeypatch):
    monkeypatch.setattr("appliance.tsdb.compaction.flush.CUTS_PER_STEP", 1)
    node = Cluster()
    node.commit(*(write([1, 2], [1.0, 2.0], sensor) for sensor in "abc"))
    node.checkpoint()
    node.commit(drop_readings([(sensor, "m", 2) for sensor in "abc"]))
    work = node.state.capture_checkpoint()
    for batch in work.batches(node.store.snapshot):
        node.store.commit(batch)
    assert [node.state.release_some(work) for _ in "abc"] == [False, False, True]
