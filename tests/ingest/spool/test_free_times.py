"""A spooled message that repeats a time. Its value stays, and so does the one that had the time before."""

from __future__ import annotations

import pytest

from appliance.errors import ConditionFailed, OutcomeUnknown
from appliance.ingest.spool.merger import SpoolMerger
from appliance.ingest.spool.records import RECORD_READINGS_MAX, spooled_reading
from appliance.times.nanoseconds import SECOND_NS
from appliance.tsdb.query.scan import Scan
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.internal.v1.spool_pb2 import SpoolRecord
from tests.ingest.spool.memory import MemorySpoolFile
from tests.ingest.spool.spool_files import SERIES, file_of, merge, merging
from tests.memory_node import CLUSTER_ID, NOW_NS, MemoryNode, memory_node, until

T = NOW_NS - 100 * SECOND_NS
LATER = T + 60 * SECOND_NS


def spool_of(
    *readings: tuple[int, float | bytes], writer: int = 9, is_apart: bool = False
) -> MemorySpoolFile:
    """Return the file of a lone broker. is_apart: each record is merged by an operation of its own."""
    records = [
        SpoolRecord(
            cluster_id=CLUSTER_ID,
            source=SpoolRecord.STAND_IN,
            stamp={"sequence": n * is_apart},
            time_unix_nano=NOW_NS,
            readings=[spooled_reading((SERIES, time_ns, value))],
        )
        for n, (time_ns, value) in enumerate(readings)
    ]
    return file_of(*records, writer=writer)


async def stored(node: MemoryNode) -> dict[int, object]:
    return dict(await node.readings(*SERIES))


@pytest.mark.parametrize("is_apart", [False, True])
@pytest.mark.parametrize("values", [(1.0, 2.0, 3.0), (2**60, 2**60 + 1, 2**60 + 2)])
async def test_a_value_replaces_no_other_of_its_spool(is_apart: bool, values: tuple[float, ...]) -> None:
    a, b, c = values
    async with memory_node() as node:
        await node.store(*SERIES, {T - 1: a})
        await merge(node, spool_of((T, a), (LATER, b), (T, c), (T, a), (T, c), (LATER, b), is_apart=is_apart))
        assert await stored(node) == {T - 1: a, T: a, T + 1: c, LATER: b}


@pytest.mark.parametrize("is_apart", [False, True])
@pytest.mark.slow
async def test_a_text_replaces_no_other(is_apart: bool) -> None:
    texts = [b"on", b"a long text", b"on", b"a long text", b"another long text"]
    async with memory_node() as node:
        await merge(node, spool_of(*((T, text) for text in texts), is_apart=is_apart))
        found = await node.readings(*SERIES, is_text=True)
        assert found == {T: "on", T + 1: "a long text", T + 2: "another long text"}


async def test_a_value_replaces_none_that_was_stored_meanwhile() -> None:
    async with memory_node() as node:
        await node.store(*SERIES, {T: 1.0, T + 1: 2.0, LATER: 4.0})
        await merge(node, spool_of((T, 1), (T, 2), (T, 3), (LATER, 4)))
        assert await stored(node) == {T: 1, T + 1: 2, T + 2: 3, LATER: 4}


async def test_a_value_replaces_none_that_lies_just_after_the_spools_times() -> None:
    async with memory_node() as node:
        await node.store(*SERIES, {T + 1: 9.0})
        await merge(node, spool_of((T, 1.0), (T, 2.0)))
        assert await stored(node) == {T: 1, T + 1: 9, T + 2: 2}


async def test_values_that_share_a_time_keep_their_order() -> None:
    async with memory_node() as node:
        await node.store(*SERIES, {T: 9.0})
        await merge(node, spool_of((T, 1.0), (T + 1, 2.0), (T + 2, 1.0)))
        assert await stored(node) == {T: 9, T + 1: 1, T + 2: 2, T + 3: 1}


@pytest.mark.slow
async def test_a_value_replaces_none_from_before_a_restart_although_answers_are_lost(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    finish = SpoolMerger._finish
    monkeypatch.setattr(SpoolMerger, "_finish", lambda *some: finish(*some[:-1], OutcomeUnknown("late")))
    async with memory_node() as node:
        for writer, value in enumerate((1.0, 2.0, 2.0), 1):
            await merge(node, spool_of((T, value), writer=writer))
        assert await stored(node) == {T: 1, T + 1: 2}


async def test_two_spools_that_are_merged_at_once_replace_nothing() -> None:
    first, second = spool_of((T, 1.0), writer=7), spool_of((T, 2.0), writer=8)
    async with memory_node() as node:
        with merging(node, first), merging(node, second):
            await until(lambda: not first.data and not second.data)
        assert sorted((await node.readings(*SERIES)).values()) == [1, 2]


@pytest.mark.slow
async def test_readings_that_fill_a_gap_cost_one_read(monkeypatch: pytest.MonkeyPatch) -> None:
    async with memory_node() as node:
        await node.store(*SERIES, {T - 1: 1.0, LATER: 2.0})
        reads, bits = [], Scan.bits
        monkeypatch.setattr(Scan, "bits", lambda *some, **named: reads.append(1) or bits(*some, **named))
        await merge(node, spool_of(*((T + n, 3.0) for n in range(RECORD_READINGS_MAX))))
        assert (len(reads), node.state.reading_count) == (1, RECORD_READINGS_MAX + 2)


async def test_only_a_merge_that_has_looked_up_its_times_refuses_another() -> None:
    """Wired readings are merged all the time, and would starve a long look-up."""
    async with memory_node() as node:
        seen_index = node.state.position.index

        def span(writer: int, index: int) -> Operation:
            spool = {"writer": writer, "first_number": 1, "last_number": 1, "seen_index": index}
            return Operation(change_broker={"spool": spool})

        await node.commit(span(1, 0))
        await node.commit(span(2, seen_index))
        with pytest.raises(ConditionFailed):
            await node.commit(span(3, seen_index))
        await node.commit(span(3, node.state.position.index))
