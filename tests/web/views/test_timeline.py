"""The timeline of many changes, and what its limits cut off. Examples: tests/scenarios/views/timelines.txt."""

from __future__ import annotations

import random
from collections import Counter
from itertools import pairwise
from typing import Any
from unittest.mock import Mock

import pytest

from appliance.tsdb.query import one_series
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
async def test_durations_are_those_of_a_count_by_milliseconds(node, http, monkeypatch, seed: int) -> None:
    monkeypatch.setattr(timeline, "TEXTS_AT_ONCE", 100)
    chance = random.Random(seed)
    choices = [0, 1, "heat", "cool"]
    values = dict(enumerate(chance.choices(choices, [30, 60, 1, 1], k=20_000)))
    start, end = chance.randrange(500), chance.randrange(19_000, 20_000)
    await store(node, DOOR, values)
    found = (await chart(http, start, end))["timeline"]
    assert durations_of(found) == Counter(values[at] for at in range(start, end))
    assert found["change_count"] == 1 + sum(values[at] != values[at - 1] for at in range(start + 1, end))
    assert len(found["changes"]) == timeline.CHANGES_MAX
    assert len(found["stretches"]["states"]) <= timeline.INTERVALS_MAX
    assert sum(found["stretches"]["counts"]) == found["change_count"]


async def test_a_rare_state_stays_visible_among_too_many_changes(
    node, http, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(timeline, "INTERVALS_MAX", 4)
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
async def test_too_many_equal_numbers_beside_a_text_are_cut_too(
    node, http, monkeypatch, limit: int, is_cut: bool
) -> None:
    monkeypatch.setattr(timeline, "READINGS_MAX", limit)
    await store(node, DOOR, dict.fromkeys(range(20_000), 1) | {19_990: "jam"})
    found = (await chart(http, 0, 20_000))["timeline"]
    assert (found["is_cut"], durations_of(found)[1] < 19_999) == (is_cut, is_cut)


@pytest.mark.parametrize(("off", "on"), [(0, 1), ("idle and waiting", "running")])
async def test_stored_blocks_of_one_value_are_skipped(node, http, monkeypatch, off, on) -> None:
    thinned = Mock(wraps=one_series._ends_of_runs)
    monkeypatch.setattr(one_series, "_ends_of_runs", thinned)
    for begin in range(0, 70_000, 4_000):
        times = range(10 * begin, 10 * begin + 40_000, 10)
        await store(node, DOOR, {at: on if 400_000 <= at < 403_000 else off for at in times})
    await node.checkpoint()
    found = (await chart(http, 45_005, 700_000))["timeline"]
    assert [change["time_ms"] for change in found["changes"]] == [403_000, 400_000, 45_000]
    assert (durations_of(found), found["is_cut"]) == ({off: 651_995, on: 3_000}, False)
    assert 0 < sum(len(call.args[0].times) for call in thinned.call_args_list) < 20_000


async def test_too_many_different_texts_become_one_other(node, http, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(timeline, "CHANGES_MAX", 2)
    await store(node, DOOR, dict(enumerate("abcde")))
    found = (await chart(http, 0, 5))["timeline"]
    assert durations_of(found) == {"text": 3, "d": 1, "e": 1}


@pytest.mark.parametrize("fault", ["fault", 0])
async def test_a_text_that_comes_with_each_reading_is_not_cut(node, http, monkeypatch, fault) -> None:
    monkeypatch.setattr(timeline, "KEPT_MAX", 20)
    monkeypatch.setattr(timeline, "TEXTS_AT_ONCE", 300)
    await store(node, DOOR, {at: fault if 10 <= at < 13 else "running" for at in range(1_001)})
    found = (await chart(http, 0, 1_000))["timeline"]
    assert (durations_of(found), found["is_cut"]) == ({"running": 997, fault: 3}, False)


MINUTE = 60_000


def every(step: int, start: int, end: int, value: object) -> dict[int, object]:
    return dict.fromkeys(range(start, end, step), value)


SENDERS = {
    "timer": (every(5, 0, 200, 1) | every(5, 900, 1_001, 1), {1: 300, "outage": 700}),
    "text": (every(5, 0, 200, "run") | every(5, 900, 1_001, "run"), {"run": 300, "outage": 700}),
    "dead": (every(5, 0, 200, 1), {1: 200, "outage": 800}),
    "dying": (every(5, 0, 200, 1) | {500: 1, 800: 1}, {1: 210, "outage": 790}),
    "four lost": (every(5, 0, 200, 1) | every(5, 220, 1_001, 1), {1: 1_000}),
    "five lost": (every(5, 0, 200, 1) | every(5, 225, 1_001, 1), {1: 975, "outage": 25}),
    "changes only": (every(10, 0, 200, 1) | every(10, 5, 200, 0), {1: 100, 0: 900}),
    "motion": (every(1, 0, 200, 1) | {200: 0}, {1: 200, 0: 800}),
    "burst": (every(1, 0, 20, 1), {1: 1_000}),
    "no timer": (every(20, 0, 200, 1) | every(20, 2, 200, 1) | every(20, 5, 200, 1), {1: 1_000}),
    "text, then numbers": (every(5, 0, 200, "run") | every(5, 202, 1_005, 0), {"run": 202, 0: 798}),
    "returns with a number": (every(5, 0, 200, "run") | {900: 0}, {"run": 200, "outage": 700, 0: 100}),
}


@pytest.mark.parametrize("sender", SENDERS)
async def test_only_a_state_that_a_timer_repeats_has_outages(node, http, sender: str) -> None:
    readings, minutes = SENDERS[sender]
    await store(node, DOOR, {at * MINUTE: value for at, value in readings.items()})
    for edges in ([0, 1_000], [0, 197, 210, 600, 950, 1_000]):
        total: Counter[object] = Counter()
        for start, end in pairwise(edges):
            total.update(durations_of((await chart(http, start * MINUTE, end * MINUTE))["timeline"]))
        assert total == {state: length * MINUTE for state, length in minutes.items()}
    if 1 in minutes:
        asked = {"aggregate": "integral", "as_chart": "true", "format": "json", "end": "1970-01-01T16:40Z"}
        (row,) = await get(http, "readings", **asked)
        assert row["value"] * 60 == pytest.approx(minutes[1])


async def test_an_outage_is_found_between_summaries(node, http) -> None:
    for begin in (*range(0, 40_000, 4_000), *range(50_000, 90_000, 4_000)):
        await store(node, DOOR, every(100, begin * 100, (begin + 4_000) * 100, 1))
    await node.checkpoint()
    found = (await chart(http, 0, 9_000_000))["timeline"]
    assert durations_of(found) == {1: 8_000_000, "outage": 1_000_000}
