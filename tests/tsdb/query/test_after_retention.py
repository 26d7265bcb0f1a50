"""After retention, an aggregate is what it was before, or is empty or refused, unless it is called an estimate."""

from __future__ import annotations

import math
import random
import re
from datetime import UTC
from itertools import permutations
from statistics import fmean
from time import monotonic
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace

from appliance.errors import InvalidArgument
from appliance.influxql import costs
from appliance.influxql.functions import FUNCTIONS, Aggregate
from appliance.names.policies import Policy, RollUp
from appliance.names.roll_ups import CalendarWidth
from appliance.node import budget
from appliance.node.budget import Limit
from appliance.replication.retention import roll_ups
from appliance.replication.retention.roll_up_refusals import RollUpRefusals
from appliance.rpc.methods import ADD_CORRECTION
from appliance.state.operations import delete_series
from appliance.state.retention.policies import drop_readings, mark_roll_ups, set_policy
from appliance.state.retention.zones import set_zone
from appliance.times.calendar_windows import CalendarWindows, ZoneOffsets, parse_step
from appliance.times.iso import BareNumber, read_time
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS
from appliance.tsdb.query.caveats import Reason
from appliance.tsdb.query.engine import TOGETHER_SERIES_MIN
from appliance.tsdb.query.rolled import reading, scanning
from appliance.tsdb.query.spec import HELD_AGGREGATIONS, ROLLED_STATISTICS, Aggregation, QuerySpec
from appliance.tsdb.query.windows import WindowGrid
from tests.api.harness import serving
from tests.influxql.server import Server
from tests.memory_node import NOW_NS, MemoryNode, memory_node
from tests.state.corrections.changes import continues, convert, strike

MINUTE_NS = 60 * SECOND_NS
BEGIN = NOW_NS // DAY_NS * DAY_NS - 3 * DAY_NS
END = BEGIN + 2 * DAY_NS
POLICY = Policy("*", "*", 0, (RollUp(10 * MINUTE_NS, 0), RollUp(HOUR_NS, 0)), stddev=True)
ALL = QuerySpec("*", "m", aggregations=tuple(ROLLED_STATISTICS), uses_roll_ups=True, caveats_max=1_000)
SEEDS = [pytest.param(seed, marks=pytest.mark.slow if seed < 4 else pytest.mark.long) for seed in range(12)]


@pytest.fixture
async def node():
    async with memory_node() as made:
        yield made


async def roll_up(node: MemoryNode, sensors, policy: Policy = POLICY, *, until: int = END) -> None:
    names = [(sensor, "m") for sensor in sensors]
    await node.commit(set_policy(policy))
    await node.commit(mark_roll_ups(names))
    job = roll_ups.RollUpJob(names, until)
    prepared = roll_ups.prepare(job, node.state, node.core.store, RollUpRefusals(node.clock))
    for operation in roll_ups.compute(job, prepared):
        await node.commit(operation)
    assert not job.again


async def drop(node: MemoryNode, sensor: str, metric: str, before: int) -> None:
    await node.commit(
        drop_readings([(sensor, info.metric, before) for info in node.state.series(sensor, metric)])
    )


async def correct(node: MemoryNode, *corrections) -> None:
    async with serving(node) as api:
        for correction in corrections:
            await api.call(ADD_CORRECTION, correction=correction.message_fields())


def ask(node: MemoryNode, spec: QuerySpec):
    """Return the values by sensor, aggregation and window, and each caveat as sensor, reason, start and end."""
    values, caveats = {}, []
    for chunk in node.state.prepare_query(spec, node.core.store.snapshot()).run():
        for time, value in zip(chunk.times.tolist(), chunk.values.tolist(), strict=True):
            key = chunk.sensor, chunk.aggregation, time if spec.has_steps else 0
            assert key not in values
            values[key] = value
        caveats += [(chunk.sensor, *caveat[:3]) for caveat in (chunk.report.caveats if chunk.report else ())]
    return values, caveats


def ask_or_be_refused(node: MemoryNode, spec: QuerySpec):
    """Do as `ask`. Return None if a single total is refused, after checking that it works where the refusal says."""
    try:
        return ask(node, spec)
    except InvalidArgument as error:
        message = str(error)
    assert not spec.has_steps
    start, end = working_range(message, spec.start, spec.end)
    sensor, kind = re.search(r"the (\w+) of (\w+)/", message).group(2, 1)
    if end is None or start is None or start < end:
        again = replace(spec, sensor=sensor, aggregations=(Aggregation[kind.upper()],), start=start, end=end)
        try:
            ask(node, again)
        except InvalidArgument as error:
            # The other end may cut a window too.
            assert working_range(str(error), start, end)[0] == start, again
    return None


def without_estimates(spec: QuerySpec, values: dict, caveats) -> dict:
    """Return the values of the windows that no ESTIMATED caveat touches."""
    grid = WindowGrid(spec.step_ns, spec.calendar)
    estimated = [(name, low, high) for name, reason, low, high in caveats or () if reason is Reason.ESTIMATED]
    return {
        (sensor, kind, begin): value
        for (sensor, kind, begin), value in values.items()
        if not any(
            name == sensor and (not spec.has_steps or (low < begin + grid.width_at(begin) and begin < high))
            for name, low, high in estimated
        )
    }


def working_range(refusal: str, start: int | None, end: int | None):
    found = re.search(r"; it works(?: from (\S+))?(?: until (\S+))?$", refusal)
    assert any(found.groups())
    return [
        read_time(text, now_unix_nano=NOW_NS, zone=UTC, number=BareNumber.MILLISECONDS) if text else old
        for text, old in zip(found.groups(), (start, end), strict=True)
    ]


async def select(node: MemoryNode, statement: str):
    """Return all cells of a statement's tables, and its warnings."""
    (result,) = (await Server(node).ask(statement)).json()["results"]
    cells = [cell for table in result.get("series", ()) for row in table["values"] for cell in row]
    cells = [math.inf if cell is None else cell for cell in cells]
    return cells, [message["text"] for message in result.get("messages", ())]


def random_readings(rng: random.Random) -> dict[int, float]:
    """Return integers or floats at uneven times, so that windows have very different counts."""
    kind, level = rng.choice([int, float]), rng.choice([0, -50, 10**6])
    readings = {END - 1: kind(level)}
    for hour in range(BEGIN, END, HOUR_NS):
        for second in rng.sample(range(3_600), rng.choice([0, 1, 5, 60])):
            is_nan = kind is float and rng.random() < 0.05 and hour > BEGIN + DAY_NS // 2
            readings[hour + second * SECOND_NS] = math.nan if is_nan else kind(rng.gauss(level, 20))
    return readings


def random_query(rng: random.Random, unit_ns: int) -> QuerySpec:
    """Return a query whose range and windows are multiples of a unit."""
    start, end = sorted(rng.sample(range(BEGIN - HOUR_NS, END + HOUR_NS, unit_ns), 2))
    zone = ZoneInfo("Europe/Rome" if unit_ns == HOUR_NS else "Asia/Kathmandu")
    windows = rng.choice(
        [
            {},
            {"step_ns": unit_ns * rng.choice([1, 5, 90])},
            {"calendar": CalendarWindows(parse_step("1d"), zone)},
        ]
    )
    return replace(
        ALL,
        sensor=rng.choice("**abc"),
        start=rng.choice([None, start]),
        end=rng.choice([None, end]),
        aggregations=tuple(rng.sample(ALL.aggregations, rng.randint(1, 5))),
        descending=rng.random() < 0.3,
        **windows,
    )


@pytest.mark.parametrize("seed", SEEDS)
async def test_answers_from_roll_ups_stay_unless_their_windows_are_cut(node, monkeypatch, seed: int) -> None:
    rng = random.Random(seed)
    monkeypatch.setattr(reading, "WINDOWS_AT_ONCE", rng.choice([20, 1_000]))
    monkeypatch.setattr(scanning, "LOOKED_UP_SERIES_MAX", 256 if seed % 2 else 0)
    stored = {sensor: random_readings(rng) for sensor in "abcd"}
    for sensor, readings in stored.items():
        await node.store(sensor, "m", readings)
    await roll_up(node, stored)
    hours = range(BEGIN + HOUR_NS, END, HOUR_NS)
    await correct(node, convert("b", -1.8, 32, rng.choice(hours)), continues("c", "b", rng.choice(hours)))
    aligned = [replace(random_query(rng, HOUR_NS), limit=rng.choice([0, 0, 3])) for _ in range(8)]
    cutting = [random_query(rng, MINUTE_NS) for _ in range(8)]
    statements = [
        f"SELECT min(value), max(value), mean(value), stddev(value), sum(value), count(value), spread(value) "
        f"FROM m WHERE time >= {BEGIN} AND time < {rng.choice(hours)} {grouping}"
        for grouping in ("", "GROUP BY time(3h), *", "GROUP BY time(1d) ORDER BY time DESC tz('Europe/Rome')")
    ]
    before = [ask(node, spec)[0] for spec in aligned + cutting]
    selected = [(await select(node, statement))[0] for statement in statements]

    for sensor in "abc":
        await drop(node, sensor, "m", rng.randrange(BEGIN + DAY_NS, END))
        await drop(node, sensor, "m@10m*", rng.randrange(BEGIN, END))
        if rng.random() < 0.5:
            await node.checkpoint()
    # Some whole hours come back, as from a backup.
    restored = rng.sample(hours, 6)
    await node.store(
        "a", "m", {time: value for time, value in stored["a"].items() if time - time % HOUR_NS in restored}
    )

    assert ask(node, ALL.raw())[1]
    for spec, expected in zip(aligned, before, strict=False):
        assert ask(node, spec) == (pytest.approx(expected, rel=1e-9, abs=1e-7), []), spec
    for spec, expected in zip(cutting, before[len(aligned) :], strict=True):
        values, caveats = ask_or_be_refused(node, spec) or ({}, None)
        exact = without_estimates(spec, values, caveats)
        assert exact == pytest.approx({key: expected[key] for key in exact}, rel=1e-9, abs=1e-7), spec
        grid = WindowGrid(spec.step_ns, spec.calendar)
        for sensor, _, begin in expected.keys() - values.keys() if caveats is not None else ():
            end = begin + grid.width_at(begin)
            assert any(name == sensor and low < end and begin < high for name, _, low, high in caveats), spec
    for statement, cells in zip(statements, selected, strict=True):
        assert await select(node, statement) == (pytest.approx(cells, abs=1e-6), []), statement


CALLS = {"percentile": "percentile(value, 90)", "top": "top(value, 2)", "bottom": "bottom(value, 2)"}
SOURCES = [
    "{call} FROM m WHERE {range}",
    "{call} FROM m WHERE {range} AND value > -1e9",
    "{call} FROM (SELECT value FROM m) WHERE {range}",
]
OF_OTHERS = [
    "cumulative_sum(value) FROM m WHERE {range} GROUP BY *",
    "cumulative_sum(sum(value)) FROM m WHERE {range} GROUP BY time(3h), *",
    "cumulative_sum(median(value)) FROM m WHERE {range} GROUP BY time(3h), *",
    "difference(last(value)) FROM m WHERE {range} GROUP BY time(3h), *",
    "count(distinct(value)) FROM m WHERE {range} GROUP BY time(3h), *",
    "sum(median) FROM (SELECT median(value) FROM m GROUP BY time(1h), *) WHERE {range}",
    "sum(median) FROM (SELECT median(value) FROM m GROUP BY time(1h), *) WHERE {range} GROUP BY time(6h)",
    "sum(difference) FROM (SELECT difference(value) FROM m GROUP BY *) WHERE {range}",
]


async def cells_by_time(node: MemoryNode, statement: str):
    """Return the values of a statement by tags and time, or None if it is refused for dropped readings."""
    answer = (await Server(node).ask(statement.replace("-1e9", "-1000000000"))).json()
    if "it works" in answer.get("error", ""):
        return None
    tables = answer["results"][0].get("series", ())
    # The time of a chosen value is that of its roll-up's window.
    has_times = "time(" in statement or not re.match("SELECT (min|max|first|last)", statement)
    cells = {}
    for table in tables:
        for time, value in table["values"]:
            if value is not None:
                cells.setdefault((str(table.get("tags")), time if has_times else 0), []).append(value)
    return cells


@pytest.mark.parametrize("seed", SEEDS)
async def test_every_aggregate_of_every_reader_is_equal_empty_or_refused(node, seed: int) -> None:
    """Commands, the SDK, gRPC and HTTP all pass a QuerySpec to the engine. InfluxQL is the other reader."""
    rng = random.Random(seed)
    for sensor in "ab":
        await node.store(
            sensor, "m", {time: value for time, value in random_readings(rng).items() if value == value}
        )
    await roll_up(node, "ab", replace(POLICY, stddev=bool(seed % 2)))
    # An increase has rules of its own, and so has a weighted mean, which may be an estimate. See tests/web/views.
    kinds = [kind for kind in Aggregation if kind not in (Aggregation.RAW, Aggregation.INCREASE)]
    specs = [
        replace(random_query(rng, unit_ns), sensor=rng.choice("*ab"), aggregations=(kind,), now=END)
        for kind in kinds
        for unit_ns in (HOUR_NS, HOUR_NS, MINUTE_NS)
    ]
    specs += [replace(ALL, aggregations=tuple(kinds), step_ns=3 * HOUR_NS, now=END)]

    def ranged(text: str, unit_ns: int = HOUR_NS) -> str:
        start = rng.randrange(BEGIN, BEGIN + 30 * HOUR_NS, 6 * unit_ns)
        return "SELECT " + text.replace(
            "{range}", f"time >= {start} AND time < {END - rng.choice([0, 0, 7]) * unit_ns}"
        )

    statements = [ranged(text) for text in OF_OTHERS]
    for name in (name for name, function in FUNCTIONS.items() if isinstance(function, Aggregate)):
        for source in (SOURCES[0], rng.choice(SOURCES[1:])):
            text = source.replace("{call}", CALLS.get(name, f"{name}(value)"))
            # InfluxDB's integral runs through the readings of all sensors in turn.
            by_tags = name == "integral" or ("(SELECT" not in text and rng.random() < 0.5)
            statements += [
                ranged(text + " GROUP BY *" * by_tags, rng.choice([HOUR_NS, MINUTE_NS])),
                ranged(text + " GROUP BY time(3h)" + ", *" * by_tags + rng.choice(["", " fill(0)"])),
            ]
    before = [ask(node, spec)[0] for spec in specs]
    selected = [await cells_by_time(node, statement) for statement in statements]

    for sensor in "ab":
        await drop(node, sensor, "m", rng.randrange(BEGIN + 20 * HOUR_NS, END - 10 * HOUR_NS))
        await drop(node, sensor, "m@10m*", rng.randrange(BEGIN, END))

    refused_count = 0
    for spec, expected in zip(specs, before, strict=True):
        found = ask_or_be_refused(node, spec)
        refused_count += found is None
        values = found[0] if found else {}
        exact = without_estimates(spec, *found) if found else {}
        assert exact == pytest.approx({key: expected[key] for key in exact}, rel=1e-9, abs=1e-6), spec
        # The last hours are kept, so nothing is missing there. Nor is a single total left out without a word.
        kept_from = END - 3 * HOUR_NS
        if found and HELD_AGGREGATIONS.isdisjoint(spec.aggregations):
            warned = {sensor for sensor, reason, *_ in found[1] if reason is Reason.DROPPED}
            for sensor, kind, time in expected.keys() - values.keys():
                is_warned_last = kind is Aggregation.LAST and sensor in warned
                assert time < kept_from if spec.has_steps else is_warned_last, spec
    assert 0 < refused_count < len(specs) / 2
    for statement, expected in zip(statements, selected, strict=True):
        cells = await cells_by_time(node, statement)
        if cells is None:
            assert (
                "GROUP BY time" not in statement.rpartition("WHERE")[2]
                or "cumulative_sum(median" in statement
            )
            continue
        _, warnings = await select(node, statement.replace("-1e9", "-1000000000"))
        has_moved = any("edges are estimated" in warning for warning in warnings)
        for key, values in () if has_moved else cells.items():
            assert values == pytest.approx(expected[key], rel=1e-9, abs=1e-6), (statement, key)
        assert cells.keys() == expected.keys() or "time(" in statement, statement
        assert cells or not expected, statement


@pytest.mark.parametrize("seed", SEEDS)
async def test_first_and_last_stay_unless_a_lost_reading_could_be_them(node: MemoryNode, seed: int) -> None:
    """Retention drops the oldest readings of one series, and both have gaps that imported windows fill.

    Those have no first and last values. With an even seed, the other windows lack them too.
    """
    rng, has_ends = random.Random(seed), bool(seed % 2)
    hours = range(BEGIN, END, HOUR_NS)
    dropped_before = rng.choice(hours[3:12]) + 30 * MINUTE_NS
    stored, kept, lost = {}, {}, {}
    for sensor in "ab":
        times = [hour + n * SECOND_NS for hour in hours for n in rng.sample(range(1, 3_600), 3)]
        stored[sensor] = {time: rng.random() for time in sorted(times)}
        gaps = {hour + n * HOUR_NS for hour in rng.sample(hours[14:-4], 4) for n in range(rng.randint(1, 3))}
        kept[sensor] = {
            time: value for time, value in stored[sensor].items() if time - time % HOUR_NS not in gaps
        }
        await node.store(sensor, "m", kept[sensor])
        lost[sensor] = [(hour, hour + HOUR_NS) for hour in gaps]
    await roll_up(node, "a", replace(POLICY, roll_ups=POLICY.roll_ups[1:]))
    for sensor in "ab":
        for statistic, value in (("count", 3), ("mean", 0.5), ("min", 0.0), ("max", 1.0)):
            await node.store(
                sensor, f"m@1h.{statistic}", {hour: value for hour, _ in lost[sensor]}, is_import=True
            )
    if not has_ends:
        await node.commit(delete_series("a", "m@1h-*st.mean"))
    await drop(node, "a", "m", dropped_before)
    with_ends = dict(kept), {sensor: list(spans) for sensor, spans in lost.items()}
    dropped = [time for time in kept["a"] if time < dropped_before]
    kept["a"] = {time: value for time, value in kept["a"].items() if time >= dropped_before}
    lost["a"].append((BEGIN, min(dropped[-1] - dropped[-1] % HOUR_NS + HOUR_NS, dropped_before)))

    without_ends = kept, lost

    def expected(
        sensors: str, name: str, start: int, end: int, step_ns: int, *, uses_ends: bool
    ) -> tuple[dict[int, float], bool]:
        """Return the true value of each window in which no lost reading can be it, and whether all are such."""
        kept, lost = with_ends if uses_ends else without_ends
        values, is_whole = {}, True
        for label in range(start - start % step_ns, end, step_ns) if step_ns else [0]:
            low, high = (max(label, start), min(label + step_ns, end)) if step_ns else (start, end)
            pick = min if name == "first" else max
            candidates = [(time, own) for own in sensors for time in kept[own] if low <= time < high]
            for since, until in (span for own in sensors for span in lost[own]):
                if since < high and low < until:
                    candidates += [(max(since, low), ""), (min(until, high) - 1, "")]
            time, sensor = pick(candidates)
            if sensor:
                assert time == pick(time for own in sensors for time in stored[own] if low <= time < high)
                values[label] = stored[sensor][time]
            is_whole &= bool(sensor)
        return values, is_whole

    for _ in range(40):
        start, end = sorted(rng.sample(hours, 2))
        name, step_ns = rng.choice(["first", "last"]), rng.choice([0, 0, 2, 5, 24]) * HOUR_NS
        sensor = rng.choice("ab")
        values, is_whole = expected(sensor, name, start, end, step_ns, uses_ends=has_ends)
        kind = Aggregation[name.upper()]
        kinds = rng.choice([(kind,), (kind, Aggregation.COUNT)])
        spec = replace(ALL, sensor=sensor, aggregations=kinds, start=start, end=end, step_ns=step_ns)
        found, caveats = ask_or_be_refused(node, replace(spec, descending=rng.random() < 0.3)) or ({}, True)
        assert {time: value for (_, own, time), value in found.items() if own is kind} == values, spec
        assert is_whole == (not caveats), spec

        sensors = rng.choice(["a", "b", "ab"])
        where = f"WHERE sensor =~ /[{sensors}]/ AND time >= {start} AND time < {end}"
        source = rng.choice(["m", "m", f"(SELECT value FROM m {where} GROUP BY *)"])
        uses_ends = has_ends and source == "m" and sensors == "a"
        values, is_whole = expected(sensors, name, start, end, step_ns, uses_ends=uses_ends)
        statement = f"SELECT {name}(value) FROM {source} {where}" + (
            f" GROUP BY time({step_ns}ns)" if step_ns else ""
        )
        cells = await cells_by_time(node, statement)
        assert [value for (value,) in (cells or {}).values()] == list(values.values()), statement
        if cells and source == "m":
            _, warnings = await select(node, statement)
            assert is_whole != any("incomplete" in warning for warning in warnings), statement


async def test_a_last_value_has_no_caveat_without_roll_ups_either(node: MemoryNode) -> None:
    await store_hours(node)
    await drop(node, "a", "m", BEGIN + 30 * HOUR_NS)
    assert total(node, Aggregation.LAST) == ([1], [])
    assert total(node, Aggregation.LAST, start=BEGIN + DAY_NS, step_ns=DAY_NS) == ([1], [])
    assert total(node, Aggregation.LAST, step_ns=DAY_NS) == ([1], [(Reason.DROPPED, 30)])
    assert total(node, Aggregation.LAST, end=BEGIN + DAY_NS) == ([], [(Reason.DROPPED, 24)])
    assert total(node, Aggregation.FIRST) == ([36], [(Reason.DROPPED, 30)])


async def test_the_last_values_of_many_series_have_a_caveat_only_where_one_is_missing(
    node: MemoryNode,
) -> None:
    for number in range(TOGETHER_SERIES_MIN):
        await node.store(f"s{number}", "m", {BEGIN: 1.0, END: 2.0 if number else math.nan})
        await drop(node, f"s{number}", "m", END)
    values, caveats = ask(node, replace(ALL, aggregations=(Aggregation.LAST,)))
    assert list(values.values()) == [2] * (TOGETHER_SERIES_MIN - 1)
    assert [sensor for sensor, *_ in caveats] == ["s0"]


async def test_imported_windows_without_counts_may_hold_the_first_or_last(node: MemoryNode) -> None:
    await node.store("a", "m", {BEGIN: 1.0, END - 1: 2.0})
    await node.store("a", "m@1h.max", {BEGIN + DAY_NS: 9.0}, is_import=True)
    assert total(node, Aggregation.FIRST) == ([1], [])
    assert total(node, Aggregation.LAST, end=END - HOUR_NS) == ([], [(Reason.DROPPED, 25)])
    assert await cells_by_time(node, f"SELECT first(value) FROM m WHERE time > {BEGIN}") is None


async def test_the_last_of_a_limited_subquery_needs_the_readings_before_it(node: MemoryNode) -> None:
    await store_hours(node)
    await roll_up(node, "a")
    await drop(node, "a", "m", BEGIN + DAY_NS)
    assert await cells_by_time(node, "SELECT last(value) FROM (SELECT value FROM m LIMIT 3)") is None


async def test_the_advice_for_a_rolling_panel_works(node: MemoryNode) -> None:
    await store_hours(node)
    await roll_up(node, "a", replace(POLICY, roll_ups=POLICY.roll_ups[1:]))
    await drop(node, "a", "m", BEGIN + DAY_NS)
    # This is how Grafana writes its range.
    panel = "SELECT mean(value) FROM m WHERE time >= {}ms and time <= now()"
    rolling, rounded = (panel.format((BEGIN + n * MINUTE_NS) // 10**6) for n in (70, 60))
    assert (await select(node, rolling))[0][1] == 47.5
    rolling = rolling.replace("now()", str(BEGIN + 5 * HOUR_NS))
    refusal = (await Server(node).ask(rolling)).json()["error"]
    assert "now-30d/h for hours or now-30d/d for days" in refusal
    assert "GROUP BY time" in refusal
    assert await select(node, rounded) == ([(BEGIN + HOUR_NS) // SECOND_NS, 47.5], [])
    assert (await select(node, f"{rolling} GROUP BY time(1d) fill(none)"))[0][1::2] == [90.5]
    ended = rounded.replace("now()", f"{(BEGIN + 5 * HOUR_NS) // 10**6 - 1}ms")
    assert await select(node, ended) == ([(BEGIN + HOUR_NS) // SECOND_NS, 90.5], [])
    assert (await select(node, f"{ended} GROUP BY time(1d)"))[0][1] == 90.5
    # Neither helps a function that roll-ups cannot give.
    assert "panel" not in (await Server(node).ask(rolling.replace("mean", "median"))).json()["error"]


async def test_answers_that_need_no_dropped_reading_stay(node) -> None:
    await store_hours(node)
    await roll_up(node, "a")
    await drop(node, "a", "m", BEGIN + DAY_NS + MINUTE_NS)
    start = BEGIN + 5 * MINUTE_NS
    assert total(node, Aggregation.LAST)[0] == total(node, Aggregation.MIN, start=start)[0] == [1]
    assert total(node, Aggregation.LAST, step_ns=DAY_NS)[0] == [49, 1]
    for statement in (
        "last(value) FROM m",
        "last(value) FROM m WHERE value < 9",
        f"min(value) FROM m WHERE time >= {start}",
        "min(value) FROM (SELECT value FROM m ORDER BY time DESC LIMIT 3) ORDER BY time DESC",
    ):
        assert (await select(node, f"SELECT {statement}"))[0][1] == 1, statement
    assert total(node, Aggregation.MIN, start=start, end=BEGIN + HOUR_NS)[0] == [95]
    with pytest.raises(InvalidArgument, match="cuts a window"):
        total(node, Aggregation.MAX, start=start, end=BEGIN + HOUR_NS)


async def test_a_total_is_refused_only_if_its_edges_move_by_more_than_2_percent(node) -> None:
    await store_hours(node)
    await roll_up(node, "a", replace(POLICY, roll_ups=POLICY.roll_ups[1:]))
    await drop(node, "a", "m", END - HOUR_NS)
    # The start moves back by 12 minutes, and the end forward by 12. That is 2% of 20 hours.
    start, end = BEGIN + 12 * MINUTE_NS, BEGIN + 21 * HOUR_NS - 12 * MINUTE_NS
    spec = replace(ALL, aggregations=(Aggregation.COUNT,), start=start, end=end, caveats_max=1)
    counts, reported = node.state.prepare_query(spec, node.core.store.snapshot()).run()
    assert counts.values.tolist() == [42]
    assert [(caveat.is_moved_edge, caveat.is_detail) for caveat in reported.report.caveats] == [(True, True)]
    assert total(node, Aggregation.COUNT, start=start, end=BEGIN + 20 * HOUR_NS + 12 * MINUTE_NS)[0] == [40]
    with pytest.raises(InvalidArgument, match="cuts a window"):
        total(node, Aggregation.COUNT, start=start + 1, end=BEGIN + 20 * HOUR_NS + 12 * MINUTE_NS)


async def test_the_days_of_another_zone_add_up_where_the_kept_readings_begin(node) -> None:
    await store_hours(node)
    await roll_up(node, "a", replace(POLICY, roll_ups=(RollUp(DAY_NS, 0),)))
    await drop(node, "a", "m", BEGIN + 32 * HOUR_NS)
    calendar = CalendarWindows(parse_step("1d"), ZoneInfo("America/Chicago"))
    assert sum(total(node, Aggregation.SUM, calendar=calendar)[0]) == pytest.approx(sum(range(97)))


@pytest.mark.parametrize("kind", [int, float])
@pytest.mark.parametrize("seed", range(3))
async def test_the_shares_of_cut_windows_add_up_to_the_exact_total(
    node, monkeypatch, seed: int, kind
) -> None:
    rng = random.Random(seed)
    monkeypatch.setattr(reading, "WINDOWS_AT_ONCE", rng.choice([7, 1_000]))
    readings = {time: kind(rng.gauss(5, 20)) for time in rng.sample(range(BEGIN, END, SECOND_NS), 700)}
    await node.store("a", "m", readings)
    await roll_up(node, "a")
    await drop(node, "a", "m", rng.randrange(BEGIN + DAY_NS, END))
    await drop(node, "a", "m@10m*", rng.randrange(BEGIN, BEGIN + DAY_NS))
    step_ns, exact = 77 * MINUTE_NS, [sum(readings.values()), len(readings)]
    for descending in (False, True):
        found = [
            total(node, aggregation, step_ns=step_ns, descending=descending)[0]
            for aggregation in (Aggregation.SUM, Aggregation.COUNT)
        ]
        assert list(map(sum, found)) == pytest.approx(exact, rel=1e-12)
        assert all(isinstance(count, int) and count > 0 for count in found[1])
    for step in ("77m", "7m", "1ms"):
        where = f"time >= {BEGIN} AND time < {END} GROUP BY time({step}) fill(none)"
        cells, warnings = await select(node, f"SELECT sum(value), count(value) FROM m WHERE {where}")
        assert [sum(cells[1::3]), sum(cells[2::3])] == pytest.approx(exact, rel=1e-12), step
        assert any("the result is estimated" in warning for warning in warnings)


@pytest.mark.parametrize("other", [Aggregation.MEAN, Aggregation.STDDEV])
async def test_shares_are_called_estimates_and_change_no_other_aggregate(node, other: Aggregation) -> None:
    await store_hours(node)
    await roll_up(node, "a", replace(POLICY, roll_ups=POLICY.roll_ups[1:]))
    await drop(node, "a", "m", BEGIN + DAY_NS)
    options = {"step_ns": 90 * MINUTE_NS, "start": BEGIN, "end": BEGIN + 3 * HOUR_NS}
    spec = replace(ALL, aggregations=(other, Aggregation.COUNT), **options)
    *chunks, reported = node.state.prepare_query(spec, node.core.store.snapshot()).run()
    found = {chunk.aggregation: chunk.values.tolist() for chunk in chunks}
    assert found == {Aggregation.COUNT: [3, 3], other: total(node, other, **options)[0]}
    assert [(one.reason, one.is_detail) for one in reported.report.caveats] == [(Reason.ESTIMATED, False)]
    where = f"time >= {BEGIN} AND time < {BEGIN + 3 * HOUR_NS} GROUP BY time(90m)"
    cells, _ = await select(node, f"SELECT mean(value), count(value), sum(value) FROM m WHERE {where}")
    assert cells[1:4] + cells[5:] == [95.5, 3, 284.5, 92.5, 3, 276.5]


@pytest.mark.parametrize("figure", ["max", "mean"])
async def test_a_count_and_a_maximum_report_what_either_lacks(node, figure: str) -> None:
    await store_hours(node)
    await roll_up(node, "a", replace(POLICY, roll_ups=POLICY.roll_ups[1:]))
    await drop(node, "a", "m", BEGIN + DAY_NS)
    await drop(node, "a", f"m@1h.{figure}", BEGIN + HOUR_NS)
    spec = replace(ALL, aggregations=(Aggregation.MAX, Aggregation.COUNT), step_ns=HOUR_NS, start=BEGIN)
    assert ask(node, spec)[1] == [("a", Reason.DROPPED, BEGIN, BEGIN + HOUR_NS)]


@pytest.mark.parametrize(
    ("condition", "counts"),
    [
        ("value > -100", [24, 24, 24, 24]),
        ("value <= 60 AND value != 7", [0, 12, 24, 23]),
        ("value > 92 OR abs(value) < 3", [4, 0, 0, 2]),
        # The hour with 72 and 71 has readings on both sides, and the extremes do not tell how many.
        ("value < 72", [0, math.inf, 24, 24]),
        ("value * 2 > 0", [math.inf, math.inf, math.inf, 24]),
    ],
)
async def test_a_condition_uses_the_windows_that_it_settles(node, condition: str, counts: list) -> None:
    await store_hours(node)
    await roll_up(node, "a", replace(POLICY, roll_ups=POLICY.roll_ups[1:]))
    await drop(node, "a", "m", BEGIN + 30 * HOUR_NS + MINUTE_NS)
    where = f"({condition}) AND time >= {BEGIN} AND time < {END}"
    cells, warnings = await select(node, f"SELECT count(value) FROM m WHERE {where} GROUP BY time(12h)")
    assert cells[1::2] == counts
    assert bool(warnings) == (math.inf in counts)
    assert (await cells_by_time(node, f"SELECT count(value) FROM m WHERE {where}") is None) == bool(warnings)


async def test_readings_that_were_imported_again_have_a_median(node) -> None:
    await store_hours(node)
    await roll_up(node, "a")
    await drop(node, "a", "m", BEGIN + DAY_NS)
    await store_hours(node)
    assert total(node, Aggregation.MEDIAN)[0] == [48.5]
    assert (await select(node, "SELECT median(value) FROM m"))[0][1] == 48.5


async def test_the_mean_of_bursts_stays_after_retention(node) -> None:
    starts = range(BEGIN, BEGIN + 4 * HOUR_NS, MINUTE_NS)
    await node.store(
        "a",
        "m",
        {start + n * SECOND_NS // 10: 31.0 if n == 29 else 1.0 for start in starts for n in range(30)},
    )
    await roll_up(node, "a", replace(POLICY, roll_ups=POLICY.roll_ups[1:]))
    await drop(node, "a", "m", BEGIN + 90 * MINUTE_NS)
    for step_ns in (0, HOUR_NS):
        means, _ = total(node, Aggregation.TIME_MEAN, as_chart=True, step_ns=step_ns)
        assert means == pytest.approx([2] * (4 if step_ns else 1))


@pytest.mark.parametrize("zone", ["America/Los_Angeles", "America/St_Johns", "Asia/Kathmandu", "Asia/Tokyo"])
@pytest.mark.parametrize("seed", SEEDS)
async def test_a_cut_window_counts_where_its_middle_lies(node, monkeypatch, seed: int, zone: str) -> None:
    rng = random.Random(f"{seed} {zone}")
    monkeypatch.setattr(reading, "WINDOWS_AT_ONCE", rng.choice([3, 1_000]))
    width, step = [(DAY_NS, "1d"), (6 * HOUR_NS, "1h"), (HOUR_NS, "30m"), (5 * HOUR_NS, "1d")][seed % 4]
    begin = END - 12 * DAY_NS
    readings = {time: rng.gauss(0, 20) for time in rng.sample(range(begin, END, MINUTE_NS), 1_500)}
    await node.store("a", "m", readings)
    await roll_up(node, "a", Policy("*", "*", 0, (RollUp(width, 0),)))
    kept_from = END - 3 * DAY_NS - rng.randrange(DAY_NS)
    await drop(node, "a", "m", kept_from)
    first_kept = min(time for time in readings if time >= kept_from)
    calendar = CalendarWindows(parse_step(step), ZoneInfo(zone))
    start = rng.randrange(begin, begin + 2 * DAY_NS)

    def cells_of(start: int, end: int) -> dict[int, tuple[float, float, float]]:
        """Move each dropped reading to the middle of its window. Return min, max and mean of the query's windows."""
        cells, extremes = {}, {}
        for time, value in readings.items():
            window, bounds = time - time % width, [value]
            is_whole = calendar.begin_of(window) == calendar.begin_of(window + width - 1)
            if window + width <= first_kept:
                time = window + width // 2
            elif time < kept_from and not is_whole:
                # A window with kept readings is left out of finer steps. Its extremes are also those of the kept ones.
                if width > calendar.step.nano:
                    continue
                time = min(window + width // 2, kept_from - 1)
                bounds = [other for at, other in readings.items() if window <= at < window + width]
            if start <= time < end:
                cells.setdefault(calendar.begin_of(time), []).append(value)
                extremes.setdefault(calendar.begin_of(time), []).extend(bounds)
        return {
            time: (min(extremes[time]), max(extremes[time]), fmean(cells[time])) for time in sorted(cells)
        }

    for end in (END, rng.randrange(begin + 4 * DAY_NS, begin + 6 * DAY_NS)):
        found, warnings = await select(
            node,
            f"SELECT min(value), max(value), mean(value) FROM m WHERE time >= {start} AND time < {end} "
            f"GROUP BY time({step}) fill(none) tz('{zone}')",
        )
        rows = [(time // SECOND_NS, *figures) for time, figures in cells_of(start, end).items()]
        assert found[::4] == [row[0] for row in rows]
        assert found == pytest.approx([cell for row in rows for cell in row])
        assert any("estimated" in warning for warning in warnings)

    if step == "1d":
        start, end = calendar.begin_of(start), calendar.begin_of(kept_from - 2 * DAY_NS)
        spec = replace(ALL, start=start, end=end, calendar=calendar, descending=rng.random() < 0.5)
        expected = {time: high for time, (_, high, _) in cells_of(start, end).items()}
        for as_chart in (False, True):
            values, caveats = ask(node, replace(spec, aggregations=(Aggregation.MAX,), as_chart=as_chart))
            assert {time: value for (*_, time), value in values.items()} == expected
            assert {reason for _, reason, *_ in caveats} == {Reason.ESTIMATED}


@pytest.mark.parametrize("has_bursts", [False, True])
@pytest.mark.parametrize(("step_minutes", "reasons"), [(120, set()), (90, {Reason.ESTIMATED})])
async def test_a_mean_over_time_calls_its_cut_windows_an_estimate(
    node, step_minutes: int, reasons: set, has_bursts: bool
) -> None:
    offsets = range(0, 3 * SECOND_NS, SECOND_NS // 10) if has_bursts else [0]
    times = [start + offset for start in range(BEGIN, END, 20 * MINUTE_NS) for offset in offsets]
    await node.store("a", "m", dict.fromkeys(times, 1.0))
    await roll_up(node, "a", Policy("*", "*", 0, (RollUp(HOUR_NS, 0),)))
    await drop(node, "a", "m", BEGIN + DAY_NS)
    spec = replace(ALL, aggregations=(Aggregation.TIME_MEAN,), as_chart=True, start=BEGIN, end=BEGIN + DAY_NS)
    _, caveats = ask(node, replace(spec, step_ns=step_minutes * MINUTE_NS))
    assert {reason for _, reason, *_ in caveats} == reasons


async def store_hours(node: MemoryNode, sensor: str = "a", kind=float) -> None:
    """Store two readings an hour, which fall from 96 to 1."""
    await node.store(sensor, "m", {BEGIN + n * 30 * MINUTE_NS: kind(96 - n) for n in range(96)})


def total(node: MemoryNode, aggregation: Aggregation, **options):
    values, caveats = ask(node, replace(ALL, aggregations=(aggregation,), **options))
    return list(values.values()), [(reason, (end - BEGIN) / HOUR_NS) for _, reason, _, end in caveats]


@pytest.mark.parametrize("cause", ["added later", "kept shortly", "dropped"])
async def test_the_time_before_a_roll_up_has_a_caveat(node, cause: str) -> None:
    await store_hours(node)
    if cause == "added later":
        await drop(node, "a", "m", BEGIN + 8 * HOUR_NS)
    keep_ns = 40 * HOUR_NS if cause == "kept shortly" else 0
    await roll_up(node, "a", replace(POLICY, roll_ups=(RollUp(HOUR_NS, keep_ns),)))
    await drop(node, "a", "m@*", BEGIN + 8 * HOUR_NS)
    await drop(node, "a", "m", BEGIN + DAY_NS)
    assert total(node, Aggregation.MAX) == ([80], [(Reason.DROPPED, 8)])


@pytest.mark.slow
async def test_a_long_series_keeps_its_deviation_beside_a_large_offset(node) -> None:
    rng = random.Random(1)
    await node.store("a", "m", {time: rng.gauss(1e12, 2) for time in range(BEGIN, END, 3 * SECOND_NS)})
    await node.checkpoint()
    await roll_up(node, "a")
    before, _ = total(node, Aggregation.STDDEV)
    await drop(node, "a", "m", BEGIN + 12 * HOUR_NS + MINUTE_NS)
    assert total(node, Aggregation.STDDEV) == (pytest.approx(before, abs=1e-3), [])


async def test_a_wider_roll_up_goes_on_where_a_finer_has_ended(node) -> None:
    await node.store("a", "m", {BEGIN: 1.0})
    await roll_up(node, "a")
    await node.store("a", "m", {BEGIN + HOUR_NS: 9.0, END - 1: 2.0})
    await roll_up(node, "a", replace(POLICY, roll_ups=POLICY.roll_ups[1:]))
    await drop(node, "a", "m", BEGIN + DAY_NS)
    assert total(node, Aggregation.MEAN) == ([4], [])


@pytest.mark.parametrize("is_gone", [False, True])
@pytest.mark.parametrize("is_added_later", [False, True])
async def test_a_chart_goes_on_after_a_change_to_a_wider_roll_up(
    node, is_added_later: bool, is_gone: bool
) -> None:
    await node.store("a", "m", {BEGIN + n * 10 * MINUTE_NS: 1_000.0 + n for n in range(288)})
    kinds = (Aggregation.MIN, Aggregation.MAX, Aggregation.RMS, Aggregation.INCREASE)
    spec = replace(ALL, aggregations=kinds, as_chart=True, step_ns=DAY_NS)
    before, _ = ask(node, spec)
    changed_at = BEGIN + 10 * HOUR_NS + 20 * MINUTE_NS
    await roll_up(node, "a", replace(POLICY, roll_ups=POLICY.roll_ups[:1]), until=changed_at)
    if is_added_later:
        await drop(node, "a", "m", BEGIN + 5 * HOUR_NS)
    await roll_up(node, "a", replace(POLICY, roll_ups=POLICY.roll_ups[1:]))
    await drop(node, "a", "m", END if is_gone else END - 90 * MINUTE_NS)
    values, caveats = ask(node, spec)
    assert values == pytest.approx(before)
    assert Reason.DROPPED not in [reason for _, reason, *_ in caveats]


@pytest.mark.parametrize("minutes", list(permutations((10, 60, 180))), ids=str)
async def test_charts_and_aggregates_agree_over_changes_of_width(node, minutes) -> None:
    rng = random.Random(str(minutes))
    await node.store("a", "m", {time: rng.random() for time in range(BEGIN, END, 5 * MINUTE_NS)})
    # A token that may read a series needs no right to its roll-ups.
    plain = replace(ALL, step_ns=6 * HOUR_NS, is_visible=lambda _, metric: metric == "m")
    before, _ = ask(node, plain)
    for width, until in zip(minutes, (BEGIN + 700 * MINUTE_NS, BEGIN + 1_900 * MINUTE_NS, END), strict=True):
        await roll_up(node, "a", replace(POLICY, roll_ups=(RollUp(width * MINUTE_NS, 0),)), until=until)
        await drop(node, "a", "m", until - rng.randrange(6 * HOUR_NS, 8 * HOUR_NS))
    assert ask(node, plain) == (pytest.approx(before), [])
    assert ask(node, replace(plain, as_chart=True)) == (pytest.approx(before), [])


@pytest.mark.parametrize(
    ("steps", "zone"), [(("1w", "1mo"), "Europe/Rome"), (("2h", "3h"), "UTC"), ((None, "1d"), "Asia/Kolkata")]
)
async def test_a_query_takes_the_roll_up_whose_windows_it_does_not_cut(node, steps, zone: str) -> None:
    rng = random.Random(1)
    times = range(END - 200 * DAY_NS, END, 95 * MINUTE_NS)
    await node.store("a", "m", {time: rng.random() for time in times})
    await node.commit(set_zone(ZoneOffsets.of(ZoneInfo(zone))))
    widths = [CalendarWidth(parse_step(step), zone) if step else HOUR_NS for step in steps]
    await roll_up(node, "a", replace(POLICY, roll_ups=tuple(RollUp(width, 0) for width in widths)))
    specs = [ALL]
    for step in filter(None, steps):
        calendar = CalendarWindows(parse_step(step), ZoneInfo(zone))
        start, end = calendar.begin_of(times[1_000]), calendar.end_of(times[1_000])
        specs += [replace(ALL, calendar=calendar), replace(ALL, start=start, end=end)]
    statement = f"SELECT mean(value) FROM m WHERE time >= {start} AND time < {end}"
    before, (cells, _) = [ask(node, spec)[0] for spec in specs], await select(node, statement)
    await drop(node, "a", "m", END - 50 * DAY_NS)
    for spec, expected in zip(specs, before, strict=True):
        assert ask(node, spec) == (pytest.approx(expected), []), spec
    assert await select(node, statement) == (pytest.approx(cells), [])


async def test_a_chart_keeps_the_window_in_which_a_finer_roll_up_began(node) -> None:
    await store_hours(node)
    await roll_up(node, "a", replace(POLICY, roll_ups=POLICY.roll_ups[1:]))
    await drop(node, "a", "m", BEGIN + 20 * MINUTE_NS)
    await roll_up(node, "a")
    await drop(node, "a", "m", BEGIN + DAY_NS)
    assert total(node, Aggregation.MAX, as_chart=True) == total(node, Aggregation.MAX) == ([96], [])


async def test_influxql_finds_a_field_in_weeks_that_have_only_roll_ups(node) -> None:
    start = BEGIN - 60 * DAY_NS
    for sensor, kind in (("a", float), ("b", int)):
        await node.store(
            sensor, "m", {start + n * 30 * MINUTE_NS: kind(n * n) for n in range(96)} | {BEGIN: kind(0)}
        )
    await roll_up(node, "ab")
    where = f"WHERE time >= {start} AND time < {start + DAY_NS}"
    statements = [
        f"SELECT max(value) FROM m {where} AND sensor = 'b' GROUP BY time(6h)",
        f"SELECT mean(*) FROM m {where} GROUP BY *",
        f"SELECT 2 * stddev(value) FROM /^m$/ {where}",
        f"SELECT derivative(mean(value)) FROM m {where} GROUP BY time(6h)",
        f"SELECT sum(min) FROM (SELECT min(value) FROM m GROUP BY time(1h), *) {where}",
        f"SELECT mean(value) FROM m WHERE time < {start + DAY_NS} GROUP BY time(6h)",
    ]
    before = [(await select(node, statement))[0] for statement in statements]
    assert all(before)
    for sensor in "ab":
        await drop(node, sensor, "m", BEGIN)
    for statement, cells in zip(statements, before, strict=True):
        assert await select(node, statement) == (pytest.approx(cells, abs=1e-6), []), statement
    assert await select(node, f"SELECT * FROM m {where}") == ([], [])


async def test_late_readings_are_not_hidden_by_roll_ups(node) -> None:
    await store_hours(node)
    await roll_up(node, "a", replace(POLICY, roll_ups=POLICY.roll_ups[1:]))
    await drop(node, "a", "m", BEGIN + DAY_NS)
    await node.store("a", "m", {BEGIN + 1: 500.0})
    assert total(node, Aggregation.MAX) == ([500], [])
    assert total(node, Aggregation.MEAN) == ([48.5], [(Reason.ESTIMATED, 1)])


async def test_a_late_reading_between_two_windows_counts(node) -> None:
    await store_hours(node)
    await roll_up(node, "a", replace(POLICY, roll_ups=POLICY.roll_ups[:1]))
    await drop(node, "a", "m", BEGIN + DAY_NS)
    await node.store("a", "m", {BEGIN + 15 * MINUTE_NS: 97.0})
    assert total(node, Aggregation.MEAN) == ([49], [])


async def test_a_window_that_a_strike_touches_is_missing(node) -> None:
    await store_hours(node)
    await roll_up(node, "a", replace(POLICY, roll_ups=POLICY.roll_ups[1:]))
    await drop(node, "a", "m", BEGIN + DAY_NS)
    await correct(node, strike("a", BEGIN, BEGIN + 1))
    assert total(node, Aggregation.MAX) == ([94], [(Reason.DROPPED, 1)])


async def test_an_emptied_series_shows_under_its_name_and_in_its_successor(node) -> None:
    await store_hours(node, kind=lambda value: value + 0.5)
    await roll_up(node, "a")
    rms, _ = total(node, Aggregation.RMS)
    await drop(node, "a", "m", END + HOUR_NS)
    assert total(node, Aggregation.MAX) == ([96.5], [])
    assert total(node, Aggregation.RMS, as_chart=True, uses_roll_ups=False) == (pytest.approx(rms), [])
    await node.store("b", "m", {END + 2 * HOUR_NS: 7})
    await correct(node, continues("b", "a", END + 2 * HOUR_NS))
    assert total(node, Aggregation.MAX) == ([96.5, 96.5], [])
    assert await select(node, "SELECT min(value), max(value) FROM m") == ([0, 1.5, 96.5], [])


@pytest.mark.parametrize(
    ("module", "limit", "value"),
    [
        (costs, "ROWS_MAX", 30),
        (costs, "STEPS", Limit(280, "too many")),
        (costs, "ROLLED_WINDOWS", Limit(costs.ROLLED_SERIES_WINDOWS + 100, "too many")),
    ],
)
async def test_a_statement_that_roll_ups_make_too_costly_is_refused(
    node, monkeypatch, module, limit: str, value
) -> None:
    await store_hours(node)
    await roll_up(node, "a")
    await drop(node, "a", "m", BEGIN + DAY_NS)
    monkeypatch.setattr(module, limit, value)
    statement = "SELECT max(value) FROM m WHERE time >= {} GROUP BY time(1h) fill(none)"
    assert (await Server(node).ask(statement.format(BEGIN))).status_code == 400
    assert (await Server(node).ask(statement.format(BEGIN + DAY_NS))).status_code == 200


async def test_the_most_roll_ups_that_a_statement_reads_get_the_time_of_a_slow_board(
    node, monkeypatch
) -> None:
    await store_hours(node)
    await roll_up(node, "a")
    await drop(node, "a", "m", BEGIN + DAY_NS)
    monkeypatch.setattr(costs, "ROLLED_SERIES_WINDOWS", costs.ROLLED_WINDOWS.count_max - 1_000)
    read = scanning.ScanRollUps.read

    def read_slowly(*arguments, **options):
        monkeypatch.setattr(budget, "time", SimpleNamespace(monotonic=lambda: monotonic() + 15 * 60))
        return read(*arguments, **options)

    monkeypatch.setattr(scanning.ScanRollUps, "read", read_slowly)
    cells, _ = await select(node, "SELECT max(value) FROM m")
    assert cells[1] == 96
