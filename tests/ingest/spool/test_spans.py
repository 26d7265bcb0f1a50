"""The operations into which a merge cuts the spool, and what it counts and tells of them."""

import asyncio
from contextlib import ExitStack

import pytest

from appliance.ingest.left_out import REFUSED, UNREADABLE, Losses
from appliance.ingest.spool import merger
from appliance.ingest.spool.spool import WRITE_DELAY_NS
from appliance.replication.clocks.cluster_clock import TimeSource
from appliance.replication.clocks.guess import ArrivalTime
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1.spool_pb2 import SpoolRecord
from tests.ingest.spool.memory import MemorySpoolFile, Process, memory_spool
from tests.ingest.spool.spool_files import HOUR_NS, SERIES, file_of, merging, record
from tests.memory_node import NOW_NS, memory_node, until
from tests.state.broker import changes
from tests.virtual_loop import in_virtual_time


async def merge(spool, *records):
    for each in records:
        spool.add(each, write_within_ns=WRITE_DELAY_NS)
    await until(lambda: spool.is_empty)


@pytest.mark.parametrize(
    ("second", "bounds", "last_numbers"),
    [
        ({}, {}, [3]),
        ({"cluster_id": 1}, {}, [1, 2, 3]),
        ({"source": "NAMED"}, {}, [1, 2, 3]),
        ({"stamp": {"sequence": 1}}, {}, [1, 2, 3]),
        ({"changes": [changes.clear("t")]}, {"RECORD_READINGS_MAX": 4}, [3]),
        ({"changes": [changes.clear("t")]}, {"RECORD_READINGS_MAX": 3}, [2, 3]),
        # Each record has 61 bytes.
        ({}, {"SPAN_BYTES_MAX": 122}, [2, 3]),
        ({}, {"SPAN_BYTES_MAX": 121}, [1, 2, 3]),
        ({}, {"SPAN_BYTES_MAX": 1}, [1, 2, 3]),
    ],
)
@in_virtual_time
async def test_records_of_one_kind_share_an_operation_within_its_bounds(
    monkeypatch, second, bounds, last_numbers
):
    for name, value in bounds.items():
        monkeypatch.setattr(merger, name, value)
    async with memory_node() as node:
        with merging(node, MemorySpoolFile()) as spool:
            await merge(
                spool, record(1.0, NOW_NS - 3), record(2.0, NOW_NS - 1, **second), record(3.0, NOW_NS - 2)
            )
    spans = [operation.change_broker.spool for operation in node.operations]
    assert [span.last_number for span in spans] == last_numbers
    assert max(span.time_unix_nano for span in spans) == NOW_NS - 1


@pytest.mark.parametrize(
    ("source", "values", "messages"),
    [
        ("NAMED", [1.0, 2.0, 3.0], ["merged the spool moved_readings=2 outdated_retained=0 retained_beyond_limit=0"]),
        ("WIRED", [3.0], []),
    ],
)  # fmt: skip
@in_virtual_time
async def test_each_loss_is_counted_for_its_source_and_moved_readings_are_logged_once(
    caplog, source, values, messages
):
    unknown, refused = record(0.0, source=source), record(0.0, source=source)
    unknown.readings[0].ClearField("value")
    refused.readings[0].sensor = "beyond the limit of series"
    losses = {"NAMED": Losses(), "WIRED": Losses()}
    async with memory_node(series_max=1) as node:
        spool = memory_spool(node.clock)
        running = merger.SpoolMerger(node.core, spool, losses["NAMED"].add_all, losses["WIRED"].add_all)
        await merge(spool, unknown, *(record(value, source=source) for value in (1.0, 2.0, 3.0)))
        await merge(spool, refused)
        running.stop()
        assert list((await node.readings(*SERIES)).values()) == values
    assert {name: one.counts for name, one in losses.items() if one.counts} == {
        source: {UNREADABLE: 1, REFUSED: 1}
    }
    assert [text for text in caplog.messages if "spool" in text] == messages
    assert spool.merged_broker_readings == (3 if source == "NAMED" else 0)


@pytest.mark.parametrize(("kind", "dated_ns"), [(ArrivalTime, NOW_NS), (int, NOW_NS - HOUR_NS)])
@in_virtual_time
async def test_a_wrong_guess_of_the_time_is_corrected_in_a_time_of_arrival_but_not_in_a_devices(
    kind, dated_ns
):
    async with memory_node() as node:
        guessed_ns = node.cluster_clock.offset_ns - HOUR_NS
        with merging(node, MemorySpoolFile()) as spool:
            await merge(
                spool, record(1.0, kind(NOW_NS - HOUR_NS), source="NAMED", guessed_offset_nano=guessed_ns)
            )
        assert await node.readings(*SERIES) == {dated_ns: 1.0}
    assert node.operations[-1].change_broker.spool.time_unix_nano == NOW_NS


def test_a_record_that_is_merged_in_time_causes_no_write_and_the_next_has_its_whole_delay():
    file = MemorySpoolFile()
    process = Process(file)
    for _ in range(2):
        process.spool.add(SpoolRecord(), write_within_ns=10)
        process.settle(9)
        process.spool.release(process.spool.oldest())
    process.settle(10)
    assert file.write_count == 0


@pytest.mark.parametrize(("spare_bytes", "is_full"), [(1, False), (0, True)])
def test_up_to_8_mib_wait_in_memory(spare_bytes, is_full):
    spool = Process(MemorySpoolFile()).spool
    # The frame and the record's other fields take 16 + 29 bytes.
    spool.add(
        SpoolRecord(changes=[changes.retain("t", bytes((8 << 20) - 45 - spare_bytes))]), write_within_ns=1
    )
    assert (spool.size_bytes, spool.is_full) == ((8 << 20) - spare_bytes, is_full)


@in_virtual_time
async def test_a_merge_names_the_state_that_it_has_seen_and_its_newest_time():
    async with memory_node() as node:
        with merging(node, MemorySpoolFile()) as spool:
            index = node.state.position.index
            await merge(spool, record(1.0, source="NAMED"))
            await merge(spool, record(1.0))
    of_broker, wired = (operation.change_broker.spool for operation in node.operations)
    assert (of_broker.seen_index, wired.seen_index, wired.time_unix_nano) == (index, 0, NOW_NS)


@pytest.mark.parametrize("is_stopped", [False, True])
@in_virtual_time
async def test_of_two_mergers_that_have_looked_up_the_same_records_one_stores_them(is_stopped):
    jobs, file = [], file_of(record(1.0, source="NAMED"))
    async with memory_node() as node:
        spool = memory_spool(node.clock, file)
        late = merger.SpoolMerger(
            node.core, spool, print, print, read_in_thread=lambda *job: jobs.append(job)
        )
        await until(lambda: jobs)
        with merging(node, file_of(record(1.0, source="NAMED"))) as other:
            await until(lambda: other.is_empty)
        if is_stopped:
            late.stop()
        work, done = jobs.pop()
        done(work())
        await asyncio.sleep(1)
        assert (node.state.reading_count, len(node.operations), spool.is_empty) == (
            1,
            2 - is_stopped,
            not is_stopped,
        )


@in_virtual_time
async def test_nothing_is_merged_until_the_cluster_knows_the_time(monkeypatch):
    async with memory_node() as node:
        with merging(node, file_of(record(1.0))) as spool:
            monkeypatch.setattr(type(node.core.entry_clock), "is_time_known", False)
            await asyncio.sleep(2)
            assert node.operations == []
            monkeypatch.undo()
            await until(lambda: spool.is_empty)


@in_virtual_time
async def test_a_corrected_reading_stays_after_those_of_an_earlier_process_without_a_time_server():
    async with memory_node() as node:
        clock = node.cluster_clock
        clock._is_synchronized = lambda: False
        clock.source = TimeSource.PROVISIONAL
        spooled_ns = NOW_NS + HOUR_NS
        with node.without_majority(), ExitStack() as stack:
            spool = stack.enter_context(merging(node, file_of(record(1.0, ArrivalTime(spooled_ns)))))
            node.pass_time(SECOND_NS)
            wrong_ns = NOW_NS + 24 * HOUR_NS
            guessed_ns = wrong_ns - clock.monotonic_ns()
            later = record(2.0, ArrivalTime(wrong_ns), source="NAMED", guessed_offset_nano=guessed_ns)
            spool.add(later, write_within_ns=WRITE_DELAY_NS)
            node.pass_time(5 * SECOND_NS)
            still_merging = stack.pop_all()
        with still_merging:
            await until(lambda: node.pass_time(SECOND_NS // 10) or spool.is_empty)
        assert await node.readings(*SERIES) == {spooled_ns: 1.0, spooled_ns + SECOND_NS: 2.0}
