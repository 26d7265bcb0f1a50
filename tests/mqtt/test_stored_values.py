"""The cache of stored values answers as the state does, with few reads."""

from __future__ import annotations

import asyncio
import random
from unittest.mock import Mock

import pytest

from appliance.mqtt import stored_values
from appliance.mqtt.stored_values import StoredValues
from appliance.node.yielding import run_steps
from appliance.state.operations import delete_series
from appliance.state.retention.policies import drop_readings
from appliance.tsdb.head import CHUNK_READINGS_MIN


async def number_at(node, values: StoredValues, time_ns: int, sensor: str = "a") -> float | None:
    return await run_steps(values.number_at(node.state.find_series(sensor, "x"), time_ns))


@pytest.mark.parametrize("times", [range(1, 40), range(39, 0, -1)])
async def test_a_backlog_that_fills_gaps_needs_one_read(node, times: range) -> None:
    await node.store("a", "x", {time: 2**60 + time for time in range(2, 40, 2)})
    start = Mock(side_effect=asyncio.create_task)
    values = StoredValues(node, start)
    for time in times:
        assert await number_at(node, values, time) == (None if time % 2 else 2**60 + time)
        await node.store("a", "x", {time: 1})
    assert start.call_count == 1


async def test_changes_by_other_writers_are_seen(node) -> None:
    values = StoredValues(node, asyncio.create_task)
    for value, count in enumerate([9, 9, 4 * CHUNK_READINGS_MIN]):
        await node.store("a", "x", dict.fromkeys(range(1, count), value))
        assert await number_at(node, values, 5) == value
    await node.store("a", "x", {5: 7})
    await node.checkpoint()
    assert await number_at(node, values, 5) == 7
    await node.commit(drop_readings([("a", "x", 6)]))
    assert await number_at(node, values, 5) is None
    await node.commit(delete_series("a", "x"))
    await node.store("a", "x", {1: 0.5, 9: 0.5})
    assert await number_at(node, values, 8) is None


async def test_a_small_cache_gives_the_same_answers(node, monkeypatch) -> None:
    monkeypatch.setattr(stored_values, "NEIGHBOURS", 2 * stored_values.SHARES_MIN)
    monkeypatch.setattr(stored_values, "SERIES_MAX", 2)
    rng = random.Random(1)
    stored = {sensor: {time: rng.random() for time in rng.sample(range(1, 20), 9)} for sensor in "abc"}
    for sensor, readings in stored.items():
        await node.store(sensor, "x", readings)
    values = StoredValues(node, asyncio.create_task)
    for _ in range(150):
        sensor, time = rng.choice("abc"), rng.randrange(21)
        assert await number_at(node, values, time, sensor) == stored[sensor].get(time)
    assert len(values._excerpts) == 2
