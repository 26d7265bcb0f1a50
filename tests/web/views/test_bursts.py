"""Charts of a sensor that records in bursts, from its readings and from their roll-ups."""

from __future__ import annotations

import pytest

from appliance.names.policies import Policy, RollUp
from appliance.state.retention.policies import drop_readings, set_policy
from tests.web.views.uneven_sensors import BEGIN, DAY, HOUR, MINUTE, roll_up
from tests.web.web_port import MS, get, store

NAME = ("pump", "accel")
STARTS = [BEGIN + number * 5 * MINUTE for number in range(288) if not 100 < number < 140]
BURST = [*[10.0] * 31, 0.0]
MEAN = sum(BURST) / len(BURST)


async def chart(http, start: int, end: int) -> dict:
    return await get(http, "chart", sensor=NAME[0], metric=NAME[1], start=start, end=end)


async def record(node) -> None:
    await store(node, NAME, {start + ms: value for start in STARTS for ms, value in enumerate(BURST)})


async def test_a_line_of_readings_is_cut_after_each_burst(node, http) -> None:
    await record(node)
    answer = await chart(http, STARTS[50] + MINUTE, STARTS[53] + MINUTE)
    assert answer["gaps_ms"] == [start + len(BURST) for start in STARTS[51:53]]
    assert (answer["opening"], answer["held_until_ms"]) == (None, None)


async def test_a_line_of_readings_is_cut_at_short_pauses_too(node, http) -> None:
    starts = range(BEGIN, BEGIN + 5 * MINUTE, 10_000)
    await store(node, NAME, {start + 10 * number: 1.0 for start in starts for number in range(100)})
    answer = await chart(http, starts[5], starts[8])
    assert answer["gaps_ms"] == [start + 991 for start in starts[5:7]]


async def test_the_last_sample_of_a_burst_is_not_its_mean_also_after_retention(node, http) -> None:
    await node.commit(set_policy(Policy("*", "*", 0, (RollUp(HOUR * MS, 0),))))
    await record(node)
    assert (await chart(http, BEGIN, BEGIN + DAY))["mean"] == pytest.approx([MEAN] * len(STARTS))
    await roll_up(node, BEGIN + DAY, NAME)
    await node.commit(drop_readings([(*NAME, (BEGIN + 20 * HOUR) * MS)]))
    rolled = await chart(http, BEGIN, BEGIN + DAY)
    assert rolled["rolled_ms"] == [HOUR]
    assert rolled["mean"] == pytest.approx([MEAN] * 22)


@pytest.mark.parametrize("dropped_ms", [5 * HOUR, 18 * HOUR + 30 * MINUTE])
@pytest.mark.parametrize(
    "starts",
    [STARTS, STARTS[::50], STARTS[:100:9] + STARTS[100:]],
    ids=["by a timer", "rarer than the windows", "ever more often"],
)
async def test_dropped_bursts_weigh_as_much_as_kept_ones(node, http, starts, dropped_ms) -> None:
    await node.commit(set_policy(Policy("*", "*", 0, (RollUp(HOUR * MS, 0),))))
    levels = {start: float((start - BEGIN) // HOUR) for start in [*starts, BEGIN + DAY - MINUTE]}
    await store(node, NAME, {start + ms: level for start, level in levels.items() for ms in range(32)})
    mean = pytest.approx(sum(levels.values()) / len(levels))
    assert (await chart(http, BEGIN, BEGIN + DAY))["time_mean"] == mean
    await roll_up(node, BEGIN + DAY, NAME)
    await node.commit(drop_readings([(*NAME, (BEGIN + dropped_ms) * MS)]))
    rolled = await chart(http, BEGIN, BEGIN + DAY)
    assert (rolled["rolled_ms"], rolled["time_mean"]) == ([HOUR], mean)


async def test_a_stream_that_got_faster_is_weighted_by_time_after_retention(node, http) -> None:
    await node.commit(set_policy(Policy("*", "*", 0, (RollUp(HOUR * MS, 0),))))
    await store(node, NAME, dict.fromkeys(range(BEGIN, BEGIN + HOUR, MINUTE), 1.0))
    await store(node, NAME, dict.fromkeys(range(BEGIN + HOUR, BEGIN + 2 * HOUR + 1, 400), 3.0))
    await roll_up(node, BEGIN + DAY, NAME)
    await node.commit(drop_readings([(*NAME, (BEGIN + HOUR) * MS)]))
    assert (await chart(http, BEGIN, BEGIN + 2 * HOUR))["time_mean"] == pytest.approx(2)


async def test_bursts_do_not_drown_heartbeats_after_retention(node, http) -> None:
    await node.commit(set_policy(Policy("*", "*", 0, (RollUp(HOUR * MS, 0),))))
    starts = range(BEGIN, BEGIN + DAY, 20 * MINUTE)
    await store(node, NAME, {start + ms: 9.0 for start in starts for ms in range(60)})
    await store(node, NAME, dict.fromkeys(range(BEGIN + MINUTE, BEGIN + DAY, 2 * MINUTE), 1.0))
    await roll_up(node, BEGIN + DAY, NAME)
    await node.commit(drop_readings([(*NAME, (BEGIN + 12 * HOUR) * MS)]))
    for hours in (6, 18):
        rolled = await chart(http, BEGIN, BEGIN + hours * HOUR)
        assert rolled["rolled_ms"] == [HOUR]
        assert rolled["mean"] == pytest.approx([1] * hours, abs=0.01)


async def test_a_stream_with_a_hiccup_is_weighted_by_time_after_retention(node, http) -> None:
    """It reads 9 quickly for a fifth of the dropped hour, and has one hiccup in the kept one."""
    await node.commit(set_policy(Policy("*", "*", 0, (RollUp(HOUR * MS, 0),))))
    change, hiccup = BEGIN + HOUR // 5, BEGIN + 90 * MINUTE
    await store(node, NAME, dict.fromkeys(range(BEGIN, change, 100), 9.0))
    await store(node, NAME, dict.fromkeys(range(change, hiccup, 400), 1.0))
    await store(node, NAME, dict.fromkeys(range(hiccup + 8_000, BEGIN + 2 * HOUR + 1, 400), 1.0))
    await roll_up(node, BEGIN + DAY, NAME)
    await node.commit(drop_readings([(*NAME, (BEGIN + HOUR) * MS)]))
    assert (await chart(http, BEGIN, BEGIN + HOUR))["time_mean"] == pytest.approx(2.6)
