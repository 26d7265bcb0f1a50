"""The delay of an alarm also passes by the own times of its readings."""

from __future__ import annotations

import math
from collections.abc import Sequence

import pytest

from appliance import features
from appliance.model import IMPORT_PRODUCER_PREFIX
from appliance.state.alarms.rules import Condition, Rule
from appliance.times.nanoseconds import HOUR_NS
from appliance.util.batched import batched
from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import MINUTE, SECOND, Home
from tests.state.alarms.test_batches import history, send
from tests.state.fakes import NOW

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
        pytest.param(backlog([20.0, *[90.0] * 4, 20.0, *[90.0] * 4]), False, id="a good reading between"),
        pytest.param(backlog([90.0, 75.0, 75.0, 75.0, 90.0]), True, id="not back at until"),
        pytest.param(backlog([90.0] * 4, 10 * MINUTE), False, id="three steps of a clock"),
        pytest.param(backlog([90.0] * 5, 10 * MINUTE), True, id="four long intervals"),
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
        (False, 15 * MINUTE),
    ]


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
def test_an_older_cluster_goes_by_arrival_alone(size: int) -> None:
    home = Home(HOT, level=features.V0_5)
    for some in batched(backlog([90.0] * 8), size):
        send(home, some)
    assert history(home) == []
    assert [event.changed_time for event in home.wait(MINUTE)] == [0]
