"""The spool's file and its merge, on a node in memory."""

from __future__ import annotations

import errno
import io
import random
import struct
import zlib
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from appliance.errors import OutcomeUnknown, StorageFailed
from appliance.ingest.left_out import UNREADABLE, Losses
from appliance.ingest.spool import spool as spool_module
from appliance.ingest.spool.keeper import SpoolKeeper
from appliance.ingest.spool.merger import SpoolMerger
from appliance.ingest.spool.records import row_of, spooled_reading
from appliance.ingest.spool.spool import WRITE_DELAY_NS, scan
from appliance.ingest.wired.recorder import WiredRecorder
from appliance.model import MachineId
from appliance.state.broker.bounds import BrokerBounds
from appliance.state.broker.table import BrokerTable
from appliance.state.operations import delete_series
from appliance.state.settings.operations import set_broker
from appliance.storage.directory import DataDirectory, discard, kept_from_others
from appliance.storage.spool_file import DiskSpoolFile
from appliance.storage.spool_frames import SLICE_BYTES
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1.settings_pb2 import BrokerSwitches
from raftberry.internal.v1.spool_pb2 import SpoolRecord
from tests.host.fake_sys import PROBE, FakeSys, w1_slave
from tests.ingest.spool.memory import MemorySpoolFile, memory_spool
from tests.ingest.spool.spool_files import GOLDEN, HOUR_NS, SERIES, file_of, merge, merging, record
from tests.memory_node import CLUSTER_ID, NOW_NS, MemoryNode, SettableClock, memory_node, until
from tests.state.broker import changes as c
from tests.state.broker.applying import operation


def latest(node: MemoryNode) -> list[object]:
    return [each.value for each in node.state.latest("", "")]


def test_the_file_has_golden_bytes() -> None:
    file = file_of(
        record(
            1.5, source=SpoolRecord.NAMED, stamp={"epoch": 2, "sequence": 3}, changes=[c.retain("t", b"1")]
        )
    )
    assert file.data.hex() == GOLDEN
    assert (scan(file).reading_count, list(scan(file).retained)) == (1, ["t"])


@pytest.mark.parametrize("value", [1.5, 0.0, 0, -(2**63), 2**64 - 1, b"", b"on"])
def test_a_value_keeps_its_type(value: float | bytes) -> None:
    row = row_of(spooled_reading((SERIES, 1, value)))
    assert row is not None
    assert (row, type(row[2])) == ((SERIES, 1, value), type(value))


def test_a_flipped_bit_or_a_cut_costs_only_its_record() -> None:
    data = file_of(record(1.0), record(2.0), record(3.0)).data
    size = len(data) // 3
    file = MemorySpoolFile()
    for at in range(size, 2 * size):
        file.data = data[:at] + bytes([data[at] ^ 4]) + data[at + 1 :]
        assert (scan(file).reading_count, scan(file).damaged_bytes) == (2, size)
        file.data = data[:at]
        assert (scan(file).reading_count, scan(file).file_bytes, scan(file).damaged_bytes) == (1, size, 0)


@pytest.mark.parametrize("intact_count", [0, 1])
@pytest.mark.parametrize(("is_cut", "words"), [(False, "were corrupt"), (True, "may be lost")])
async def test_a_damaged_or_cut_end_is_reported(
    tmp_path: Path, intact_count: int, is_cut: bool, words: str
) -> None:
    data = file_of(*(record(1.0) for _ in range(intact_count + 1))).data
    (tmp_path / "spool").write_bytes(data[:-1] if is_cut else data[:-1] + b"!")
    keeper = SpoolKeeper(tmp_path)
    await keeper.open()
    assert keeper.spool.contents.reading_count == intact_count
    assert words in keeper.problems()[-1].text


@pytest.mark.parametrize("known_count", [0, 1])
async def test_a_file_with_a_later_format_stays_as_it_is(tmp_path: Path, known_count: int) -> None:
    data = file_of(*(record(1.0) for _ in range(known_count))).data
    checksum = zlib.crc32(struct.pack("<QBI", len(data), 2, 3))
    data += b"RBS\x02" + struct.pack("<III", 3, checksum, 0) + b"new"
    (tmp_path / "spool").write_bytes(data)
    keeper = SpoolKeeper(tmp_path)
    await keeper.open()
    keeper.spool.add(record(2.0), write_within_ns=0)
    await keeper.close()
    assert "format 2 is newer" in keeper.problems()[0].text
    assert (tmp_path / "spool").read_bytes() == data


async def test_a_reading_with_an_unknown_kind_of_value_is_counted_and_not_stored() -> None:
    unknown = record(1.0, NOW_NS + 1)
    unknown.readings[0].ClearField("value")
    file, losses = file_of(record(2.0), unknown), Losses()
    async with memory_node() as node:
        merger = SpoolMerger(node.core, memory_spool(node.clock, file), losses.add_all, losses.add_all)
        await until(lambda: not file.data)
        merger.stop()
        assert (latest(node), losses.counts) == ([2.0], {UNREADABLE: 1})


async def test_a_spool_with_nothing_to_store_is_emptied() -> None:
    unknown = record(1.0)
    unknown.readings[0].ClearField("value")
    file, losses = file_of(unknown), Losses()
    async with memory_node() as node:
        merger = SpoolMerger(node.core, memory_spool(node.clock, file), losses.add_all, losses.add_all)
        await until(lambda: not file.data)
        merger.stop()
    assert losses.counts == {UNREADABLE: 1}


def test_a_frame_in_the_payload_of_a_torn_record_is_no_record() -> None:
    file = file_of(record(1.0, changes=[c.retain("t", file_of(record(2.0)).data)]))
    file.data = file.data[:-1]
    assert scan(file).reading_count == 0


@pytest.mark.slow
async def test_a_long_file_with_large_records_is_merged_once_although_it_is_found_again() -> None:
    rng = random.Random(1)
    sizes = [rng.choice((1, 1, 1, SLICE_BYTES // 3, SLICE_BYTES + 9)) for _ in range(20)]
    file = file_of(
        *(record(1.0, NOW_NS + n, changes=[c.retain("t", bytes(size))]) for n, size in enumerate(sizes))
    )
    data = file.data
    async with memory_node() as node:
        await merge(node, file)
        assert (node.state.reading_count, node.state.broker.merged_retained_count) == (20, 1)
        await node.commit(delete_series(*SERIES))
        file.data = data
        await merge(node, file)
        assert node.state.reading_count == 0


async def test_a_healthy_cluster_stores_readings_without_the_file() -> None:
    file = MemorySpoolFile()
    async with memory_node() as node:
        with merging(node, file) as spool:
            spool.add(record(2.0), write_within_ns=1_000 * WRITE_DELAY_NS)
            await until(lambda: spool.is_empty)
        assert (latest(node), file.write_count) == ([2.0], 0)
        assert node.operations[-1].HasField("change_broker")


async def test_a_failing_disk_makes_nothing_durable_and_fills_the_spool(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(spool_module, "UNWRITTEN_BYTES_MAX", 10)
    file = MemorySpoolFile()
    file.is_failing = True
    async with memory_node() as node:
        spool = memory_spool(node.clock, file)
        spool.add(record(2.0), write_within_ns=0)
        await until(lambda: spool.failure)
        assert (spool.durable_number, spool.is_full) == (0, True)
        merger = SpoolMerger(node.core, spool, lambda _: None, lambda _: None)
        await until(lambda: spool.is_empty)
        merger.stop()
        assert (latest(node), spool.durable_number, spool.failure) == ([2.0], 1, "")


@pytest.mark.parametrize(
    ("error_ns", "dated_ns"),
    [(-72 * HOUR_NS, NOW_NS), (72 * HOUR_NS, NOW_NS), (SECOND_NS, NOW_NS + SECOND_NS)],
)
async def test_wired_readings_from_a_time_without_a_node_get_the_clusters_time(
    tmp_path: Path, error_ns: int, dated_ns: int
) -> None:
    fake = FakeSys(tmp_path)
    fake.probe(w1_slave(20))
    async with memory_node() as node:
        wrong = SimpleNamespace(monotonic_ns=node.clock.monotonic_ns, wall_ns=lambda: NOW_NS + error_ns)
        spool = memory_spool(node.clock)
        await WiredRecorder(fake.root, 0, lambda: "pi-1", wrong, spool).sample()
        merger = SpoolMerger(node.core, spool, lambda _: None, lambda _: None)
        await until(lambda: spool.is_empty)
        merger.stop()
        assert list(await node.readings(f"wired/{PROBE}", "temperature")) == [
            pytest.approx(dated_ns, abs=SECOND_NS // 2)
        ]
        assert not node.state.times.abandoned()


async def test_the_monotonic_clock_of_an_earlier_process_dates_nothing() -> None:
    async with memory_node() as node:
        await merge(node, file_of(record(1.0, guessed_offset_nano=5)))
        assert await node.readings(*SERIES) == {NOW_NS: 1.0}


@pytest.mark.parametrize("is_answer_lost", [False, True])
@pytest.mark.slow
async def test_a_merge_names_the_retained_messages_that_it_drops(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch, is_answer_lost: bool
) -> None:
    if is_answer_lost:
        finish = SpoolMerger._finish
        monkeypatch.setattr(SpoolMerger, "_finish", lambda *some: finish(*some[:-1], OutcomeUnknown("late")))
    async with memory_node() as node:
        node.state._tables.broker = BrokerTable(BrokerBounds(retained_max=1))
        await node.commit(set_broker(BrokerSwitches(is_on=True)))
        await until(lambda: node.serving.duty.epoch)
        await node.commit(operation(1, c.retain("a", b"stored")))
        await merge(node, file_of(record(1.0, changes=[c.retain(topic, b"1") for topic in "abc"])))
    assert "outdated_retained=1 retained_beyond_limit=2" in caplog.text


async def test_many_retained_topics_fill_the_spool(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(spool_module, "SPOOL_TOPICS_MAX", 2)
    files = [file_of(record(1.0, changes=list(map(c.clear, topics)))) for topics in ("aa", "ab")]
    assert [memory_spool(SettableClock(), file).is_full for file in files] == [False, True]


@pytest.mark.parametrize(
    ("cluster_id", "payload"), [(CLUSTER_ID, b"spooled"), (2, b"spooled"), (1, b"stored")]
)
async def test_only_the_stamps_of_a_foreign_cluster_count_as_the_earliest(
    cluster_id: int, payload: bytes
) -> None:
    """Cluster 2 is the one from which this one was recovered."""
    async with memory_node() as node:
        node.core.me = replace(node.core.me, superseded=(2,))
        await node.commit(set_broker(BrokerSwitches(is_on=True)))
        await until(lambda: node.serving.duty.epoch)
        await node.commit(operation(1, c.retain("t", b"stored")))
        spooled = record(1.0, cluster_id=cluster_id, stamp={"epoch": 5}, changes=[c.retain("t", b"spooled")])
        await merge(node, file_of(spooled))
        assert c.contents_of(node.state.broker) == [c.retain("t", payload)]


@pytest.mark.parametrize("source", [SpoolRecord.NAMED, SpoolRecord.STAND_IN, SpoolRecord.WIRED])
async def test_only_the_series_of_the_broker_are_marked_as_made_by_mqtt(source: int) -> None:
    async with memory_node() as node:
        await merge(node, file_of(record(1.0, source=source)))
        assert node.state.find_series(*SERIES).is_from_mqtt is (source != SpoolRecord.WIRED)


async def test_the_spool_outlives_its_process_and_the_data_of_its_node(tmp_path: Path) -> None:
    def open_directory() -> None:
        DataDirectory.open(
            tmp_path, name="a", machine_id=MachineId("m"), founders=["a"], draw_member_id=lambda: 1
        ).close()

    open_directory()
    keeper = SpoolKeeper(tmp_path)
    keeper.spool.add(record(1.0), write_within_ns=1_000 * WRITE_DELAY_NS)
    await keeper.open()
    await keeper.close()
    discard(tmp_path)
    open_directory()
    keeper = SpoolKeeper(tmp_path)
    await keeper.open()
    (problem,) = keeper.problems()
    assert problem.text.startswith("holding file: 1 reading and 0 retained messages are only on this node")


async def test_a_process_that_ends_writes_no_spool_into_a_directory_that_another_has(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    keeper = SpoolKeeper(tmp_path)
    await keeper.open()
    keeper.spool.add(record(1.0), write_within_ns=1_000 * WRITE_DELAY_NS)
    with kept_from_others(tmp_path):
        await keeper.close()
    assert not (tmp_path / "spool").exists()
    assert "1 messages and samples are lost" in caplog.text


@pytest.mark.parametrize(("spare_bytes", "is_full"), [(1, False), (0, True), (-1, True)])
async def test_the_spool_is_full_at_its_limit(spare_bytes: int, is_full: bool) -> None:
    file = file_of(record(1.0))
    assert memory_spool(SettableClock(), file, bytes_max=len(file.data) + spare_bytes).is_full == is_full


def unreadable(monkeypatch: pytest.MonkeyPatch, data: bytes, bad: range) -> None:
    """Let every file have this content, on a card that cannot read these offsets."""

    class Card(io.BytesIO):
        def read(self, size: int = -1) -> bytes:
            if self.tell() < bad.stop and self.tell() + size > bad.start:
                raise OSError(errno.EIO, "Input/output error")
            return super().read(size)

    monkeypatch.setattr(Path, "open", lambda *_, **__: Card(data))


@pytest.mark.parametrize("is_found_at_the_start", [False, True])
async def test_an_unreadable_sector_costs_only_the_records_of_its_block(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_found_at_the_start: bool
) -> None:
    records = [record(1.0, NOW_NS + n, changes=[c.retain(f"t{n}", bytes(5_000))]) for n in range(3)]
    data = file_of(*records).data
    (tmp_path / "spool").write_bytes(data)
    keeper = SpoolKeeper(tmp_path)
    async with memory_node() as node:
        if not is_found_at_the_start:
            await keeper.open()
        unreadable(monkeypatch, data, range(512))
        await keeper.open()
        merger = SpoolMerger(node.core, keeper.spool, lambda _: None, lambda _: None)
        await until(lambda: keeper.spool.is_empty or keeper.spool.failure)
        merger.stop()
        contents = keeper.spool.contents
        assert (node.state.reading_count, contents.damaged_bytes) == (2, len(data) // 3)
        assert (contents.reading_count, contents.retained) == (0, {})


def test_a_card_that_reads_nothing_does_not_pass_for_damage(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    unreadable(monkeypatch, bytes(SLICE_BYTES), range(SLICE_BYTES))
    with pytest.raises(StorageFailed):
        DiskSpoolFile(tmp_path).read(0, SLICE_BYTES)
