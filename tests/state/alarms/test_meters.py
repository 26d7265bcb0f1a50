"""Alarms on what a meter counted."""

from __future__ import annotations

import random

import numpy as np
import pytest
from msgspec.structs import replace

from appliance import limits
from appliance.model import Verdict
from appliance.state.alarms.meter_window import MeterWindow
from appliance.state.alarms.operations import set_alarm, turn_alarms
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.alarms.texts import sentence
from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import LEADER, MINUTE, SECOND, YEAR_2036, Home
from tests.state.fakes import NOW, write

HOUR = 60 * MINUTE
TAP = Rule("tap", "water*", "total", Condition.COUNTS_ABOVE, 200.0, 200.0, within_ns=HOUR)


class Meter(Home):
    def shows(self, *values: float, every_ns: int = MINUTE) -> None:
        """Write readings that end now, as one batch."""
        self.wait(every_ns)
        first = self.unix_ns - (len(values) - 1) * every_ns
        readings = [
            Reading("water", "total", first + n * every_ns, float(one)) for n, one in enumerate(values)
        ]
        self.commit(write_batch(self.state, readings))

    def history(self) -> list[str]:
        return [sentence(one).removeprefix("water total ") for one in self.state.alarms.events.by_id.values()]


@pytest.mark.parametrize(
    ("values", "counted"),
    [
        ((5000, 5100, 5200), None),
        ((5000, 5100, 5200.5), "200.5"),
        ((5000, 5100, 10, 120), "220"),
        ((5000, 0, 0, 0, 5001, 5002), None),
        ((5000, 4999, float("nan"), float("inf"), 5100), None),
        ((0.1, 100.2, 200.1), None),
    ],
)
def test_a_meter_fires_above_its_limit_through_restarts_and_not_for_glitches(values, counted) -> None:
    home = Meter(TAP)
    for value in values:
        home.shows(value)
    assert home.history() == ([f"counted {counted} within 1 h, above 200"] if counted else [])


@pytest.mark.parametrize("false", [0, 100, 90_000])
def test_a_long_glitch_is_taken_back(false: float) -> None:
    window = MeterWindow(HOUR)
    counts = []
    for minute, value in enumerate([5000, 5001, *[false] * 12, *range(5002, 5010)]):
        window.add(
            np.array([NOW + minute * MINUTE]), np.array([float(value)]), horizon=YEAR_2036, elapsed_ns=0
        )
        counts.append(window.count(0))
        window = MeterWindow(HOUR, window.record())
        assert window.count(0) == counts[-1]
    assert counts[-8:] == list(range(2, 10))


def test_zeros_all_night_do_not_fire_but_a_daily_counter_does() -> None:
    home = Meter(TAP)
    for value in [5000, *[0] * 6, 5001, *[0] * 6, 5002]:
        home.shows(value, every_ns=4 * HOUR)
    assert home.history() == []
    home = Meter(replace(TAP, within_ns=4 * HOUR))
    for value in [100, *[0, 0, 0, 20, 40, 50], *[0, 0, 0, 0, 150, 300], *[0] * 5, 301]:
        home.shows(value, every_ns=4 * HOUR)
    assert home.history() == ["counted 301 within 4 h, above 200"]


def test_an_alarm_ends_without_a_reading_when_the_window_has_moved_on() -> None:
    home = Meter(TAP)
    for value in (5000, 5150, 5300):
        home.shows(value)
    home.reopen()
    (instance,) = home.state.alarms.instances.values()
    home.wait(59 * MINUTE - SECOND)
    assert instance.is_bad
    home.wait(SECOND)
    assert instance.is_recovering
    home.wait(MINUTE)
    assert home.history()[1:] == ["is back at 0 within 1 h"]


def test_late_and_future_readings_count_nothing() -> None:
    home = Meter(TAP)
    home.shows(5000)
    for time in (NOW - HOUR, YEAR_2036):
        home.commit(write([time], [5400.0], "water", "total"))
        home.commit(write_batch(home.state, [Reading("water", "total", time + n, 5400.0) for n in (1, 2)]))
    home.shows(5001)
    assert home.history() == []


def test_a_turn_for_a_lapse_that_a_reading_put_off_does_not_fire_early() -> None:
    home = Meter(replace(TAP, for_ns=2 * HOUR))
    home.shows(5000, 5300)
    turn = turn_alarms(home.state.alarms.instances.values(), LEADER)
    home.shows(5600)
    home.commit(turn)
    assert home.history() == []


@pytest.mark.slow
@pytest.mark.parametrize("count", [30, pytest.param(60, marks=pytest.mark.long)])
def test_a_restart_at_any_reading_gives_the_same_state(count: int) -> None:
    rng = random.Random(1)
    steady, restarted = Meter(TAP), Meter(TAP)
    for _ in range(count):
        values = [rng.choice((0, 100, 105, 108, 300, 310)) for _ in range(rng.randint(1, 3))]
        for home in (steady, restarted):
            home.shows(*values, every_ns=7 * MINUTE)
        restarted.reopen()
        assert steady.hash() == restarted.hash()
    assert steady.history()


def test_the_meters_of_all_alarms_have_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ALARM_METERS_MAX", 2)
    home = Meter(TAP)
    for number in range(3):
        assert home.state.alarms.rules["tap"].left_out is None
        home.commit(write([NOW], [1.0], f"water{number}", "total"))
    assert home.state.alarms.rules["tap"].left_out == ("water2", "total")
    assert home.apply(set_alarm(replace(TAP, sensor="water?"))).results[0].verdict is not Verdict.APPLIED
    home.commit(set_alarm(replace(TAP, sensor="water[01]")))


def test_one_alarm_cannot_take_the_last_meters(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ALARM_METERS_MAX", 10)
    home = Meter(TAP)
    home.commit(set_alarm(replace(TAP, name="gas", sensor="gas*")))
    for sensor in (*(f"water{number}" for number in range(11)), "gas0", "gas1"):
        home.commit(write([NOW], [1.0], sensor, "total"))
    assert home.state.alarms.rules["tap"].left_out == ("water10", "total")
    assert home.state.alarms.rules["gas"].left_out == ("gas1", "total")


@pytest.mark.parametrize(
    ("values", "counted"),
    [((5300,), None), ((0, 5300), None), ((8600,), "300")],
)
def test_of_a_rise_over_a_long_gap_only_the_share_of_the_window_counts(values, counted) -> None:
    home = Meter(TAP)
    home.shows(5000)
    home.wait(12 * HOUR - MINUTE)
    home.shows(*values)
    assert home.history() == ([f"counted {counted} within 1 h, above 200"] if counted else [])


@pytest.mark.parametrize(
    ("minutes", "horizon", "count"),
    [((10, 11), 10, 10), ((10, 11), 9, 1), ((10,), 10, 9), ((9,), 10, 5)],
    ids=["at the horizon", "after a clock that was ahead", "the newest is replaced", "a late one"],
)
def test_a_window_takes_readings_in_the_order_of_their_times(minutes, horizon: int, count: int) -> None:
    window = MeterWindow(HOUR)
    window.add(np.array([0, 10]) * MINUTE, np.array([100.0, 105.0]), horizon=YEAR_2036, elapsed_ns=0)
    window.add(
        np.array(minutes) * MINUTE, 109.0 + np.arange(len(minutes)), horizon=horizon * MINUTE, elapsed_ns=0
    )
    assert window.count(0) == count
