"""The integral and the mean weighted by time, against a count of each instant."""

from __future__ import annotations

import math
from itertools import accumulate
from random import Random
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from appliance.errors import InvalidArgument
from appliance.model import ValueType
from appliance.times.calendar_windows import CalendarWindows, Step, find_zone
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.query import held, one_series, series_reader, silences
from appliance.tsdb.query.caveats import Reason
from appliance.tsdb.query.iterator import rechunk
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from tests.state.fakes import Cluster, seeds, write
from tests.tsdb.query.test_engine import readings

BOTH = (Aggregation.INTEGRAL, Aggregation.TIME_MEAN)


def results(node: Cluster, spec: QuerySpec) -> list[list[tuple[int, float]]]:
    chunks = node.query(replace(spec, aggregations=(*BOTH, Aggregation.COUNT, Aggregation.INCREASE)))
    return [readings(chunks, one) for one in BOTH]


def holding(times: list[int], values: list[float], value_type: ValueType = ValueType.FLOAT) -> Cluster:
    node = Cluster()
    node.apply(write(times, values, value_type=value_type))
    return node


@pytest.mark.parametrize("seed", seeds(15, 30))
def test_both_agree_with_a_count_of_each_instant(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(held, "WINDOWS_AT_ONCE", 3)
    monkeypatch.setattr(silences, "rechunk", lambda pieces, _: rechunk(pieces, 4))
    monkeypatch.setattr(one_series, "REVERSED_WINDOWS_MAX", 16)
    random = Random(seed)
    times = random.sample(range(-50, 50), random.choice([1, 3, 30]))
    content = {time: random.choice([-2.0, 0.0, 1.5, 40.0, math.nan]) for time in times}
    node = holding(list(content), list(content.values()))
    for _ in range(10):
        start = random.choice([None, random.randint(-70, 70)])
        end = random.choice([None, random.randint(-70, 90)])
        now = random.randint(0, 100)
        step = random.choice([0, 1, 7, 40])
        descending = random.random() < 0.5
        limit = random.choice([0, 0, 2])
        until = max(times) if start is end is None else max(now, *times)
        windows: dict[int, list[tuple[float, bool]]] = {}
        value = None
        for time in range(-70, max(until, max(times) + 1)):
            value = value if math.isnan(content.get(time, math.nan)) else content[time]
            if value is not None and (start is None or time >= start) and (end is None or time < end):
                label = time // step * step if step else next(iter(windows), time if start is None else start)
                windows.setdefault(label, []).append((value, time < until))
        integrals = []
        means = []
        for label, instants in sorted(windows.items(), reverse=descending)[: limit or None]:
            counted = [value for value, counts in instants if counts]
            integrals.append((label, pytest.approx(sum(counted) / HOUR_NS, abs=1e-22)))
            means.append((label, pytest.approx(sum(counted) / len(counted) if counted else instants[0][0])))
        spec = QuerySpec("s", "m", start, end, limit, descending, step_ns=step, now=now)
        assert results(node, spec) == [integrals, means]


def meter_with_outages(seed: int) -> Cluster:
    """Return a node with twelve days of a meter that also has glitches."""
    random = Random(seed)
    pauses = random.choices([HOUR_NS // 60, HOUR_NS // 10, 9 * HOUR_NS], [400, 100, 1], k=9_000)
    times = [time for time in accumulate(pauses) if time < 12 * DAY_NS]
    return holding(times, [random.choices([time / HOUR_NS, 0, math.nan], [90, 1, 1])[0] for time in times])


def curve_spec(day: int, *, wants_silence_limits: bool) -> QuerySpec:
    asked = {
        "step_ns": HOUR_NS,
        "as_chart": True,
        "caveats_max": 100,
        "wants_silence_limits": wants_silence_limits,
    }
    return QuerySpec("s", "m", day * DAY_NS + HOUR_NS, (day + 1) * DAY_NS, **asked)


@pytest.mark.parametrize("readings_max", [100, one_series.COARSE_READINGS])
@pytest.mark.parametrize("day", [-2, 0, 5, 9, 11, 30])
@pytest.mark.slow
def test_asking_for_the_silence_limits_changes_no_result(
    day: int, readings_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(one_series, "COARSE_READINGS", readings_max)
    node = meter_with_outages(day)
    wanted = (*BOTH, Aggregation.COUNT, Aggregation.INCREASE)

    def found(*, wants_silence_limits: bool) -> str:
        chunks = node.query(
            replace(curve_spec(day, wants_silence_limits=wants_silence_limits), aggregations=wanted)
        )
        outages = [list(chunk.report.caveats) for chunk in chunks if chunk.report]
        return repr([outages, *(readings(chunks, one) for one in wanted)])

    assert found(wants_silence_limits=True) == found(wants_silence_limits=False)


@pytest.mark.parametrize(("spare", "is_once"), [(-1, False), (0, True), (1, True)])
def test_a_query_of_the_silence_limits_reads_the_store_once_unless_the_readings_are_many(
    spare: int, is_once: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = holding([hour * HOUR_NS for hour in range(100)], [1.0] * 100)
    read = Mock(wraps=series_reader.read_ascending)
    monkeypatch.setattr(series_reader, "read_ascending", read)
    monkeypatch.setattr(one_series, "COARSE_READINGS", 100 + spare)
    node.query(replace(curve_spec(4, wants_silence_limits=True), aggregations=(*BOTH, Aggregation.INCREASE)))
    assert (read.call_count == 1) == is_once


def test_a_query_of_the_silence_limits_decodes_nothing_in_vain_for_a_frequent_series(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node = holding([hour * HOUR_NS for hour in range(100)], [1.0] * 100)
    read = Mock(wraps=series_reader.read_ascending)
    monkeypatch.setattr(series_reader, "read_ascending", read)
    monkeypatch.setattr(one_series, "COARSE_READINGS", 50)
    spec = replace(curve_spec(4, wants_silence_limits=True), aggregations=BOTH)
    node.query(spec)
    read_count = read.call_count
    read.reset_mock()
    monkeypatch.setattr(series_reader.SeriesReader, "with_decoded", lambda self, *_: self)
    node.query(spec)
    assert read_count == read.call_count


def test_a_year_of_a_meter_with_nightly_dropouts_is_read_once(monkeypatch: pytest.MonkeyPatch) -> None:
    hours = range(365 * 24 + 1)
    node = holding(
        [hour * HOUR_NS for hour in hours], [0.0 if hour % 24 > 17 else 5e3 + hour for hour in hours]
    )
    read = Mock(wraps=series_reader.read_ascending)
    monkeypatch.setattr(series_reader, "read_ascending", read)
    chunks = node.query(QuerySpec("s", "m", aggregations=(Aggregation.INCREASE,)))
    assert readings(chunks, Aggregation.INCREASE) == [(0, hours[-1])]
    assert (
        sum(
            call.kwargs["first"] < 180 * DAY_NS < call.kwargs["last"]
            for call in read.call_args_list
            if call.kwargs["at_once"]
        )
        == 1
    )


MINUTE_NS = HOUR_NS // 60


@pytest.mark.parametrize(
    ("busy_minutes", "pause_ns", "silence_ns", "is_left_out"),
    [
        (0, 0, 12 * HOUR_NS, False),
        (0, 0, 12 * HOUR_NS + 1, True),
        (60, 0, HOUR_NS, False),
        (60, 0, HOUR_NS + 1, True),
        (59, 0, HOUR_NS + 1, False),
        (90, 12 * MINUTE_NS - 1, HOUR_NS + 1, True),
        (90, 12 * MINUTE_NS, HOUR_NS + 1, False),
    ],
)
def test_the_rule_for_power_has_its_bounds_wherever_the_span_begins(
    busy_minutes, pause_ns, silence_ns, is_left_out
) -> None:
    times = [
        -minute * MINUTE_NS - pause_ns * (minute > 30) + MINUTE_NS * (pause_ns and minute > 30)
        for minute in range(busy_minutes + 1)
    ]
    node = holding([*reversed(times), silence_ns], [60.0] * (len(times) + 1))
    for start in (-DAY_NS, -MINUTE_NS, 0, MINUTE_NS):
        spec = QuerySpec("s", "m", start, silence_ns, aggregations=BOTH, caveats_max=1, now=DAY_NS)
        whole = (silence_ns - max(start, times[-1])) / MINUTE_NS
        silent = (silence_ns - max(start, 0)) / MINUTE_NS
        for as_chart, reason in (
            (False, Reason.HELD),
            (True, Reason.SILENCE if is_left_out else Reason.HELD),
        ):
            chunks = node.query(replace(spec, as_chart=as_chart))
            assert readings(chunks, Aggregation.INTEGRAL) == [
                (start, pytest.approx(whole - silent * as_chart * is_left_out, abs=1e-6))
            ]
            said = [
                (one.reason, one.hours * 60)
                for chunk in chunks
                if chunk.report
                for one in chunk.report.caveats
            ]
            assert said == [(reason, pytest.approx(silent))] * (silence_ns > HOUR_NS)


@pytest.mark.parametrize(("silence_ns", "hours"), [(DAY_NS, []), (DAY_NS + 1, [24])])
def test_a_power_of_0_holds_for_a_day(silence_ns: int, hours: list[float]) -> None:
    chunks = holding([0, silence_ns], [0.0, 9.0]).query(
        QuerySpec("s", "m", aggregations=BOTH, as_chart=True, caveats_max=1)
    )
    assert [round(one.hours) for one in chunks[-1].report.caveats] == hours


def test_watts_become_watt_hours_in_days_of_any_length() -> None:
    calendar = CalendarWindows(Step(nano=DAY_NS), find_zone("Europe/Rome"))
    days = list(calendar.begins(19_812 * DAY_NS, 19_815 * DAY_NS))
    node = holding([0, days[2] + 6 * HOUR_NS], [100, 0], ValueType.INTEGER)
    integrals, means = results(node, QuerySpec("s", "m", days[0], days[3], calendar=calendar))
    assert integrals == list(zip(days, [2_400, 2_300, 600], strict=False))
    assert means == list(zip(days, [100, 100, 25], strict=False))


def test_the_mean_of_one_value_is_that_value() -> None:
    node = holding([0, 333_333_337, 700_000_001], [21.3] * 3)
    _, means = results(node, QuerySpec("s", "m", 0, 10**12, step_ns=10**9 + 7))
    assert {value for _, value in means} == {21.3}


def test_a_value_holds_through_all_of_time() -> None:
    node = holding([TIME_MIN, TIME_MAX], [1.0, 5.0])
    assert results(node, QuerySpec("s", "m")) == [
        [(TIME_MIN, pytest.approx(2**64 / HOUR_NS))],
        [(TIME_MIN, 1.0)],
    ]


def test_the_number_of_windows_has_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(one_series, "EMPTY_WINDOWS_MAX", 10)
    node = holding([0], [1.0])
    for end in (9, 10):
        assert len(results(node, QuerySpec("s", "m", 0, end, step_ns=1))[0]) == end
    with pytest.raises(InvalidArgument, match="11 windows of series s/m"):
        results(node, QuerySpec("s", "m", 0, 11, step_ns=1))
    for descending in (False, True):
        assert len(results(node, QuerySpec("s", "m", 0, 10**18, 3, descending, step_ns=1))[0]) == 3


@pytest.mark.parametrize(
    ("running_minutes", "zero_minutes", "pause_ns", "is_silence"),
    [
        pytest.param(120, 1, 31 * DAY_NS, False, id="a washer rests"),
        pytest.param(120, 1, 31 * DAY_NS + 1, True, id="its plug is gone"),
        pytest.param(120, 3, 3 * DAY_NS, False, id="it sends some zeros as it stops"),
        pytest.param(120, 20, 3 * DAY_NS, True, id="it reports at rest"),
        pytest.param(360, 1, 3 * DAY_NS, True, id="an inverter does not wake"),
    ],
)
def test_the_0_of_a_plug_that_reports_changes_holds_for_a_month(
    running_minutes: int, zero_minutes: int, pause_ns: int, is_silence: bool
) -> None:
    values = [900.0] * running_minutes + [0.0] * zero_minutes
    times = [minute * MINUTE_NS for minute in range(1 - len(values), 1)]
    node = holding([*times, pause_ns], [*values, 900.0])
    for start in (-DAY_NS, DAY_NS):
        spec = QuerySpec("s", "m", start, 2 * DAY_NS, aggregations=BOTH, as_chart=True, caveats_max=1)
        assert any(node.query(spec)[-1].report.caveats) == is_silence
