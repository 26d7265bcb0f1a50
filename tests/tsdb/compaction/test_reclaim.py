"""Tombstones: what a drop writes, and that dropped readings stay away while their space is freed."""

from __future__ import annotations

from random import Random

import numpy as np
import pytest

from appliance import features
from appliance.state import StateOptions
from appliance.state.operations import raise_feature_level, write_readings
from appliance.state.retention.policies import drop_readings
from appliance.storage.store import StoreBatch
from appliance.times.nanoseconds import TIME_MIN
from appliance.tsdb.compaction.oldest_readings import Drop
from appliance.tsdb.format.tombstones import PURGED, Tombstone, decode_tombstones, store_tombstones
from appliance.tsdb.head import DropReason
from appliance.tsdb.options import SegmentSizes
from appliance.tsdb.query.spec import QuerySpec
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import Cluster, FakeStore, columns, seeds
from tests.state.random_operations import span_delete

SENSORS = [f"s{number}" for number in range(40)]
READINGS = ("blocks", "late", "heads", "sheets")


class CountingStore(FakeStore):
    """Records the bytes of readings that each transaction writes, and the number of records that it deletes."""

    def __init__(self) -> None:
        super().__init__()
        self.written: list[int] = []
        self.deleted: list[int] = []

    def commit(self, batch: StoreBatch) -> None:
        puts, deletes = list(batch.puts), list(batch.deletes)
        self.written.append(sum(len(value) for table, _, value in puts if table in READINGS))
        self.deleted.append(sum(table in READINGS for table, _ in deletes))
        super().commit(StoreBatch(batch.position, puts, deletes, batch.delete_prefixes))

    @property
    def size_bytes(self) -> int:
        return sum(len(value) for (table, _), value in self.tables.items() if table in READINGS)


def filled(*, in_blocks: bool) -> Cluster:
    """Return a cluster whose series have the times 0 to 1,999, from ten checkpoints."""
    sizes = SegmentSizes(
        own_tail_readings_min=1 if in_blocks else 10**6, slice_bytes=4_096, purged_blocks_max=16
    )
    cluster = Cluster(StateOptions(page_bytes=2_048, segments=sizes), store=CountingStore())
    random = np.random.default_rng(1)
    for begin in range(0, 2_000, 200):
        times = list(range(begin, begin + 200))
        cluster.commit(write_readings([columns(times, random.random(200).tolist(), one) for one in SENSORS]))
        cluster.checkpoint()
    cluster.store.written.clear()
    return cluster


def drop(*sensors: str, before: int) -> command_pb2.Operation:
    return drop_readings([Drop(sensor, "m", before) for sensor in sensors])


def delete(sensor: str, first: int, last: int) -> command_pb2.Operation:
    span = command_pb2.DeleteReadings(sensor=sensor, metric="m", first_unix_nano=first, last_unix_nano=last)
    return command_pb2.Operation(delete_readings=span)


def settle(cluster: Cluster, bytes_max: int | None = None) -> None:
    before = cluster.hash()
    cluster.checkpoint()
    while cluster.compact_some(bytes_max):
        pass
    assert cluster.hash() == before


@pytest.mark.parametrize("in_blocks", [True, False])
def test_a_drop_of_a_little_of_each_series_rewrites_no_readings(in_blocks: bool) -> None:
    cluster = filled(in_blocks=in_blocks)
    cluster.commit(drop(*SENSORS, before=30))
    settle(cluster)
    assert sum(cluster.store.written) == 0
    assert list(cluster.readings("s7")) == list(range(30, 2_000))


@pytest.mark.parametrize("in_blocks", [True, False])
def test_steps_of_retention_free_the_space_and_write_no_more_than_they_drop(in_blocks: bool) -> None:
    cluster = filled(in_blocks=in_blocks)
    size_bytes = cluster.store.size_bytes
    for before in range(100, 1_900, 100):
        cluster.commit(drop(*SENSORS, before=before))
        cluster.checkpoint()
        while cluster.compact_some():
            pass
    assert cluster.store.size_bytes < 0.25 * size_bytes
    assert sum(cluster.store.written) < size_bytes
    assert list(cluster.readings("s7")) == list(range(1_800, 2_000))


@pytest.mark.parametrize("was_ample", [False, True])
def test_while_space_is_short_a_small_drop_frees_its_space(was_ample: bool) -> None:
    cluster = filled(in_blocks=True)
    size_bytes = cluster.store.size_bytes
    cluster.commit(drop(*SENSORS, before=100))
    if was_ample:
        settle(cluster)
    settle(cluster, bytes_max=10**9)
    assert cluster.store.size_bytes < 0.96 * size_bytes


@pytest.mark.parametrize("in_blocks", [True, False])
def test_a_delete_in_all_series_is_purged_in_small_transactions_and_leaves_no_tombstone(
    in_blocks: bool,
) -> None:
    cluster = filled(in_blocks=in_blocks)
    series_bytes = cluster.store.size_bytes // len(SENSORS)
    cluster.commit(*(delete(sensor, 700, 710) for sensor in SENSORS))
    settle(cluster)
    assert 0 < max(cluster.store.written) < 4_096 + 1.5 * series_bytes
    assert cluster.store.count("tombstones") == 0
    assert list(cluster.readings("s7")) == [*range(700), *range(711, 2_000)]


@pytest.mark.parametrize("rewritten_bytes_max", [0, 20_000])
def test_batches_for_many_series_take_only_a_bounded_part_of_their_past_along(
    rewritten_bytes_max: int,
) -> None:
    sizes = SegmentSizes(rewritten_bytes_max=rewritten_bytes_max, slice_bytes=4_096, batch_readings_max=3_000)
    cluster = Cluster(StateOptions(segments=sizes), store=CountingStore())
    random = np.random.default_rng(1)

    def write_all(begin: int, count: int) -> None:
        times = list(range(begin, begin + count))
        cluster.commit(
            write_readings([columns(times, random.random(count).tolist(), one) for one in SENSORS])
        )

    for begin in range(0, 1_500, 500):
        write_all(begin, 500)
    cluster.checkpoint()
    past_bytes = cluster.store.size_bytes
    write_all(1_490, 20)
    write_all(1_500, 512)
    cluster.commit(delete("s30", 1_600, 1_700))
    write_all(1_650, 3)
    settle(cluster)
    assert max(cluster.store.written) < past_bytes / 5


def test_a_long_series_loses_its_blocks_in_several_transactions() -> None:
    sizes = SegmentSizes(own_tail_readings_min=1, purged_blocks_max=4)
    cluster = Cluster(StateOptions(page_bytes=160, segments=sizes), store=CountingStore())
    for begin in range(0, 800, 400):
        cluster.commit(
            write_readings(
                [columns(list(range(begin, begin + 400)), np.random.default_rng(1).random(400).tolist())]
            )
        )
    cluster.checkpoint()
    cluster.commit(drop("s", before=790))
    settle(cluster)
    assert max(cluster.store.deleted) == 4
    assert cluster.store.count("blocks") <= 1


def test_a_deleted_series_takes_its_tombstone_along() -> None:
    cluster = filled(in_blocks=True)
    cluster.commit(drop("s1", before=30))
    settle(cluster)
    assert cluster.store.count("tombstones") == 1
    cluster.commit(drop("s1", before=5_000))
    settle(cluster)
    assert cluster.store.count("tombstones") == 0


@pytest.mark.parametrize("seed", seeds(6, 400))
def test_dropped_readings_stay_away_and_those_written_into_their_span_later_stay(seed: int) -> None:
    random = Random(seed)
    sizes = SegmentSizes(
        own_tail_readings_min=random.choice([20, 60, 500]),
        segments_per_compaction=random.choice([2, 3]),
        rewritten_bytes_max=random.choice([0, 300, 10**6]),
        batch_readings_max=100,
        slice_bytes=random.choice([1, 2_000]),
        purged_blocks_max=random.choice([1, 50]),
    )
    cluster = Cluster(StateOptions(page_bytes=160, segments=sizes), level=random.choice([15, 16, 16]))
    content: dict[str, dict[int, float]] = {sensor: {} for sensor in SENSORS[:3]}
    for step in range(120):
        sensor = random.choice(list(content))
        times = sorted(content[sensor])
        action = random.choices(["write", "drop", "checkpoint", "compact", "restart"], [8, 3, 5, 6, 0.5])[0]
        if action == "write":
            begin = random.choice([10 * step, random.randint(0, 10 * step)])
            written = {begin + one: random.random() for one in range(random.choice([1, 8, 40]))}
            cluster.commit(write_readings([columns(list(written), list(written.values()), sensor)]))
            content[sensor] |= written
        elif action == "drop" and len(times) > 3:
            first, last = sorted(random.sample(times[1:-1], 2))
            first = random.choice([first, TIME_MIN])
            cluster.commit(
                drop(sensor, before=last + 1) if first == TIME_MIN else delete(sensor, first, last)
            )
            content[sensor] = {time: content[sensor][time] for time in times if not first <= time <= last}
        elif action == "checkpoint":
            cluster.end_checkpoint() if random.random() < 0.5 else cluster.checkpoint()
            if random.random() < 0.2:
                cluster.begin_checkpoint()
        elif action == "compact":
            cluster.compact_some(random.choice([None, None, 0, 10**9]))
        elif action == "restart":
            cluster.restart()
        if step == 50:
            cluster.apply(raise_feature_level(features.LEVEL, cluster.unix_ns))
        assert cluster.readings(sensor) == content[sensor]
        together: dict[str, dict[int, float]] = {one: {} for one in content}
        for chunk in cluster.query(QuerySpec("s*", "m")):
            together[chunk.sensor].update(zip(chunk.times.tolist(), chunk.values.tolist(), strict=True))
        assert together == content
    assert cluster.hash() == cluster.hash_of_the_log()


def test_tombstones_have_golden_bytes() -> None:
    tombstone = Tombstone(1_025, TIME_MIN, 99, checkpoint_index=7, next_sequence=3, purge_state=PURGED)
    puts: list[tuple[str, bytes, bytes]] = []
    store_tombstones(1, {1_025: [tombstone]}, puts, [])
    key = bytes.fromhex("0000000000000001")
    record = bytes.fromhex(
        "01 00000001"
        "00 00000008 0104000000000000 00 00000008 0000000000000080 00 00000008 6300000000000000"
        "00 00000008 0700000000000000 00 00000008 0300000000000000 00 00000008 0100000000000000"
    )
    assert puts == [("tombstones", key, record)]
    assert decode_tombstones(key, record).by_ref() == {1_025: [tombstone]}


def test_tombstones_with_reasons_have_golden_bytes() -> None:
    tombstones = [
        Tombstone(1, TIME_MIN, 99, 7, 3, PURGED, DropReason.RETENTION),
        Tombstone(1, TIME_MIN, 9, 8, 3, reason=DropReason.DELETE),
    ]
    puts: list[tuple[str, bytes, bytes]] = []
    store_tombstones(0, {1: tombstones}, puts, [])
    record = bytes.fromhex(
        "02 00000002"
        "00 00000010 0100000000000000 0100000000000000 00 00000010 0000000000000080 0000000000000080"
        "00 00000010 6300000000000000 0900000000000000 00 00000010 0700000000000000 0800000000000000"
        "00 00000010 0300000000000000 0300000000000000 00 00000010 0100000000000000 0000000000000000"
        "00 00000010 0100000000000000 0200000000000000"
    )
    assert puts == [("tombstones", bytes(8), record)]
    assert decode_tombstones(bytes(8), record).by_ref() == {1: tombstones}


def test_a_delete_of_the_oldest_is_purged_and_retention_is_spared() -> None:
    cluster = filled(in_blocks=True)
    cluster.commit(drop("s0", before=30), span_delete(cluster, ("s1", "m"), TIME_MIN, 29), delete("s2", 5, 9))
    cluster.checkpoint()
    assert cluster.store.tables["tombstones", bytes(8)][0] == 2
    settle(cluster)
    record = cluster.store.tables["tombstones", bytes(8)]
    assert decode_tombstones(bytes(8), record).refs.tolist() == [
        cluster.state.find_series("s0", "m").series_ref
    ]


def test_a_series_with_more_than_a_checkpoint_may_rewrite_still_gets_blocks() -> None:
    cluster = Cluster(StateOptions(segments=SegmentSizes(rewritten_bytes_max=100)))
    for times in (range(400), range(400, 4_000)):
        cluster.commit(write_readings([columns(list(times), np.sin(times).tolist())]))
        cluster.checkpoint()
    assert any(table == "blocks" for table, _ in cluster.store.tables)
