"""The timeline of many changes, and what its limits cut off. Examples: tests/scenarios/views/timelines.txt."""

from __future__ import annotations

import random
from collections import Counter
from typing import Any

import pytest

from appliance.web.views import timeline
from tests.web.web_port import (
    get,
    store,
)

DOOR = ("zigbee2mqtt/Door", "contact")


async def chart(http, start_ms: int, end_ms: int) -> dict[str, Any]:
    return await get(http, "chart", sensor=DOOR[0], metric=DOOR[1], start=start_ms, end=end_ms)


def value_of(state: dict[str, Any]) -> object:
    return next(state[key] for key in ("text", "value", "other") if key in state)


def durations_of(found: dict[str, Any]) -> dict[object, float]:
    return {value_of(state): state["duration_ms"] for state in found["states"]}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
async def test_durations_are_those_of_a_count_by_milliseconds(node, http, seed: int) -> None:
    chance = random.Random(seed)
    choices = [0, 1, "heat", "cool"]
    values = dict(enumerate(chance.choices(choices, [30, 60, 1, 1], k=20_000)))
    start, end = chance.randrange(500), chance.randrange(19_000, 20_000)
    await store(node, DOOR, values)
    found = (await chart(http, start, end))["timeline"]
    assert durations_of(found) == Counter(values[at] for at in range(start, end))
    assert found["change_count"] == 1 + sum(values[at] != values[at - 1] for at in range(start + 1, end))
    assert len(found["changes"]) == timeline.CHANGES_MAX
    assert len(found["stretches"]["states"]) <= timeline.STRETCHES_MAX
    assert sum(found["stretches"]["counts"]) == found["change_count"]


async def test_a_rare_state_stays_visible_among_too_many_changes(
    node, http, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(timeline, "STRETCHES_MAX", 4)
    await store(node, DOOR, {0: 1, 1: 0, 2: 1, 3: 0, 4: 1, 900: 0, 901: 1})
    found = (await chart(http, 0, 1_000))["timeline"]
    assert found["stretches"] == {
        "begins_ms": [0, 4, 900, 901],
        "states": [1, 0, 1, 0],
        "counts": [4, 1, 1, 1],
        "shares": [0.5, 1, 1, 1],
        "rests": [0, 0, 1, 0],
    }


@pytest.mark.parametrize("values", ["abcd", (0, 1, 0, 1)])
@pytest.mark.parametrize(("count", "is_cut"), [(2, False), (3, False), (4, True)])
async def test_a_long_timeline_is_cut_and_says_so(
    node, http, monkeypatch, values, count: int, is_cut: bool
) -> None:
    monkeypatch.setattr(timeline, "KEPT_MAX", 3)
    await store(node, DOOR, dict(enumerate(values[:count], 1)))
    found = (await chart(http, 0, 100))["timeline"]
    assert (len(found["changes"]), found["is_cut"]) == (min(count, 3), is_cut)


@pytest.mark.parametrize(("limit", "is_cut"), [(100, True), (20_000, False)])
async def test_too_many_equal_numbers_are_cut_too(node, http, monkeypatch, limit: int, is_cut: bool) -> None:
    monkeypatch.setattr(timeline, "NUMBERS_MAX", limit)
    await store(node, DOOR, dict.fromkeys(range(20_000), 1))
    found = (await chart(http, 0, 20_000))["timeline"]
    assert (found["is_cut"], durations_of(found)[1] < 20_000) == (is_cut, is_cut)


@pytest.mark.parametrize(("off", "on"), [(0, 1), ("idle and waiting", "running")])
async def test_stored_blocks_of_one_value_are_skipped(node, http, monkeypatch, off, on) -> None:
    monkeypatch.setattr(timeline, "NUMBERS_MAX", 20_000)
    monkeypatch.setattr(timeline, "KEPT_MAX", 20_000)
    for begin in range(0, 70_000, 4_000):
        times = range(10 * begin, 10 * begin + 40_000, 10)
        await store(node, DOOR, {at: on if 400_000 <= at < 403_000 else off for at in times})
    await node.checkpoint()
    found = (await chart(http, 45_005, 700_000))["timeline"]
    assert [change["time_ms"] for change in found["changes"]] == [403_000, 400_000, 45_000]
    assert (durations_of(found), found["is_cut"]) == ({off: 651_995, on: 3_000}, False)


async def test_too_many_different_texts_become_one_other(node, http, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(timeline, "CHANGES_MAX", 2)
    await store(node, DOOR, dict(enumerate("abcde")))
    found = (await chart(http, 0, 5))["timeline"]
    assert durations_of(found) == {"text": 3, "d": 1, "e": 1}
