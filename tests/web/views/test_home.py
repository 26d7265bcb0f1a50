"""The first page's answer: a card for each device, by room, with its main values."""

from __future__ import annotations

import time
from typing import Any

import httpx
import pytest

from appliance.devices.description import Kind, Layer
from appliance.errors import InvalidArgument
from appliance.state.operations import delete_series
from appliance.web.views import catalog, home, names
from appliance.web.views.sliced import AT_ONCE
from tests.memory_node import MemoryNode
from tests.state.descriptions.changes import own, own_device
from tests.web.web_port import (
    get,
    store,
    store_each,
)

HALL = "zigbee2mqtt/Hall"
HOUR_NS = 3_600 * 10**9


async def cards(http: httpx.AsyncClient, **parameters: Any) -> list[tuple[str, list[str]]]:
    groups = (await get(http, "home", **parameters))["groups"]
    return [(group["name"], [row["metric"] for row in group["series"]]) for group in groups]


async def write_hours(node: MemoryNode, name: tuple[str, str], values: list[float]) -> int:
    """Write a value each hour, the last one now. Return that time in nanoseconds."""
    now_ns = time.time_ns()
    await node.store(*name, {now_ns - ago * HOUR_NS: value for ago, value in enumerate(reversed(values))})
    return now_ns


async def test_a_card_has_the_main_values_first_and_folds_diagnostics_and_roll_ups_away(node, http) -> None:
    metrics = ("battery", "humidity", "linkquality", "temperature", "temperature@1m.mean")
    await store_each(node, ((HALL, metric) for metric in metrics))
    (card,) = (await get(http, "home"))["groups"]
    device = await get(http, "device", id=card["device"])
    assert (card["name"], card["more_count"], card["heard_ms"]) == ("Hall", 2, 2.0)
    assert [(row["name"], row["value"]) for row in card["series"]] == [
        ("Temperature", 21.5),
        ("Humidity", 21.5),
    ]
    assert [row["diagnostic"] for row in device["series"]] == [False, False, True, True]


async def test_a_low_battery_comes_out_of_the_fold(node, http) -> None:
    await store_each(node, [(HALL, "temperature"), (HALL, "battery")])
    await store(node, (HALL, "battery"), {3: 20})
    assert await cards(http) == [("Hall", ["temperature", "battery"])]


@pytest.mark.parametrize(
    ("word", "will_ms", "offline_ms"),
    [("Offline", 20_000, 20_000), ("Online", 20_000, None), ("Offline", 9_000, 9_000), ("Offline", 1, None)],
    ids=["last will", "back", "retained together", "sends again"],
)
@pytest.mark.parametrize(
    ("will", "value"),
    [
        (("tele/plug", "LWT"), ("tele/plug/SENSOR", "ENERGY.Power")),
        ((f"{HALL}/availability", "state"), (HALL, "humidity")),
    ],
    ids=["Tasmota", "Zigbee2MQTT"],
)
@pytest.mark.parametrize("is_text", [True, False])
async def test_a_card_says_that_its_device_is_offline(
    node, http, will, value, word, will_ms, offline_ms, is_text
) -> None:
    await store(node, value, {10_000: 5})
    await store(node, will, {will_ms: word if is_text else word == "Online"})
    assert [card["offline_ms"] for card in (await get(http, "home"))["groups"]] == [offline_ms]


@pytest.mark.parametrize(
    ("words", "value", "is_low"),
    [
        (None, 0, True),
        (None, 0.1, True),
        (None, 1, False),
        (("leer", "voll"), 0, True),
        (("ok", "Low"), 0, False),
    ],
)
async def test_a_battery_is_low_at_the_number_that_means_so(node, http, words, value, is_low) -> None:
    battery = "rtl_433/pi/events/Nexus-TH/41/1", "battery_ok"
    await store(node, battery, {1: value})
    await node.commit(own([battery], Layer(words=words)))
    assert (await get(http, "home"))["groups"][0]["series"][0]["is_low"] is is_low


@pytest.mark.parametrize(
    ("metric", "value", "is_lost"),
    [
        ("temperature", -127, True),
        ("temperature", -127.5, True),
        ("temperature", 85, False),
        ("temperature", -18, False),
        ("power", -127, False),
    ],
)
async def test_a_temperature_that_a_lost_probe_sends_is_marked(node, http, metric, value, is_lost) -> None:
    await store(node, (HALL, metric), {1: value})
    assert (await get(http, "home"))["groups"][0]["series"][0]["is_probe_lost"] is is_lost


async def test_a_card_shows_one_value_of_each_kind_first(node, http) -> None:
    metrics = [f"phase{number:02}_power" for number in range(2 * home.EXAMINED_MAX)]
    await store_each(
        node, (("meter", each) for each in (*metrics, "temperature", "total_gas", "total_energy"))
    )
    assert await cards(http) == [
        ("meter", [metrics[0], "temperature", "total_gas", "total_energy", metrics[1]])
    ]


async def test_a_status_alone_makes_no_card(node, http) -> None:
    alone = [
        ("boiler", "status"),
        ("tele/plug", "LWT"),
        ("zigbee2mqtt/bridge", "state"),
        ("washer", "status"),
    ]
    await store_each(node, [*alone, ("pump", "status"), ("pump", "power")])
    await store(node, ("washer", "status"), {5: "spinning"})
    assert await cards(http) == [("pump", ["power", "status"]), ("washer", ["status"])]
    await node.commit(own([alone[0]], Layer(name="Burner")))
    assert (await cards(http))[0] == ("boiler", ["status"])


async def test_a_device_of_diagnostics_alone_shows_these(node, http) -> None:
    await store_each(node, [(HALL, "linkquality")])
    assert await cards(http) == [("Hall", ["linkquality"])]


async def test_cards_follow_rooms_and_names_as_soon_as_the_owner_changes_them(node, http) -> None:
    await store_each(node, ((sensor, "m") for sensor in "abcd"))
    assert [name for name, _ in await cards(http)] == list("abcd")
    await node.commit(own_device("b", Layer(room="Loft", device_name="Zither")))
    await node.commit(own_device("c", Layer(room="Loft")))
    await node.commit(own_device("d", Layer(room="cellar")))
    assert [name for name, _ in await cards(http)] == ["d", "c", "Zither", "a"]
    assert await cards(http, q="loft ZITH") == [("Zither", ["m"])]
    assert [row["sensor"] for row in (await get(http, "series", q="zither b"))["series"]] == ["b"]
    device = await get(http, "device", id="b")
    assert device["automatic"] == {"name": "b", "room": "", "hidden": False}
    assert device["rooms"] == ["cellar", "Loft"]


async def test_hidden_series_have_their_own_page(node, http) -> None:
    await store_each(node, [("a", "x"), ("a", "y"), ("b", "x")])
    await node.commit(own([("a", "x")], Layer(hidden=True)))
    await node.commit(own_device("b", Layer(hidden=True)))
    assert await cards(http) == [("a", ["y"])]
    assert (await get(http, "home"))["hidden_count"] == 2
    assert await cards(http, hidden=1) == [("a", ["x"]), ("b", ["x"])]


async def test_the_pins_of_the_cluster_come_before_those_of_the_browser(
    node, http, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(home, "PINNED_MAX", 1)
    await store_each(node, [("a", "m"), ("b", "m"), ("c", "m")])
    await node.commit(own([("b", "m"), ("c", "m")], Layer(pinned=True)))
    answer = await get(http, "home", s=["a\nm", "b\nm"])
    assert ([row["sensor"] for row in answer["pinned"]], answer["more_pinned_count"]) == (["b", "a"], 1)


async def test_the_form_gets_the_description_with_and_without_the_owner(node, http) -> None:
    await store_each(node, [(HALL, "temperature")])
    await node.commit(own([(HALL, "temperature")], Layer(name="Air")))
    answer = await get(http, "description", s=f"{HALL}\ntemperature@1m.mean")
    assert (await http.get("/api/v1/description")).status_code == 400
    assert (answer["series"]["name"], answer["automatic"]["name"]) == ("Air", "Temperature")
    longest = "x" * answer["bytes_max"]["unit"]
    await node.commit(own([(HALL, "temperature")], Layer(unit=longest)))
    with pytest.raises(InvalidArgument):
        await node.commit(own([(HALL, "temperature")], Layer(unit=longest + "x")))


async def test_a_constant_is_folded_away_until_it_changes(node, http) -> None:
    histories = {
        "fixed": [7.0] * 60,
        "calm": [1.0] + [7.0] * 59,
        "young": [7.0] * 5,
        "temperature": [7.0] * 60,
    }
    for metric, values in histories.items():
        now_ns = await write_hours(node, (HALL, metric), values)
    await get(http, "curves", s=[f"{HALL}\n{metric}" for metric in histories])
    assert await cards(http) == [("Hall", ["temperature", "calm", "young"])]
    await node.store(HALL, "fixed", {now_ns + 1: 8.0})
    assert await cards(http) == [("Hall", ["temperature", "calm", "fixed", "young"])]


async def test_a_meter_counts_from_each_readers_midnight_across_a_restart(node, http) -> None:
    now_ns = await write_hours(node, ("gas", "m"), [50.0, 100.0, 110.0, 120.0, 5.0, 15.0])

    async def counted(hours_ago: float) -> Any:
        day_ms = int(now_ns - hours_ago * HOUR_NS) // 10**6
        today = (await get(http, "curves", s="gas\nm", day=day_ms))["curves"][0]["today"]
        return today and today["increase"]

    assert await counted(3.5) is None
    await node.commit(own([("gas", "m")], Layer(kind=Kind.METER)))
    assert [await counted(hours_ago) for hours_ago in (3.5, 0.5, -1)] == [35, 10, 0]
    assert (await http.get("/api/v1/curves?day=5")).status_code == 400


async def test_a_card_shows_five_rows_and_says_how_many_more_there_are(node, http) -> None:
    await store_each(node, (("pi", f"m{number}") for number in range(8)))
    (group,) = (await get(http, "home"))["groups"]
    assert (len(group["series"]), group["more_count"]) == (5, 3)


@pytest.mark.parametrize(("metrics", "counts"), [("a", [100, 10]), ("abcde", [36, 36, 36, 2])])
async def test_a_page_is_bounded_by_its_cards_and_by_its_rows(
    node, http, metrics: str, counts: list[int]
) -> None:
    await store_each(node, ((f"s{number:03}", metric) for number in range(110) for metric in metrics))
    pages = []
    offset = 0
    while offset is not None:
        answer = await get(http, "home", offset=offset)
        pages.append([group["name"] for group in answer["groups"]])
        offset = answer["next_offset"]
    assert (await http.get("/api/v1/home?limit=101")).status_code == 400
    assert [len(page) for page in pages] == counts
    assert [name for page in pages for name in page] == [f"s{number:03}" for number in range(110)]


async def test_the_first_page_of_many_series_does_not_wait_for_all(
    node, http, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(catalog, "SMALL_COUNT", AT_ONCE)
    monkeypatch.setattr(names, "NAMES_KEPT_S", 0.0)
    monkeypatch.setattr(catalog, "KEPT_FOR_EACH_S", 1e9)
    await store_each(node, ((f"s{number:03}", "m") for number in range(3 * AT_ONCE)))
    first = await get(http, "home")
    assert (first["is_behind"], first["group_count"]) == (True, AT_ONCE)
    assert await cards(http, q="s749") == [("s749", ["m"])]
    # Series that come and go are in the next answer, without a new description of all others.
    await node.commit(delete_series("s000", "m"))
    await store_each(node, [(HALL, "m"), ("s001", "n")])
    assert await cards(http, limit=3) == [("Hall", ["m"]), ("s001", ["m", "n"]), ("s002", ["m"])]
    last = await get(http, "home")
    assert (last["is_behind"], last["group_count"]) == (False, 3 * AT_ONCE)


async def test_a_search_keeps_the_groups_of_what_it_finds(http, node) -> None:
    await store_each(node, [("attic", "humidity"), ("attic", "temperature"), ("cellar", "temperature")])
    answer = await get(http, "home", q="ATTIC temp")
    assert (answer["group_count"], answer["series_count"]) == (1, 1)
    assert answer["groups"][0]["series"][0]["metric"] == "temperature"


async def test_pinned_series_come_with_every_page(http, node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(names, "NAMES_KEPT_S", 0.0)
    await store_each(node, [("attic", "humidity"), ("cellar", "temperature")])
    asked = {"s": ["cellar\ntemperature", "attic\nhumidity"], "q": "nothing"}
    answer = await get(http, "home", **asked)
    assert answer["groups"] == []
    assert [row["sensor"] for row in answer["pinned"]] == ["cellar", "attic"]
    await node.commit(delete_series("cellar", "temperature"))
    answer = await get(http, "home", **asked)
    assert [row["sensor"] for row in answer["pinned"]] == ["attic"]


@pytest.mark.parametrize("name", ["attic", "attic\n", "\nhumidity", "attic\n*"])
async def test_an_invalid_name_of_a_series_is_refused(http, name: str) -> None:
    answer = await http.get("/api/v1/home", params={"s": name})
    assert answer.status_code == 400
    assert answer.json()["error"].endswith("is not SENSOR%0AMETRIC")


async def test_no_more_than_twenty_series_are_named_in_one_request(http) -> None:
    for count, status in ((20, 200), (21, 400)):
        pinned = [f"s{number}\nm" for number in range(count)]
        assert (await http.get("/api/v1/home", params={"s": pinned})).status_code == status
