"""Charts of sensors that report at uneven times, against a plain sum of their held values."""

from __future__ import annotations

from itertools import pairwise

import pytest

from tests.web.views.uneven_sensors import (
    BEGIN,
    DAY,
    HOUR,
    MINUTE,
    NAME,
    WEEK,
    chart,
    door,
    heat_pump,
    inverter,
    kettle,
    thermometer,
)
from tests.web.web_port import store


def area_of(readings: dict[int, float], start: int, end: int) -> float:
    spans = pairwise(sorted(readings))
    return sum(readings[at] * max(min(until, end) - max(at, start), 0) for at, until in spans)


@pytest.mark.slow
@pytest.mark.parametrize("sender", [kettle, heat_pump, thermometer, inverter, door])
async def test_the_mean_is_weighted_by_time_however_a_span_is_drawn(node, http, sender) -> None:
    readings = sender()
    await store(node, NAME, readings)
    for start, end in (WEEK, (BEGIN + DAY + 7 * MINUTE, BEGIN + 2 * DAY + 15 * HOUR)):
        for points in (10, 260, 2_000):
            answer = await chart(http, (start, end), points=points, timezone="Asia/Kolkata")
            assert answer["time_mean"] == pytest.approx(area_of(readings, start, end) / (end - start))
            assert answer["gaps_ms"] == []
