"""The small curves are read once for all pages. tests/scenarios/views/curves.txt has their values."""

from __future__ import annotations

import asyncio

import pytest

from appliance.errors import Overloaded
from appliance.web.views import curves as module
from appliance.web.views.curves import WINDOW_COUNT, WINDOW_MS, Curves
from appliance.web.views.store_reads import ChartQueue
from tests.memory_node import memory_node
from tests.web.web_port import (
    open_query_count,
    spy_on_queries,
    store,
)

BEGIN_MS = 1_000 * WINDOW_MS


async def test_a_curve_is_read_once_until_it_is_old(node, monkeypatch: pytest.MonkeyPatch) -> None:
    specs = spy_on_queries(node)
    curves = Curves(node, ChartQueue())
    for _ in range(3):
        await curves.find([("s", "m")], BEGIN_MS)
    assert len(specs) == 1
    await curves.find([("s", "m")], BEGIN_MS + WINDOW_MS)
    assert len(specs) == 2
    monkeypatch.setattr(module, "KEPT_S", -1.0)
    await curves.find([("s", "m")], BEGIN_MS + WINDOW_MS)
    assert len(specs) == 3


@pytest.mark.parametrize("count", [1, 3, 500])
@pytest.mark.parametrize(("first_ms", "read_count"), [(1_001, 1), (1_000, 2), (0, 2)])
async def test_a_curve_is_read_again_after_a_write_unless_that_appends(count, first_ms, read_count) -> None:
    async with memory_node(now_ns=(BEGIN_MS + 2_000) * 1_000_000) as node:
        await store(node, ("s", "m"), {BEGIN_MS + 1_000: 1})
        curves = Curves(node, ChartQueue())
        specs = spy_on_queries(node)
        await curves.find([("s", "m")], BEGIN_MS)
        await store(node, ("s", "m"), {BEGIN_MS + first_ms + number: 2 for number in range(count)})
        await curves.find([("s", "m")], BEGIN_MS)
        assert len(specs) == read_count


async def test_the_curves_read_longest_ago_are_forgotten_first(node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "CURVES_MAX", 2)
    specs = spy_on_queries(node)
    curves = Curves(node, ChartQueue())
    for sensor in ("a", "b", "c", "b", "a"):
        await curves.find([(sensor, "m")], BEGIN_MS)
    assert [spec.sensor for spec in specs] == ["a", "b", "c", "a"]


def names_of(sensor, count=20):
    return [(sensor, f"m{number}") for number in range(count)]


async def count_iterations(work) -> int:
    task = asyncio.ensure_future(work)
    count = 0
    while not task.done():
        count += 1
        await asyncio.sleep(0)
    task.result()
    return count


async def test_the_curves_of_a_page_share_their_waits_for_the_loop(node, monkeypatch) -> None:
    monkeypatch.setattr("appliance.node.yielding.SLICE_NS", 0)
    curves = Curves(node, ChartQueue())
    for_one = await count_iterations(curves.find(names_of("one", 1), BEGIN_MS))
    assert await count_iterations(curves.find(names_of("many", 20), BEGIN_MS)) <= 6 * for_one


async def test_pages_share_a_few_readers_and_take_turns(node, monkeypatch) -> None:
    monkeypatch.setattr("appliance.web.views.store_reads.CHARTS_AT_ONCE", 3)
    curves = Curves(node, ChartQueue())
    specs = spy_on_queries(node)
    asked = names_of("first"), names_of("second"), names_of("single", 1)
    pages = asyncio.gather(*(curves.find(names, BEGIN_MS) for names in asked))
    open_counts = set()
    while not pages.done():
        open_counts.add(open_query_count(node))
        await asyncio.sleep(0)
    assert list(map(len, pages.result())) == [20, 20, 1]
    assert max(open_counts) == 4
    assert [spec.sensor for spec in specs].index("single") < 12


async def test_pages_that_ask_at_once_share_the_read_even_if_the_first_leaves(node, monkeypatch) -> None:
    monkeypatch.setattr("appliance.web.views.store_reads.CHARTS_AT_ONCE", 3)
    specs = spy_on_queries(node)
    curves = Curves(node, ChartQueue())
    first, *others = (asyncio.create_task(curves.find(names_of("s"), BEGIN_MS)) for _ in range(3))
    while not open_query_count(node):
        await asyncio.sleep(0)
    first.cancel()
    assert list(map(len, await asyncio.gather(*others))) == [20, 20]
    assert len(specs) == 20


async def test_a_single_series_gets_its_usual_silence_although_its_curve_is_known() -> None:
    async with memory_node(now_ns=(BEGIN_MS + 10 * WINDOW_MS) * 1_000_000) as node:
        await store(node, ("s", "m0"), {BEGIN_MS + 600_000 * number: 20 + number for number in range(30)})
        curves = Curves(node, ChartQueue())
        await curves.find(names_of("s"), BEGIN_MS)
        (curve,) = await curves.find(names_of("s", 1), BEGIN_MS)
        assert curve.silence_max.busy_ms == 5 * 600_000


async def test_a_refused_curve_fails_its_page_and_leaves_no_query_open(node) -> None:
    query = node.query

    async def refuse_one(spec):
        if spec.metric == "m2":
            raise Overloaded("32 queries are running")
        return await query(spec)

    node.query = refuse_one
    with pytest.raises(Overloaded):
        await Curves(node, ChartQueue()).find(names_of("s"), BEGIN_MS)
    assert open_query_count(node) == 0


async def test_a_page_that_leaves_ends_the_reading_of_its_curves(node) -> None:
    specs = spy_on_queries(node)
    page = asyncio.create_task(Curves(node, ChartQueue()).find(names_of("s"), BEGIN_MS))
    while not (open_query_count(node) or page.done()):
        await asyncio.sleep(0)
    assert page.cancel()
    await asyncio.wait([page])
    assert len(specs) <= 4
    assert open_query_count(node) == 0


@pytest.mark.parametrize(
    ("day_after_ms", "last_after_ms", "query_count"),
    [
        (0, 0, 1),
        (2 * WINDOW_MS, 0, 1),
        (-WINDOW_MS, 0, 2),
        (WINDOW_MS + 1, 0, 2),
        (0, WINDOW_COUNT * WINDOW_MS, 2),
    ],
)
async def test_a_meters_day_comes_from_its_curve_if_the_windows_fit(
    node, day_after_ms: int, last_after_ms: int, query_count: int
) -> None:
    meter = ("s", "energy_kwh_total")
    last_ms = BEGIN_MS + 4 * WINDOW_MS + last_after_ms
    await store(node, meter, {BEGIN_MS - 2 * WINDOW_MS: 100, last_ms - 2: 100, last_ms - 1: 110})
    specs = spy_on_queries(node)
    (curve,) = await Curves(node, ChartQueue()).find([meter], BEGIN_MS, BEGIN_MS + day_after_ms)
    assert (curve.today.increase, curve.today.last, len(specs)) == (10, 110, query_count)


def test_a_curve_keeps_the_digits_in_which_it_moves() -> None:
    assert module._rounded([10_000_000.012, 10_000_000.034]) == [10_000_000.012, 10_000_000.034]
    assert module._rounded([64 / 3, 22.0]) == [21.33333, 22.0]
    assert module._rounded([21.3, 21.3000000000001]) == [21.3, 21.3]
