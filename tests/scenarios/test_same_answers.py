"""One question has one answer: commands, SDK, gRPC, HTTP, InfluxQL and charts all give that of plain numpy.

A seed chooses a house (its zone, policy, restored readings and corrections) and the questions. To add an interface,
write a function from a question to its answer, and list it in INTERFACES. One that lacks it returns None.
"""

import csv
import json
import os
import random
from contextlib import contextmanager
from datetime import datetime, timedelta
from itertools import pairwise, product
from time import tzset
from typing import NamedTuple
from unittest import mock
from urllib.parse import urlencode
from zoneinfo import ZoneInfo

import grpc
import numpy as np
import pytest

from appliance.rpc.methods import QUERY, WRITE
from raftberry_grpc import Client, InvalidArgument
from tests.scenarios.runner import clients
from tests.scenarios.runner.machine import LOCAL_SOCKET, machine_in_memory
from tests.scenarios.runner.shell import run_line

# All times of this test are whole seconds.
MINUTE, HOUR, DAY = 60, 3_600, 86_400
NANO = 10**9
INTERVAL = 10 * MINUTE

ZONES = {
    "Europe/Rome": "2026-03-29",
    "America/Chicago": "2025-11-02",
    "Asia/Kolkata": "2026-01-20",
}
"""Each with a day of the readings, on which its clocks change if they ever do."""

ROLL_UPS = {"": 0, "1h": HOUR, "30m": 30 * MINUTE}
KEEP = 64 * HOUR
"""Policies drop in steps of a 64th of this, and so in whole windows."""

STEPS = {"": 0, "5m": 5 * MINUTE, "15m": 15 * MINUTE, "20m": 20 * MINUTE, "1h": HOUR, "1d": DAY}
OF_VALUES = {
    "min": np.min,
    "max": np.max,
    "mean": np.mean,
    "sum": np.sum,
    "count": len,
    "stddev": np.std,
    "median": np.median,
    "first": lambda values: values[0],
    "last": lambda values: values[-1],
}
METRICS = dict.fromkeys(OF_VALUES, "temperature") | {
    "increase": "energy",
    "integral": "power",
    "time_mean": "power",
}

TOTALS = ("sum", "count")

REFUSED = "refused"


class Question(NamedTuple):
    aggregate: str
    start: int
    end: int
    step: str
    zone: str
    chart_points: int

    @property
    def metric(self):
        return METRICS[self.aggregate]

    @property
    def edges(self):
        """Return the start of each window, and the end of the last."""
        if not self.step:
            return [self.start, self.end]
        zone = ZoneInfo(self.zone)
        day = datetime.fromtimestamp(self.start, zone).replace(hour=0, minute=0, second=0)
        count = (self.end - self.start) // DAY + 4
        edges = [int((day + timedelta(days=number)).timestamp()) for number in range(count)]
        if self.step == "1mo":
            months = (day.month - 1 + number for number in range(count // 28 + 3))
            firsts = (datetime(day.year + n // 12, n % 12 + 1, 1, tzinfo=zone) for n in months)
            edges = [int(first.timestamp()) for first in firsts]
        elif self.step != "1d":
            edges = list(range(edges[0], edges[-1], STEPS[self.step]))
        return edges[np.searchsorted(edges, self.start, "right") - 1 : np.searchsorted(edges, self.end) + 1]


class House:
    """A node with twelve days of a thermometer, a meter and a plug, and the same readings in numpy."""

    def __init__(self, machine, rng, zone, roll_up):
        self.machine, self.zone, self.width = machine, zone, ROLL_UPS[roll_up]
        # The clocks change among the dropped readings, or among the kept ones.
        self.now = seconds_of(f"{ZONES[zone]}T12:00Z") + rng.choice([1, 6]) * DAY
        machine.clock.wall_ns = self.now * NANO
        machine.start()
        self.begin = self.now - 12 * DAY
        times = np.arange(self.begin, self.now, INTERVAL)
        numbers = np.random.default_rng(rng.getrandbits(32))
        # The power changes only at full hours, so that a roll-up knows each part of its windows.
        power = numbers.integers(1, 2_000, len(times) // 6).repeat(6).astype(float)
        is_alive = (times <= self.now - 40 * HOUR) | (times >= self.now - 30 * HOUR)
        measured = np.unique(times + numbers.integers(0, 2 * INTERVAL, len(times)))[:-2]
        self.readings = {
            "temperature": (measured, numbers.normal(20, 5, len(measured)).round(2)),
            "energy": (times, 1_000 + np.append(0, power[:-1].cumsum()) / 1_024),
            "power": (times[is_alive], power[is_alive]),
        }
        self.stored_temperatures = self.readings["temperature"]
        self._write(self.begin, self.now)
        given("series set house energy --kind lifetime")
        given("series set house power --unit W")
        self.kept_from = self.begin
        self.restored = range(0)
        if roll_up:
            given(f"policy set house --keep {KEEP}s --rollup {roll_up} --yes")
            for _ in range(2):
                machine.pass_time(11 * MINUTE * NANO, 11 * MINUTE * NANO)
            self.kept_from = self.now - KEEP
            oldest = run_line("raftberry query house temperature --limit 1 -o json").out
            assert 0 <= seconds_of(json.loads(oldest)[0]["time"]) - self.kept_from < 3 * INTERVAL
        if roll_up and rng.random() < 0.5:
            given("policy set house --keep 5y --yes")
            start = rng.randrange(self.begin, self.kept_from - 4 * DAY, HOUR)
            self.restored = range(start, start + 3 * DAY)
            self._write(self.restored.start, self.restored.stop)
        if rng.random() < 0.6:
            self._convert(rng.randrange(self.begin, self.now, HOUR))
        if rng.random() < 0.6:
            self._strike(rng.randrange(self.begin, self.now, HOUR))

    def _write(self, start, end):
        for metric, (times, values) in self.readings.items():
            is_written = (start <= times) & (times < end)
            fields = {
                "time_unix_nano": (times[is_written] * NANO).tolist(),
                "value": values[is_written].tolist(),
            }
            request = WRITE.request(readings=[{"sensor": "house", "metric": metric, **fields}])
            list(clients.call(LOCAL_SOCKET, WRITE, request))

    def is_dropped(self, times):
        return (times < self.kept_from) & ((times < self.restored.start) | (times >= self.restored.stop))

    def _convert(self, start):
        given(f"correction convert house temperature --factor -1.5 --offset 7 --start {start}")
        times, values = self.readings["temperature"]
        self.readings["temperature"] = times, np.where(times >= start, 7 - 1.5 * values, values)

    def _strike(self, start):
        end = start + 5 * HOUR
        given(f"correction strike house temperature --start {start} --end {end}")
        times, values = self.readings["temperature"]
        is_shown = (times < start) | (times >= end)
        self.readings["temperature"] = times[is_shown], values[is_shown]

    def hide_above(self, limit):
        """Add a range to the thermometer, and return the times of the stored values outside it."""
        given(f"correction range house temperature --max {limit}")
        stored_times, stored_values = self.stored_temperatures
        outside = stored_times[stored_values > limit]
        times, values = self.readings["temperature"]
        # Without its readings, a window is hidden as a whole.
        is_in_hidden_window = self.is_dropped(times) & np.isin(times // self.width, outside // self.width)
        is_shown = ~np.isin(times, outside) & ~is_in_hidden_window
        self.readings["temperature"] = times[is_shown], values[is_shown]
        return outside

    def question(self, rng, aggregate):
        # What a meter or a plug did between two readings is a matter of their own rules.
        unit = rng.choice([HOUR, MINUTE if aggregate in OF_VALUES else INTERVAL])
        length = rng.choice([3 * HOUR, 2 * DAY, 9 * DAY]) + rng.randrange(0, DAY // 8, unit)
        start = rng.randrange(self.begin + HOUR, self.now - HOUR - length, unit)
        step = rng.choice(["", "", "1d", "1d", "1h", "20m"] if aggregate != "time_mean" else [""])
        return Question(aggregate, start, start + length, step, self.zone, rng.choice([40, 330, 2_000]))

    def is_finer(self, question):
        return 0 < STEPS[question.step] < self.width

    def expected(self, question):
        """Return the value of each window that has one, by its start."""
        times, values = self.readings[question.metric]
        if question.aggregate in TOTALS and self.width and not self.is_finer(question):
            times, values = self._spread(times, values)
        elif question.aggregate in OF_VALUES and self.width and not self.is_finer(question):
            # A window of a roll-up counts on the side of its middle.
            times = np.where(self.is_dropped(times), times - times % self.width + self.width // 2, times)
        found = {}
        for label, end in pairwise(question.edges):
            start, end = max(label, question.start), min(end, question.end)
            is_within = (start <= times) & (times < end)
            if question.aggregate == "increase":
                found[label] = np.diff(np.interp([start, end], times, values)).item()
            elif question.aggregate in OF_VALUES:
                if is_within.any():
                    found[label] = OF_VALUES[question.aggregate](values[is_within])
            elif len(held := values[is_within & (np.diff(times, append=self.now) == INTERVAL)]):
                is_mean = question.aggregate == "time_mean"
                found[label] = held.mean() if is_mean else held.sum() * INTERVAL / HOUR
        return found

    def _spread(self, times, values):
        """Replace the dropped readings of each window by as many evenly spaced ones with their mean."""
        windows = times - times % self.width
        spread_times, means = times.astype(float), values.copy()
        for begin in set(windows[self.is_dropped(times)].tolist()):
            count = (is_own := windows == begin).sum()
            spread_times[is_own] = begin + (np.arange(count) + 0.5) * self.width / count
            means[is_own] = values[is_own].mean()
        return spread_times, means

    def may_lack(self, question, label):
        """Return whether a window may stay empty, or a total be refused, because the roll-ups cannot give it."""
        if (
            not self.width
            or max(label, question.start) >= self.kept_from
            or question.aggregate not in OF_VALUES
        ):
            return False
        if question.aggregate == "median" or self.is_finer(question):
            return True
        offsets = [edge % self.width for edge in (question.start, question.end) if self.is_dropped(edge)]
        moved = sum(min(offset, self.width - offset) for offset in offsets)
        return not question.step and moved > 0.02 * (question.end - question.start)

    def exact(self, question):
        """Return what the readings gave before any was dropped."""
        times, values = self.readings[question.metric]
        own = values[(question.start <= times) & (times < question.end)]
        return {question.start: OF_VALUES[question.aggregate](own)} if len(own) else {}

    def get(self, path, **parameters):
        """Return the JSON of an answer of the web port, or None if the request is refused."""
        request = clients.request_http("GET", f"{path}?{urlencode(parameters)}", {}, b"")
        response = self.machine.loop.wait(request)
        body = json.loads(response.read())
        assert response.status == 200 or "it works" in body["error"], body
        return body if response.status == 200 else None


def given(command):
    outcome = run_line(f"raftberry {command}")
    assert not outcome.status, outcome.err


def seconds_of(text):
    return int(datetime.fromisoformat(text).timestamp())


def by_command(_house, question):
    options = f"--aggregate {question.aggregate} --start {question.start} --end {question.end}"
    if question.step:
        options += f" --step {question.step} --timezone {question.zone}"
    outcome = run_line(f"raftberry query house {question.metric} {options} -o csv")
    if outcome.status:
        assert b"it works" in outcome.err
        return REFUSED
    rows = csv.DictReader(outcome.out.decode().splitlines())
    return {seconds_of(row["time"]): float(row["value"]) for row in rows}


def by_sdk(_house, question):
    windows = {"step": question.step, "time_zone": question.zone} if question.step else {}
    span = {"start": question.start * NANO, "end": question.end * NANO}
    with Client([LOCAL_SOCKET]) as client:
        try:
            readings = client.query("house", question.metric, aggregate=question.aggregate, **span, **windows)
            return {reading.time_ns // NANO: reading.value for reading in readings}
        except InvalidArgument:
            return REFUSED


def by_command_in_the_machines_zone(house, question):
    if not (span := local_span(house, question)):
        return None
    options = f"--aggregate {question.aggregate} --start {span[0]} --end {span[1]} --step {question.step}"
    outcome = run_line(f"TZ={question.zone} raftberry query house {question.metric} {options} -o csv")
    assert not outcome.status, outcome.err
    rows = csv.DictReader(outcome.out.decode().splitlines())
    return {seconds_of(row["time"]): float(row["value"]) for row in rows}


def by_sdk_in_the_machines_zone(house, question):
    if not (span := local_span(house, question)):
        return None
    with machine_zone(question.zone), Client([LOCAL_SOCKET]) as client:
        asked = {"aggregate": question.aggregate, "start": span[0], "end": span[1], "step": question.step}
        return {one.time_ns // NANO: one.value for one in client.query("house", question.metric, **asked)}


def local_span(house, question):
    """Return the range on the local clocks. None if a time is ambiguous, or if no zone or another one would apply."""
    has_hours_of_utc = house.width == HOUR and question.zone == "Asia/Kolkata"
    if not question.step or (
        has_hours_of_utc and question.start < house.kept_from and not house.is_finer(question)
    ):
        return None
    times = [datetime.fromtimestamp(time, ZoneInfo(question.zone)) for time in (question.start, question.end)]
    if any(one.utcoffset() != one.replace(fold=1 - one.fold).utcoffset() for one in times):
        return None
    return [f"{one:%Y-%m-%dT%H:%M}" for one in times]


@contextmanager
def machine_zone(zone):
    try:
        with mock.patch.dict(os.environ, TZ=zone):
            tzset()
            yield
    finally:
        tzset()


def by_grpc(_house, question):
    request = QUERY.request(
        sensor="house",
        metric=question.metric,
        aggregations=[f"AGGREGATION_{question.aggregate.upper()}"],
        start_time_unix_nano=question.start * NANO,
        end_time_unix_nano=question.end * NANO,
        step=question.step,
        time_zone=question.zone if question.step else "",
        as_chart=question.metric == "power",
    )
    try:
        columns = [
            one for response in clients.call(LOCAL_SOCKET, QUERY, request) for one in response.readings
        ]
    except grpc.RpcError as error:
        assert "it works" in error.details()
        return REFUSED
    return {
        time // NANO: value
        for one in columns
        for time, value in zip(one.time_unix_nano, one.value or one.int_value, strict=True)
    }


def by_http(house, question):
    rows = house.get(
        "/api/v1/readings",
        sensor="house",
        metric=question.metric,
        aggregate=question.aggregate,
        start=question.start * 1_000,
        end=question.end * 1_000,
        step=question.step,
        timezone=question.zone,
        format="json",
    )
    return REFUSED if rows is None else {seconds_of(row["time"]): row["value"] for row in rows}


def by_influxql(house, question, condition=""):
    # InfluxDB has the deviation of a sample and an integral of its own, and estimates windows finer than a roll-up.
    if question.aggregate not in OF_VALUES.keys() - {"stddev"} or house.is_finer(question):
        return None
    statement = (
        f"SELECT {question.aggregate}(value) FROM {question.metric} "
        f"WHERE time >= {question.start}s AND time < {question.end}s{condition}"
    )
    if question.step:
        statement += f" GROUP BY time({question.step}) fill(none) tz('{question.zone}')"
    if (answer := house.get("/query", q=statement, db="raftberry", epoch="s")) is None:
        return REFUSED
    rows = [row for table in answer["results"][0].get("series", ()) for row in table["values"]]
    return {time if question.step else question.start: value for time, value in rows}


def by_influxql_with_harmless_condition(house, question):
    return by_influxql(house, question, " AND value > -100")


def by_chart(house, question):
    per = {"1h": "hour", "1d": "day"}.get(question.step)
    figures = {
        "min": "span_min",
        "max": "span_max",
        "last": "span_last",
        "time_mean": "time_mean",
        "increase": "increase",
        "integral": "energy_kwh",
    }
    has_bars = per and question.aggregate in ("increase", "integral")
    if question.aggregate not in figures or (question.step and not has_bars):
        return None
    answer = house.get(
        "/api/v1/chart",
        sensor="house",
        metric=question.metric,
        start=question.start * 1_000,
        end=question.end * 1_000,
        timezone=question.zone,
        points=question.chart_points,
        **({"per": per, "energy": 1} if has_bars else {}),
    )
    for extreme in filter(None, (answer["lowest"], answer["highest"])):
        assert question.start <= extreme["time_ms"] / 1_000 < question.end, question
    values = answer["bars"]["counted"] if has_bars else [answer.get(figures[question.aggregate])]
    factor = 1_000 if question.aggregate == "integral" else 1
    pairs = zip(question.edges[:-1], values, strict=True)
    return {label: value * factor for label, value in pairs if value is not None}


INTERFACES = (
    by_command,
    by_sdk,
    by_command_in_the_machines_zone,
    by_sdk_in_the_machines_zone,
    by_grpc,
    by_http,
    by_influxql,
    by_influxql_with_harmless_condition,
    by_chart,
)


def check(house, question, interface):
    """Compare the answer of one interface with numpy's. Return whether it has the question."""
    if (answer := interface(house, question)) is None:
        return False
    expected = house.expected(question)
    if not question.step and house.may_lack(question, question.start) and interface is not by_chart:
        # Such a total is given only if it needs no cut window.
        expected = house.exact(question)
    found = {} if answer is REFUSED else answer
    if question.metric == "power":
        # A window in which the plug was dead has the area 0, and the mean NaN.
        found = {label: value for label, value in found.items() if (value or 0) > 0}
    wanted = {
        label: value
        for label, value in expected.items()
        if label in found or not house.may_lack(question, label)
    }
    assert answer is not REFUSED or house.may_lack(question, question.start), (interface.__name__, question)
    assert found == pytest.approx(wanted, rel=1e-9, abs=1e-6), (interface.__name__, question)
    return True


def check_watch(house, hidden=()):
    """Compare what a watch gives with numpy's readings. It shows the struck ones too, which numpy lacks."""
    times, values = house.readings["temperature"]
    outcome = run_line(f"raftberry watch house temperature --after 0 --count {len(times)} -o csv")
    rows = csv.DictReader(outcome.out.decode().splitlines())
    shown = {seconds_of(row["time"]): float(row["value"]) for row in rows}
    is_reached = times <= max(shown)
    assert [shown[time] for time in times[is_reached].tolist()] == pytest.approx(values[is_reached])
    assert shown.keys().isdisjoint(hidden)


def check_interfaces(house, rng, aggregates):
    questions = [house.question(rng, aggregate) for aggregate in aggregates for _ in range(4)]
    for interface in INTERFACES:
        assert sum(check(house, question, interface) for question in questions), interface.__name__


def houses(seed_count):
    for seed, (zone, roll_up) in product(range(seed_count), product(ZONES, ROLL_UPS)):
        marks = pytest.mark.long if seed else () if roll_up == "1h" else pytest.mark.slow
        yield pytest.param(seed, zone, roll_up, marks=marks)


@pytest.mark.parametrize(("seed", "zone", "roll_up"), list(houses(6)))
def test_every_interface_gives_the_answer_of_numpy(seed, zone, roll_up):
    rng = random.Random(f"{seed} {zone} {roll_up}")
    with machine_in_memory() as machine:
        house = House(machine, rng, zone, roll_up)
        check_watch(house)
        check_interfaces(house, rng, METRICS)


@pytest.mark.slow
@pytest.mark.parametrize("zone", ZONES)
def test_every_interface_hides_what_a_range_hides(zone):
    rng = random.Random(zone)
    with machine_in_memory() as machine:
        house = House(machine, rng, zone, "1h")
        check_watch(house, hidden=house.hide_above(29))
        check_interfaces(house, rng, OF_VALUES)


class SteadyHouse(House):
    """A node with a series that writes the same value at a fixed interval, of which only the last third is kept."""

    def __init__(self, machine, zone, roll_up, interval, day_count, value):
        self.machine, self.zone, self.width = machine, zone, 0
        self.now = seconds_of("2026-05-10T12:00Z")
        machine.clock.wall_ns = self.now * NANO
        machine.start()
        self.begin = self.now - day_count * DAY
        times = np.arange(self.begin, self.now, interval)
        self.readings = {"temperature": (times, np.full(len(times), value))}
        column = {"int_value" if isinstance(value, int) else "value": [value] * len(times)}
        reading = {"sensor": "house", "metric": "temperature", "time_unix_nano": (times * NANO).tolist()}
        list(clients.call(LOCAL_SOCKET, WRITE, WRITE.request(readings=[reading | column])))
        given(f"policy set house --keep {day_count // 3}d --rollup {roll_up} --timezone {zone} --yes")
        for _ in range(2):
            machine.pass_time(11 * MINUTE * NANO, 11 * MINUTE * NANO)
        oldest = run_line("raftberry query house temperature --limit 1 -o json").out
        assert seconds_of(json.loads(oldest)[0]["time"]) > self.begin + day_count * DAY // 2

    def is_finer(self, _question):
        return False


@pytest.mark.parametrize(
    ("roll_up", "step", "interval", "day_count", "value"),
    [
        ("10m", "15m", MINUTE, 3, 1.0),
        ("10m", "5m", MINUTE, 3, 7),
        ("1w", "1mo", HOUR, 130, 3),
        ("fixed:1d", "1d", HOUR, 50, 0.25),
    ],
)
def test_each_sum_and_count_of_a_steady_series_is_that_of_its_dropped_readings(
    roll_up, step, interval, day_count, value
):
    # InfluxQL has no months, and it alone has steps that are narrower than the roll-up.
    of_influxql = [] if step == "1mo" else [by_influxql, by_influxql_with_harmless_condition]
    interfaces = of_influxql + ([] if step == "5m" else [by_command, by_sdk, by_grpc, by_http])
    with machine_in_memory() as machine:
        house = SteadyHouse(machine, "Europe/Rome", roll_up, interval, day_count, value)
        start = house.begin + day_count // 10 * DAY + 7 * interval
        for aggregate, interface in product(TOTALS, interfaces):
            assert check(house, Question(aggregate, start, house.now, step, house.zone, 0), interface)
