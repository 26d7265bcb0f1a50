"""The list of series by each of its columns."""

from __future__ import annotations

import math

import pytest

from tests.web.web_port import (
    get,
    store,
)


@pytest.fixture(autouse=True)
async def stored(node) -> None:
    await store(node, ("attic", "temperature"), {3: 5})
    await store(node, ("cellar", "humidity"), {1: 9, 2: 1})
    await store(node, ("kitchen", "light"), {1: math.nan})
    await store(node, ("attic", "temperature@1m.mean"), {4: 7})


@pytest.mark.parametrize(
    ("sort", "sensors"),
    [
        ("sensor", ["attic", "cellar", "kitchen"]),
        ("-sensor", ["kitchen", "cellar", "attic"]),
        ("metric", ["cellar", "kitchen", "attic"]),
        ("value", ["cellar", "attic", "kitchen"]),
        ("-value", ["attic", "cellar", "kitchen"]),
        ("time", ["kitchen", "cellar", "attic"]),
        ("-readings", ["cellar", "kitchen", "attic"]),
    ],
)
async def test_series_are_sorted_by_a_column_without_rollups(http, sort: str, sensors: list[str]) -> None:
    answer = await get(http, "series", sort=sort, rollups=0)
    found = await get(http, "series", sort=sort, rollups=0, q="i")
    assert [row["sensor"] for row in answer["series"]] == sensors
    assert answer["total"] == 3
    assert [row["sensor"] for row in found["series"]] == sensors


async def test_programs_get_every_series_unless_they_ask_for_less(http) -> None:
    answer = await get(http, "series")
    assert [row["metric"] for row in answer["series"]][:2] == ["temperature", "temperature@1m.mean"]


async def test_series_that_are_named_come_alone_in_their_order(http) -> None:
    asked = [("s", "kitchen\nlight"), ("s", "attic\ntemperature"), ("s", "gone\nx")]
    answer = (await http.get("/api/v1/series", params=asked)).json()
    assert [(row["sensor"], row["value"]) for row in answer["series"]] == [("kitchen", "nan"), ("attic", 5.0)]


async def test_an_unknown_column_is_refused_with_a_list_of_the_columns(http) -> None:
    answer = await http.get("/api/v1/series", params={"sort": "size"})
    assert answer.status_code == 400
    assert answer.json() == {"error": "sort: 'size' is none of sensor, metric, value, time, readings"}
