"""A statement with windows and no lower bound on time is answered whole, or refused."""

from __future__ import annotations

import pytest

from appliance.influxql import costs
from appliance.times.nanoseconds import DAY_NS
from tests.memory_node import NOW_NS

WINDOW_NS = 120 * 10**9
STATEMENT = "SELECT mean(value) FROM depth GROUP BY time(2m)"


async def result_of(server, query: str, ages_ns: list[int], sensors: str = "a") -> dict:
    """Return the result, for series whose readings have these ages and the values 0, 1 and so on."""
    for sensor in sensors:
        await server.node.store(sensor, "depth", {NOW_NS - age: float(n) for n, age in enumerate(ages_ns)})
    answer = (await server.ask(query)).json()
    return answer["results"][0] if "results" in answer else answer


def values_of(table: dict) -> list[float]:
    return [value for _, value in table["values"] if value is not None]


@pytest.fixture
def small_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(costs, "ROWS_MAX", 100)


@pytest.mark.parametrize("count", [99, 100])
async def test_an_answer_within_the_limit_is_whole(server, small_answers, count: int) -> None:
    result = await result_of(server, STATEMENT, [(count - 1) * WINDOW_NS, 0])
    assert values_of(result["series"][0]) == [0, 1]


@pytest.mark.parametrize(
    ("rest", "values"),
    [
        (" fill(none)", [0, 1, 2]),
        (" LIMIT 2", [0, 1]),
        (", sensor LIMIT 2", [0, 1]),
        (" ORDER BY time DESC LIMIT 2", [2]),
        (", sensor ORDER BY time DESC LIMIT 2 tz('Europe/Rome')", [2]),
    ],
)
async def test_a_statement_that_asks_for_few_rows_gets_them(
    server, small_answers, rest: str, values: list
) -> None:
    result = await result_of(server, STATEMENT + rest, [DAY_NS, DAY_NS - WINDOW_NS, 0], "abc")
    assert [values_of(table) for table in result["series"]] == [values] * (3 if "sensor" in rest else 1)


@pytest.mark.parametrize(
    "query",
    [
        STATEMENT,
        STATEMENT + " LIMIT 101",
    ],
)
async def test_no_answer_lacks_windows(server, small_answers, query: str) -> None:
    assert "$timeFilter" in (await result_of(server, query, [100 * WINDOW_NS, 0]))["error"]


async def test_no_answer_lacks_a_group_that_has_fallen_silent(server, small_answers) -> None:
    await server.node.store("silent", "depth", {NOW_NS - DAY_NS: 1.0})
    query = STATEMENT + ", sensor ORDER BY time DESC LIMIT 2"
    assert "$timeFilter" in (await result_of(server, query, [DAY_NS, 0]))["error"]


async def test_a_running_sum_with_a_limit_is_that_of_the_whole_range(server, small_answers) -> None:
    query = (
        STATEMENT.replace("mean(value)", "cumulative_sum(mean(value))")
        + " fill(1) ORDER BY time DESC LIMIT 2"
    )
    # The sum runs in the order of the rows: the newest reading, which is 1, and then a filled window.
    assert values_of((await result_of(server, query, [DAY_NS, 0]))["series"][0]) == [1, 2]
