"""Around gaps that only roll-ups fill, each value of an answer is what it was with all readings, or is missing."""

from __future__ import annotations

import random
from itertools import product

import pytest

from appliance.influxql import stored
from appliance.times.nanoseconds import HOUR_NS
from tests.influxql.server import Server
from tests.memory_node import MemoryNode, memory_node
from tests.tsdb.query.test_after_retention import BEGIN, END, MINUTE_NS, drop, roll_up

RANGE = f"WHERE time >= {BEGIN} AND time < {END}"
STATEMENTS = [
    "SELECT difference(value), elapsed(value), moving_average(value, 4) FROM m GROUP BY *",
    "SELECT non_negative_derivative(value), difference(value) FROM m GROUP BY * fill(0)",
    "SELECT moving_average(value, 3) FROM (SELECT value FROM m GROUP BY *) GROUP BY *",
    "SELECT difference(d) FROM (SELECT difference(value) AS d FROM m GROUP BY *) GROUP BY *",
    f"SELECT difference(last(value)), derivative(first(value)) FROM m {RANGE} GROUP BY time(1h), *",
    f"SELECT moving_average(difference(median(value)), 3) FROM m {RANGE} GROUP BY time(30m) fill(previous)",
    f"SELECT last(value), median(value) FROM m {RANGE} GROUP BY time(20m), * fill(linear)",
    f"SELECT integral(value) FROM m {RANGE} GROUP BY time(1h), *",
    f"SELECT sum(d) FROM (SELECT non_negative_difference(value) AS d FROM m GROUP BY *) {RANGE} GROUP BY time(2h)",
    f"SELECT sum(l) FROM (SELECT last(value) AS l FROM m GROUP BY time(20m), * fill(previous)) {RANGE} "
    "GROUP BY time(1h), *",
    *(
        f"SELECT {function}(v) FROM (SELECT {column} AS v FROM m GROUP BY {inner}* {limit}) {RANGE} GROUP BY {outer}*"
        for function, (column, inner), limit, outer in product(
            ("sum", "first", "last"),
            (("value", ""), ("difference(value)", ""), ("median(value)", "time(1h), ")),
            ("LIMIT 2", "LIMIT 25", "LIMIT 5 OFFSET 20"),
            ("", "time(2h), "),
        )
    ),
]


async def values_of(node: MemoryNode, statement: str) -> dict[tuple[object, ...], float]:
    """Return the values of an answer by group, time and column. A refusal has none."""
    response = await Server(node).ask(statement)
    if response.status_code != 200:
        assert "were dropped" in response.text or "integral is not understood" in response.text, statement
        return {}
    return {
        (str(table.get("tags")), row[0], column): value
        for table in response.json()["results"][0].get("series", ())
        for row in table["values"]
        for column, value in enumerate(row[1:])
        if value is not None
    }


@pytest.mark.slow
@pytest.mark.parametrize("order", ["", " ORDER BY time DESC"])
@pytest.mark.parametrize(("seed", "batch_readings"), [(0, 7), (1, stored.BATCH_READINGS)])
async def test_no_value_is_computed_across_lost_readings(
    monkeypatch: pytest.MonkeyPatch, seed: int, batch_readings: int, order: str
) -> None:
    monkeypatch.setattr(stored, "BATCH_READINGS", batch_readings)
    rng = random.Random(seed)
    times = range(BEGIN, END, 7 * MINUTE_NS)
    readings = {sensor: {time: rng.random() for time in times if rng.random() < 0.4} for sensor in "ab"}
    async with memory_node() as node:
        for sensor, own in readings.items():
            await node.store(sensor, "m", own)
        await roll_up(node, "ab")
        before = [await values_of(node, statement + order) for statement in STATEMENTS]
        for sensor, own in readings.items():
            await drop(node, sensor, "m", END - 4 * HOUR_NS)
            lost_hours = set(rng.sample(range(BEGIN // HOUR_NS, END // HOUR_NS - 4), 6))
            await node.store(
                sensor, "m", {time: own[time] for time in own if time // HOUR_NS not in lost_hours}
            )
        after = [await values_of(node, statement + order) for statement in STATEMENTS]
    for statement, expected, found in zip(STATEMENTS, before, after, strict=True):
        assert found == pytest.approx({key: expected.get(key) for key in found}), statement
    assert len(before[0]) / 2 < len(after[0]) < len(before[0])
