"""The chart points at what looks wrong, and says nothing about healthy series."""

from __future__ import annotations

import csv
import math
from datetime import datetime
from functools import cache, partial
from typing import Any

import pytest
from google.protobuf import json_format

from appliance.node.access.logins import Logins
from appliance.state.corrections import add_correction
from appliance.tsdb.corrections import Correction
from appliance.web.views.correcting import error_values
from raftberry.v1 import reading_pb2
from tests.system.browser import old_house as old
from tests.system.browser.cluster import DATA
from tests.system.browser.old_house import DAY_S, HOUR_S, Name, OldHouse, Readings
from tests.web.web_port import get, spy_on_queries, store

pytestmark = pytest.mark.slow

LONG = partial(pytest.param, marks=pytest.mark.long)
NOW_S = 1_750_000_000
METER = ("zigbee2mqtt/Plug", "energy")
POWER = ("zigbee2mqtt/Plug", "power")
TEMPERATURE = ("zigbee2mqtt/Hall", "temperature")


@cache
def house() -> OldHouse:
    return OldHouse(NOW_S)


def hourly(values: list[float]) -> Readings:
    return {NOW_S + place * HOUR_S: value for place, value in enumerate(values)}


def wave(count: int, middle: float = 20, swing: float = 2) -> list[float]:
    return [round(middle + swing * math.sin(place / 4), 3) for place in range(count)]


async def write(node, name: Name, readings: Readings) -> tuple[int, int]:
    await store(node, name, {at_s * 1_000: value for at_s, value in readings.items()})
    return min(readings), max(readings) + 1


async def suspects(http, name: Name, span_s: tuple[int, int], per: str = "day") -> list[Any]:
    asked = {"sensor": name[0], "metric": name[1], "start": span_s[0] * 1_000, "end": span_s[1] * 1_000}
    return (await get(http, "suspects", **asked, per=per))["suspects"]


async def accept(node, suspect: Any) -> None:
    message = json_format.ParseDict(suspect["correction"], reading_pb2.Correction())
    await node.commit(add_correction(Correction.of(message)))


async def follow(node, http, name: Name, span_s: tuple[int, int], per: str = "day") -> list[str]:
    """Save the corrections that the suspects offer, which must leave no suspect. Return their reasons."""
    found = await suspects(http, name, span_s, per)
    for suspect in found:
        await accept(node, suspect)
    assert await suspects(http, name, span_s, per) == []
    return [suspect["reason"] for suspect in found]


async def shown(http, name: Name, span_s: tuple[int, int]) -> Any:
    asked = {"sensor": name[0], "metric": name[1], "start": span_s[0] * 1_000, "end": span_s[1] * 1_000}
    return await get(http, "chart", **asked, points=2_000)


@pytest.mark.parametrize(
    "name", [old.GAS, old.KETTLE, *map(LONG, (old.CHARGER, old.CHARGED, old.RAIN)), old.STUDY]
)
async def test_a_healthy_series_is_no_suspect_at_any_span(node, http, name: Name) -> None:
    _, end = await write(node, name, house().true[name])
    for days in (old.DAYS, 365, 60, 20, 7, 1):
        assert await suspects(http, name, (end - days * DAY_S, end), per="") == []


@pytest.mark.long
@pytest.mark.parametrize("path", sorted(DATA.glob("*.csv")), ids=lambda path: path.stem)
async def test_a_real_sensor_is_no_suspect(node, http, path) -> None:
    rows = list(csv.reader(path.read_text().splitlines()))[1:]
    readings = {int(datetime.fromisoformat(f"{at}Z").timestamp()): float(value) for at, value in rows}
    name = ("real", path.stem)
    assert await suspects(http, name, await write(node, name, readings)) == []


@pytest.mark.parametrize(
    ("name", "days_ago", "reason"),
    [
        (old.GARDEN, 90, "spike"),
        (old.LOFT, old.NEW_UNIT_DAYS_AGO, "unit"),
        (old.HEAT_PUMP, old.NEW_UNIT_DAYS_AGO, "unit"),
        (old.DAY_TARIFF, old.NEW_METER_DAYS_AGO, "jump"),
        (old.NIGHT_TARIFF, old.NEW_METER_DAYS_AGO, "restart"),
    ],
)
async def test_a_suspect_names_the_same_reading_at_any_span(
    node, http, name: Name, days_ago: int, reason: str
) -> None:
    await write(node, name, house().faulty[name])
    at_s = house().first_time(name, days_ago)
    for days in (old.DAYS, 40, 2):
        found = await suspects(http, name, (at_s - days * DAY_S, at_s + days * DAY_S))
        assert (reason, f"{at_s}000000000") in [
            (each["reason"], each["reading"]["time_unix_nano"]) for each in found
        ]


@pytest.mark.parametrize(
    ("totals", "reason", "increase"),
    [
        ([100, 101, 102, *range(5_000, 5_005)], "jump", 6),
        ([8_450, 8_451, 8_452, *range(12, 17)], "restart", 6),
        ([5_000, 5_100, 5.2, 5.3, 5.4, 5.5, 5.6], "unit", 0.6),
        ([5.0, 5.1, 5_200, 5_300, 5_400], "unit", 0.4),
        ([*range(9_000, 9_100), *[0] * 200, *range(9_300, 9_400)], "excursion", 399),
        ([*range(9_000, 9_100), *[65_535] * 200, *range(9_300, 9_400)], "excursion", 399),
    ],
    ids=["higher meter", "lower meter", "to kWh", "to Wh", "zeros for a week", "nonsense for a week"],
)
async def test_the_offered_correction_mends_a_meter(node, http, totals, reason: str, increase: float) -> None:
    span = await write(node, METER, hourly(totals))
    assert await follow(node, http, METER, span) == [reason]
    assert (await shown(http, METER, span))["increase"] == pytest.approx(increase)


@pytest.mark.parametrize(
    "readings",
    [
        hourly([*range(9_000, 9_100), 0, 0, 0, 0, *range(9_104, 9_200)]),
        hourly([*range(9_000, 9_100), *range(100)]),
        {at_s: value for at_s, value in hourly(list(range(1_000))).items() if not 100 < value < 900},
        hourly([100 + place / 100 + 45 * (place > 200) for place in range(400)])
        | {NOW_S + 200 * HOUR_S: 124},
    ],
    ids=["a glitch that counts nothing", "a restart at 0", "an outage", "a car's only charge"],
)
async def test_a_meter_that_counts_right_is_no_suspect(node, http, readings: Readings) -> None:
    assert await suspects(http, METER, await write(node, METER, readings)) == []


async def test_a_spike_in_a_meter_is_a_suspect_only_in_its_line(node, http) -> None:
    span = await write(node, METER, hourly([*range(9_000, 9_100), 1e6, *range(9_101, 9_200)]))
    assert await suspects(http, METER, span) == []
    assert await follow(node, http, METER, span, per="") == ["spike"]


@pytest.mark.parametrize(
    ("faults", "reasons"),
    [
        ({50: 655, 51: 650, 52: 655}, ["spike"]),
        ({50: 1e308, 150: -1e308, 200: math.nan, 201: math.inf}, ["spike", "spike"]),
        (dict.fromkeys(range(20, 400, 70), 3276.7), ["spikes"]),
        (dict.fromkeys(range(0, 400, 2), -127), ["error_value"]),
        ({50: 85, 90: -127}, ["error_value"]),
    ],
    ids=["three readings", "extremes", "many", "every other reading", "both error values"],
)
async def test_the_offered_correction_hides_only_the_wrong_values(node, http, faults, reasons) -> None:
    values = wave(400)
    span = await write(
        node, TEMPERATURE, hourly([faults.get(place, each) for place, each in enumerate(values)])
    )
    assert await follow(node, http, TEMPERATURE, span) == reasons
    left = [each for each in (await shown(http, TEMPERATURE, span))["values"] if each is not None]
    assert left == [each for place, each in enumerate(values) if place not in faults]


@pytest.mark.parametrize("places", [[50], [50, 51, 52], range(20, 300, 15)], ids=["one", "a run", "many"])
@pytest.mark.parametrize("middle", [LONG(50), 73])
async def test_the_offer_for_85_in_a_warm_series_hides_no_real_heat(node, http, places, middle) -> None:
    values = [85 if place in places else each for place, each in enumerate(wave(400, middle))]
    span = await write(node, TEMPERATURE, hourly(values))
    assert await follow(node, http, TEMPERATURE, span) == ["error_value"]
    await write(node, TEMPERATURE, {span[1]: 95})
    left = (await shown(http, TEMPERATURE, (span[0], span[1] + 1)))["values"]
    assert left == [*(each for each in values if each != 85), 95]


CLIMB = {100: 80, 101: 83, 102: 85, 103: 82}
PLATEAU = {100: 80, **dict.fromkeys(range(101, 125), 85), 125: 82}


@pytest.mark.parametrize(
    ("heat", "count"),
    [({100: 95}, 400), (CLIMB, 400), (CLIMB, 8_000), LONG(CLIMB, 60_000)],
    ids=["above 85", "up to 85", "within one window", "in the window of the false 85"],
)
async def test_the_offer_for_85_in_a_warm_series_ends_before_real_heat(node, http, heat, count) -> None:
    faults = {50: 85, **heat, 150: 85}
    values = [faults.get(place, each) for place, each in enumerate(wave(count, middle=60))]
    (found,) = await suspects(http, TEMPERATURE, await write(node, TEMPERATURE, hourly(values)))
    end_s = int(found["correction"]["end_time_unix_nano"]) // 10**9
    assert NOW_S + 50 * HOUR_S <= end_s < NOW_S + 100 * HOUR_S


@pytest.mark.parametrize(
    ("heat", "middle"), [(CLIMB, 60), (PLATEAU, 60), (PLATEAU, 20)], ids=["peak", "plateau", "cool series"]
)
async def test_false_85s_after_real_heat_get_an_offer(node, http, heat, middle) -> None:
    faults = {**heat, 500: 85, 501: 85, 900: 85}
    values = [faults.get(place, each) for place, each in enumerate(wave(1_000, middle))]
    span = await write(node, TEMPERATURE, hourly(values))
    assert await follow(node, http, TEMPERATURE, span) == ["error_value"]
    left = [each for each in (await shown(http, TEMPERATURE, span))["values"] if each is not None]
    assert left == [each for place, each in enumerate(values) if place in heat or place not in faults]


@pytest.mark.parametrize("false_places", [[], [300]], ids=["alone", "after a false one"])
@pytest.mark.parametrize(
    "heat",
    [{500: 85, 501: 82}, {500: 85, 501: 85, 502: 85, 503: 82}, {499: 82, 500: 85}],
    ids=["then 82", "a run, then 82", "after 82"],
)
async def test_an_85_next_to_real_heat_is_not_hidden(node, http, heat, false_places) -> None:
    faults = {**CLIMB, **heat, **dict.fromkeys(false_places, 85)}
    values = [faults.get(place, each) for place, each in enumerate(wave(1_000, middle=60))]
    span = await write(node, TEMPERATURE, hourly(values))
    await follow(node, http, TEMPERATURE, span)
    left = [each for each in (await shown(http, TEMPERATURE, span))["values"] if each is not None]
    assert left == [each for place, each in enumerate(values) if place not in false_places]


@pytest.mark.parametrize(
    ("heat", "span_h"),
    [({49: 82}, (50, 400)), ({51: 82}, (0, 51)), ({48: 82, 49: 85}, (50, 400)), ({51: 85, 52: 82}, (0, 51))],
    ids=["before", "after", "before its run", "after its run"],
)
async def test_real_heat_just_outside_the_chart_confirms_an_85(node, http, heat, span_h) -> None:
    faults = {50: 85, **heat}
    await write(
        node, TEMPERATURE, hourly([faults.get(place, each) for place, each in enumerate(wave(400, 60))])
    )
    assert await suspects(http, TEMPERATURE, (NOW_S + span_h[0] * HOUR_S, NOW_S + span_h[1] * HOUR_S)) == []


async def test_one_real_climb_in_a_cool_series_is_not_hidden_with_a_false_85(node, http) -> None:
    climb = dict(enumerate([45, 55, 66, 74, 80, 83, 85, 85, 84, 81, 70, 60, 50], start=1_200))
    values = [{300: 85, **climb}.get(place, each) for place, each in enumerate(wave(2_000, middle=35))]
    (found,) = await suspects(http, TEMPERATURE, await write(node, TEMPERATURE, hourly(values)))
    assert 0 < int(found["correction"]["end_time_unix_nano"]) < (NOW_S + 1_200 * HOUR_S) * 10**9


async def test_a_cool_series_gets_its_offer_in_a_chart_of_nothing_but_85(node, http) -> None:
    _, end = await write(node, TEMPERATURE, hourly([*wave(400), *[85] * 48]))
    assert await follow(node, http, TEMPERATURE, (end - DAY_S, end)) == ["error_value"]


async def test_a_climb_of_a_minute_ends_the_offer_in_a_chart_of_a_year(node, http) -> None:
    readings = {NOW_S + 3 * place * DAY_S: each for place, each in enumerate(wave(122, middle=60))}
    readings[NOW_S + 30 * DAY_S] = 85
    readings |= {
        NOW_S + 100 * DAY_S + 10 * place: each for place, each in enumerate([70, 78, 83, 85, 82, 74])
    }
    (found,) = await suspects(http, TEMPERATURE, await write(node, TEMPERATURE, readings))
    assert int(found["correction"]["end_time_unix_nano"]) < (NOW_S + 100 * DAY_S) * 10**9


@pytest.mark.parametrize(("count", "offer_count"), [(4, 1), (5, 1), (6, 2)])
async def test_85s_beyond_one_search_get_the_next_offer(node, http, monkeypatch, count, offer_count) -> None:
    monkeypatch.setattr(error_values, "NARROWINGS_MAX", 5)
    places = range(107, 107 + 100 * count, 100)
    values = [85 if place in places else each for place, each in enumerate(wave(4_000, middle=60))]
    span = await write(node, TEMPERATURE, hourly(values))
    for _ in range(offer_count):
        (found,) = await suspects(http, TEMPERATURE, span)
        await accept(node, found)
    assert await suspects(http, TEMPERATURE, span) == []


async def test_each_85_in_a_warm_series_costs_one_query(node, http) -> None:
    values = [85 if place % 40 == 7 else each for place, each in enumerate(wave(4_000, middle=60))]
    span = await write(node, TEMPERATURE, hourly(values))
    specs = spy_on_queries(node)
    (found,) = await suspects(http, TEMPERATURE, span)
    assert int(found["correction"]["end_time_unix_nano"]) > (NOW_S + 3_967 * HOUR_S) * 10**9
    assert len(specs) < 1.5 * values.count(85)


@pytest.mark.parametrize(
    "values",
    [[min(each, 85) for each in wave(400, middle=60, swing=26)], [*wave(200, 74), 85, *wave(200, 74)]],
    ids=["slowly", "from 76"],
)
async def test_a_boiler_may_reach_85(node, http, values) -> None:
    assert await suspects(http, TEMPERATURE, await write(node, TEMPERATURE, hourly(values))) == []


@pytest.mark.parametrize("factor", [1_000, 0.001])
async def test_a_power_that_changes_its_unit_is_converted(node, http, factor: float) -> None:
    values = wave(400, middle=500, swing=400)
    span = await write(node, POWER, hourly([*(each / factor for each in values[:200]), *values[200:]]))
    assert await follow(node, http, POWER, span) == ["unit"]
    assert (await shown(http, POWER, span))["values"] == pytest.approx(values)


@pytest.mark.parametrize("name", [POWER, ("plug", "load")])
async def test_a_heater_that_runs_for_weeks_has_no_new_unit(node, http, name: Name) -> None:
    values = [*wave(200, middle=2, swing=0.2), *wave(200, middle=2_000, swing=50)]
    assert await suspects(http, name, await write(node, name, hourly(values))) == []


@pytest.mark.parametrize("metric", ["temperature", "energy"])
@pytest.mark.parametrize("values", [[], ["on"], [math.nan], [1], [0] * 20, [1e308, -1e308] * 20])
async def test_any_series_gets_an_answer(node, http, metric: str, values: list[Any]) -> None:
    await store(node, (METER[0], metric), dict(enumerate(values)))
    for view in ("suspects", "mark", "struck"):
        await get(http, view, sensor=METER[0], metric=metric, start=-5e12, end=5e12)


@pytest.mark.parametrize(("is_read_only", "status"), [(False, 200), (True, 403)])
async def test_a_read_only_login_cannot_search_for_suspects(
    node, http, is_read_only: bool, status: int
) -> None:
    _, link = await Logins(node, node.cluster_clock).create_link("tablet", is_read_only=is_read_only)
    origin = {"origin": str(http.base_url).rstrip("/")}
    (await http.post("/api/v1/session", json={"link": link}, headers=origin)).raise_for_status()
    assert (await http.get("/api/v1/suspects", params={"sensor": "s", "metric": "m"})).status_code == status


@pytest.mark.long
@pytest.mark.parametrize("spike", [500.0, -500.0])
@pytest.mark.parametrize("place", [1, 500, 199_998])
async def test_a_mark_finds_the_one_spike_among_many_readings(node, http, place: int, spike: float) -> None:
    readings = {at * 1_000: spike if at == place else math.sin(at / 999) for at in range(200_000)}
    await node.store("s", "m", readings)
    found = await get(http, "mark", sensor="s", metric="m", start=0, end=200)
    assert int(found["readings"][found["place"]]["time_unix_nano"]) == place * 1_000
