"""What the SDK's reads return: zones, frames, slow readers and asyncio."""

from __future__ import annotations

import asyncio
import gc
import pickle
import subprocess
import sys
import threading
import time
from datetime import UTC, date, datetime
from zoneinfo import ZoneInfo

import pytest

import raftberry_client as base
from appliance import errors
from appliance.times.iso import BareNumber, read_time
from raftberry_grpc import Client, Reading, messages, read_ahead, records, watches
from raftberry_grpc.query_times import UNITS_NS, time_ns_of
from tests.cli.served_node import served_cluster

T = 1_749_988_800 * 10**9
"""15 June 2025."""

LONG_S = 120


@pytest.fixture
def node():
    with served_cluster(1) as (served,):
        yield served


@pytest.fixture
def client(node, monkeypatch):
    monkeypatch.setattr(base.hooks, "_close_on_signals", lambda: None)
    monkeypatch.setattr(watches, "START_IN_LOOP_S", LONG_S)
    with Client(node.address, timeout_s=LONG_S) as made:
        yield made


@pytest.mark.slow
@pytest.mark.parametrize("zone", ["Europe/Rome", "europe/rome"])
def test_the_total_of_june_is_dated_in_june(client, node, zone):
    node.store("rain", "mm", {T: 6.0})
    months = client.query(aggregate="sum", step="1mo", time_zone=zone)
    (june,) = months
    plain = Reading("rain", "mm", int(datetime(2025, 5, 31, 22, tzinfo=UTC).timestamp()) * 10**9, 6.0)
    assert (june, repr(june), isinstance(june, Reading)) == (plain, repr(plain), True)
    copy = pickle.loads(pickle.dumps(june))  # noqa: S301 - our own bytes
    shown = [june.time, copy.time, months.to_pandas()["time"][0], months.to_pandas(wide=True).index[0]]
    assert {one.isoformat() for one in shown} == {"2025-06-01T00:00:00+02:00"}


@pytest.mark.slow
def test_a_zone_that_this_machine_lacks_is_not_taken_for_utc():
    with pytest.raises(ValueError, match="tzdata"):
        _ = records.reading_class("Europe/Atlantis")("rain", "mm", T, 6.0).time


@pytest.mark.parametrize("text", ["now", " -1.5 h", *(f"-3{unit}" for unit in UNITS_NS)])
def test_an_age_means_what_it_means_in_the_commands(text, monkeypatch):
    monkeypatch.setattr(time, "time_ns", lambda: T)
    expected = read_time(text, now_unix_nano=T, zone=None, number=BareNumber.SECONDS_OR_NANOSECONDS)
    assert time_ns_of(text) == expected


@pytest.mark.parametrize("text", ["", "1h", "-1", "-1mo", "-1H", "06/01/2025", "-1h-"])
def test_another_text_is_no_time(client, text):
    with pytest.raises(ValueError, match="-1h"):
        client.query(start=text)


@pytest.mark.parametrize(
    ("given", "zone", "in_utc"),
    [
        (date(2025, 6, 15), "Europe/Rome", "2025-06-14T22:00"),
        ("2025-06-15", "Europe/Rome", "2025-06-14T22:00"),
        ("2025-06-15 14:00", "Europe/Rome", "2025-06-15T12:00"),
        ("2025-06-15T14:00:05z", "Europe/Rome", "2025-06-15T14:00:05"),
        ("2025-06-15T14:00:00.5-0330", "", "2025-06-15T17:30:00.5"),
        ("2025-06-15T14:00+02", "", "2025-06-15T12:00"),
        # This day has no midnight, and the next one has two.
        ("2025-03-09", "America/Havana", "2025-03-09T05:00"),
        ("2025-11-02", "America/Havana", "2025-11-02T04:00"),
    ],
)
def test_a_date_or_an_iso_text_is_in_its_own_zone_or_that_of_the_query(given, zone, in_utc):
    assert time_ns_of(given, zone) == int(datetime.fromisoformat(f"{in_utc}Z").timestamp() * 10) * 10**8


def test_without_a_zone_a_text_is_local_time_as_a_datetime_is():
    assert (
        time_ns_of("2025-06-15T14:00:00.000000007")
        == time_ns_of(datetime.fromisoformat("2025-06-15T14:00")) + 7
    )


@pytest.mark.parametrize("text", ["2025-03-30 02:30", "2025-10-26 02:30"])
def test_a_time_that_occurs_twice_or_never_is_refused(text):
    with pytest.raises(ValueError, match=r"\+0[12]:00 or .*\+0[12]:00"):
        time_ns_of(text, "Europe/Rome")


def test_a_query_takes_a_list_of_metrics_and_returns_each_series_once(client, node):
    for metric in ("bar", "flow", "flux", "starts"):
        node.store("pump", metric, {T: 1.0, T - 10**15: 0.0})
    query = client.query("pump", ["flow", "bar", "fl*", "bar"], start=date(2025, 6, 14), end="2025-06-17")
    assert [one.metric for one in query] == [one.metric for one in query] == ["flow", "bar", "flux"]
    with pytest.raises(ValueError, match="list"):
        client.query("pump", [])


SERIES = {"f": [0.5, 1.5], "i": [1, 2], "l": [2**60 + 1, 3], "r": [2**60, 4], "t": ["a", "1"]}


@pytest.mark.slow
def test_a_frame_has_the_types_that_pandas_gives_to_lists_and_rounds_no_integer(client, node):
    import pandas as pd  # noqa: PLC0415 - only these tests should wait for it

    for chosen in ("", "f", "i", "l", "t", "fi", "fl", "fr", "il", "ft", "it"):
        for name in chosen:
            node.store(f"s{chosen}", name, dict(zip((T, T + 1), SERIES[name], strict=True)))
        query = client.query(f"s{chosen}")
        sensors, metrics, times, values = ([one[at] for one in query] for at in range(4))
        times = pd.to_datetime(times, unit="ns", utc=True).as_unit("ns")
        values = pd.Series(values, dtype=object) if chosen == "fl" else values
        expected = pd.DataFrame({"time": times, "sensor": sensors, "metric": metrics, "value": values})
        frame = query.to_pandas()
        pd.testing.assert_frame_equal(frame, expected, check_exact=True)
        if chosen:
            frame.loc[0, "value"] = frame.loc[1, "value"]


@pytest.mark.slow
def test_a_wide_frame_has_a_typed_column_for_each_series(client, node):
    assert client.query().to_pandas(wide=True).shape == (0, 0)
    node.store("pump", "bar", {T: 0.5, T + 2: 1.5})
    node.store("pump", "starts", {T + 1: 2**60 + 1})
    node.store("well", "state", {T + 2: "on"})
    frame = client.query().to_pandas(wide=True)
    assert [one.value - T for one in frame.index] == [0, 1, 2]
    assert {name: (str(column.dtype), column.dropna().tolist()) for name, column in frame.items()} == {
        ("pump", "bar"): ("float64", [0.5, 1.5]),
        ("pump", "starts"): ("Int64", [2**60 + 1]),
        ("well", "state"): ("string", ["on"]),
    }
    assert frame["pump", "starts"].isna().tolist() == [True, False, True]
    assert client.query(descending=True).to_pandas(wide=True).equals(frame.iloc[::-1])
    node.store("pump", "bar", {T: "stuck"})
    assert client.query("pump", "bar").to_pandas(wide=True).iloc[0].tolist() == [0.5, "stuck"]


def numbered(count, is_over, error=None):
    try:
        yield from (messages.QUERY.response(index=number) for number in range(1, count + 1))
        if error:
            raise error
    finally:
        is_over.set()


@pytest.mark.parametrize("error", [StopIteration, errors.OutcomeUnknown])
def test_the_node_is_done_while_a_slow_reader_is_at_its_first_message(monkeypatch, tmp_path, error):
    monkeypatch.setattr(read_ahead, "CHECK_S", 0.001)
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    is_over = threading.Event()
    stream = numbered(100, is_over, None if error is StopIteration else error("broken"))
    reader = read_ahead.ReadAhead(stream, messages.QUERY.response)
    assert next(reader).index == 1
    assert is_over.wait(LONG_S)
    assert not any(isinstance(one, messages.QUERY.response) for one in list(reader._ahead))
    assert [next(reader).index for _ in range(99)] == list(range(2, 101))
    with pytest.raises(error):
        next(reader)
    reader.close()


def test_a_slow_reader_without_room_on_disk_gets_its_result_from_the_node(monkeypatch):
    has_failed = threading.Event()

    def refuse(*_):
        has_failed.set()
        raise OSError("full")

    monkeypatch.setattr(read_ahead, "CHECK_S", 0.001)
    monkeypatch.setattr(read_ahead.ReadAhead, "_store", refuse)
    reader = read_ahead.ReadAhead(numbered(5, threading.Event()), messages.QUERY.response)
    assert has_failed.wait(LONG_S)
    assert [one.index for one in reader] == [1, 2, 3, 4, 5]
    reader.close()


def test_a_reader_that_leaves_ends_the_stream(monkeypatch):
    monkeypatch.setattr(read_ahead, "CHECK_S", LONG_S)
    is_over = threading.Event()
    reader = read_ahead.ReadAhead(numbered(5, is_over), messages.QUERY.response)
    next(reader)
    reader.close()
    assert is_over.is_set()


async def test_a_cancelled_task_loses_no_reading_and_moves_no_bookmark(client, node):
    async with client.watch() as watch:
        for value in (1.0, 2.0):
            waiting = asyncio.ensure_future(anext(watch))
            await asyncio.sleep(0)
            waiting.cancel()
            await asyncio.to_thread(node.store, "pump", "bar", {T + int(value): value})
            await watch._pending.wait()
            assert (await anext(client.watch(after_index=watch.index))).value == value
            assert (await anext(watch)).value == value
    assert [one async for one in watch] == []


@pytest.mark.parametrize("method", ["watch", "watch_keys"])
async def test_a_watch_that_a_cancelled_task_leaves_behind_ends_its_thread(client, method):
    watch = getattr(client, method)("quiet")
    client.put("quiet", "1")
    client.write("quiet", {"bar": 1})
    await anext(watch)
    waiting = asyncio.ensure_future(anext(watch))
    await asyncio.sleep(0)
    step = watch._pending.future
    waiting.cancel()
    await asyncio.wait([waiting])
    del watch, waiting
    gc.collect()
    assert step.result(LONG_S) is False


def test_a_zone_or_a_unit_that_is_no_text_is_refused_by_name(client):
    with pytest.raises(TypeError, match='time_zone is a name such as "Europe/Rome"'):
        client.query(aggregate="mean", step="1d", time_zone=ZoneInfo("Europe/Rome"))
    with pytest.raises(TypeError, match="unit is a text"):
        client.set_unit("pump", "bar", None)


async def test_a_watch_in_an_event_loop_begins_when_its_node_is_back(client, node, monkeypatch):
    client.put("limit", "4")
    monkeypatch.setattr(watches, "START_IN_LOOP_S", 0)
    node.answers["*"] = errors.NoLeader("no majority")
    watch = client.watch_keys("limit")
    node.answers.clear()
    assert (await anext(watch)).value == b"4"


@pytest.mark.slow
def test_an_asyncio_program_with_a_watch_ends_after_its_own_exception(node):
    program = f"""if True:
        import asyncio, raftberry_grpc
        client = raftberry_grpc.Client({node.address!r}, timeout_s={LONG_S})
        client.put("limit", "4")
        async def follow(is_watching):
            async for change in client.watch_keys("limit"):
                is_watching.set()
        async def main():
            task = asyncio.create_task(follow(is_watching := asyncio.Event()))
            await is_watching.wait()
            raise OSError("the probe does not answer")
        asyncio.run(main())
    """
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr.splitlines()[-1]) == (1, "OSError: the probe does not answer")
