"""The table of senders: none is reported while it lives, and those that are regular are when they die."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import NamedTuple

import numpy as np
import pytest

from appliance.state.alarms.operations import set_upload_intervals
from appliance.state.late_arrivals import LateArrivals
from appliance.state.operations import delete_series
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS
from appliance.tsdb.encoding.batch import Batch, name_id
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.encoding.kinds import FLOAT_KIND
from appliance.tsdb.encoding.series_keys import key_of
from appliance.tsdb.format.summaries import Floats
from tests.memory_node import NOW_NS, memory_node
from tests.node.reads.replaying import MINUTE_NS, cause, replay, store

pytestmark = pytest.mark.slow

NEVER = None

VALUES: dict[str, Callable[[Times], Floats]] = {
    "pressure": lambda numbers: np.random.default_rng(1).uniform(5, 6, len(numbers)).round(2),
    "running": lambda numbers: numbers % 2 * 1.0,
    "strokes": lambda numbers: numbers + 100.0,
}


def timer(step_s: float, hours: float) -> Times:
    return np.arange(0, int(hours * HOUR_NS), int(step_s * SECOND_NS))


def by_chance(mean_s: float, count: int) -> Times:
    return (np.random.default_rng(1).exponential(mean_s, count).cumsum() * SECOND_NS).astype(np.int64)


def each(begins: Times, burst: Times) -> Times:
    return np.unique(np.add.outer(begins, burst))


class Sender(NamedTuple):
    times: Callable[[], Times]
    value_h: float | None
    """The hours after its death within which a changing value is reported."""

    resting_h: float | None
    """The same for a state and a counter."""

    learning_count: int = 0
    """Its first pauses, which nothing tells from an outage."""

    batch_ns: int = 0
    behind_ns: int = 0


DAYS = timer(86_400, 9 * 24)
WORKING_DAYS = each(timer(7 * 86_400, 3 * 7 * 24), DAYS[:5])
RIG_DAYS = np.array([0, 3, 7, 9, 13, 18]) * DAY_NS
SENDERS = {
    "timer, hourly": Sender(lambda: timer(3_600, 30), 4.1, 4.1),
    "timer, each minute": Sender(lambda: timer(60, 26), 0.1, 0.1),
    "timer, 1 Hz": Sender(lambda: timer(1, 26), 0.1, 0.1),
    "timer, 100 Hz for minutes": Sender(lambda: timer(0.01, 0.12), 0.1, NEVER),
    "changes only, seldom": Sender(lambda: by_chance(30_000, 25), NEVER, NEVER),
    "changes only, often": Sender(lambda: by_chance(1_800, 160), 15, NEVER),
    "bursts of 100 Hz, hourly": Sender(lambda: each(timer(3_600, 30), timer(0.01, 0.001)), 4.1, 4.1),
    "bursts by chance": Sender(lambda: each(by_chance(30_000, 25), timer(0.1, 0.002)), NEVER, NEVER),
    "batches, hourly": Sender(lambda: timer(10, 26), 4.1, 4.1, batch_ns=HOUR_NS),
    "batches, daily": Sender(lambda: timer(3_600, 6 * 24), 51, 51, batch_ns=DAY_NS),
    "asleep at night": Sender(lambda: each(DAYS, timer(10, 10)), 31, NEVER, 3),
    "asleep at night, hourly": Sender(lambda: each(DAYS, timer(3_600, 10)), 33, NEVER, 3),
    "off at weekends": Sender(lambda: each(WORKING_DAYS, timer(60, 24)), 99, NEVER, 2),
    "out for a day a week ago": Sender(
        lambda: each(np.delete(timer(86_400, 16 * 24), 9), timer(300, 24)), 0.5, NEVER, 1
    ),
    "a test rig": Sender(lambda: each(RIG_DAYS, timer(30, 2)), NEVER, NEVER, 3),
    "a rig that now runs always": Sender(
        lambda: np.append(each(RIG_DAYS, timer(600, 2)), 22 * DAY_NS + timer(600, 16 * 24)), 0.9, 0.9, 3
    ),
    "clock a year behind": Sender(lambda: timer(3_600, 30), 4.1, 4.1, behind_ns=365 * DAY_NS),
    "clock behind, 10 Hz": Sender(lambda: timer(0.1, 0.2), 0.1, NEVER, 0, MINUTE_NS // 2, HOUR_NS),
    "clock a little ahead": Sender(lambda: timer(60, 26), 0.2, 0.2, behind_ns=-4 * MINUTE_NS),
}
LARGE_SENDERS = {"timer, 100 Hz": Sender(lambda: timer(0.01, 25), 0.1, 0.1)}


@pytest.mark.parametrize("metric", VALUES)
@pytest.mark.parametrize(
    "name", [*SENDERS, *(pytest.param(one, marks=pytest.mark.long) for one in LARGE_SENDERS)]
)
async def test_a_sender_is_reported_only_while_it_is_dead(name: str, metric: str) -> None:
    sender = (SENDERS | LARGE_SENDERS)[name]
    times = NOW_NS + sender.times()
    values = VALUES[metric](np.arange(len(times)))
    within_h = sender.value_h if metric == "pressure" else sender.resting_h
    async with memory_node() as node:
        reported = await replay(node, metric, times, values, sender.batch_ns, sender.behind_ns)
        assert len(reported) <= sender.learning_count
        await node.checkpoint()
        assert await cause(node, metric) is None
        await node.wait(int((within_h or 1_000) * HOUR_NS))
        assert await cause(node, metric) == (within_h and "overdue")
        await store(node, metric, np.array([node.wall_ns() - sender.behind_ns]), values[-1:])
        assert await cause(node, metric) is None


@pytest.mark.parametrize("offset_ns", [0, -SECOND_NS, DAY_NS], ids=["repeated", "older", "future"])
async def test_neither_one_upload_nor_readings_that_are_not_new_prove_life(offset_ns: int) -> None:
    times = NOW_NS - 3 * HOUR_NS + timer(10, 2)
    async with memory_node() as node:
        for some in np.split(times, [300, 600, len(times) - 1]):
            await store(node, "pressure", some, np.full(len(some), 5.0))
            await node.wait(SECOND_NS)
        for _ in range(3):
            assert await cause(node, "pressure") == "overdue"
            await node.wait(2 * MINUTE_NS)
            await store(node, "pressure", times[-1:] + offset_ns, np.array([5.0]))


@pytest.mark.parametrize(
    ("ended_ns", "goes_on", "is_batch"), [(0, False, True), (0, True, False), (10 * MINUTE_NS, False, False)]
)
async def test_a_first_upload_is_a_batch_if_it_is_current_and_nothing_follows(ended_ns, goes_on, is_batch):
    times = NOW_NS - ended_ns - timer(10, 1)[::-1]
    async with memory_node() as node:
        assert await cause(node, "pressure") is None
        await store(node, "pressure", times, np.full(len(times), 5.0))
        await node.wait(10 * SECOND_NS)
        if goes_on:
            await store(node, "pressure", np.array([node.wall_ns()]), np.array([5.0]))
        await node.wait(HOUR_NS)
        assert await cause(node, "pressure") == (None if is_batch else "overdue")
        await node.wait(4 * HOUR_NS)
        assert await cause(node, "pressure") == "overdue"


async def test_a_logger_may_be_offline_between_its_batches() -> None:
    times = NOW_NS + timer(60, 3)
    async with memory_node() as node:
        await replay(node, "pressure", times, np.full(len(times), 5.0), batch_ns=HOUR_NS)
        await store(node, "online", np.array([node.wall_ns()]), np.zeros(1))
        for expected in (None, "offline"):
            await node.wait(HOUR_NS)
            assert await cause(node, "pressure") == expected


async def test_arrivals_follow_their_series_when_the_table_is_packed() -> None:
    times = NOW_NS + timer(60, 0.2)
    async with memory_node() as node:
        names = [key_of("passing", str(number)) for number in range(1_100)]
        series = np.array([name_id(number, FLOAT_KIND) for number in range(len(names))])
        await node.commit(node.state.write_operation(Batch(series, series, series, names, [], [])))
        await replay(node, "pressure", times, np.full(len(times), 5.0), behind_ns=HOUR_NS)
        await node.commit(delete_series("passing", "*"))
        await node.checkpoint()
        await node.trim_log()
        node.state.free_deleted_series()
        assert node.state.find_series("sensor", "pressure").row == 0
        assert await cause(node, "pressure") is None


@pytest.mark.parametrize(
    ("metric", "word", "said"), [("online", 0.0, "offline"), ("pressure", math.nan, "invalid")]
)
@pytest.mark.parametrize(
    ("from_h", "for_h", "is_reported"),
    [(10, 14, False), (8, 16, False), (10, 31, True), (5, 0.2, True), (5, 200, True)],
    ids=["a night", "an early dusk", "no morning", "at noon", "for over a week"],
)
async def test_offline_and_nan_are_reported_only_if_unscheduled(
    metric: str, word: float, said: str, from_h: float, for_h: float, is_reported: bool
) -> None:
    since = timer(10, 5 * 24 + from_h + for_h)
    is_on = (since % DAY_NS < 10 * HOUR_NS) & (since < (5 * 24 + from_h) * HOUR_NS)
    times = since - since[-1] + NOW_NS
    async with memory_node() as node:
        await store(node, metric, times, np.where(is_on, 1.0, word))
        await store(node, "pressure", times[is_on], np.full(is_on.sum(), 5.0))
        await node.checkpoint()
        assert await cause(node, "pressure") == (said if is_reported else None)
        for values, goes_on in (([word], is_reported), ([1.0, word], False)):
            await node.wait(MINUTE_NS)
            await store(node, metric, node.wall_ns() + np.arange(len(values)), np.array(values))
            assert await cause(node, "pressure") == (said if goes_on else None)


async def test_a_snapshot_leaves_a_batch_sender_its_logged_interval() -> None:
    times = NOW_NS + timer(60, 7)
    async with memory_node() as node:
        await replay(node, "pressure", times, np.full(len(times), 5.0), batch_ns=HOUR_NS)
        await node.commit(set_upload_intervals([(("high", "sensor", "pressure"), HOUR_NS)]))
        # The state of a snapshot knows no arrivals.
        tables = node.state._tables
        tables.late_arrivals = LateArrivals(tables.series)
        await node.wait(50 * MINUTE_NS)
        assert await cause(node, "pressure") is None
        # The interval is dropped once the sender has held nothing back for long.
        for _ in range(7):
            await store(node, "pressure", np.array([node.wall_ns()]), np.array([5.0]))
            await node.wait(HOUR_NS)
        assert node._liveness.upload_interval_ns("sensor", "pressure") == 0


async def test_a_device_that_says_offline_at_each_dusk_and_never_online_is_on_schedule() -> None:
    times = each(DAYS, timer(60, 10))
    begin = NOW_NS - times[-1] - MINUTE_NS
    async with memory_node() as node:
        await store(node, "pressure", begin + times, np.full(len(times), 5.0))
        await store(node, "online", begin + DAYS + 10 * HOUR_NS, np.zeros(len(DAYS)))
        await node.wait(14 * HOUR_NS)
        assert await cause(node, "pressure") is None
        await node.wait(8 * HOUR_NS)
        assert await cause(node, "pressure") == "offline"


@pytest.mark.parametrize(
    ("metric", "times", "middle", "is_reported"),
    [
        pytest.param("vibration", timer(0.01, 0.12), 0, True, id="100 Hz for minutes"),
        pytest.param("vibration", timer(10, 26), 0, True, id="a timer for a day"),
        pytest.param("flow", timer(10, 26), 9, True, id="its first 0"),
        pytest.param("power", timer(10, 26), 0, True, id="a power that swings through 0"),
        pytest.param("power", timer(10, 26), 9, False, id="a heater's plug"),
        pytest.param("power", timer(10, 2), 2, False, id="a washer's first run"),
    ],
)
async def test_a_last_value_near_0_excuses_only_what_may_be_a_plug(metric, times, middle, is_reported):
    values = np.append(middle + 2 * np.sin(0.777 * np.arange(len(times) - 1)), 0.1)
    async with memory_node() as node:
        await store(node, metric, times - times[-1] + NOW_NS - HOUR_NS, values)
        assert await cause(node, metric) == ("overdue" if is_reported else None)


@pytest.mark.parametrize(
    ("days_ago", "off_h", "is_reported"),
    [([7], 24, True), ([14, 7], 24, False), ([18, 12, 6], 140, False), ([18, 9], 200, True)],
    ids=["one week", "two weeks", "mostly off", "only twice"],
)
async def test_earlier_absences_excuse_one_only_if_they_are_a_habit(days_ago, off_h, is_reported):
    ages = timer(3_600, 20 * 24)[::-1]
    since_off = np.subtract.outer(np.array([*days_ago, 0]) * DAY_NS, ages)
    is_on = ~((since_off >= 0) & (since_off < off_h * HOUR_NS)).any(axis=0)
    times = NOW_NS - 10 * HOUR_NS - ages
    async with memory_node() as node:
        await store(node, "online", times, is_on * 1.0)
        await store(node, "pressure", times[is_on], np.full(is_on.sum(), 5.0))
        assert await cause(node, "pressure") == ("offline" if is_reported else None)
