"""Databases that write one series: each reads back what it wrote, and none destroys a value of another."""

from __future__ import annotations

import random

import pytest

from appliance.errors import Quarantined
from appliance.ingest import series_lookup
from appliance.names.origins import FieldType, Origin
from appliance.names.sites import FROM_HEADER, Site
from appliance.node.span_deletes import delete_span
from appliance.state.settings.writers import WriterTable
from appliance.times.nanoseconds import DAY_NS
from appliance.tsdb.encoding.chunks import Span
from tests.ingest.influx.databases import NORTH, SOUTH, forward, read, write
from tests.ingest.line_port import THEN, LinePort


async def store_without_writer(port, values):
    origin = Origin("m", (("host", "s"),), "w", FieldType.FLOAT)
    await port.node.store("s", "m.w", {THEN + time: float(value) for time, value in values.items()}, origin)


@pytest.mark.parametrize("earlier", [{}, {10: 2}, {20: 3}])
async def test_the_first_database_corrects_the_history_of_an_unknown_writer_in_place(port, earlier):
    await store_without_writer(port, {0: 1, 10: 2})
    for values in filter(None, [earlier, {0: 1.5, 5: 4}]):
        await write(port, "home", values)
    await write(port, "garden", {10: 99})
    assert not port.node.state.has_names("s@db:home", "m.w")
    assert await read(port, "home") == {0: 1.5, 5: 4, 10: 2} | earlier
    assert await read(port, "garden") == {10: 99}


@pytest.mark.parametrize("first", ["roof", "balcony"])
async def test_equal_readings_go_along_into_the_twin(port, first):
    night = dict.fromkeys(range(100), 0)
    await write(port, "roof", {-1: 7} | night)
    await write(port, "balcony", dict.fromkeys(range(50), 0))
    await write(port, "balcony", dict.fromkeys(range(50, 100), 0))
    morning = {"roof": {100: 500}, "balcony": {100: 101}}
    for database in sorted(morning, key=lambda name: name != first):
        await write(port, database, morning[database])
    assert await read(port, "balcony") == night | {100: 101}
    assert await read(port, "roof") == {-1: 7} | night | {100: 500}


@pytest.mark.parametrize("done_count", range(6))
async def test_a_renamed_database_that_corrects_keeps_its_history_wherever_that_breaks_off(port, done_count):
    await write(port, "old", {0: 1, 10: 2})
    await write(port, "new", {20: 3})
    port.node.write_errors.extend([None] * done_count + [Quarantined("stopped")])
    await write(port, "new", {10: 2.5}, status=503)
    await write(port, "new", {10: 2.5})
    assert await read(port, "new") == {0: 1, 10: 2.5, 20: 3}
    assert await read(port, "old") == {0: 1, 10: 2}


@pytest.mark.parametrize("last_deleted", [0, 10])
async def test_a_database_returns_to_a_series_whose_readings_were_deleted(port, last_deleted):
    await write(port, "roof", {0: 1})
    await write(port, "balcony", {10: 2})
    await delete_span(port.node, "s", "m.w", Span(THEN, THEN + last_deleted), deadline_ns=None)
    await write(port, "roof", {20: 3})
    await write(port, "balcony", {20: 4})
    assert await read(port, "roof") == {20: 3}
    assert await read(port, "balcony") == ({20: 4} if last_deleted else {10: 2, 20: 4})


async def test_a_database_that_returns_after_a_week_reads_its_history(port):
    await write(port, "monthly", {0: 1})
    await write(port, "daily", {1: 2, 8 * DAY_NS: 3})
    await write(port, "monthly", {8 * DAY_NS: 4})
    assert await read(port, "monthly") == {0: 1, 8 * DAY_NS: 4}


async def test_a_successor_fills_gaps_after_a_week_but_replaces_nothing(port):
    await write(port, "roof", {0: 1, 10: 2})
    await write(port, "balcony", {20: 3, 8 * DAY_NS: 4})
    await write(port, "balcony", {0: 1, 5: 7, 20: 3.5})
    assert not port.node.state.settings.writers.has_twins
    await write(port, "balcony", {10: 99})
    assert await read(port, "roof") == {0: 1, 5: 7, 10: 2}
    assert await read(port, "balcony") == {0: 1, 5: 7, 10: 99, 20: 3.5, 8 * DAY_NS: 4}


@pytest.mark.parametrize("step_ns", [1, 20 * DAY_NS])
async def test_many_databases_in_turn_each_read_what_they_wrote(port, step_ns):
    for number in range(12):
        values = {number * step_ns: number, number * step_ns + step_ns // 2: number}
        await write(port, f"d{number}", values)
        assert values.items() <= (await read(port, f"d{number}")).items()
    assert (0 in await read(port, "d11")) is (step_ns > 1)


@pytest.mark.parametrize("seed", range(24))
async def test_each_database_reads_back_what_it_wrote(port, seed):
    chance = random.Random(seed)
    ports = [port, LinePort(port.node)]
    history = dict.fromkeys(range(3), 0) if seed % 3 == 0 else {}
    if history:
        await store_without_writer(port, history)
    sent = {name: {} for name in "abc"[: 2 + seed % 2]}
    ends = dict.fromkeys(sent, len(history))
    for step in range(14):
        name = chance.choice(list(sent))
        first = chance.choice([ends[name], ends[name], max(ends.values()), chance.randrange(ends[name] + 1)])
        times = range(first, first + chance.randint(1, 4), chance.choice([1, 1, 2]))
        values = {time: 0 if chance.random() < 0.85 else step + 1 for time in times}
        await write(chance.choice(ports), name, values)
        sent[name] |= values if step else history | values
        ends[name] = max(ends[name], times[-1] + 1)
        assert step or not port.node.state.settings.writers.has_twins
        for one, its_values in sent.items():
            assert its_values.items() <= (await read(port, one)).items(), (step, one)


OLD_RELEASE = {"user-agent": "raftberry/0.8.0"}
BY_HAND = {FROM_HEADER: Site("1").header()}


@pytest.mark.parametrize("unnamed", [OLD_RELEASE, BY_HAND])
@pytest.mark.parametrize("named", [NORTH, {}])
async def test_a_site_keeps_its_series_with_and_without_its_name(port, unnamed, named):
    await forward(port, unnamed, {0: 1, 10: 2})
    await forward(port, named, {20: 3})
    await forward(port, named, {5: 4, 10: 2.5})
    await forward(port, unnamed, {20: 3.5, 30: 5})
    assert not port.node.state.settings.writers.has_twins
    await forward(port, SOUTH, {30: 99})
    assert await read(port, "raftberry") == {0: 1, 5: 4, 10: 2.5, 20: 3.5, 30: 5}


@pytest.mark.parametrize("others", ["database", "two sites", "a handover"])
async def test_a_sender_without_a_name_replaces_nothing_of_a_database_or_of_several_sites(port, others):
    if others == "database":
        await write(port, "home", {0: 1})
    else:
        await forward(port, NORTH, {0: 1})
        await forward(port, SOUTH, {0 if others == "two sites" else 1: 2})
    await forward(port, BY_HAND, {0: 99})
    assert (await read(port, "home"))[0] == 1
    assert await port.node.readings("s@site:", "m.w") == {THEN: 99}


async def test_a_database_replaces_nothing_of_a_sender_without_a_name(port):
    await forward(port, BY_HAND, {0: 1})
    await write(port, "home", {0: 99})
    assert await port.node.readings("s", "m.w") == {THEN: 1}


@pytest.mark.parametrize("value", [1, 2])
async def test_a_second_database_meets_the_newest_reading_without_a_query(port, monkeypatch, value):
    await write(port, "roof", {0: 7, 10: 1})
    with monkeypatch.context() as patched:
        patched.setattr(port.node, "query", None)
        await write(port, "balcony", {10: value})
    assert await read(port, "roof") == {0: 7, 10: 1}
    assert (await read(port, "balcony"))[10] == value


async def test_the_first_own_readings_after_many_takeovers_are_applied_in_several_operations(
    port, monkeypatch
):
    async def write_all(database, time):
        body = "\n".join(f"m,host=s{number} w=1 {THEN + time}" for number in range(6))
        assert (await port.write(body, f"/write?db={database}")).status_code == 204

    await write_all("roof", 0)
    await write_all("renamed", 0)
    counts, take = [], WriterTable.take
    monkeypatch.setattr(WriterTable, "take", lambda *given: counts.append(len(given[-1])) or take(*given))
    monkeypatch.setattr(series_lookup, "NAMED_SERIES_MAX", 2)
    await write_all("renamed", 10)
    assert counts == [2, 2, 2]
