"""Home with crowds of devices, and with too many series to wait for. Examples: tests/scenarios/views/."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable

import httpx
import pytest

from appliance.api.sorting import BLOCK_SIZE
from appliance.devices.description import Layer
from appliance.names.families import MANY_IDS
from appliance.state.operations import delete_series
from appliance.web.views import catalog, folding, names
from tests.memory_node import NOW_NS, MemoryNode
from tests.state.descriptions.changes import discover, own_device
from tests.web.web_port import get, store_each

pytestmark = pytest.mark.slow

MINUTE_NS = 60 * 10**9
HOUR = 60


@pytest.fixture(autouse=True)
def _current_names(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(names, "NAMES_KEPT_S", 0.0)


async def hear(node: MemoryNode, sensors: Iterable[str], *minutes_ago: int) -> None:
    for sensor in sensors:
        await node.store(sensor, "m", {NOW_NS - each * MINUTE_NS: 1.0 for each in minutes_ago})


async def devices(http: httpx.AsyncClient, **parameters: object) -> list[str]:
    return [card["device"] for card in (await get(http, "home", **parameters))["groups"]]


async def test_the_first_sensor_is_on_home_at_once(node, http, monkeypatch):
    assert await devices(http) == []
    monkeypatch.setattr(names, "NAMES_KEPT_S", 3_600.0)
    await hear(node, ["shed"], 0)
    assert await devices(http) == ["shed"]


async def test_a_crowd_does_not_push_a_new_sensor_off_home(node, http) -> None:
    cars = [f"cars/{number:02}" for number in range(MANY_IDS + 1)]
    await hear(node, ["cellar", *cars[1:]], 0)
    await hear(node, ["cars/own1"], 2 * HOUR, 0)
    assert (await get(http, "home"))["folded_count"] == 0
    await hear(node, cars[:1], 17, 16)
    await hear(node, cars[1:2], 1)
    assert await devices(http) == ["cars/own1", "cellar", cars[1]]
    assert (await get(http, "home"))["folded_count"] == MANY_IDS


@pytest.mark.parametrize(("count", "is_last"), [(MANY_IDS, False), (MANY_IDS + 1, True)])
async def test_many_small_crowds_are_listed_last(node, http, count: int, is_last: bool) -> None:
    cars = [f"cars/{'uvwxyz'[number % 6]}/{number}" for number in range(count)]
    own = [*(f"rain/{number}" for number in range(folding.FEW_IDS)), "shed"]
    await hear(node, [*cars, *own], 0)
    listed = await devices(http)
    assert (len(listed), listed[: len(own)] == own) == (count + len(own), is_last)


async def test_new_readings_unfold_a_device_without_a_walk_through_all_series(
    node, http, monkeypatch
) -> None:
    await hear(node, ["cellar"], 0)
    await hear(node, ["attic", "shed"], 40 * 24 * HOUR)
    assert await devices(http) == ["cellar"]
    with monkeypatch.context() as patched:
        patched.delattr(folding, "_traits_of")
        await hear(node, ["shed"], 0)
        assert await devices(http) == ["cellar", "shed"]
    await node.store("attic", "m", {NOW_NS: "new text"})
    assert await devices(http) == ["attic", "cellar", "shed"]


async def test_home_is_not_folded_empty(node, http) -> None:
    await hear(node, [f"cars/{number}" for number in range(MANY_IDS + 1)], 0)
    assert len(await devices(http)) == MANY_IDS + 1


async def test_with_many_series_the_house_comes_first_and_a_request_waits_for_no_sorting(
    node, http, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(catalog, "SMALL_COUNT", BLOCK_SIZE)
    monkeypatch.setattr(folding, "AWAITED_SERIES_MAX", BLOCK_SIZE)
    await store_each(node, [*((f"cars/{number}", "m") for number in range(2 * BLOCK_SIZE)), ("hall", "m")])
    assert await devices(http) == ["hall"]
    async with asyncio.timeout(60):
        while (await get(http, "home", limit=1))["is_behind"]:
            pass
        await store_each(node, [("attic", "m")])
        assert await devices(http, limit=1) == ["hall"]
        while await devices(http, limit=1) != ["attic"]:
            pass


async def test_with_many_series_new_devices_delay_neither_home_nor_a_card(
    node, http, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(folding, "AWAITED_SERIES_MAX", 0)
    monkeypatch.setattr(folding, "REST_PER_WORK", math.inf)
    monkeypatch.setattr(folding, "STALE_S", math.inf)
    await hear(node, ["hall"], 0)
    assert await devices(http) == ["hall"]
    await hear(node, ["phone"], 0)
    await node.commit(discover("t", {("phone", "m"): Layer(name="Signal")}))
    with monkeypatch.context() as patch:
        patch.delattr(names.Names, "by_name")
        assert not (await get(http, "home"))["is_behind"]
        assert (await get(http, "device", id="hall"))["series_count"] == 1
    assert (await get(http, "device", id="phone"))["series_count"] == 1
    await node.commit(own_device("hall", Layer(room="Loft")))
    assert (await get(http, "home"))["is_behind"]


async def test_the_first_page_of_many_series_does_not_wait_for_all(
    node, http, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(catalog, "SMALL_COUNT", BLOCK_SIZE)
    monkeypatch.setattr(catalog, "REST_PER_WORK", 1e9)
    await store_each(node, ((f"s{number:03}", "m") for number in range(3 * BLOCK_SIZE)))
    first = await get(http, "home")
    assert (first["is_behind"], first["group_count"]) == (True, BLOCK_SIZE)
    assert await devices(http, q="s749") == ["s749"]
    # Series that come and go are in the next answer, without a new description of all others.
    await node.commit(delete_series("s000", "m"))
    await store_each(node, [("hall", "m"), ("s001", "n")])
    cards = (await get(http, "home", limit=3))["groups"]
    assert [(card["name"], len(card["series"])) for card in cards] == [("hall", 1), ("s001", 2), ("s002", 1)]
    last = await get(http, "home")
    assert (last["is_behind"], last["group_count"]) == (False, 3 * BLOCK_SIZE)
