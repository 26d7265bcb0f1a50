"""Curves that are read together look like those of a chart's query, whatever the habits of their senders."""

from __future__ import annotations

from unittest import mock

import numpy as np
import pytest

from appliance.names.policies import Policy, RollUp
from appliance.state.retention.policies import drop_readings, set_policy
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, MILLISECOND_NS, SECOND_NS
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from appliance.web.views.curves import WINDOW_COUNT, WINDOW_MS, Curves
from appliance.web.views.store_reads import ChartQueue, read_columns
from tests.memory_node import NOW_NS, memory_node
from tests.web.views.uneven_sensors import NAME, roll_up
from tests.web.web_port import spy_on_queries

MINUTE_NS = 60 * SECOND_NS
WIDTH_NS = WINDOW_MS * MILLISECOND_NS
NOW = NOW_NS + 17 * MINUTE_NS
BEGIN = NOW_NS - (WINDOW_COUNT - 1) * WIDTH_NS
METRICS = ("temperature", "power_watts", "energy_kwh_total", "level")


def every(interval_ns, random, since=NOW - 9 * DAY_NS):
    times = np.arange(since, NOW - interval_ns // 20, interval_ns)
    return times + random.integers(0, interval_ns // 20, len(times))


def without(times, *spans_h):
    """Leave out spans, given in hours before now."""
    for begin_h, end_h in spans_h:
        times = times[(times < NOW - int(begin_h * HOUR_NS)) | (times > NOW - int(end_h * HOUR_NS))]
    return times


def runs(starts, count, interval_ns):
    times = (starts[:, None] + interval_ns * np.arange(count)).ravel()
    return times[times < NOW]


def on_change(random):
    times = (
        NOW
        - 9 * DAY_NS
        + random.exponential(15 * MINUTE_NS, 1_000).clip(SECOND_NS, HOUR_NS).cumsum().astype(int)
    )
    return times[times < NOW]


def fast(random):
    return every(2 * SECOND_NS, random, NOW - 25 * HOUR_NS)


SENDERS = {
    "each minute": lambda random: every(MINUTE_NS, random),
    "each hour": lambda random: every(HOUR_NS, random),
    "thrice a day": lambda random: every(8 * HOUR_NS, random),
    "lossy": lambda random: (times := every(MINUTE_NS, random))[random.random(len(times)) < 0.7],
    "on change": on_change,
    "one outage": lambda random: without(every(MINUTE_NS, random), (9.3, 6.1)),
    "a bad day": lambda random: without(every(MINUTE_NS, random), (20, 17), (12, 9), (5, 2)),
    "back today": lambda random: without(every(MINUTE_NS, random), (40, 15.2)),
    "stopped": lambda random: without(every(MINUTE_NS, random), (3.4, 0)),
    "new": lambda random: every(MINUTE_NS, random, NOW - 5 * HOUR_NS),
    "one reading": lambda _: np.array([NOW - HOUR_NS]),
    "ahead": lambda random: every(MINUTE_NS, random) + 4 * MINUTE_NS,
    "forecast": lambda random: every(HOUR_NS, random) + DAY_NS,
    "pairs": lambda random: runs(every(WIDTH_NS, random), 2, MINUTE_NS),
    "bursts": lambda random: runs(every(WIDTH_NS, random, NOW - 2 * DAY_NS), 50, 10 * MILLISECOND_NS),
    "fast": fast,
    "fast with an outage": lambda random: without(fast(random), (9.3, 8.1)),
    "fast and stopped": lambda random: without(fast(random), (1.2, 0)),
    "fast by a timer": lambda _: runs(np.arange(BEGIN, NOW, WIDTH_NS), 800, SECOND_NS),
    "a stream that stopped": lambda random: without(
        every(SECOND_NS // 5, random, NOW - 3 * HOUR_NS), (0.9, 0)
    ),
}


async def write(node, name, times, random):
    values = 50 + 30 * np.sin(times / (3 * HOUR_NS)) + random.normal(0, 3, len(times))
    if name[1] == "energy_kwh_total":
        values = values.cumsum() / 1_000
    elif name[1] == "level":
        values = values.astype(int)
    elif name[1] == "power_watts":
        values[values < 40] = 0
    elif len(times) > 1_000:
        values[random.integers(0, len(times), 5)] = np.nan
    await node.store(*name, dict(zip(times.tolist(), values.tolist(), strict=True)))


async def charted(node, name):
    spec = QuerySpec(
        *name,
        start=BEGIN,
        end=BEGIN + DAY_NS,
        aggregations=(Aggregation.TIME_MEAN,),
        step_ns=WIDTH_NS,
        as_chart=True,
    )
    times_ms, values = (await read_columns(node, spec))[Aggregation.TIME_MEAN]
    means = np.full(WINDOW_COUNT, np.nan)
    means[(np.array(times_ms, int) - BEGIN // MILLISECOND_NS) // WINDOW_MS] = np.array(values, float)
    return means


async def curves_of(node, names):
    return await Curves(node, ChartQueue()).find(names, BEGIN // MILLISECOND_NS)


@pytest.mark.parametrize("sender", SENDERS)
async def test_a_curve_has_the_means_and_gaps_of_its_chart(sender: str) -> None:
    random = np.random.default_rng(1)
    names = [("s", metric) for metric in METRICS]
    async with memory_node(now_ns=NOW) as node:
        for name in names:
            await write(node, name, SENDERS[sender](random), random)
            if name == names[1]:
                await node.checkpoint()
        for name, curve in zip(names, await curves_of(node, names), strict=True):
            expected = await charted(node, name)
            assert np.isfinite(expected).any()
            # Plain means stand for those of even and fast series. A hundredth is a fifth of a pixel.
            error_max = (
                np.ptp(expected[np.isfinite(expected)]) / 100 if "fast" in sender or "stream" in sender else 0
            )
            np.testing.assert_allclose(curve.means, expected, rtol=1e-12, atol=error_max, err_msg=name[1])


async def test_measurements_take_no_query_of_their_own() -> None:
    random = np.random.default_rng(1)
    names = [(sender, "temperature") for sender in ("each minute", "on change", "one outage", "new", "fast")]
    async with memory_node(now_ns=NOW) as node:
        for name in names:
            await write(node, name, SENDERS[name[0]](random), random)
        specs = spy_on_queries(node)
        await curves_of(node, names)
        assert specs == []


async def test_slow_series_are_read_together_and_fast_ones_in_both_slots(monkeypatch) -> None:
    monkeypatch.setattr("appliance.web.views.curves.LONG_READINGS", 1_000)
    random = np.random.default_rng(1)
    intervals_ns = {"a": MINUTE_NS, "b": HOUR_NS, "c": MINUTE_NS, "d": MINUTE_NS, "e": HOUR_NS}
    names = [(sensor, "temperature") for sensor in intervals_ns]
    async with memory_node(now_ns=NOW) as node:
        for name in names:
            await write(node, name, every(intervals_ns[name[0]], random, NOW - 2 * DAY_NS), random)
        node.window_means = mock.AsyncMock(wraps=node.window_means)
        for name, curve in zip(names, await curves_of(node, names), strict=True):
            np.testing.assert_allclose(curve.means, await charted(node, name))
        reads = ["".join(sensor for sensor, _ in call.args[0]) for call in node.window_means.call_args_list]
        assert reads == ["be", "ad", "c"]


@pytest.mark.parametrize("width_ns", [WIDTH_NS, HOUR_NS])
@pytest.mark.parametrize("pause_h", [(0, 0), (6.5, 4.2)])
async def test_roll_ups_stand_in_for_dropped_readings(width_ns: int, pause_h: tuple[float, float]) -> None:
    random = np.random.default_rng(1)
    async with memory_node(now_ns=NOW) as node:
        await node.commit(set_policy(Policy("*", "*", 0, (RollUp(width_ns, 0),))))
        await write(node, NAME, without(every(MINUTE_NS, random, NOW - 2 * DAY_NS), pause_h), random)
        await roll_up(node, NOW // MILLISECOND_NS)
        await node.commit(drop_readings([(*NAME, NOW - 6 * HOUR_NS)]))
        curve, _ = await curves_of(node, [NAME, ("other", "m")])
        assert min(await node.readings(*NAME)) >= NOW - 6 * HOUR_NS
        assert np.isfinite(curve.means[:30]).all()
        np.testing.assert_allclose(curve.means, await charted(node, NAME))


async def test_a_power_ends_where_its_device_says_that_it_is_unavailable() -> None:
    name = "plug", "power_watts"
    async with memory_node(now_ns=NOW) as node:
        await node.store(*name, {BEGIN + number * 2 * WIDTH_NS: 100.0 for number in range(WINDOW_COUNT // 2)})
        await node.store(*name, {BEGIN + 2 * WIDTH_NS + MINUTE_NS: "unavailable"})
        curve, _ = await curves_of(node, [name, ("other", "m")])
        assert np.flatnonzero(np.isnan(curve.means)).tolist() == [3]
