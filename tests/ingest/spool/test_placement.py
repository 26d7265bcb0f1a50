"""The times of a meter's readings after a merge. The spool's node knew the reading at second 0."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from appliance.errors import ConditionFailed, OutcomeUnknown
from appliance.ingest.left_out import LeftOut
from appliance.ingest.named_rows import NamedRows, RowBatch
from appliance.ingest.spool.merger import SpoolMerger
from appliance.ingest.spool.placement import LAST_MOMENTS_NS, LEAD_NS
from appliance.mqtt.converter import MessageConverter
from appliance.mqtt.message import Publication
from appliance.node.yielding import run_steps
from appliance.replication.clocks.guess import ArrivalTime
from appliance.state.settings.operations import set_broker
from appliance.times.nanoseconds import SECOND_NS
from appliance.tsdb.encoding.batch_codec import encode_batch
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.internal.v1.settings_pb2 import BrokerSwitches
from raftberry.internal.v1.spool_pb2 import SpoolRecord
from tests.ingest.spool.memory import MemorySpoolFile
from tests.ingest.spool.spool_files import GOLDEN, SERIES, file_of, merge, record
from tests.memory_node import NOW_NS, MemoryNode, memory_node, until


def at(seconds: float) -> int:
    return NOW_NS + round((seconds - 1_000) * SECOND_NS)


STORED = {at(-10): 70.0, at(0): 80.0, at(10): 100.0, at(20): 101.0}


@asynccontextmanager
async def with_successor(stored: dict[int, float] = STORED) -> AsyncIterator[MemoryNode]:
    async with memory_node() as node:
        await node.commit(set_broker(BrokerSwitches(is_on=True)))
        await until(lambda: node.state.settings.epoch)
        await node.store(*SERIES, stored)
        yield node


def arrived(readings: dict[int, float], **fields: object) -> list[SpoolRecord]:
    """Return the records of a named node. Each has a sequence, and so an operation, of its own."""
    times = [at(0), *readings]
    return [
        record(
            value,
            ArrivalTime(time_ns),
            times[n],
            **{"source": SpoolRecord.NAMED, "stamp": {"sequence": n}, **fields},
        )
        for n, (time_ns, value) in enumerate(readings.items())
    ]


async def values(node: MemoryNode) -> list[object]:
    return list((await node.readings(*SERIES)).values())


@pytest.mark.parametrize("seconds", [15, 25, 5_000])
@pytest.mark.parametrize("fields", [{}, {"stamp": {}}], ids=["apart", "together"])
async def test_late_readings_move_before_the_successors_first(
    caplog: pytest.LogCaptureFixture, seconds: int, fields: dict[str, object]
) -> None:
    async with with_successor() as node:
        late = {at(5): 85.0, at(seconds): 90.0, at(seconds) + 1: 91.0}
        await merge(node, file_of(*arrived(late, **fields), writer=7))
        moved_ns = at(10) - LEAD_NS - 7
        assert await node.readings(*SERIES) == STORED | {at(5): 85.0, moved_ns: 90.0, moved_ns + 1: 91.0}
    assert "moved_readings=2 " in caplog.text


@pytest.mark.parametrize("source", [SpoolRecord.NAMED, SpoolRecord.STAND_IN, SpoolRecord.WIRED])
@pytest.mark.parametrize("seconds", [-5, 5, 15, 21, 5_000])
async def test_the_time_that_a_device_gave_stays(source: int, seconds: int) -> None:
    async with with_successor() as node:
        await merge(node, file_of(record(90.0, at(seconds), at(0), source=source)))
        assert await node.readings(*SERIES) == STORED | {at(seconds): 90.0}


@pytest.mark.parametrize(
    "fields",
    [{"source": SpoolRecord.STAND_IN}, {"stamp": {"epoch": 1}}, {"cluster_id": 1}],
    ids=["fallback broker", "no successor", "another cluster"],
)
@pytest.mark.parametrize("seconds", [-5, 15, 21, 5_000])
async def test_only_a_replaced_node_moves_a_time_of_arrival(fields: dict[str, object], seconds: int) -> None:
    async with with_successor() as node:
        await merge(node, file_of(*arrived({at(seconds): 90.0}, **fields)))
        assert await node.readings(*SERIES) == STORED | {at(seconds): 90.0}


@pytest.mark.parametrize(("more_ns", "is_moved"), [(-1, True), (0, True), (1, False)])
async def test_only_the_last_moments_of_a_broker_bring_late_readings(more_ns: int, is_moved: bool) -> None:
    readings = {at(25): 90.0, at(25) + LAST_MOMENTS_NS + more_ns: 91.0}
    wired = SpoolRecord(source=SpoolRecord.WIRED, time_unix_nano=at(99))
    async with with_successor() as node:
        await merge(node, file_of(*arrived(readings), wired))
        assert await values(node) == ([70, 80, 90, 91, 100, 101] if is_moved else [70, 80, 100, 101, 90, 91])


async def test_a_moved_reading_replaces_none_of_an_earlier_merge() -> None:
    async with with_successor() as node:
        for n in (1, 2):
            await merge(node, file_of(*arrived({at(25): 90.0 + n}), writer=n * LEAD_NS))
        assert sorted(await values(node)) == [70, 80, 91, 92, 100, 101]


@pytest.mark.parametrize("free_count", [0, 1, 2])
async def test_a_reading_without_a_free_time_keeps_its_own(free_count: int) -> None:
    async with with_successor({at(0): 80.0, at(0) + 1 + free_count: 100.0}) as node:
        await merge(node, file_of(*arrived({at(25): 90.0, at(26): 91.0})))
        late = [90, 91]
        assert await values(node) == [80, *late[:free_count], 100, *late[free_count:]]


async def test_a_reading_that_the_committer_has_stored_too_is_there_once() -> None:
    async with with_successor() as node:
        await merge(node, file_of(*arrived({at(20): 101.0})))
        assert await node.readings(*SERIES) == STORED


@pytest.mark.slow
async def test_a_merge_whose_answers_are_lost_moves_each_reading_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    finish = SpoolMerger._finish
    monkeypatch.setattr(SpoolMerger, "_finish", lambda *some: finish(*some[:-1], OutcomeUnknown("late")))
    async with with_successor() as node:
        await merge(node, file_of(*arrived({at(25): 90.0, at(26): 91.0})))
        assert await values(node) == [70, 80, 90, 91, 100, 101]


async def test_the_file_of_an_earlier_version_is_merged_with_its_times() -> None:
    file = MemorySpoolFile()
    file.data = bytes.fromhex(GOLDEN)
    async with with_successor() as node:
        await merge(node, file)
        assert await node.readings(*SERIES) == STORED | {NOW_NS: 1.5}


@pytest.mark.parametrize(
    ("payloads", "are_arrivals"),
    [
        (['{"v": 1}', '{"v": 2}'], [True, True]),
        (['{"v": 1, "ts": NOW}', '{"v": 2, "ts": NOW}'], [False, False]),
        (['{"v": 1, "ts": 5}'], [True]),
        (["m v=1 NOW\nm w=2"], [False, True]),
    ],
)
async def test_the_converter_tells_a_time_of_arrival_from_a_devices(
    payloads: list[str], are_arrivals: list[bool]
) -> None:
    async with memory_node() as node:
        converter, rows = MessageConverter(node, LeftOut(), None), []
        for payload in payloads:
            message = Publication("meter", payload.replace("NOW", str(NOW_NS)).encode())
            message.arrived_ns = node.clock.monotonic_ns()
            rows += await run_steps(converter.convert(message))
        assert [isinstance(time_ns, ArrivalTime) for _, time_ns, _ in rows] == are_arrivals


@pytest.mark.parametrize("is_current", [False, True])
async def test_the_checksum_in_a_stored_merge_counts(is_current: bool) -> None:
    async with with_successor() as node:
        operation = Operation()
        change = operation.change_broker
        change.spool.writer = change.spool.first_number = change.spool.last_number = 1
        change.spool.latest_checksum = at(20 if is_current else 10)
        batch = RowBatch(NamedRows()).build(node.state, [(SERIES, at(25), 102.0)])
        assert batch is not None
        encode_batch(batch, change.readings)
        if is_current:
            await node.commit(operation)
        else:
            with pytest.raises(ConditionFailed):
                await node.commit(operation)
        assert node.state.reading_count == len(STORED) + is_current
