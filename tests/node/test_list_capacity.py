"""Memory for reads of many series is bounded, however they end. Reads of a named series need none of it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from appliance.api import convert
from appliance.api.access import calling_as
from appliance.api.services.reading import ReadingService
from appliance.errors import Overloaded, Quarantined
from appliance.node import runtime
from appliance.node.access.access import EVERYONE
from appliance.node.reads import scan
from appliance.node.reads.scan import ScanCapacity
from appliance.tsdb.query.spec import QuerySpec
from appliance.util.capture import CAPTURED_PER_STEP
from raftberry.v1 import reading_pb2
from tests.memory_node import MemoryNode, memory_node
from tests.node.test_slices import SERIES, write_all

CONTEXT: Any = SimpleNamespace(time_remaining=lambda: 10.0)
METHODS = ("GetLatest", "ListSeries")
REQUESTS = {"GetLatest": reading_pb2.GetLatestRequest, "ListSeries": reading_pb2.ListSeriesRequest}

Open = Callable[..., Any]


class Reads:
    """Starts reads of one method, as the client port does."""

    def __init__(self, node: MemoryNode, method: str) -> None:
        self.node = node
        self.begin: Callable[[Any, Any], Any] = getattr(ReadingService(node), method)
        self.request = REQUESTS[method]

    def open(self, sensor: str = "") -> Any:
        return self.begin(self.request(sensor=sensor, metric="m" if sensor else ""), CONTEXT)

    async def count(self, sensor: str = "") -> int:
        """Return the number of messages."""
        return len([message async for message in self.open(sensor)])

    @property
    def free(self) -> int:
        return self.node._list_capacity._free


@pytest.fixture(params=METHODS)
async def reads(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Reads]:
    """Yield reads on a node with memory for two reads of all series."""
    monkeypatch.setattr(runtime, "LISTED_SERIES_MAX", 2 * SERIES)
    monkeypatch.setattr(scan, "SCAN_WAIT_S", 0.01)
    async with memory_node() as node:
        await node.commit(write_all())
        made = Reads(node, request.param)
        yield made
        assert made.free == 2 * SERIES
        assert not node.state._tables.series.stats._copies


@pytest.mark.slow
async def test_a_third_read_of_all_series_is_refused_and_reads_of_few_series_are_not(reads: Reads) -> None:
    held = [reads.open() for _ in range(2)]
    for read in held:
        await anext(read)
    with pytest.raises(Overloaded, match=f"lists of {2 * SERIES} series .* ask another node"):
        await anext(reads.open())
    assert await reads.count("s0007") == 1
    await held.pop().aclose()
    assert await reads.count() == SERIES // CAPTURED_PER_STEP + 1
    await held.pop().aclose()


async def test_queries_and_lists_share_one_memory_limit(reads: Reads) -> None:
    node = reads.node
    held = [await node.query(QuerySpec("*", "*")) for _ in range(2)]
    assert reads.free == 0
    with pytest.raises(Overloaded, match="lists of"):
        await node.query(QuerySpec("*", "*"))
    named = await node.query(QuerySpec("s0007", "m"))
    assert [len(batch) async for batch in named] == [1]
    for one in held:
        await one.aclose()


@pytest.mark.slow
async def test_after_the_search_a_read_keeps_memory_only_for_the_series_found(reads: Reads) -> None:
    held = [reads.open("s000*") for _ in range(30)]
    for read in held:
        await anext(read)
    assert reads.free == 2 * SERIES - 300
    for read in held:
        await read.aclose()


async def test_a_cancelled_read_returns_its_memory(reads: Reads, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scan, "SCAN_WAIT_S", 10)
    tasks = [asyncio.ensure_future(anext(reads.open())) for _ in range(4)]
    while reads.free:
        await asyncio.sleep(0)
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    assert all(task.cancelled() for task in tasks)


async def test_a_failed_read_returns_its_memory(reads: Reads, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_: object) -> None:
        raise AssertionError("a bug")

    for name in ("latest_columns", "series_message"):
        monkeypatch.setattr(convert, name, fail)
    for _ in range(3):
        with pytest.raises(AssertionError):
            await anext(reads.open())


async def test_a_quarantine_ends_reads_that_wait_for_memory(reads: Reads) -> None:
    reads.node.core.quarantine("its card is broken")
    with pytest.raises(Quarantined):
        await reads.node.reserve_listing("*", "m")


async def test_reads_of_few_series_never_wait(reads: Reads) -> None:
    capacity = reads.node.reserve_listing
    with await capacity("*", "m"), await capacity("", ""), await capacity("s0007", "m"):
        assert reads.free == 0


async def test_memory_is_given_in_the_order_of_requests() -> None:
    capacity = ScanCapacity(10, "others are running")
    first = await capacity.take(6)
    given: list[int] = []

    async def take(count: int) -> None:
        with await capacity.take(count):
            given.append(count)

    tasks = [asyncio.create_task(take(count)) for count in (8, 1)]
    await asyncio.sleep(0)
    first.keep(9)
    first.keep(3)
    await asyncio.sleep(0)
    assert given == []
    first.give_back()
    first.give_back()
    await asyncio.gather(*tasks)
    assert given == [8, 1]
    assert capacity._free == 10


@pytest.fixture(autouse=True)
def caller() -> Iterator[None]:
    with calling_as(EVERYONE):
        yield
