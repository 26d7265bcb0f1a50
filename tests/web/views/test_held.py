"""Charts and curves of sensors that report at uneven times: values hold, but not through an outage."""

from __future__ import annotations

import math
import random
from itertools import pairwise
from typing import Any

import pytest

from appliance.web.views.curves import Curves
from appliance.web.views.store_reads import ReadSlots
from tests.web.web_port import get, store

MINUTE = 60_000
HOUR = 60 * MINUTE
DAY = 24 * HOUR
BEGIN = 20_000 * DAY
WEEK = (BEGIN, BEGIN + 7 * DAY)
NAME = ("zigbee2mqtt/Kettle", "power")


def kettle() -> dict[int, float]:
    """Return a plug that reports every 10 s while it boils, 3 minutes three times a day, and else once an hour."""
    readings = dict.fromkeys(range(BEGIN, BEGIN + 8 * DAY, HOUR), 0.0)
    for boil in range(21):
        at = BEGIN + 70 * MINUTE + boil * (8 * HOUR + 97_000)
        readings |= {at + 10_000 * place: 2000.0 for place in range(18)} | {at + 3 * MINUTE: 0.0}
    return readings


def heat_pump() -> dict[int, float]:
    rng = random.Random(1)
    readings = {}
    at = BEGIN
    while at < BEGIN + 8 * DAY:
        for _ in range(rng.randint(20, 60)):
            readings[at] = rng.uniform(900, 1_500)
            at += rng.choice([10_000, 10_000, 30_000, 2 * MINUTE])
        readings[at] = 15.0
        at += rng.randint(20, 180) * MINUTE
    return readings | {at: 1_000.0}


def thermometer() -> dict[int, float]:
    """Return one that reports each change while the heating runs, and else hourly."""
    minutes = [each for each in range(8 * 1_440) if each % (2 if each % 1_440 < 1_200 else 60) == 0]
    return {BEGIN + minute * MINUTE: 20 + math.sin(minute / 300) for minute in minutes}


def inverter() -> dict[int, float]:
    day = {minute: 3_000 * math.sin(minute / 600 * math.pi) for minute in range(0, 601, 5)}
    return {BEGIN + each * DAY + minute * MINUTE: watts for each in range(9) for minute, watts in day.items()}


def door() -> dict[int, float]:
    rng = random.Random(2)
    opened = [BEGIN + each * DAY + rng.randrange(15 * HOUR) for each in range(9) for _ in range(6)]
    return {BEGIN: 0.0} | dict.fromkeys(opened, 1.0) | {at + 20_000: 0.0 for at in opened}


def area_of(readings: dict[int, float], start: int, end: int) -> float:
    spans = pairwise(sorted(readings))
    return sum(readings[at] * max(min(until, end) - max(at, start), 0) for at, until in spans)


async def chart(http, span: tuple[int, int] = WEEK, **more: Any) -> dict[str, Any]:
    return await get(http, "chart", sensor=NAME[0], metric=NAME[1], start=span[0], end=span[1], **more)


@pytest.mark.parametrize("sender", [kettle, heat_pump, thermometer, inverter, door])
async def test_the_mean_is_weighted_by_time_however_a_span_is_drawn(node, http, sender) -> None:
    readings = sender()
    await store(node, NAME, readings)
    for start, end in (WEEK, (BEGIN + DAY + 7 * MINUTE, BEGIN + 2 * DAY + 15 * HOUR)):
        for points in (10, 260, 2_000):
            answer = await chart(http, (start, end), points=points, timezone="Asia/Kolkata")
            assert answer["time_mean"] == pytest.approx(area_of(readings, start, end) / (end - start))
            assert answer["gaps_ms"] == []


async def test_a_kettle_has_its_energy_and_bars_of_it_when_asked(node, http) -> None:
    await store(node, NAME, kettle())
    line = await chart(http, per="day")
    assert (line["time_mean"], line["energy_kwh"]) == pytest.approx((12.5, 2.1))
    assert "bars" not in line
    assert (await chart(http, per="day", energy=1))["bars"]["counted"] == pytest.approx([0.3] * 7)


async def test_a_span_between_two_readings_shows_the_value_that_holds(node, http) -> None:
    await store(node, NAME, kettle())
    start = BEGIN + 3 * HOUR + MINUTE
    answer = await chart(http, (start, start + 15 * MINUTE))
    assert (answer["opening"], answer["held_until_ms"]) == ([start, 0], start + 15 * MINUTE)


@pytest.mark.parametrize(("start", "opening"), [(BEGIN - HOUR, None), (BEGIN, [BEGIN, 0])])
async def test_no_value_holds_before_the_first_reading(node, http, start, opening) -> None:
    await store(node, NAME, kettle())
    assert (await chart(http, (start, BEGIN + HOUR)))["opening"] == opening


@pytest.mark.parametrize("points", [200, 2_000])
@pytest.mark.parametrize(("since", "hours"), [(5 * HOUR, 6), (5 * HOUR, 48), (71 * MINUTE, 1)])
async def test_an_outage_is_a_gap_without_weight(node, http, points: int, since: int, hours: int) -> None:
    kept = {at: watts for at, watts in kettle().items() if not 0 < at - BEGIN - since < hours * HOUR + HOUR}
    await store(node, NAME, kept)
    answer = await chart(http, points=points)
    (gap,) = answer["gaps_ms"]
    assert BEGIN + since <= gap <= BEGIN + since + HOUR
    held = area_of(kept | {BEGIN + since: 0}, *WEEK)
    assert answer["energy_kwh"] == pytest.approx(held / HOUR / 1_000)
    assert answer["time_mean"] > held / (7 * DAY)


async def test_a_card_has_the_held_curve_and_both_rhythms(node) -> None:
    await store(node, NAME, kettle())
    (curve,) = await Curves(node, ReadSlots()).find([NAME], BEGIN + 5 * DAY)
    assert sum(curve.means) / len(curve.means) == pytest.approx(12.5)
    assert curve.silence_max is not None
    assert (curve.silence_max.idle_ms, curve.silence_max.busy_ms) == (4 * HOUR, 5 * MINUTE)


async def test_the_curve_of_a_meter_has_no_glitch(node) -> None:
    name = ("meter", "energy_kwh_total")
    totals = {BEGIN + place * HOUR // 2: 0 if 9 < place < 20 else 800 + place for place in range(-1, 49)}
    await store(node, name, totals)
    (curve,) = await Curves(node, ReadSlots()).find([name], BEGIN)
    assert list(curve.rises or ()) == [1] * 10 + [0] * 10 + [11] + [1] * 27
