"""A statement reads in batches. Their size changes no answer, and it reads no more than it needs."""

from __future__ import annotations

import math
import random
import tracemalloc

import pytest

from appliance.influxql import costs, show, stored
from appliance.limits import BLOCK_READINGS_MAX, MIB
from appliance.node import budget
from appliance.state.corrections import add_correction
from tests.influxql.server import Server, count_readings
from tests.state.corrections.changes import new_meter
from tests.system.influxql_answers import is_alike
from tests.system.influxql_statements import Statements, readings


@pytest.mark.parametrize(
    "count", [pytest.param(100, marks=pytest.mark.slow), pytest.param(1_000, marks=pytest.mark.long)]
)
async def test_small_batches_give_the_same_answers(server, monkeypatch, count: int) -> None:
    rng = random.Random(1)
    await server.write(readings(rng))
    statements = Statements(rng)
    queries = [statements.next() for _ in range(count)]
    whole = [await server.tables(query) for query in queries]
    monkeypatch.setattr(stored, "BATCH_READINGS", 150)
    for query, expected in zip(queries, whole, strict=True):
        assert is_alike(await server.tables(query), expected), query


async def test_a_limit_holds_across_series_and_batches(server, monkeypatch) -> None:
    monkeypatch.setattr(stored, "BATCH_READINGS", 12)
    for number in (5, 1, 9, 3, 7, 2, 8, 4, 6):
        await server.write_ones(f"s{number * 7 % 10}", "t", range(number, number + 10))
    for order, times in (("ASC", [1, 2, 2]), ("DESC", [18, 17, 17])):
        rows = await server.rows(f"SELECT value FROM t ORDER BY time {order} LIMIT 3")
        assert [time for time, _ in rows] == times


@pytest.mark.parametrize("batch_readings", [1, 100])
@pytest.mark.parametrize("base", [0.0, 2**60])
async def test_the_step_between_the_readings_that_pass_a_condition_counts_zero(
    server, monkeypatch, batch_readings: int, base: float
) -> None:
    monkeypatch.setattr(stored, "BATCH_READINGS", batch_readings)
    totals = [base + 100, base + 101, 0, 5000, 5002, 0, 7, 10]
    await server.node.store("a", "m", dict(enumerate(map(type(base), totals), 1)))
    await server.node.store("b", "m", {3: type(base)(20), 4: type(base)(30)})
    for time in (4, 6):
        await server.node.commit(add_correction(new_meter("a", time)))
    query = "SELECT difference(value) FROM m WHERE value > 0 GROUP BY sensor ORDER BY time"
    for order, steps in (
        ("ASC", {"a": [1, 0, 2, 0, 3], "b": [10]}),
        ("DESC", {"a": [-3, 0, -2, 0, -1], "b": [-10]}),
    ):
        tables = await server.tables(f"{query} {order}")
        assert {one["tags"]["sensor"]: [value for _, value in one["values"]] for one in tables} == steps


@pytest.mark.slow
async def test_a_list_that_is_sorted_in_parts_is_whole(server, monkeypatch) -> None:
    monkeypatch.setattr(show, "SORTED_AT_ONCE", 70)
    await server.write("\n".join(f"m{number % 600:03},host=s{number % 7} value=1" for number in range(900)))
    rows = await server.rows("SHOW MEASUREMENTS WITH MEASUREMENT =~ /^m/")
    assert rows == [[f"m{number:03}"] for number in range(600)]


@pytest.mark.long
async def test_a_long_range_needs_the_memory_of_one_batch(server, monkeypatch) -> None:
    monkeypatch.setattr(costs, "MEMORY_BYTES", MIB)
    server = Server(server.node)
    monkeypatch.setattr(stored, "BATCH_READINGS", 4_000)
    await server.write_ones("s", "long", range(100_000))
    for query in (
        "mean(value) FROM long WHERE value > 0",
        "integral(value) FROM long",
        "stddev(value) FROM long WHERE value > 0 OR sensor = 's'",
        "median(value) FROM long WHERE time < 100000s GROUP BY time(10m)",
        "max(x) FROM (SELECT value * 2 AS x FROM long)",
        "top(value, 3) FROM long",
    ):
        assert await server.rows(f"SELECT {query}")
    assert "MiB of memory" in await server.tables("SELECT median(value) FROM long")


async def test_a_window_that_cannot_be_merged_is_refused_before_it_fills_the_memory(
    server, monkeypatch
) -> None:
    monkeypatch.setattr(costs, "MEMORY_BYTES", MIB)
    server = Server(server.node)
    monkeypatch.setattr(stored, "BATCH_READINGS", 1_000)
    await server.write_ones("a", "t", range(30_000))
    assert await server.rows("SELECT median(value) FROM t WHERE time < 10000s") == [[0, 1]]
    counts = count_readings(monkeypatch)
    assert "MiB of memory" in await server.tables("SELECT median(value) FROM t")
    assert sum(count for count in counts if count <= stored.BATCH_READINGS) < 20_000


@pytest.mark.slow
@pytest.mark.parametrize("order", ["ASC", "DESC"])
async def test_each_of_several_windows_may_have_the_documented_size(server, monkeypatch, order: str) -> None:
    scale = 64
    monkeypatch.setattr(costs, "MEMORY_BYTES", costs.MEMORY_BYTES // scale)
    monkeypatch.setattr(budget, "UNPOOLED_BYTES", budget.UNPOOLED_BYTES // scale)
    monkeypatch.setattr(stored, "BATCH_READINGS", stored.BATCH_READINGS // scale)
    server = Server(server.node)
    size = 500_000 // scale
    await server.write_ones("a", "t", range(4 * size))
    query = f"SELECT median(value) FROM t WHERE time < {4 * size}s GROUP BY time({{}}s) ORDER BY time {order}"
    assert sorted(await server.rows(query.format(size))) == [[at * size, 1] for at in range(4)]
    for wider in (size * 5 // 4, size * 4):
        assert "take shorter windows" in await server.tables(query.format(wider))


async def test_too_many_rows_to_fill_are_refused_before_all_are_read(server, monkeypatch) -> None:
    monkeypatch.setattr(costs, "ROWS_MAX", 5)
    for sensor in "ab":
        await server.write_ones(sensor, "t", [1, 2, 3])
    assert len(await server.rows("SELECT value FROM t fill(previous) LIMIT 5")) == 5
    assert "more than 5 rows" in await server.tables("SELECT value FROM t fill(previous) LIMIT 6")
    await server.write_ones("a", "t", range(4, 1_000))
    monkeypatch.setattr(stored, "BATCH_READINGS", 10)
    counts = count_readings(monkeypatch)
    assert "more than 5 rows" in await server.tables("SELECT value FROM t WHERE time < 900s fill(previous)")
    assert len(counts) < 20


@pytest.mark.parametrize(
    ("query", "rows", "count_max"),
    [
        ("last(value) FROM padded GROUP BY *", [[4_999, 4_999]], 500),
        ("first(value) FROM padded GROUP BY *", [[1, 1]], 500),
        ("first(value), last(value) FROM padded GROUP BY *", [[0, 1, 4_999]], 500),
        ("last(value), sensor FROM long", [[4_999, 1, "s"]], 10),
        ("value FROM long ORDER BY DESC LIMIT 1", [[4_999, 1]], 10),
        ("value FROM long LIMIT 3", [[0, 1], [1, 1], [2, 1]], 10),
    ],
)
async def test_the_ends_of_a_series_are_found_without_reading_it(
    server, monkeypatch, query: str, rows: list, count_max: int
) -> None:
    values = [math.nan, *map(float, range(1, 5_000)), math.nan, math.nan]
    await server.node.store("s", "padded", {second * 10**9: value for second, value in enumerate(values)})
    await server.write_ones("s", "long", range(5_000))
    counts = count_readings(monkeypatch)
    assert await server.rows(f"SELECT {query}") == rows
    assert sum(counts) < count_max


@pytest.mark.parametrize("query", ["value FROM t WHERE time < 9s", "first(value) FROM t WHERE time < 1s"])
async def test_a_few_readings_of_each_series_do_not_keep_their_blocks(server, query: str) -> None:
    readings = dict.fromkeys(range(0, BLOCK_READINGS_MAX * 10**9, 10**9), 1.0)
    for number in range(12):
        await server.node.store(f"s{number}", "t", readings)
    tracemalloc.start()
    try:
        assert await server.rows(f"SELECT {query}")
        assert tracemalloc.get_traced_memory()[1] < 3 * MIB
    finally:
        tracemalloc.stop()
