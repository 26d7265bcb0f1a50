"""`increase` ignores a meter's glitches, and its windows add up whatever the pieces, blocks and borders."""

from __future__ import annotations

import math
import random
import sys
from typing import Any

import pytest

from appliance.errors import InvalidArgument
from appliance.model import MeterKind, ValueType
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.query import meter, one_series, series_reader, steps
from appliance.tsdb.query.iterator import rechunk
from appliance.tsdb.query.spec import Aggregation, QuerySpec, SeriesKind
from tests.state.fakes import Cluster, seeds, small_blocks, write
from tests.tsdb.query.plain_meter import DAY, HOUR, increase, steps_of
from tests.tsdb.query.test_engine import Reading, readings

SPIKE = 4294967.3


def holding(values: list[float], every_ns: int = 1) -> Cluster:
    node = Cluster()
    node.apply(
        write(
            [place * every_ns for place in range(len(values))],
            values,
            value_type=ValueType.INTEGER if isinstance(values[0], int) else ValueType.FLOAT,
        )
    )
    return node


def increase_of(node: Cluster, kind: str = "meter", **asked: Any) -> list[Reading]:
    kinds = {("s", "m"): SeriesKind(MeterKind(kind))}
    spec = QuerySpec("", "", aggregations=(Aggregation.INCREASE,), kinds=kinds, **asked)
    return readings(node.query(spec), Aggregation.INCREASE)


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ([100, 110, 120, 5, 15], 35),
        ([0, 2, 9, 3], 12),
        ([8450.0, 8450.5, 0, 8451, 8451.5], 1.5),
        ([8450.0, 8450.5, SPIKE, 8451, 8451.5], 1.5),
        ([200, 201, 190, 191], 2),
        ([8450.0, 8450.5, 9000, 8451, 8451.5], 1.5),
        ([8450.0, 0, SPIKE, 0, 8451], 1),
        ([8450.0, 0, 0, 0, 0, 8451], 1),
        ([8450.0, *[SPIKE] * 5, 8451], 1),
        ([2100, *[1400] * 6, 1401, 2102, 2103, *[1402] * 5, 2104], 4),
        ([2100, 1400, 1400, 0, 0, 0, 2101], 1),
        ([100, 0, 0, 0, 0, 111], 111),
        ([100, 0, 20, 40, 60, 80, 101], 101),
        ([10, 20, 30, 40, 50, 60, 10], 60),
        ([8450.0, SPIKE, 8451, SPIKE, 8452, SPIKE, 8453], 3),
        ([100, 0, 100], 0),
        ([100, 0, 110], 10),
        ([100, 0, 111], 111),
        ([100, 90], 0),
        ([100, 89], 89),
        ([0, 0, 3, 0, 0], 3),
        ([100.0, math.inf, math.nan, -math.inf, math.inf, 200], 100),
        ([-100, -500, -95, -200], 5),
        ([2**62, 0, 2**62 + 1], 1),
        ([2**63 - 2, 0, 2**63 - 1], 1),
        ([-(2**63), 2**63 - 1], 2.0**64),
    ],
)
def test_a_meter_counts_the_same_in_one_span_in_windows_and_in_two_spans(
    values: list[float], expected: float
) -> None:
    node = holding(values)
    assert increase_of(node) == [(0, expected)]
    for width in range(1, len(values)):
        assert sum(value for _, value in increase_of(node, step_ns=width)) == expected
        assert (
            sum(value for _, value in increase_of(node, end=width) + increase_of(node, start=width))
            == expected
        )


@pytest.mark.parametrize(
    ("values", "every_ns", "expected"),
    [
        ([812.5, 0, 0, 0, 0, 812.9], HOUR, 0.4),
        ([812.5, *[0] * 7, 812.9], DAY, 0.4),
        ([812.5, *[0] * 7, 812.9], DAY + 1, 812.9),
        ([value for day in range(40) for value in (812.5 + day, 0, 0, 0, 0, 0)][:-5], 4 * HOUR, 39),
    ],
)
def test_a_fall_that_is_undone_within_seven_days_is_a_glitch_however_often(
    values: list[float], every_ns: int, expected: float
) -> None:
    assert increase_of(holding(values, every_ns)) == [(0, pytest.approx(expected))]


@pytest.mark.parametrize("dry", [[0, 0, 0, 0], [0]])
def test_a_rain_gauge_that_begins_anew_each_day_may_reach_yesterdays_total(dry: list[float]) -> None:
    earlier = [0.0, 1, 2, 3, 7, 9, 0, 0, 1, 2, 3, 3, 0, 0, 1, 2, 4]
    node = holding([*earlier, 5, *dry, 5.2], 4 * HOUR)
    start = len(earlier) * 4 * HOUR
    assert increase_of(node, start=start) == [(start, 5.2)]


def test_the_window_of_a_glitch_counts_nothing() -> None:
    node = holding([8450.0, 8450.5, SPIKE, 8451, 8451.5])
    assert increase_of(node, step_ns=1) == [(0, 0.5), (1, 0), (2, 0.5), (3, 0.5)]


@pytest.mark.parametrize(
    ("values", "by_kind"),
    [
        # meter, lifetime, restarting, net, amount
        ([100, 110, 120, 5, 15], [35, 30, 35, -85, 350]),
        ([2000, 1400, 0, 3], [3, 3, 3, -1997, 3403]),
        ([200, 150, 151, 152, 153, 154], [154, 4, 4, -46, 960]),
        ([900, 300, 0, 0, 0, 675, 901], [1, 1, 901, 1, 2776]),
        ([900, 0, 0, 0, 0, 0, 880, 885], [885, 5, 885, -15, 2665]),
    ],
)
def test_each_kind_has_its_own_view_of_a_fall(values: list[float], by_kind: list[float]) -> None:
    node = holding(values, HOUR)
    assert [increase_of(node, kind) for kind in MeterKind] == [[(0, each)] for each in by_kind]


@pytest.mark.parametrize(
    ("kind", "every_ns", "expected"),
    [
        ("lifetime", HOUR, [(2, 10)]),
        ("lifetime", HOUR + 2, [(0, 3), (1, 4), (2, 3)]),
        ("restarting", HOUR + 2, [(2, 10)]),
    ],
)
def test_a_rise_across_more_than_an_hour_is_spread_in_whole_numbers(kind, every_ns, expected) -> None:
    step = every_ns // 3 + 1
    found = increase_of(holding([0, 10], every_ns), kind, step_ns=step)
    assert found == [(place * step, amount) for place, amount in expected]


def test_a_rise_is_spread_through_all_of_time() -> None:
    node = Cluster()
    node.apply(write([TIME_MIN, TIME_MAX], [1.0, 5.0]))
    assert increase_of(node, end=0) + increase_of(node, start=0) == [(TIME_MIN, 2), (0, 2)]


def test_the_windows_within_gaps_have_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(steps, "EMPTY_WINDOWS_MAX", 10)
    node = holding([0.0, 24.0], DAY)
    for hours in (10, 11):
        assert len(increase_of(node, end=hours * HOUR, step_ns=HOUR)) == hours
    with pytest.raises(InvalidArgument, match="more than 10 windows lie between the readings"):
        increase_of(node, end=12 * HOUR, step_ns=HOUR)
    assert [time for time, _ in increase_of(node, step_ns=1, limit=3)] == [0, 1, 2]


def test_rate_takes_each_reading_as_it_is_because_a_temperature_may_fall() -> None:
    spec = QuerySpec("", "", aggregations=(Aggregation.RATE,), step_ns=1)
    assert readings(holding([20.0, 0, 21]).query(spec), Aggregation.RATE) == [(1, -20e9), (2, 21e9)]


def troubled_meter(rng: random.Random, count: int, *, value_type: ValueType) -> list[float]:
    """Return a meter with glitches, restarts and older totals. Some take turns with a second meter."""
    total = rng.choice([0, 50, 8_000])
    trouble = rng.choice([0.05, 0.3, 0.7])
    turns = rng.choice([0, 0, 2, 3, 4])
    values: list[float] = []
    while len(values) < count:
        total += rng.choice([0, 1, 2, 5])
        if turns:
            values.append(total + 100 + 30_000 * (len(values) % turns))
        elif rng.random() > trouble:
            values.append(total)
        elif rng.random() < 0.2:
            total = rng.choice([0, 3, total * 19 // 20, total + 5_000])
        else:
            false = [
                0,
                -7,
                10**7,
                total - 1,
                total + 9,
                *([] if value_type is ValueType.INTEGER else [math.nan, math.inf]),
            ]
            values += rng.choice(
                [rng.choices(false, k=rng.randint(1, 5)), [rng.choice(false)] * rng.randint(4, 9)]
            )
    return values[:count] if value_type is ValueType.INTEGER else [value / 4 for value in values[:count]]


@pytest.mark.parametrize("seed", seeds(12, 60))
@pytest.mark.slow
def test_every_span_and_window_agrees_with_the_plain_rule(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(seed)
    monkeypatch.setattr(steps, "AGGREGATED_READINGS", rng.choice([1, 2, 5, 1_000]))
    monkeypatch.setattr(one_series, "QUERY_CHUNK_READINGS", rng.choice([8, 17]))
    monkeypatch.setattr(meter, "NEAR_READINGS", rng.choice([2, 8, 20]))
    read = series_reader.read_ascending
    size = rng.choice([1, 2, 5, 1_000])
    monkeypatch.setattr(series_reader, "read_ascending", lambda *a, **k: rechunk(read(*a, **k), size))
    value_type = ValueType.INTEGER if seed % 2 else ValueType.FLOAT
    unit = rng.choice([1, HOUR // 2, 9 * HOUR, DAY, 2 * DAY])
    series = [
        (place * unit, value) for place, value in enumerate(troubled_meter(rng, 90, value_type=value_type))
    ]
    node = Cluster(small_blocks(64))
    shuffled = rng.sample(series, len(series)) if seed % 3 == 0 else series
    for begin in range(0, len(series), 15):
        times, values = zip(*shuffled[begin : begin + 15], strict=True)
        node.apply(write(list(times), list(values), value_type=value_type))
        if rng.random() < 0.6:
            node.checkpoint()
    for kind in MeterKind:
        counted = steps_of(series, kind)
        start, end = sorted(rng.sample(range(-5 * unit, 95 * unit), 2))
        step = rng.choice([0, 1, 3, 10]) * unit
        descending = rng.random() < 0.5
        found = increase_of(node, kind, start=start, end=end, step_ns=step, descending=descending)
        assert found == sorted(found, reverse=descending)
        for begin in range(start // step * step, end, step) if step else [start]:
            expected = increase(counted, max(begin, start), min(begin + step, end) if step else end)
            tolerance = 1 if value_type is ValueType.INTEGER else 1e-6
            assert dict(found).get(begin, 0) == pytest.approx(expected, abs=tolerance), (kind, begin)


def two_in_turns(count: int) -> list[float]:
    return [1_000_000.0 + index + 500 * (index % 2) for index in range(count)]


def test_a_series_that_falls_at_every_other_reading_takes_no_step_of_python_per_reading() -> None:
    def line_count(count: int) -> int:
        node = holding(two_in_turns(count))
        events: list[str] = []

        def trace(_: object, event: str, __: object) -> Any:
            events.append(event)
            return trace

        before = sys.gettrace()
        sys.settrace(trace)
        try:
            assert increase_of(node)[0][1] >= count - 2
        finally:
            sys.settrace(before)
        return len(events)

    assert line_count(30_000) < 2 * line_count(1_000)


@pytest.mark.long
@pytest.mark.parametrize("descending", [False, True])
def test_a_query_judges_such_a_series_a_few_times_at_most(
    descending: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    count = 200_000
    every_ns = HOUR // 4
    node = holding(two_in_turns(count), every_ns)
    node.checkpoint()
    monkeypatch.setattr(one_series, "REVERSED_WINDOWS_MAX", 100)
    judged: list[int] = []
    real = meter.find_outliers
    monkeypatch.setattr(
        meter, "find_outliers", lambda piece, *rest: judged.append(len(piece.times)) or real(piece, *rest)
    )
    found = increase_of(node, start=2_000 * every_ns, step_ns=100 * every_ns, descending=descending)
    assert sum(value for _, value in found[1:-1]) == 100 * (len(found) - 2)
    # To read from the beginning for each of the 25 segments would judge the series over 25 times.
    assert sum(judged) < 12 * count
