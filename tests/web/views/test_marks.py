"""The readings that the sheet of a correction marks, and those that it shows as struck."""

from __future__ import annotations

import math
from typing import Any

import pytest

from tests.web.web_port import get, store

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("values", [[], ["on"], [math.nan], [1], [0] * 20, [1e308, -1e308] * 20])
async def test_any_series_gets_an_answer(node, http, values: list[Any]) -> None:
    await store(node, ("s", "m"), dict(enumerate(values)))
    for view in ("mark", "struck"):
        await get(http, view, sensor="s", metric="m", start=-5e12, end=5e12)


@pytest.mark.long
@pytest.mark.parametrize("spike", [500.0, -500.0])
@pytest.mark.parametrize("place", [1, 500, 199_998])
async def test_a_mark_finds_the_one_spike_among_many_readings(node, http, place: int, spike: float) -> None:
    readings = {at * 1_000: spike if at == place else math.sin(at / 999) for at in range(200_000)}
    await node.store("s", "m", readings)
    found = await get(http, "mark", sensor="s", metric="m", start=0, end=200)
    assert int(found["readings"][found["place"]]["time_unix_nano"]) == place * 1_000
