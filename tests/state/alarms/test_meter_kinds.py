"""The counts of alarms on each kind of meter, against a plain model of the readers' rule."""

import math
import random
from itertools import accumulate, pairwise

import numpy as np
import pytest
from msgspec.structs import replace

from appliance.model import MeterKind
from appliance.state.alarms.instance_table import InstanceTable
from appliance.state.alarms.meter_window import PARTS, MeterWindow
from appliance.state.alarms.operations import set_alarm, set_known_kinds
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.descriptions.layer import Kind, Layer
from tests.state.alarms.home import MINUTE, SECOND, YEAR_2036, Home
from tests.state.descriptions.changes import own
from tests.state.fakes import NOW, write

HOUR = 60 * MINUTE
METER, LIFETIME, RESTARTING, NET, AMOUNT = MeterKind
TAP = Rule("tap", "s", "m", Condition.COUNTS_ABOVE, 200.0, 200.0, within_ns=10 * MINUTE)


def total_at(time, readings, kind):
    """Return the running total of readings without glitches or restarts. A reading at that time is part of it."""
    if kind is AMOUNT:
        return sum(value for at, value in readings if at <= time)
    total = 0
    for (begin, before), (end, after) in pairwise(readings):
        if end <= time:
            total += after - before
        elif begin < time and end - begin > HOUR and kind is not RESTARTING:
            total += (after - before) * (time - begin) / (end - begin)
    return total


def window_of(kind, within_ns):
    window = MeterWindow(within_ns)
    window.kind = kind
    return window


def added(window, readings):
    """Return the window with more readings, as a restart of the node leaves it."""
    times, values = zip(*readings, strict=True)
    window.add(np.array(times), np.array(values, float), horizon=YEAR_2036, elapsed_ns=0)
    return MeterWindow(window.within_ns, window.record())


def random_readings(rng, kind, gaps_ns, count):
    times = accumulate(rng.choices(gaps_ns, k=count), initial=NOW)
    steps = [rng.choice((0, rng.randint(-400 if kind is NET else 0, 400) / 4)) for _ in range(count + 1)]
    return list(zip(times, steps if kind is AMOUNT else accumulate(steps), strict=True))


@pytest.mark.parametrize("kind", MeterKind)
@pytest.mark.parametrize(("seed", "within_ns"), list(enumerate((10 * MINUTE, HOUR, 5 * HOUR, 10 * HOUR))))
def test_a_count_is_the_difference_of_the_running_total(kind, seed, within_ns):
    rng = random.Random(seed)
    readings = random_readings(rng, kind, (10 * MINUTE, 30 * MINUTE, HOUR, HOUR + 1, 7 * HOUR), 30)
    window = window_of(kind, within_ns)
    for begin, end in pairwise([0, *sorted(rng.sample(range(1, 31), 12)), 31]):
        window = added(window, rng.sample(readings[begin:end], end - begin))
        seen, newest = readings[:end], readings[end - 1][0]
        for later_ns in (0, 10 * MINUTE, rng.randrange(within_ns), within_ns - 1, within_ns):
            expected = total_at(newest, seen, kind) - total_at(newest + later_ns - within_ns, seen, kind)
            assert window.count(later_ns) == pytest.approx(expected, abs=1e-6)
        if (limit := window.count(0) / 3) > 0:
            falls_ns = window.falls_to_ns(limit)
            assert window.count(falls_ns - SECOND) > limit >= window.count(falls_ns) - 1e-6


@pytest.mark.parametrize("kind", [METER, RESTARTING, AMOUNT])
def test_dense_readings_take_bounded_space_and_leave_at_most_one_part_early(kind):
    within_ns = 200 * HOUR
    readings = random_readings(random.Random(1), kind, (MINUTE, MINUTE, 20 * MINUTE, 2 * HOUR), 900)
    window = window_of(kind, within_ns)
    for end in range(100, 901, 100):
        window = added(window, readings[end - 100 : end])
        seen, newest = readings[:end], readings[end - 1][0]
        most, least = (
            total_at(newest, seen, kind) - total_at(newest - within_ns + early_ns, seen, kind)
            for early_ns in (0, within_ns // PARTS)
        )
        assert least - 1e-6 <= window.count(0) <= most + 1e-6
        assert len(window.record().times) <= 7
        assert len(window.record().part_times) <= 2 * (PARTS + 1)


NIGHT = [750, 500, 250, 0, 0, 0, 0, 250, 500, 750]


@pytest.mark.parametrize(
    ("kind", "minutes", "values", "count"),
    [
        (METER, 1, [100, 110, 120, 5, 15], 35),
        (METER, 1, [100, 110, 40, 0, 0, 0, 0, 3], 13),
        (METER, 1, [100, 110, 60, 61], 71),
        (RESTARTING, 1, [100, 110, 60, 61], 11),
        (RESTARTING, 1, [100, 110, 54, 55], 65),
        (RESTARTING, 1, [100, 110, 40, 0, 0, 0, 0, 3], 13),
        (RESTARTING, 30, [50, 0, 0, 0, 0, 52], 2),
        (RESTARTING, 31, [50, 0, 0, 0, 0, 52], 52),
        (RESTARTING, 120, [3, 0, 3], 0),
        (RESTARTING, 121, [3, 0, 3], 3),
        (RESTARTING, 20, [900, 0, 20, 30, 40, 50, 50, 50, 50, 0, 0, 0, 0, 52], 52),
        (LIFETIME, 1, [1000, 1010, 5, 15], 20),
        (LIFETIME, 1, [1000, 0, 0, 0, 0, 0, 1200], 200),
        (LIFETIME, 1, [1000, *NIGHT, 1001, 1005, 1010, 1010, 1010, *NIGHT, 1012], 12),
        (LIFETIME, 1, [1000, *[90_000] * 6, 1001, 1002, 1003, 1004, *NIGHT, 1005], 5),
        (LIFETIME, 1, [-50, -40, -30], 20),
        (NET, 1, [1000, 1010, 5, 1011, 990], -10),
        (NET, 1, [1e308, -1e308, 1e308], 0),
        (AMOUNT, 1, [5, 0, 5, -2, float("nan"), 1], 9),
    ],
)
@pytest.mark.parametrize("per_request", [1, 100])
def test_each_kind_treats_falls_in_its_own_way(kind, minutes, values, count, per_request):
    readings = [(NOW + place * minutes * MINUTE, value) for place, value in enumerate(values)]
    window = window_of(kind, 24 * HOUR)
    for begin in range(0, len(readings), per_request):
        window = added(window, readings[begin : begin + per_request])
    assert window.count(0) == count


def test_an_amount_that_is_sent_again_counts_once():
    window = window_of(AMOUNT, HOUR)
    for reading in (NOW, 5), (NOW, 7), (NOW + MINUTE, 1), (NOW, 7), (NOW + MINUTE, 2):
        window = added(window, [reading])
    assert window.count(0) == 9


def counts(home):
    alarms = home.state.alarms
    return [alarms.value_of(one, home.state.elapsed_ns) for _, one in sorted(alarms.instances.items())]


def test_a_stored_count_without_a_kind_goes_on_and_then_takes_the_whole_rise_of_an_hour(monkeypatch):
    home = Home(TAP)
    monkeypatch.setattr(InstanceTable, "meter_kind", lambda *_: None)
    home.commit(write([NOW - HOUR - MINUTE], [0.0]), write([NOW - MINUTE], [60.0]))
    home.commit(*(write([NOW - MINUTE + n], [60.0 + n]) for n in range(1, 5)))
    assert counts(home) == [10 + 4]
    monkeypatch.undo()
    home.commit(write([NOW], [65.0]))
    home.reopen()
    assert counts(home) == [10 + 5]
    home.wait(HOUR)
    home.commit(write([NOW + HOUR], [125.0]))
    assert counts(home) == [60]


def test_a_restart_keeps_a_count_without_a_kind_if_its_next_reading_is_infinite(monkeypatch):
    home = Home(TAP)
    monkeypatch.setattr(InstanceTable, "meter_kind", lambda *_: None)
    home.commit(write([NOW - HOUR - MINUTE], [0.0]), write([NOW - MINUTE], [60.0]))
    monkeypatch.undo()
    home.commit(write([NOW], [math.inf]))
    before = counts(home)
    home.reopen()
    assert counts(home) == before == [10]


def test_an_alarm_without_a_reading_does_not_make_an_edit_restart_another_alarm():
    home = Home(TAP)
    home.commit(own([("s", "m")], Layer(kind=Kind.METER, meter_kind=NET)))
    home.commit(write([NOW - 2, NOW - 1, NOW], [0.0, 5.0, math.nan]))
    home.commit(set_alarm(replace(TAP, name="tap2")))
    home.commit(own([("s", "m")], Layer(name="Grid")))
    assert counts(home)[0] == 5


@pytest.mark.parametrize(("kind", "expected"), [(NET, [-3, 6, -3]), (AMOUNT, [15, 6, 6])])
def test_a_roll_up_counts_by_the_kind_that_it_inherits(kind, expected):
    home = Home(TAP)
    metrics = "m", "m@1h.count", "m@1h.max"
    home.commit(own([("s", "m")], Layer(kind=Kind.METER, meter_kind=kind)))
    home.commit(*(set_alarm(replace(TAP, name=f"tap{n}", metric=one)) for n, one in enumerate(metrics[1:])))
    for time, value in (NOW - 1, 9.0), (NOW, 6.0):
        home.commit(*(write([time], [value], "s", one) for one in metrics))
    assert counts(home) == expected


@pytest.mark.parametrize(("owned", "expected"), [(None, -1), (Kind.METER, 5)])
def test_a_count_goes_on_by_the_known_kind_unless_the_owner_overrules_it(owned, expected):
    home = Home(TAP)
    home.commit(own([("s", "m")], Layer(name="Grid", kind=owned)))
    home.commit(write([NOW - 9, NOW - 8], [100.0, 105.0]), set_known_kinds({("tap", "s", "m"): NET}))
    home.reopen()
    home.commit(write(list(range(NOW - 7, NOW - 3)), [105.0] * 4), set_alarm(TAP), write([NOW], [99.0]))
    assert counts(home) == [expected]
