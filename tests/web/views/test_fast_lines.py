"""The line of a fast sensor: where it is cut, and when it has its extremes."""

from __future__ import annotations

from typing import Any

import pytest

from appliance.web.views.chart.request import READINGS_MAX
from tests.web.web_port import get, store

BEGIN = 20_000 * 86_400_000


async def chart(http, metric: str, start: int, end: int, points: int, **more: int) -> dict[str, Any]:
    span = {"start": BEGIN + start, "end": BEGIN + end, **more}
    return await get(http, "chart", sensor="pump", metric=metric, points=points, timezone="UTC", **span)


@pytest.mark.parametrize(
    ("metric", "step"), [("bar", 10), ("bar", 100), ("power_w", 100), ("power_w", 1_000)]
)
async def test_missing_readings_are_not_drawn_at_any_zoom(node, http, metric: str, step: int) -> None:
    await store(
        node, ("pump", metric), {BEGIN + at * step: 3 for at in (*range(-600, 0), *range(500, 1_100))}
    )
    for points in (100, 2_000):
        answer = await chart(http, metric, -400 * step, 600 * step, points)
        assert not [at for at in answer["times_ms"] if BEGIN <= at < BEGIN + 500 * step]
        assert answer["gaps_ms"] == [pytest.approx(BEGIN, abs=step)]
    within = await chart(http, metric, 100 * step, 102 * step, 100)
    assert (within["opening"], within["held_until_ms"]) == (None, None)


@pytest.mark.parametrize(
    ("times", "gap_count"),
    [
        pytest.param([*range(300), *range(304, 600)], 0, id="four lost"),
        pytest.param([*range(300), *range(305, 600)], 1, id="five lost"),
        pytest.param([at for at in range(3_000) if at % 100 < 10], 0, id="recurring"),
        pytest.param(
            [*range(-999, 0), *range(0, 2_000, 50), *range(2_000, 2_100)], 2, id="ends of a slower part"
        ),
    ],
)
async def test_only_unusual_pauses_cut_a_line(node, http, times: list[int], gap_count: int) -> None:
    await store(node, ("pump", "bar"), {BEGIN + at * 100: 3 for at in times})
    assert len((await chart(http, "bar", 0, times[-1] * 100, 2_000))["gaps_ms"]) == gap_count


@pytest.mark.parametrize("end", [60_000, 86_400_000, 400 * 86_400_000])
async def test_extremes_have_their_times_and_a_span_of_single_readings(node, http, end: int) -> None:
    values = dict.fromkeys(range(0, 60_000, 10), 3.1) | {41_230: 8.45, 50_000: 8.45, 33_330: 1.4}
    await store(node, ("pump", "bar"), {BEGIN + at: value for at, value in values.items()})
    answer = await chart(http, "bar", 0, end, 100)
    assert [answer[extreme]["time_ms"] - BEGIN for extreme in ("lowest", "highest")] == [33_330, 41_230]
    reach = answer["highest"]["reach_ms"]
    near = await chart(http, "bar", 41_230 - reach, 41_230 + reach, 800)
    assert (near["step_ms"], near["highest"]["time_ms"]) == (0, BEGIN + 41_230)


async def test_the_span_around_an_extreme_is_the_same_on_every_screen(node, http) -> None:
    await store(node, ("pump", "bar"), {BEGIN + at * 10: 8 if at == 500 else 3 for at in range(1_000)})
    for points in (100, 800, 1_500):
        assert (await chart(http, "bar", 0, 3_600_000, points))["highest"]["reach_ms"] == 3_500


async def test_a_file_has_single_readings_up_to_its_own_limit(node, http) -> None:
    await store(node, ("pump", "bar"), {BEGIN + at: at for at in range(READINGS_MAX + 1)})
    assert (await chart(http, "bar", 0, READINGS_MAX, 100, file=1))["values"] == list(range(READINGS_MAX))
    assert (await chart(http, "bar", 0, READINGS_MAX + 1, 100, file=1))["max"][-1] == READINGS_MAX


async def test_windows_and_span_have_their_rms_on_request(node, http) -> None:
    swings = {BEGIN + at: (1 if at < 1_000 else 7) * (-1) ** at for at in range(2_000)}
    await store(node, ("pump", "accel"), swings)
    windows = await chart(http, "accel", 0, 2_000, 10, rms=1)
    assert [*windows["rms"], windows["span_rms"]] == pytest.approx([1] * 5 + [7] * 5 + [5])
    readings = await chart(http, "accel", 996, 1_004, 10, rms=1)
    assert (readings["values"], readings["span_rms"]) == ([1, -1] * 2 + [7, -7] * 2, pytest.approx(5))
    assert (await chart(http, "accel", -9_000, -1_000, 10, rms=1))["span_rms"] is None
    assert not {"rms", "span_rms"} & (await chart(http, "accel", 0, 2_000, 10)).keys()
