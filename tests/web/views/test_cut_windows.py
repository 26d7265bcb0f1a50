"""Charts whose days cut the days of a roll-up."""

from __future__ import annotations

import random

import pytest

from appliance.names.policies import Policy, RollUp
from appliance.state.retention.policies import drop_readings, set_policy
from appliance.tsdb.query.spec import QuerySpec
from appliance.web.views.chart.line import STATISTICS
from appliance.web.views.store_reads import read_columns
from tests.web.views.uneven_sensors import BEGIN, DAY, HOUR, roll_up
from tests.web.web_port import MS, get, store

NAME = ("coldroom", "temperature")
PEAK = BEGIN + 3 * DAY + 12 * HOUR
KEPT_FROM = BEGIN + 6 * DAY + 18 * HOUR


async def chart(http, zone: str, start: int = BEGIN, end: int = BEGIN + 9 * DAY) -> dict:
    return await get(http, "chart", sensor=NAME[0], metric=NAME[1], start=start, end=end, timezone=zone)


@pytest.fixture
def dips() -> dict[int, float]:
    return {}


@pytest.fixture
async def rolled(node, dips) -> None:
    await node.commit(set_policy(Policy("*", "*", 0, (RollUp(DAY * MS, 0),))))
    readings = dict.fromkeys(range(BEGIN, BEGIN + 9 * DAY, HOUR), 5.0)
    await store(node, NAME, readings | dips | {PEAK: 29.0, KEPT_FROM + 2 * HOUR: -1.0})
    await roll_up(node, BEGIN + 9 * DAY, NAME)
    await node.commit(drop_readings([(*NAME, KEPT_FROM * MS)]))


@pytest.mark.parametrize("zone", ["America/Los_Angeles", "America/New_York", "UTC", "Asia/Tokyo"])
async def test_all_lines_have_a_peak_on_its_day(http, rolled, zone: str) -> None:
    answer = await chart(http, zone)
    points = list(
        zip(answer["times_ms"], answer["min"], answer["mean"], answer["max"], answer["last"], strict=True)
    )
    for time, *figures in points:
        if time + DAY <= KEPT_FROM - DAY:
            assert figures == pytest.approx([5, 6, 29, 5] if time <= PEAK < time + DAY else [5] * 4)
    assert [low for time, low, *_ in points if time <= KEPT_FROM + 2 * HOUR < time + DAY] == [-1]
    assert bool(answer["line_caveats"]) == (zone != "UTC")
    assert answer["time_mean"] == pytest.approx((await chart(http, "UTC"))["time_mean"])


@pytest.mark.parametrize("zone", ["America/New_York", "Asia/Tokyo"])
@pytest.mark.parametrize("hour", [1, 6, 16, 22])
async def test_a_close_up_within_one_window_still_has_a_point(http, rolled, zone: str, hour: int) -> None:
    start = BEGIN + DAY + hour * HOUR
    answer = await chart(http, zone, start, start + HOUR)
    assert (answer["max"], answer["span_max"], answer["held_until_ms"]) == ([5], 5, start + HOUR)


@pytest.mark.parametrize("points", [10, 2_000])
async def test_the_time_of_a_peak_is_the_window_of_its_roll_up(http, rolled, points: int) -> None:
    span = {"start": BEGIN - 300 * DAY, "end": BEGIN + 9 * DAY, "points": points}
    answer = await get(http, "chart", sensor=NAME[0], metric=NAME[1], timezone="Asia/Tokyo", **span)
    assert (answer["highest"]["time_ms"], answer["highest"]["is_exact"]) == (BEGIN + 3 * DAY, False)
    assert (answer["lowest"]["time_ms"], answer["lowest"]["is_exact"]) == (KEPT_FROM + 2 * HOUR, True)


# The dips keep the mean below 5, although it has a share of the peak.
@pytest.mark.parametrize("dips", [{PEAK - DAY: -19.0, PEAK + DAY: -19.0}])
@pytest.mark.parametrize(
    ("start_hour", "end_hour", "highest"),
    [(3 * 24 + 16, 6 * 24, 5), (0, 3 * 24 + 8, 5), (3 * 24 + 8, 6 * 24, 29)],
)
async def test_the_band_of_a_span_that_cuts_a_window_agrees_with_its_marked_figures(
    http, rolled, start_hour: int, end_hour: int, highest: int
) -> None:
    answer = await chart(http, "UTC", BEGIN + start_hour * HOUR, BEGIN + end_hour * HOUR)
    assert (answer["span_max"], max(answer["max"])) == (highest, highest)
    assert [caveat["reason"] for caveat in answer["edge_caveats"]] == ["estimated"]


@pytest.mark.parametrize("points", [10, 600])
@pytest.mark.parametrize("peak", [2_000.0, -2_000.0])
@pytest.mark.parametrize(("start_minute", "end_minute"), [(40, 240), (40, 3_600), (-3_600, 20)])
async def test_the_extremes_enclose_a_mean_that_has_its_share_of_a_cut_window(
    http, node, start_minute: int, end_minute: int, peak: float, points: int
) -> None:
    await node.commit(set_policy(Policy("*", "*", 0, (RollUp(HOUR * MS, 0),))))
    times, minute = range(BEGIN, BEGIN + 7 * DAY, HOUR // 6), HOUR // 60
    await store(node, NAME, {time: peak if PEAK <= time < PEAK + HOUR // 2 else 5.0 for time in times})
    await roll_up(node, BEGIN + 7 * DAY, NAME)
    await node.commit(drop_readings([(*NAME, KEPT_FROM * MS)]))
    asked = {"start": PEAK + start_minute * minute, "end": PEAK + end_minute * minute, "points": points}
    answer = await get(http, "chart", sensor=NAME[0], metric=NAME[1], timezone="UTC", **asked)
    assert answer["span_min"] < answer["time_mean"] < answer["span_max"]
    assert [min(answer["min"]), max(answer["max"])] == [answer["span_min"], answer["span_max"]]
    assert answer["edge_caveats"]
    time_ms = answer["highest" if peak > 0 else "lowest"]["time_ms"]
    assert PEAK - answer["step_ms"] <= time_ms < PEAK + HOUR


@pytest.mark.parametrize(("end_day", "is_marked"), [(2, False), (3, True)])
async def test_a_long_span_marks_a_cut_window_only_if_it_holds_an_extreme(
    http, rolled, end_day: int, is_marked: bool
) -> None:
    answer = await chart(http, "UTC", BEGIN - 99 * DAY, BEGIN + end_day * DAY + 16 * HOUR)
    assert ("edge_caveats" in answer) == is_marked


@pytest.mark.parametrize("minutes", [(60,), (10, 60), (120, 180)], ids=str)
async def test_the_figures_of_a_line_are_those_of_a_single_total(http, node, minutes) -> None:
    rng = random.Random(str(minutes))
    widths = tuple(RollUp(count * HOUR // 60 * MS, 0) for count in minutes)
    await node.commit(set_policy(Policy("*", "*", 0, widths)))
    await store(node, NAME, {time: rng.random() for time in range(BEGIN, BEGIN + 3 * DAY, HOUR // 6)})
    await roll_up(node, BEGIN + 3 * DAY, NAME)
    await node.commit(drop_readings([(*NAME, (BEGIN + 2 * DAY + HOUR // 2) * MS)]))
    for _ in range(30):
        start = rng.randrange(BEGIN, BEGIN + 2 * DAY, HOUR // 6)
        end = start + rng.randrange(HOUR, rng.choice([10, 48]) * HOUR, HOUR // 6)
        asked = {"start": start, "end": end, "timezone": "UTC", "points": rng.choice([10, 16, 600])}
        answer = await get(http, "chart", sensor=NAME[0], metric=NAME[1], **asked)
        spec = QuerySpec(*NAME, start * MS, end * MS, aggregations=STATISTICS, as_chart=True)
        totals = [values[0] for _, values in (await read_columns(node, spec)).values()]
        assert [answer["span_min"], answer["span_max"], answer["span_last"]] == totals, asked
        assert answer["span_min"] <= min(answer["min"]) <= max(answer["max"]) <= answer["span_max"], asked
