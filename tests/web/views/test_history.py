"""A meter counts the same wherever its roll-ups end and its readings begin. Examples: tests/scenarios/views/."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import fmean
from typing import Any

import pytest

from appliance.state.corrections import add_correction
from appliance.state.retention.policies import drop_readings
from appliance.tsdb.corrections import Correction, CorrectionKind
from tests.memory_node import MemoryNode
from tests.web.web_port import (
    MS,
    get,
    store,
)

pytestmark = pytest.mark.slow

HOUR_MS = 3_600_000
METER = ("zigbee2mqtt/Hall", "energy_kwh_total")
RISING = [1_000.0 + place * place / 64 for place in range(4 * 96)]


async def fill(node: MemoryNode, values: Sequence[float]) -> None:
    """Store a reading every 15 minutes, and a roll-up of hours."""
    await store(node, METER, {place * HOUR_MS // 4: value for place, value in enumerate(values)})
    hours = {place * HOUR_MS // 4: values[place : place + 4] for place in range(0, len(values), 4)}
    for name, figure in (("min", min), ("max", max), ("mean", fmean)):
        await store(
            node, (METER[0], f"{METER[1]}@1h.{name}"), {at: figure(some) for at, some in hours.items()}
        )


async def drop(node: MemoryNode, hour: float) -> None:
    await node.commit(drop_readings([(*METER, int(hour * HOUR_MS) * MS)]))


async def ask(http, hours: tuple[int, int] = (0, 96), **more: Any) -> dict[str, Any]:
    start, end = (hour * HOUR_MS for hour in hours)
    return await get(http, "chart", sensor=METER[0], metric=METER[1], start=start, end=end, **more)


@pytest.mark.parametrize("per", ["hour", "day", ""])
@pytest.mark.parametrize("hours", [(0, 96), (24, 48), (48, 96)])
async def test_a_meter_counts_the_same(node, http, per: str, hours: tuple[int, int]) -> None:
    await fill(node, RISING)

    async def counted() -> tuple[float, dict[str, Any]]:
        answer = await ask(http, hours, per=per)
        # A roll-up does not tell that the readings end within its last hour, which then counts for the mean.
        return answer["increase"], answer.get("bars", {}) | {"mean": None}

    before = await counted()
    for hour in (0.5, 48, 50.5, 200):
        await drop(node, hour)
        assert await counted() == before, hour


@pytest.mark.parametrize("false", [0.0, 400.0])
async def test_a_long_glitch_counts_nothing_wherever_the_readings_begin(node, http, false: float) -> None:
    await fill(node, [false if 96 <= place < 144 else 1_000 + place / 4 for place in range(4 * 96)])
    for hour in (20, 24, 27.5, 40):
        await drop(node, hour)
        assert (await ask(http, per="day"))["bars"]["counted"] == pytest.approx(
            [24, 24, 24, 23.75], abs=0.26
        ), hour
        assert (await ask(http, (30, 48)))["increase"] == pytest.approx(18, abs=0.26), hour


@pytest.mark.parametrize("new_total", [5_000, 12])
async def test_a_new_meter_counts_nothing_wherever_the_readings_begin(node, http, new_total: int) -> None:
    await fill(node, [*range(1_000, 1_192), *range(new_total, new_total + 192)])
    replaced = Correction(*METER, CorrectionKind.NEW_METER, at_time_unix_nano=48 * HOUR_MS * MS)
    await node.commit(add_correction(replaced))
    for hour in (24, 48, 72):
        await drop(node, hour)
        answer = await ask(http)
        assert answer["increase"] == 2 * 191, hour
