"""Alarms judge corrected readings."""

from __future__ import annotations

import math
import random

import pytest
from msgspec.structs import replace

from appliance.state.alarms.rules import Condition, Rule
from appliance.state.corrections import add_correction
from appliance.tsdb.corrections import Correction
from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import MINUTE, Home
from tests.state.corrections.changes import continues, convert, new_meter, strike, within
from tests.state.fakes import NOW, write
from tests.tiers import sampled

WARM = Rule("warm", "*", "m", Condition.ABOVE, -10.0, -12.0, 10 * MINUTE)
AT_ONCE = replace(WARM, for_ns=0)
SILENT = Rule("silent", "s", "*", Condition.SILENT, for_ns=15 * MINUTE)
TAP = Rule("tap", "s", "m", Condition.COUNTS_ABOVE, 200.0, 200.0, within_ns=60 * MINUTE)


class Probe(Home):
    """A home whose sensor `s` writes each minute: single readings, batches, or writes of older levels."""

    def __init__(self, way: str, rule: Rule, first: float, *corrections: Correction) -> None:
        super().__init__(rule)
        self.way = way
        self.sends(first)
        self.commit(*map(add_correction, corrections))

    def sends(self, *values: float) -> None:
        for value in values:
            self.wait(MINUTE)
            readings = [Reading("s", "m", self.unix_ns, value)]
            if self.way == "named":
                assert not self.apply_unchanged(write([self.unix_ns], [float(value)])).results[0].error
            else:
                self.commit(write_batch(self.state, readings, by_ref=self.way == "single"))

    def history(self) -> list[tuple[bool, float]]:
        return [
            (one.ringing, one.value or one.integer_value) for one in self.state.alarms.events.by_id.values()
        ]


each_way = pytest.mark.parametrize("way", ["single", "batch", "named"])


@each_way
def test_a_warm_freezer_fires_although_its_probe_sends_nonsense(way: str) -> None:
    readings = [-5.0, -127.0] * 6
    plain, corrected = Probe(way, WARM, -18.0), Probe(way, WARM, -18.0, within("s", -40, 60))
    plain.sends(*readings)
    corrected.sends(*readings[:10])
    corrected.reopen()
    corrected.sends(*readings[10:])
    assert (plain.history(), corrected.history()) == ([], [(True, -5)])


@each_way
def test_a_value_out_of_range_is_no_sign_of_life(way: str) -> None:
    home = Probe(way, SILENT, 20.0, within("s", -40, 60))
    home.sends(*[-127.0] * 16)
    assert (home.history(), home.state.alarms.ahead) == ([(True, 0)], {})
    home.sends(20.0)
    home.wait(1)
    assert home.history() == [(True, 0), (False, 0)]


@each_way
def test_an_alarm_judges_the_converted_value(way: str) -> None:
    home = Probe(way, AT_ONCE, -180, convert("s", 0.1))
    home.sends(-150, -95)
    assert home.history() == [(True, -9.5)]


@each_way
def test_the_step_to_a_new_meter_does_not_fire(way: str) -> None:
    home = Probe(way, TAP, 100.0, new_meter("s", NOW + 3 * MINUTE))
    home.sends(250.0, 5000.0, 5050.0)
    assert home.history() == []
    home.sends(5051.0)
    assert home.history() == [(True, 201)]


@pytest.mark.parametrize("seed", sampled(range(20), every=4))
def test_a_batch_is_judged_like_the_readings_that_its_corrections_leave(seed: int) -> None:
    rng = random.Random(seed)
    kinds = {"a": int, "b": float, "c": float, "d": int}
    corrected, plain = Home(AT_ONCE), Home(AT_ONCE)
    first = [Reading(sensor, "m", 0, kind(-20)) for sensor, kind in kinds.items()]
    corrected.commit(write_batch(corrected.state, first))
    plain.commit(write_batch(plain.state, [one._replace(value=-20.0) for one in first]))
    rules = [
        within("a", -25, -5),
        strike("a", 30, 60),
        convert("a", 2, 10, 50),
        convert("b", -1, -25, 20, 90),
    ]
    rules += [within("b", -15, 0, 70), continues("d", "c", 0)]
    corrected.commit(*map(add_correction, rules))
    owns = corrected.state.corrections.present
    times = iter(sorted(range(1, 121), key=lambda time: time + rng.randrange(8)))
    for _ in range(4):
        sensors = rng.choices(list(kinds), k=30)
        batch = [Reading(sensor, "m", next(times), kinds[sensor](rng.randint(-30, 0))) for sensor in sensors]
        corrected.commit(write_batch(corrected.state, batch))
        shown = [(one, owns.of_series((one.sensor, "m")).shown(one.time, one.value)) for one in batch]
        left = [one._replace(value=float(value)) for one, value in shown if value is not None]
        plain.commit(write_batch(plain.state, left))
        found = [
            (
                [(one.sensor, one.ringing, one.value or one.integer_value) for one in home.wait(MINUTE)],
                {
                    key: (one.is_bad, one.is_firing, home.state.alarms.value_of(one, math.inf))
                    for key, one in home.state.alarms.instances.items()
                },
            )
            for home in (corrected, plain)
        ]
        assert found[0] == found[1]


@pytest.mark.parametrize(
    "rule", [Rule("high", "s", "m", Condition.ABOVE, 5.0, 5.0), replace(TAP, limit=5.0, until=5.0)]
)
def test_an_alarm_recovers_when_its_only_readings_are_struck(rule):
    home = Home(rule)
    home.commit(write([NOW - 1, NOW], [1.0, 9.0]))
    (instance,) = home.state.alarms.instances.values()
    assert instance.is_bad
    home.commit(add_correction(strike("s", NOW - 1, NOW + 1)))
    assert instance.is_recovering
