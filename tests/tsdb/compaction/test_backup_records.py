"""No record of a backup holds a deleted text, whatever the store has purged so far, and all other readings stay."""

from __future__ import annotations

import io
from random import Random

import pytest

from appliance import features
from appliance.model import INTEGER_TYPE
from appliance.node.recovery.backup_file import BackupReader, encode_backup
from appliance.node.recovery.stored_backup import backup_of_state
from appliance.state import StateOptions
from appliance.state.operations import delete_series
from appliance.state.retention.policies import drop_readings
from appliance.storage.store import StoreBatch
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.compaction import backup_records, flush, reclaim
from appliance.tsdb.compaction.oldest_readings import Drop
from appliance.tsdb.compaction.summarize import check_summaries
from appliance.tsdb.encoding.chunks import load_chunk
from appliance.tsdb.encoding.text_ids import text_id
from appliance.tsdb.format.blocks import decode_block
from appliance.tsdb.format.ids import encode_id
from appliance.tsdb.format.row_groups import check_row_group, decode_row_group
from appliance.tsdb.format.tails import decode_tail
from appliance.tsdb.format.texts import decode_texts
from appliance.tsdb.format.tombstones import Tombstone, implied_reason
from appliance.tsdb.options import SegmentSizes
from raftberry.internal.v1 import backup_pb2, command_pb2
from tests.state.fakes import Cluster, seeds, small_blocks, write
from tests.state.texts import delete_span, purge, read, stored_texts, write_texts


def from_backup(node: Cluster) -> Cluster:
    """Return a node that is restored from a backup of the last checkpoint."""
    content = b"".join(encode_backup(backup_pb2.BackupHeader(), node.store.snapshot()))
    records = list(BackupReader(io.BytesIO(content)).records())
    other = Cluster(node.options, level=features.FIRST)
    other.store.commit(StoreBatch(node.store.position, records))
    assert list(other.store.snapshot().records()) == records, "sorted, and each key once"
    other.state = other.restored()
    assert other.hash() == node.restored().hash(node.store.snapshot())
    return other


def ids_in_records(node: Cluster) -> set[int]:
    """Return the ids of all texts in the store, also of those that no query finds."""
    reader = node.store.snapshot()
    numbers = {encode_id(node.state.find_series(*name).series_ref) for name in node.state.series_names()}
    found: set[int] = set()
    chunks = []
    for table, key, record in reader.records():
        if table == "texts":
            found.update(decode_texts(key, record).by_id())
        elif table == "sheets":
            check_row_group(key, record)
            found.update(decode_row_group(key, record).bits.tolist())
        elif table == "summaries":
            assert check_summaries(reader, key, record)[0]
        elif table in ("blocks", "late") and key[:8] not in numbers:
            chunks += decode_block(key, record).chunks
        elif table == "heads" and key not in numbers:
            tail = decode_tail(key, record)
            chunks += tail.chunks
            found.add(tail.stats.last_bits)
    for chunk in chunks:
        found.update(load_chunk(chunk, value_type=INTEGER_TYPE, where="").values.tolist())
    return found


def drop(before: int, sensor: str = "s") -> command_pb2.Operation:
    return drop_readings([Drop(sensor, "m", before, is_text=True)])


def with_guests() -> Cluster:
    node = Cluster(small_blocks(2_048))
    node.commit(write_texts(node, [(time, f"the guest {time}") for time in range(90)]))
    node.checkpoint()
    return node


@pytest.mark.parametrize("is_delete_stored", [False, True])
def test_a_drop_by_retention_over_a_deleted_span_does_not_save_its_texts(is_delete_stored: bool) -> None:
    node = with_guests()
    node.commit(delete_span(node, TIME_MIN, 5))
    if is_delete_stored:
        node.checkpoint()
    node.commit(drop(10))
    node.checkpoint()
    assert "the guest 5" not in stored_texts(from_backup(node))
    purge(node)
    assert "the guest 5" not in stored_texts(node)


def test_texts_that_version_0_6_0_has_spared_leave_backup_and_store(monkeypatch: pytest.MonkeyPatch) -> None:
    node = with_guests()
    node.commit(delete_span(node, TIME_MIN, 5))
    with monkeypatch.context() as patch:
        # A record of format 1 has no reasons.
        patch.setattr(
            flush, "Tombstone", lambda *fields, reason: Tombstone(*fields, implied_reason(fields[1]))
        )
        node.checkpoint()
        patch.setattr(reclaim, "is_delete", lambda tombstone, _: tombstone.first != TIME_MIN)
        purge(node)
    assert "the guest 5" in stored_texts(node)
    assert stored_texts(from_backup(node)) == set(read(node).values())
    purge(node)
    assert stored_texts(node) == set(read(node).values())


def test_the_backup_of_a_stopped_node_lacks_texts_whose_delete_is_only_in_the_log() -> None:
    node = with_guests()
    node.commit(delete_span(node, TIME_MIN, 5))
    content = b"".join(backup_of_state(backup_pb2.BackupHeader(), node.store.snapshot(), node.state))
    records = BackupReader(io.BytesIO(content)).records()
    (record,) = [decode_texts(key, value) for table, key, value in records if table == "texts"]
    assert record.texts == [b"the guest %d" % time for time in range(6, 90)]


def test_a_backup_rewrites_nothing_for_retention() -> None:
    node = with_guests()
    node.commit(drop(10))
    node.checkpoint()
    assert from_backup(node).store.tables == node.store.tables


@pytest.mark.parametrize("seed", seeds(8, 200))
def test_a_backup_has_all_readings_and_no_deleted_text(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    random = Random(seed)
    monkeypatch.setattr(backup_records, "CACHED_BYTES_MAX", random.choice([0, 10**6]))
    sizes = SegmentSizes(
        own_tail_readings_min=random.choice([1, 30, 500]),
        segments_per_compaction=random.choice([2, 3]),
        batch_readings_max=50,
        slice_bytes=random.choice([1, 2_000]),
        purged_blocks_max=random.choice([1, 50]),
    )
    node = Cluster(StateOptions(page_bytes=160, segments=sizes))
    deleted: set[int] = set()
    for step in range(70):
        sensor = random.choice("abc")
        texts = read(node, sensor)
        action = random.choices(
            ["write", "delete", "remove", "drop", "compact", "back up"], [9, 4, 0.4, 1, 5, 5]
        )[0]
        if action == "write":
            begin = random.choice([10 * step, random.randint(0, 10 * step)])
            times = list(range(begin, begin + random.choice([1, 8, 40])))
            written = [(time, f"{step}/{time}" + random.choice(["", " is long"])) for time in times]
            node.commit(write_texts(node, written, sensor), write(times[:3], [0.5] * len(times[:3]), sensor))
        elif action == "delete" and len(texts) > 1:
            first, last = sorted(random.sample(list(texts), 2))
            first, last = random.choice([(first, last), (TIME_MIN, first), (last, TIME_MAX)])
            node.commit(delete_span(node, first, last, sensor))
            deleted.update(text_id(text.encode()) for time, text in texts.items() if first <= time <= last)
        elif action == "remove":
            node.apply(delete_series(sensor, "m"))
            deleted.update(text_id(text.encode()) for text in texts.values())
        elif action == "drop" and texts:
            node.commit(drop(random.choice(list(texts)), sensor))
        elif action == "compact":
            node.compact_some()
        elif action == "back up":
            node.apply()
            node.checkpoint()
            restored = from_backup(node)
            assert not deleted & ids_in_records(restored)
            assert read(restored, sensor) == texts
            if random.random() < 0.3:
                node = restored
    before = node.hash()
    node.apply()
    node.checkpoint()
    while node.compact_some(0):
        pass
    assert node.hash() == before
