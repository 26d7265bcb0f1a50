"""A fetch on a running node: its turn, its memory, and damage."""

from __future__ import annotations

import pytest

from appliance.errors import CorruptData, Quarantined
from appliance.influxql.engine.fetch import SERIES_BYTES, WindowGrid, fetch
from appliance.limits import MIB, SCANS_MAX
from appliance.node.budget import UNPOOLED_BYTES, Budget, MemoryPool, OverBudget, RequestEnded
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from tests.memory_node import MemoryNode, memory_node
from tests.state.fakes import write


@pytest.fixture
async def node():
    async with memory_node() as running:
        yield running


async def test_figures_take_memory_of_the_budget_and_give_it_back(node: MemoryNode) -> None:
    await node.write(write(list(range(50_000)), [1.0] * 50_000), deadline_ns=None)
    pool = MemoryPool(MIB, "tests")
    for _ in range(SCANS_MAX + 1):
        with Budget(memory=pool) as budget:
            with pytest.raises(OverBudget):
                async with fetch(node, budget, [1]) as scan:
                    scan.statistics(0, 50_000, ["mean"], grid=WindowGrid(1))
            async with fetch(node, budget, [1]) as scan:
                assert len(scan.statistics(0, 50_000, ["mean"], grid=WindowGrid(4))) == 12_500
                assert pool.used_bytes + UNPOOLED_BYTES == 12_500 * 3 * 8 + SERIES_BYTES
            assert not pool.used_bytes


async def test_a_scan_ends_with_its_request(node: MemoryNode) -> None:
    await node.commit(write([1], [1.0]))
    with Budget() as budget:
        async with fetch(node, budget, [1]) as scan:
            budget.close()
            with pytest.raises(RequestEnded):
                list(scan.readings())


async def test_damage_that_a_scan_finds_puts_the_node_into_quarantine(node: MemoryNode) -> None:
    with Budget() as budget:
        with pytest.raises(Quarantined):
            async with fetch(node, budget, [1]):
                raise CorruptData("store sheets", "it makes no sense")
        assert node.core.out_of_service_reason
        with pytest.raises(Quarantined):
            async with fetch(node, budget, [1]):
                pass


async def test_the_node_holds_a_value_until_its_present(
    node: MemoryNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await node.commit(write([0], [2.0]))
    with monkeypatch.context() as patched:
        patched.setattr(node.core.cluster_clock, "wall_ns", lambda: 3 * 3_600 * 10**9)
        result = await node.query(QuerySpec("s", "m", 0, 1 << 62, aggregations=(Aggregation.INTEGRAL,)))
    assert [chunk.values.tolist() async for chunks in result for chunk in chunks] == [[6.0]]
    await result.aclose()
