"""Every reader agrees with a plain model, for random series with random corrections."""

from __future__ import annotations

import io
import math
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import pairwise
from pathlib import Path
from statistics import fmean
from typing import Any
from unittest.mock import patch

import httpx
import pytest
from grpc.aio import AioRpcError
from msgspec.structs import replace
from starlette.applications import Starlette
from starlette.routing import Route

from appliance.consensus.snapshot_chunks import RecordDecoder, encode_records
from appliance.influxql.handler import Queries
from appliance.ingest.http.tokens import authorization_of
from appliance.model import ClusterId, MachineId
from appliance.names.policies import Policy, RollUp
from appliance.node.access.access import Access
from appliance.node.recovery.backup_file import BackupReader, encode_backup
from appliance.node.recovery.restoring import NewNode, restore
from appliance.replication.retention.roll_up_refusals import RollUpRefusals
from appliance.replication.retention.roll_ups import RollUpJob, compute, prepare
from appliance.rpc.methods import ADD_CORRECTION, DELETE_CORRECTION, GET_LATEST, QUERY
from appliance.state import StateMachine
from appliance.state.retention.policies import delete_policy, drop_readings, mark_roll_ups, set_policy
from appliance.storage.directory import DataDirectory
from appliance.storage.store import Store
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from appliance.tsdb.corrections import Correction
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from raftberry.internal.v1.backup_pb2 import BackupHeader
from tests.api.harness import Api, serving
from tests.memory_node import memory_node
from tests.state.corrections.changes import continues, convert, new_meter, strike, within
from tests.state.corrections.model import STATISTICS, Model, Readings, by_window
from tests.storage.memory import MemoryDisk, MemoryStore
from tests.tsdb.query.plain_meter import steps_of
from tests.web.web_port import client, get

TICK = SECOND_NS
WIDTH = 10 * TICK
END = 120 * TICK
NUMBERS = "abcd"
TEXTS = "tu"
AGGREGATES = STATISTICS | {"sum": sum, "first": lambda values: values[0], "last": lambda values: values[-1]}


def random_readings(rng: random.Random, sensor: str) -> Readings:
    """Return readings in any order. Some lie in the last window, so that roll-ups of all series end together."""
    times = [tick * TICK for tick in rng.sample(range(rng.choice([0, 50]), 119), 40)] + [END - TICK]
    if sensor in TEXTS:
        return {time: f"a text that is stored apart: {sensor}{rng.randrange(9)}" for time in times}
    kind = rng.choice([int, float])
    return {time: kind(time // TICK if rng.random() < 0.9 else rng.randint(-200, 200)) for time in times}


def random_corrections(rng: random.Random) -> list[Correction]:
    found = []
    for group in (NUMBERS, TEXTS):
        for old, new in pairwise(rng.sample(group, len(group))):
            if rng.random() < 0.7:
                found.append(continues(new, old, rng.randrange(120) * TICK, is_new_meter=rng.random() < 0.5))
    for _ in range(12):
        sensor = rng.choice(NUMBERS)
        start = rng.randrange(120) * TICK
        span = rng.choice([start, None]), rng.choice([start + rng.randint(1, 50) * TICK, None])
        choices = (
            strike(rng.choice(NUMBERS + TEXTS), start, start + rng.randint(1, 30) * TICK),
            within(sensor, rng.randint(-50, 20), rng.randint(90, 150), *span),
            convert(sensor, rng.choice([0.5, -2, 3]), rng.randint(-5, 5), *span),
            new_meter(sensor, start),
        )
        found.append(rng.choice(choices))
    return rng.sample(found, len(found))


def counted(model: Model, sensor: str) -> Readings:
    """Return what each reading but the first counted, at the instant before it. Each meter counts by itself."""
    meters: list[Readings] = []
    for time, value in model.readings(sensor).items():
        if not meters or model.is_new_meter(sensor, max(meters[-1]), time):
            meters.append({})
        meters[-1][time] = float(value)
    found = {time - 1: 0.0 for meter in meters for time in meter if time > min(meters[0])}
    for meter in meters:
        found |= {step.end - 1: step.amount for step in steps_of(list(meter.items()))}
    return found


def part(readings: Readings, start: int, end: int) -> Readings:
    return {time: value for time, value in readings.items() if start <= time < end}


async def grpc(api: Api, method: Any = QUERY, **fields: Any) -> dict[str, list[tuple[int, Any]]]:
    """Return the times and values of each sensor."""
    found: dict[str, list[tuple[int, Any]]] = {}
    for response in await api.call(method, **{"metric": "m", "include_text": True, **fields}):
        for one in response.readings:
            values = one.value or one.int_value or one.text_value
            found.setdefault(one.sensor, []).extend(zip(one.time_unix_nano, values, strict=True))
    return found


def listed(by_sensor: dict[str, Readings], some: slice = slice(None)) -> dict[str, list[tuple[int, Any]]]:
    return {sensor: sorted(readings.items())[some] for sensor, readings in by_sensor.items() if readings}


async def check_grpc(api: Api, model: Model, rng: random.Random) -> None:
    whole = {sensor: model.readings(sensor) for sensor in model.stored}
    start = rng.randrange(80) * TICK
    end = start + rng.randint(1, 60) * TICK
    if model.dropped_before:
        # tests/scenarios/test_same_answers.py has the ranges that cut windows of roll-ups.
        start, end = start - start % WIDTH, end + -end % WIDTH
    span = {"start_time_unix_nano": start, "end_time_unix_nano": end}
    some = {sensor: part(readings, start, end) for sensor, readings in whole.items()}
    stored = {sensor: part(readings, model.dropped_before, END) for sensor, readings in model.stored.items()}
    assert await grpc(api) == listed(whole)
    assert await grpc(api, raw=True) == listed(stored)
    assert await grpc(api, GET_LATEST) == listed(whole, slice(-1, None))
    assert await grpc(api, GET_LATEST, raw=True) == listed(stored, slice(-1, None))
    assert await grpc(api, descending=True, limit=1) == listed(whole, slice(-1, None))
    assert await grpc(api, limit=3, **span) == listed(some, slice(3))
    one = rng.choice(list(whole))
    assert await grpc(api, sensor=one, descending=True, **span) == listed(
        {one: some[one]}, slice(None, None, -1)
    )
    rolled = {sensor: model.aggregated(sensor, range(start, end), WIDTH, TICK) for sensor in NUMBERS}
    for name, function in AGGREGATES.items():
        source = some | rolled
        sensors = NUMBERS + TEXTS if name in ("first", "last", "count") else NUMBERS
        expected = {
            sensor: {begin: function(values) for begin, values in by_window(source[sensor], WIDTH).items()}
            for sensor in sensors
        }
        if name in ("mean", "sum") and model.dropped_before:
            # A stored mean is converted after its rounding.
            for means in expected.values():
                means.update({begin: pytest.approx(mean, rel=1e-12) for begin, mean in means.items()})
        assert await grpc(api, aggregations=[Aggregation[name.upper()]], step_nano=WIDTH, **span) == listed(
            expected
        )
    sums = {
        sensor: {
            begin: sum(each)
            for begin, each in by_window(part(counted(model, sensor), start, end), WIDTH).items()
        }
        for sensor in NUMBERS
    }
    found = await grpc(api, aggregations=[Aggregation.INCREASE], step_nano=WIDTH, descending=True, **span)
    # tests/web/views/test_totals.py has the increases that go on with roll-ups.
    assert found == listed(sums, slice(None, None, -1)) or model.dropped_before
    if model.dropped_before:
        with pytest.raises(AioRpcError, match="cannot come from their roll-ups"):
            await grpc(api, aggregations=[Aggregation.INTEGRAL])
        return
    found = await grpc(api, aggregations=[Aggregation.INTEGRAL])
    for sensor in found:
        area = sum(value * (until - time) for (time, value), (until, _) in pairwise(whole[sensor].items()))
        assert found[sensor] == [(min(whole[sensor]), pytest.approx(area / 3_600 / SECOND_NS))]


async def check_roll_ups(api: Api, model: Model) -> None:
    for statistic in STATISTICS:
        metric = f"m@10s.{statistic}"
        expected = {sensor: model.roll_up(sensor, statistic, WIDTH, TICK) for sensor in NUMBERS}
        found = await grpc(api, metric=metric)
        assert {sensor: dict(found.get(sensor, ())) for sensor in NUMBERS} == {
            sensor: pytest.approx(windows) for sensor, windows in expected.items()
        }
        assert await grpc(api, GET_LATEST, metric=metric) == {sensor: found[sensor][-1:] for sensor in found}
    await check_time_means(api, model)


async def check_time_means(api: Api, model: Model) -> None:
    """Each value holds until the next. A window may be hidden only where readings are struck or gone."""
    found = await grpc(api, metric="m@10s-Weighted.mean")
    assert found
    for sensor, steps in found.items():
        for begin in range(steps[0][0], END, WIDTH):
            shown = [value for time, value in steps if time <= begin][-1]
            times = range(begin, begin + WIDTH, TICK)
            whole, kept = (model.time_mean(sensor, times, with_dropped=each) for each in (True, False))
            if math.isnan(shown):
                assert kept is None or not any(model.treatment(sensor, time) for time in times)
            else:
                assert shown in (pytest.approx(whole), pytest.approx(kept)), (sensor, begin)


async def check_pages(api: Api, model: Model) -> None:
    whole = {sensor: model.readings(sensor) for sensor in model.stored}
    newest = {
        sensor: (time / MILLISECOND_NS, value)
        for sensor, ((time, value),) in listed(whole, slice(-1, None)).items()
    }

    def shown(rows: list[dict[str, Any]]) -> dict[str, tuple[float, Any]]:
        own = [row for row in rows if row["metric"] == "m" and "time_ms" in row]
        return {row["sensor"]: (row["time_ms"], row.get("text", row.get("value"))) for row in own}

    async with client(api.node) as http:
        rows = await get(http, "readings", metric="m", text="true", format="json")
        assert [row["value"] for row in rows] == [value for some in whole.values() for value in some.values()]
        assert shown((await get(http, "series"))["series"]) == newest
        cards = (await get(http, "home"))["groups"]
        assert shown([row for card in cards for row in card["series"]]) == newest
        for sensor in NUMBERS:
            chart = await get(http, "chart", sensor=sensor, metric="m", start=0, end=END // MILLISECOND_NS)
            if not chart["rolled_ms"]:
                assert chart["values"] == list(whole[sensor].values())


async def check_influxql(api: Api, model: Model) -> None:
    access = Access(lambda: api.node.state.access, api.node.clock, is_token_required=False)
    queries = Queries(
        api.node, lambda request: access.authorize(authorization_of(request)), {}, wall_ns=api.node.wall_ns
    )
    app: Any = Starlette(routes=[Route("/query", queries.respond)])
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://pi") as http:

        async def select(column: str, sensors: str, more: str = "") -> dict[str, list[tuple[int, Any]]]:
            # Each series is asked alone, as one statement would count an inherited span once.
            statements = (
                f"SELECT {column} FROM m WHERE sensor = '{one}' {more} GROUP BY sensor" for one in sensors
            )
            results = (await http.get("/query", params={"q": ";".join(statements), "epoch": "ns"})).json()[
                "results"
            ]
            assert not any("error" in result for result in results)
            found = (one for result in results for one in result.get("series", ()))
            return {one["tags"]["sensor"]: list(map(tuple, one["values"])) for one in found}

        for sensors in (NUMBERS, TEXTS):
            whole = {sensor: model.readings(sensor) for sensor in sensors}
            assert await select("value", sensors) == listed(whole)
            assert await select("last(value)", sensors) == listed(whole, slice(-1, None))
            if model.dropped_before and sensors == NUMBERS:
                refused = await http.get("/query", params={"q": "SELECT first(value) FROM m"})
                assert "cannot come from their roll-ups" in refused.json()["error"]
            else:
                assert await select("first(value)", sensors) == listed(whole, slice(1))
        for low, condition in ((-math.inf, ""), (30, "AND value > 30")):
            steps = {
                sensor: {
                    time: 0 if model.is_new_meter(sensor, earlier, time) else value - before
                    for (earlier, before), (time, value) in pairwise(
                        one for one in model.readings(sensor).items() if one[1] > low
                    )
                }
                for sensor in NUMBERS
            }
            assert await select("difference(value)", NUMBERS, condition) == listed(steps)
        means = {
            sensor: {0: pytest.approx(fmean(some.values()))}
            for sensor in NUMBERS
            if (some := model.aggregated(sensor, range(END), WIDTH, TICK))
        }
        assert await select("mean(value)", NUMBERS) == listed(means)


async def check(api: Api, model: Model, rng: random.Random) -> None:
    await check_grpc(api, model, rng)
    await check_pages(api, model)
    await check_influxql(api, model)
    if api.node.state.find_series("a", "m@10s.mean"):
        await check_roll_ups(api, model)


def check_store(store: Store, model: Model) -> None:
    """Check the state that a store holds."""
    with store.snapshot() as reader:
        state = StateMachine.restore(reader)
    for sensor in model.stored:
        chunks = list(state.prepare_query(QuerySpec(sensor, "m", include_text=True), store.snapshot()).run())
        assert [value for chunk in chunks for value in chunk.values] == list(model.readings(sensor).values())


def check_snapshot_and_backup(store: Store, model: Model, folder: Path) -> None:
    with store.snapshot() as reader:
        installer = MemoryStore(MemoryDisk()).begin_install(reader.position)
        installer.add(RecordDecoder().feed(b"".join(encode_records(reader.records()))))
        header = BackupHeader(index=reader.position.index, term=reader.position.term)
        backup = BackupReader(io.BytesIO(b"".join(encode_backup(header, reader))))
    check_store(installer.finish(), model)
    restore(
        backup,
        folder,
        NewNode("new", MachineId("machine"), "127.0.0.1:1", lambda: 7, ClusterId, lambda *_: ""),
        set_aside=None,
    )
    with DataDirectory.open_as_found(folder) as directory:
        check_store(directory.store, model)


async def roll_up(api: Api) -> None:
    node = api.node
    names = [(sensor, "m") for sensor in NUMBERS]
    await node.commit(set_policy(Policy("*", "m", 0, (RollUp(WIDTH, 0),))))
    await node.commit(mark_roll_ups(names))
    job = RollUpJob(names, END)
    for operation in compute(job, prepare(job, node.state, node.core.store, RollUpRefusals(node.clock))):
        await node.commit(operation)
    await node.commit(delete_policy("*", "m"))


@asynccontextmanager
async def started(disk: MemoryDisk, **options: int) -> AsyncIterator[Api]:
    with patch("tests.memory_node.MemoryDisk", return_value=disk):
        async with memory_node(**options) as node, serving(node) as api:
            yield api


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in (1, 2, 3))])
async def test_every_reader_agrees_with_the_model(seed: int, tmp_path: Path) -> None:
    rng = random.Random(seed)
    model = Model(
        {sensor: random_readings(rng, sensor) for sensor in NUMBERS + TEXTS}, random_corrections(rng)
    )
    disk = MemoryDisk()
    async with started(disk) as api:
        for some in (slice(20), slice(20, None)):
            for sensor, readings in model.stored.items():
                await api.node.store(sensor, "m", dict(list(readings.items())[some]))
            if some.start is None:
                for correction in model.corrections:
                    await api.call(ADD_CORRECTION, correction=correction.message_fields())
                await api.node.checkpoint()
        await check(api, model, rng)
    async with started(disk) as api:
        await roll_up(api)
        await check(api, model, rng)
        model.dropped_before = rng.choice([4, 7]) * WIDTH
        await api.node.commit(
            drop_readings((sensor, "m", model.dropped_before, sensor in TEXTS) for sensor in model.stored)
        )
        await api.node.checkpoint()
        await check(api, model, rng)
        check_snapshot_and_backup(api.node.core.store, model, tmp_path / "restored")
        for number in range(len(model.corrections)):
            await api.call(DELETE_CORRECTION, id=number + 1)
        await check(api, replace(model, corrections=[]), rng)


async def test_a_strike_before_the_first_time_mean_leaves_the_time_means_readable() -> None:
    async with started(MemoryDisk()) as api:
        await api.node.store("a", "m", {tick * TICK: float(tick) for tick in (50, 51, 58, 75, 76, 119)})
        await roll_up(api)
        before = await grpc(api, metric="m@10s-Weighted.mean")
        await api.node.store("a", "m", {11 * TICK: 1.0, 15 * TICK: 900.0})
        await api.call(ADD_CORRECTION, correction=strike("a", 15 * TICK, 16 * TICK).message_fields())
        assert before
        assert await grpc(api, metric="m@10s-Weighted.mean") == before
