"""The bars of a meter: by the calendar of a time zone, through restarts and gaps."""

from __future__ import annotations

from datetime import datetime
from typing import Any

import httpx
import pytest

from appliance.web.views.chart import BARS_MAX
from tests.memory_node import memory_node
from tests.web.web_port import (
    client,
    store,
)

HOUR_MS = 3_600_000


def ms(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp() * 1_000)


async def ask(readings: dict[int, float], start: int, end: int, per: str, zone: str = "") -> httpx.Response:
    meter = {"sensor": "meter", "metric": "energy_kwh_total"}
    async with memory_node() as node, client(node) as http:
        await store(node, tuple(meter.values()), readings)
        asked = {**meter, "start": start, "end": end, "per": per, "timezone": zone}
        return await http.get("/api/v1/chart", params=asked)


async def hourly(totals: list[float | None], first_hour: int = 0) -> dict[str, Any]:
    readings = {hour * HOUR_MS + 1: total for hour, total in enumerate(totals) if total is not None}
    return (await ask(readings, first_hour * HOUR_MS, len(totals) * HOUR_MS, "hour")).json()


@pytest.mark.parametrize(
    ("start", "end", "per", "zone", "hours"),
    [
        ("2026-03-28T00:00+01", "2026-03-31T00:00+02", "day", "Europe/Berlin", [24, 23, 24]),
        ("2026-10-25T00:00+02", "2026-10-26T00:00+01", "hour", "Europe/Berlin", [1] * 25),
        ("2026-02-01T00:00-05", "2026-04-01T00:00-04", "month", "America/New_York", [28 * 24, 31 * 24 - 1]),
        ("2026-01-01T00:00+05:30", "2026-01-01T02:00+05:30", "hour", "Asia/Kolkata", [1, 1]),
        ("2026-01-01T18:00Z", "2026-01-03T06:00Z", "day", "", [6, 24, 6]),
    ],
)
async def test_bars_follow_the_calendar(start: str, end: str, per: str, zone: str, hours: list[int]) -> None:
    times = range(ms(start) - HOUR_MS, ms(end) + 2 * HOUR_MS, HOUR_MS)
    readings = {at: 1_000.0 + place for place, at in enumerate(times)}
    answer = (await ask(readings, ms(start), ms(end), per, zone)).json()
    edges = answer["bars"]["edges_ms"]
    assert (answer["bars"]["counted"], answer["increase"]) == (hours, sum(hours))
    assert (edges[0], edges[-1], len(edges)) == (ms(start), ms(end), len(hours) + 1)


async def test_a_restart_of_the_meter_is_no_negative_bar() -> None:
    answer = await hourly([100, 110, 120, 5, 15, 16, 17, 18], first_hour=1)
    assert answer["bars"]["counted"] == [10, 10, 5, 10, 1, 1, 1]


async def test_a_bar_after_a_gap_is_marked() -> None:
    bars = (await hourly([100, 101, None, None, 104, 105, None, 105], first_hour=1))["bars"]
    assert (bars["counted"], bars["after_gap"]) == ([1, None, None, 3, 1, None, 0], [3])
    assert (await hourly([100, None, None, 104, 105], first_hour=3))["bars"]["after_gap"] == [0]
    assert (await hourly([None, None, 104, 105, 106]))["bars"]["after_gap"] == []


@pytest.mark.parametrize(("count", "status"), [(BARS_MAX - 1, 200), (BARS_MAX, 200), (BARS_MAX + 1, 400)])
async def test_too_many_bars_are_refused(count: int, status: int) -> None:
    assert (await ask({0: 1}, 0, count * HOUR_MS, "hour")).status_code == status


async def test_an_unknown_width_is_refused() -> None:
    assert (await ask({0: 1}, 0, 1, "week")).json()["error"] == "per: 'week' is none of hour, day, month"
