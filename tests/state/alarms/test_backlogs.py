"""The delay of an alarm also passes by the own times of its readings."""

from __future__ import annotations

import math
import random
from collections.abc import Sequence
from itertools import accumulate

import pytest
from msgspec.structs import replace

from appliance.model import IMPORT_PRODUCER_PREFIX
from appliance.state.alarms.operations import mute_alarm
from appliance.state.alarms.rules import Condition, Rule
from appliance.times.nanoseconds import DAY_NS, HOUR_NS
from appliance.util.batched import batched
from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import MINUTE, SECOND, Home
from tests.state.alarms.sending import history, send
from tests.state.fakes import NOW, seeds

HOT = Rule("hot", "oven", "t", Condition.ABOVE, 80.0, 70.0, MINUTE)
BEGIN = NOW - HOUR_NS


def backlog(values: Sequence[float | str], step_ns: int = 15 * SECOND) -> list[Reading]:
    return [Reading("oven", "t", BEGIN + number * step_ns, value) for number, value in enumerate(values)]


@pytest.mark.parametrize("size", [1, 3, 100])
@pytest.mark.parametrize(
    ("readings", "fires"),
    [
        pytest.param(backlog([90.0] * 5), True, id="just long enough"),
        pytest.param(backlog([90.0] * 5, 15 * SECOND - 1), False, id="just too short"),
        pytest.param(backlog([20.0, *[90.0] * 3, 20.0, *[90.0] * 4]), False, id="a good reading between"),
        pytest.param(backlog([90.0, 75.0, 75.0, 75.0, 90.0]), True, id="not back at until"),
        pytest.param(backlog([*[90.0] * 4, 20.0]), True, id="up to the good reading"),
        pytest.param(backlog([20.0, 90.0, 20.0], 10 * MINUTE), True, id="a door"),
        pytest.param(backlog([90.0] * 2, HOUR_NS - 10 * SECOND), True, id="just a backlog"),
        pytest.param(backlog([90.0] * 2, HOUR_NS - 9 * SECOND), False, id="a step of a clock"),
        pytest.param(backlog([90.0] * 2, -31 * DAY_NS)[::-1], False, id="a clock that was never set"),
        pytest.param(backlog([90.0] * 3, 10 * MINUTE), True, id="two long intervals"),
        pytest.param(backlog([90.0] + [math.nan] * 6), False, id="NaN"),
        pytest.param(backlog([90.0] * 3) * 3, False, id="repeated"),
        pytest.param(backlog([90.0] * 6)[::-1], False, id="older"),
        pytest.param(backlog([90.0] * 6, HOUR_NS), False, id="future"),
    ],
)
def test_consecutive_bad_readings_fire_by_their_own_times(
    readings: list[Reading], fires: bool, size: int
) -> None:
    home = Home(HOT)
    for some in batched(readings, size):
        send(home, some)
    assert len(history(home)) == fires


def test_a_backlog_fires_once_and_recovers_by_arrival() -> None:
    home = Home(HOT)
    send(home, backlog(([20.0] * 10 + [90.0] * 10) * 3 + [20.0] * 10))
    assert home.wait(MINUTE - 1) == []
    home.wait(1)
    events = home.state.alarms.events.by_id.values()
    assert [(one.ringing, one.changed_time - BEGIN) for one in events] == [
        (True, 150 * SECOND),
        (False, 5 * MINUTE),
    ]
    assert history(home)[-1].endswith("It recurred within the next 10 min")


def test_a_backlog_of_texts_fires_and_leaves_no_timer() -> None:
    home = Home(Rule("fault", "oven", "t", Condition.IS, for_ns=MINUTE, text="fault"))
    for some in batched(backlog(["fault"] * 6), 3):
        send(home, some)
    assert len(history(home)) == 1
    assert home.wait(HOUR_NS) == []


def test_an_import_adds_nothing() -> None:
    home = Home(HOT)
    operation = write_batch(home.state, backlog([90.0] * 20))
    operation.producer_id, operation.sequence = IMPORT_PRODUCER_PREFIX + "0" * 32, 1
    home.commit(operation)
    assert home.state.alarms.state_counts(0) == {"running": 1}


@pytest.mark.parametrize("size", [1, 100])
@pytest.mark.parametrize("last", [20.0, 90.0])
@pytest.mark.parametrize(("wait_ns", "fires"), [(MINUTE - 1, False), (MINUTE, True)])
def test_one_interval_counts_as_far_as_the_wait_for_it_covers_it(
    size: int, last: float, wait_ns: int, fires: bool
) -> None:
    home = Home(HOT)
    home.wait(HOUR_NS)
    send(home, backlog([20.0]))
    home.reopen()
    home.wait(wait_ns)
    others = [Reading("oven", "t", NOW, 90.0), Reading("oven", "t", home.unix_ns, last)]
    for some in batched(others, size):
        home.commit(write_batch(home.state, some, by_ref=size == 1))
    assert [text.partition(".")[0] for text in history(home)] == ["oven t was 90, above 80 for 1 min"] * fires


@pytest.mark.parametrize("pause_s", [0, 1, 9, 10, 50])
@pytest.mark.parametrize("closed_ago_s", [0, 5, 600])
@pytest.mark.parametrize(("open_s", "fires"), [(59, False), (60, True), (1_500, True)])
def test_a_door_fires_however_late_its_second_write_comes(
    pause_s: int, closed_ago_s: int, open_s: int, fires: bool
) -> None:
    home = Home(HOT)
    send(home, [Reading("oven", "t", home.unix_ns, 20.0)])
    home.wait(HOUR_NS)
    closed = home.unix_ns - closed_ago_s * SECOND
    send(home, [Reading("oven", "t", closed - open_s * SECOND, 90.0)])
    home.wait(pause_s * SECOND)
    send(home, [Reading("oven", "t", closed, 20.0)])
    assert len(history(home)) == fires


@pytest.mark.parametrize("last", [20.0, 90.0])
def test_a_clock_that_is_set_after_an_outage_fires_nothing(last: float) -> None:
    home = Home(HOT)
    send(home, backlog([20.0]))
    home.wait(HOUR_NS)
    send(home, backlog([20.0, 90.0]))
    home.wait(MINUTE - SECOND)
    send(home, [Reading("oven", "t", home.unix_ns, last)])
    assert history(home) == []


@pytest.mark.parametrize("size", [1, 100])
@pytest.mark.parametrize("is_muted", [False, True])
def test_an_excess_that_goes_on_after_past_ones_fires_once_more(size: int, is_muted: bool) -> None:
    home = Home(HOT)
    for some in batched(backlog(([81.0] * 10 + [20.0] * 10) * 4 + [250.0]), size):
        send(home, some)
    if is_muted:
        home.commit(mute_alarm("hot"))
    assert home.wait(MINUTE - 1) == []
    events = [(one.ringing, one.value, one.changed_time - BEGIN, len(one.notices)) for one in home.wait(1)]
    assert events == ([] if is_muted else [(False, 0, 150 * SECOND, 0), (True, 250, 20 * MINUTE, 1)])
    assert home.wait(HOUR_NS) == []


@pytest.mark.parametrize(
    ("rises", "step_min", "for_min", "fires"),
    [
        pytest.param([5] * 60, 1, 0, True, id="a leak"),
        pytest.param([5] * 60, 1, 10, True, id="long enough"),
        pytest.param([5] * 60, 1, 45, False, id="too short"),
        pytest.param([5] * 40, 1, 0, False, id="just the limit"),
        pytest.param([300], 60, 10, True, id="one bad hour"),
        pytest.param([300], 120, 0, False, id="spread over a gap"),
        pytest.param([9_000, -9_000], 1, 0, False, id="a spike"),
    ],
)
def test_a_meter_fires_for_a_leak_amid_one_upload(
    rises: list[int], step_min: int, for_min: int, fires: bool
) -> None:
    home = Home(
        Rule("tap", "oven", "t", Condition.COUNTS_ABOVE, 200.0, 200.0, for_min * MINUTE, within_ns=HOUR_NS)
    )
    first, *others = backlog(list(accumulate([10_000.0, 0, 0, *rises, *[0] * 70])), step_min * MINUTE)
    send(home, [first])
    home.wait(200 * HOUR_NS)
    send(home, others)
    home.wait(HOUR_NS)
    assert [event.ringing for event in home.state.alarms.events.by_id.values()] == [True, False] * fires


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(2, 20))
def test_a_backlog_has_the_effect_of_its_readings_one_by_one(seed: int) -> None:
    rules = (
        HOT,
        replace(HOT, name="now", for_ns=0),
        Rule("text", "*", "t", Condition.IS_NOT, for_ns=MINUTE, text="ok"),
        Rule("state", "*", "t", Condition.IS, for_ns=MINUTE, text="bad", number=90.0),
    )
    whole, single = Home(*rules), Home(*rules)
    rng = random.Random(seed)
    time = NOW - 100 * HOUR_NS
    for _ in range(60):
        readings = []
        for value in rng.choices(
            [20.0, 75.0, 90.0, math.nan, "ok", "bad"], [6, 1, 4, 1, 6, 1], k=rng.choice((2, 4, 12))
        ):
            time += rng.choice((-5, 0, 5, 20, 40, 70)) * SECOND
            readings.append(Reading("oven", "t", time, value))
        whole.commit(write_batch(whole.state, readings, by_ref=False))
        single.commit(*(write_batch(single.state, [one]) for one in readings))
        wait_ns = rng.choice((0, 20, 50, 70, 300)) * SECOND
        whole.wait(wait_ns)
        single.wait(wait_ns)
        assert (history(whole), whole.hash()) == (history(single), single.hash())
        if rng.random() < 0.3:
            rng.choice((whole.checkpoint, whole.reopen))()
    assert any(event.past for event in whole.state.alarms.events.by_id.values())
