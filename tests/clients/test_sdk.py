"""The SDK, in front of nodes in memory."""

from __future__ import annotations

import asyncio
import math
import pickle
import random
import re
import runpy
import signal
import socket
import sqlite3
import subprocess
import sys
import threading
import time
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from itertools import islice
from typing import get_args
from zoneinfo import ZoneInfo

import numpy as np
import pytest

import raftberry_client as base
from appliance import errors, limits, model
from appliance.api.failures import status_of
from appliance.api.server import ClientServer
from appliance.node.access.access import TokenCaller
from appliance.rpc.methods import LIST_SERIES
from raftberry.internal.v1.command_pb2 import CreateToken
from raftberry.v1 import reading_pb2
from raftberry_grpc import Client, Reading, channels, checks, connection, endpoints, failures, rounds
from raftberry_grpc.client import Aggregate
from tests.cli.served_node import served_cluster
from tests.clients.fake_node import fake_node
from tests.mounts import mount_namespace
from tests.process.support.nodes import ROOT, free_address, wait_for

T = 1_700_000_040 * 10**9
LONG_S = 120
NOWHERE = "unix:/dev/null/raftberry.sock"


@pytest.fixture(autouse=True)
def quick_retries(monkeypatch):
    monkeypatch.setattr(base, "RETRY_DELAY_S", 0.01)
    monkeypatch.setattr(base, "RETRY_DELAY_MAX_S", 0.05)
    monkeypatch.setattr(base.hooks, "_close_on_signals", lambda: None)
    monkeypatch.setattr(base, "OVERDUE_S", math.inf)
    # The first node stays the first on a busy machine.
    monkeypatch.setattr(base, "ATTEMPT_DELAY_S", LONG_S)
    monkeypatch.setattr(rounds, "HEAD_START_S", LONG_S)


@pytest.fixture
def node():
    with served_cluster(1) as (served,):
        yield served


@pytest.fixture
def reported():
    return []


@pytest.fixture
def client(node, reported):
    with Client(node.address, on_error=reported.append, flush_interval_s=3_600, timeout_s=LONG_S) as made:
        yield made


def values(readings):
    return [one.value for one in readings]


def as_sent(error):
    """Return a node's error as the client gets it. Only its fields tell what is refused."""
    error.args = ("other words",)
    return failures.from_status(status_of(error), "node")


def test_the_sdk_has_the_messages_and_limits_of_the_node():
    made = runpy.run_path(str(ROOT / "packaging/sdk_messages.py"))
    assert made["TARGET"].read_bytes() == made["descriptor_set"](), "run script/generate"
    assert [f"AGGREGATION_{one.upper()}" for one in get_args(Aggregate)] == reading_pb2.Aggregation.keys()[1:]
    assert connection.MESSAGE_BYTES_MAX == limits.MESSAGE_BYTES_MAX
    assert (checks.NAME_BYTES_MAX, base.TEXT_BYTES_MAX) == (limits.NAME_BYTES_MAX, limits.TEXT_BYTES_MAX)
    assert channels.NODE_NAME_OPTION[1] == model.NODE_HOST


@pytest.mark.slow
def test_the_examples_of_the_manual_run(client, node, monkeypatch, capsys):
    monkeypatch.setenv("RAFTBERRY_ENDPOINTS", node.address)
    given = {"client": client, "time": time, "timedelta": timedelta, "times_ns": [T], "values": [1]}
    pages = "".join((ROOT / "docs" / page).read_text() for page in ("reference/sdk.md", "write/python.md"))
    for example in re.findall(r"```python\n(.*?)```", pages, re.DOTALL):
        # Those name other machines, or never end.
        if not any(word in example for word in ("pi-1.local", ".watch", "while lock.is_held")):
            exec(example, dict(given))
    assert " 3.1\n" in capsys.readouterr().out
    assert client.get("pump/limit").value == b"5"


def test_a_read_passes_a_node_that_has_fallen_silent(monkeypatch):
    with served_cluster(2) as nodes, Client([one.address for one in nodes], timeout_s=LONG_S) as client:
        answers = iter([None, "no answer", None])
        monkeypatch.setattr(connection, "_probe", lambda *_: next(answers))
        assert client.latest() == client.latest() == []
        assert [one.calls.count("GetLatest") for one in nodes] == [1, 1]


def test_values_of_any_type_come_back(client):
    written = {
        "a": 3.1,
        "b": 7,
        "c": True,
        "d": "21.5",
        "e": 2**60 + 1,
        "f": np.float32(0.5),
        "g": Decimal("1.5"),
        "h": np.bool_(True),
        "i": math.inf,
        "j": "",
    }
    client.write("pump", {**written, "absent": None}, T)
    assert client.flush(LONG_S)
    assert sorted(client.latest("pump")) == [
        Reading("pump", name, T, value) for name, value in written.items()
    ]


@pytest.mark.parametrize(
    "arguments",
    [
        ("", {"a": 1}),
        ("p*", {"a": 1}),
        ("p", {"a": 1, "ü" * 101: 1}),
        ("p", {"a": 1, "b": b"1"}),
        ("p", {"a": [1]}),
        ("p", {"a": 2**63}),
        ("p", {"a": "x" * 1_025}),
        ("p", {"a": "\ud800"}),
        ("p", {1: 1}),
        ("p", "a"),
        ("p", {"a": 1}, 1.7e9),
        ("p", {"a": 1}, 2**63),
        ("p", {"a": 1}, datetime.fromisoformat("2026-01-01")),
        ("p", "a", [T, datetime.fromisoformat("2026-01-01")], [1, 2]),
        ("p", "a", [T], [1, 2]),
        ("p", "a", [T], "x"),
        ("p", "a", [T], {T: 1}),
        ("p", "a", [T], {1}),
        ("p", "a", {T}, [1]),
        ("p", "a", [1.7e9], [1]),
        ("p", "a", [T], np.ones((1, 2))),
        ("p", "a", np.array(["2026-07-01T14:00"], "M8[s]"), [1]),
        ("p", "a", range(T, T + 5_001), [1.0] * 5_000 + [b""]),
    ],
)
def test_bad_arguments_raise_at_the_call_and_queue_nothing(arguments):
    with Client(NOWHERE) as client:
        with pytest.raises((TypeError, ValueError)):
            (client.write_many if len(arguments) == 4 else client.write)(*arguments)
        assert client.waiting == 0


@pytest.mark.parametrize(
    ("name", "complaint"),
    [
        ("\N{THERMOMETER}" * 51, "has 204 bytes"),
        ("", "has 0 bytes"),
        ("k\udcfcche", "is not valid Unicode"),
        ("pump[1]", r"has '\['"),
        (7, "is of the type int"),
    ],
)
def test_the_refusal_of_a_name_says_what_is_wrong_with_it(name, complaint):
    with Client(NOWHERE) as client, pytest.raises(ValueError, match=f"this one {complaint}"):
        client.write(name, {"bar": 1})


@pytest.mark.parametrize(
    "arguments", [([],), ("http://pi-1",), ("pi-1:x",), ("a..b",), (NOWHERE, "rbt1_cut")]
)
def test_bad_nodes_and_tokens_raise_at_once(arguments):
    with pytest.raises(ValueError):
        Client(*arguments)


def test_without_arguments_the_node_is_that_of_the_commands(node, monkeypatch):
    monkeypatch.delenv("RAFTBERRY_ENDPOINTS", raising=False)
    monkeypatch.setattr(endpoints, "default_endpoint", lambda: node.address)
    with Client() as client:
        client.write("pump", {"bar": 1}, T)
    assert node.series == {("pump", "bar"): {T: 1}}


def test_a_client_that_starts_before_its_node_finds_the_socket(node, monkeypatch, tmp_path_factory):
    path = tmp_path_factory.mktemp("s") / "socket"
    monkeypatch.delenv("RAFTBERRY_ENDPOINTS", raising=False)
    monkeypatch.setenv("HOME", str(path.parent))
    monkeypatch.setattr(endpoints, "LOCAL_SOCKET", path)
    monkeypatch.setattr(endpoints, "DEFAULT_ENDPOINT", free_address())
    server = ClientServer(node.node, f"unix:{path}")
    with Client() as client:
        client.write("pump", {"bar": 1}, T)
        wait_for("the first attempt", lambda: client.last_error)
        node.run(server.start)
        try:
            assert client.flush(LONG_S)
            assert values(client.latest()) == [1]
        finally:
            node.run(server.stop, 0)


def test_names_are_resolved_by_the_system(node, monkeypatch):
    resolve = socket.getaddrinfo
    monkeypatch.delenv("GRPC_DNS_RESOLVER", raising=False)
    monkeypatch.setattr(
        socket,
        "getaddrinfo",
        lambda _, port, **how: resolve("::1", port, **how) + resolve("127.0.0.1", port, **how),
    )
    with Client(node.address.replace("127.0.0.1", "pi-1.local")) as client:
        assert client.latest() == []


def test_writes_wait_for_their_interval_and_share_a_request(client, node):
    for count in (1, 500):
        for number in range(count):
            client.write("pump", {"bar": number, "state": "on"})
        assert client.flush(LONG_S)
    assert (node.calls.count("Write"), len(node.series["pump", "bar"])) == (2, 501)


def test_numbers_take_the_type_of_their_series_and_a_refusal_blocks_no_other(
    client, node, reported, monkeypatch
):
    call = connection.Connection.call

    def call_node(*arguments):
        try:
            return call(*arguments)
        except errors.ConditionFailed as error:
            raise as_sent(error) from None

    monkeypatch.setattr(connection.Connection, "call", call_node)
    node.store("pump", "starts", {T: 1})
    for offset, value in enumerate((2, 2.5, 3.0), 1):
        client.write("pump", {"starts": value, "bar": value}, T + offset)
    assert not client.flush(LONG_S)
    assert not client.flush(LONG_S)
    assert values(client.query("pump", "starts")) == [1, 2, 3]
    assert values(client.query("pump", "bar")) == [2, 2.5, 3]
    assert [one.readings for one in reported] == [[Reading("pump", "starts", T + 2, 2.5)]]
    client.write("pump", {"starts": 4})
    assert client.flush(LONG_S)
    with ThreadPoolExecutor() as other_thread:
        assert not other_thread.submit(client.flush, LONG_S).result()
    assert (client.waiting, client.undelivered) == (0, 1)


def test_a_node_names_the_series_at_its_limit_and_the_spool_keeps_its_readings(node, tmp_path, reported):
    node.store("pump", "old", {T: 1.0})
    limit = node.node.state.series_limit
    allowed, limit.series_max, limit.reserve = limit.series_max, 1, 0
    with Client(node.address, spool=tmp_path / "s", on_error=reported.append) as client:
        client.write("pump", {"old": 2, "new": 3}, T)
        assert not client.flush(LONG_S)
    assert [(one.cause.fields["metric"], values(one.readings)) for one in reported] == [("new", [3])]
    assert node.calls.count("Write") == 2
    limit.series_max = allowed
    with Client(node.address, spool=tmp_path / "s") as client:
        assert client.flush(LONG_S)
    assert node.series == {("pump", "old"): {T: 2}, ("pump", "new"): {T: 3}}


def test_the_limit_of_series_blocks_no_other_series(client, node, reported):
    node.node.write_errors.extend([errors.SeriesLimitReached("too many")] * 2)
    client.write("pump", {"new": 1, "old": 2}, T)
    assert not client.flush(LONG_S)
    assert (node.series, values(reported[0].readings)) == ({("pump", "old"): {T: 2}}, [1])


@pytest.mark.parametrize("on_error", [lambda _: 1 / 0, sys.exit])
def test_a_callback_that_raises_stops_nothing(node, caplog, on_error):
    node.node.write_errors.append(errors.PermissionDenied("no right"))
    with Client(node.address, on_error=on_error) as client:
        for is_stored in (False, True):
            client.write("pump", {"bar": 1})
            assert client.flush(LONG_S) == is_stored
    assert "no right" in caplog.text


def test_readings_wait_for_a_token_that_works(client, node):
    node.answers["Write"] = errors.Unauthenticated("revoked")
    client.write("pump", {"bar": 1})
    assert "revoked" in str(wait_for("the error", lambda: client.last_error))
    assert not client.flush(0)
    node.answers.clear()
    assert client.flush(LONG_S)
    assert client.last_error is None


@pytest.mark.slow
def test_a_request_whose_answer_is_lost_counts_once(client, monkeypatch):
    call_at, seen = connection.Connection.call_at, set()

    def lose_first_answer(self, endpoint, method, request, **how):
        response = call_at(self, endpoint, method, request, **how)
        if method.name not in seen:
            seen.add(method.name)
            raise errors.OutcomeUnknown("lost")
        return response

    watch = client.watch()
    monkeypatch.setattr(connection.Connection, "call_at", lose_first_answer)
    for value in (1, 2):
        client.write("pump", {"bar": value})
        assert client.flush(LONG_S)
    assert values(islice(watch, 2)) == [1, 2]
    assert client.put("lock", "mine", if_revision=0) == client.get("lock").revision


@pytest.mark.slow
def test_threads_share_a_client(client):
    def work(name):
        for number in range(300):
            client.write(name, {"bar": number}, T + number)
        assert client.flush(LONG_S)
        return values(client.query(name))

    with ThreadPoolExecutor(4) as threads:
        assert list(threads.map(work, "abcd")) == [list(range(300))] * 4


@pytest.mark.slow
def test_write_many_waits_for_room_and_keeps_requests_within_the_limits(client, monkeypatch):
    monkeypatch.setattr(base, "MEMORY_BYTES_MAX", 8 << 20)
    client.write_many("pump", "bar", np.arange(T, T + 700_000), np.ones(700_000, np.int16))
    client.write_many("pump", "log", range(T, T + 5_000), deque(f"{n:01024}" for n in range(5_000)))
    assert client.flush(LONG_S)
    assert values(client.query(aggregate="count", text=True)) == [700_000, 5_000]


@pytest.mark.slow
def test_any_name_and_value_outlives_a_restart_in_the_spool(node, tmp_path):
    draw = random.Random(1)

    def word(*more):
        return "".join(draw.choices([*'\\ ,="#üi', ",sensor=", " value=", *more], k=draw.randint(1, 4)))

    expected = {}
    with Client(NOWHERE, spool=tmp_path / "spool.db") as client:
        for _ in range(500):
            sensor, metric = word(), word()
            if (sensor, metric) not in expected:
                expected[sensor, metric] = draw.choice(
                    [word("\n", "\0"), draw.random(), -(2**62) - 1, -math.inf]
                )
                client.write(sensor, {metric: expected[sensor, metric]}, -5)
        client.close(0)
    with Client(node.address, spool=tmp_path / "spool.db") as client:
        assert client.flush(LONG_S)
        assert {one[:2]: one.value for one in client.query(end=-4)} == expected


def test_the_spool_of_a_writer_is_sent_and_a_damaged_line_is_reported(node, tmp_path, reported):
    with base.Writer(free_address(), spool=tmp_path / "spool.db") as writer:
        writer.write("pump", bar=3, on=True)
        writer.write("pump", bar=3.5)
        writer.close(0)
    with sqlite3.connect(tmp_path / "spool.db") as database:
        database.execute("INSERT INTO readings (line) VALUES ('x')")
    with Client(node.address, spool=tmp_path / "spool.db", on_error=reported.append) as client:
        assert not client.flush(LONG_S)
        assert (values(client.query()), [one.count for one in reported]) == ([3, 3.5, 1], [1])


def test_a_writer_leaves_what_only_the_sdk_can_send_in_the_spool(node, tmp_path):
    with Client(NOWHERE, spool=tmp_path / "spool.db") as client:
        client.write("#1", {"bar": 1, "#starts": 2}, T)
        client.write("#1", {"bar": math.inf, "pulses": 2**53 + 1}, T + 1)
        client.close(0)
    with fake_node() as web, base.Writer(web.address, spool=tmp_path / "spool.db") as writer:
        assert not writer.flush(LONG_S)
    assert list(web.lines) == [f"bar,sensor=#1 value=1.0 {T}"]
    with Client(node.address, spool=tmp_path / "spool.db") as client:
        assert client.flush(LONG_S)
    assert node.series == {
        ("#1", "#starts"): {T: 2},
        ("#1", "bar"): {T + 1: math.inf},
        ("#1", "pulses"): {T + 1: 2**53 + 1},
    }


def test_a_request_that_a_node_holds_shows_as_the_last_error(monkeypatch):
    is_answered = threading.Event()
    monkeypatch.setattr(base, "OVERDUE_S", 0)
    monkeypatch.setattr(connection.Connection, "call", lambda *_: is_answered.wait())
    with Client(NOWHERE) as client:
        assert client.last_error is None
        client.write("pump", {"bar": 1})
        assert "majority" in str(wait_for("the error", lambda: client.last_error))
        is_answered.set()
        assert client.flush(LONG_S)
        assert client.last_error is None


def test_a_spool_is_sent_in_small_requests_on_any_link(monkeypatch, tmp_path):
    with Client(NOWHERE, spool=tmp_path / "s") as client:
        client.write_many("pump", "bar", range(T, T + 20_000), [1.5] * 20_000)
        client.close(0)
    sizes = []
    monkeypatch.setattr(base.RequestSize, "limit", lambda *_: base.BATCH_BYTES)
    monkeypatch.setattr(connection.Connection, "call", lambda *given: sizes.append(given[2].ByteSize()))
    with Client(NOWHERE, spool=tmp_path / "s") as client:
        assert client.flush(LONG_S)
    assert 60_000 < max(sizes) < 70_000


@pytest.mark.parametrize("count", [30_000, 240_000])
def test_only_a_long_backlog_probes_a_slow_disk_and_its_requests_grow_also_in_the_spool(
    monkeypatch, tmp_path, count
):
    sizes, note = [], base.RequestSize.note

    def call(_self, _method, request):
        sizes.append(request.ByteSize())
        if count > 30_000:
            client._outbox.backlog.spool_all()

    def note_slowly(size, size_bytes, began_s, _ended_s, **options):
        note(size, size_bytes, began_s - 0.3, began_s, **options)

    monkeypatch.setattr(base, "RETRY_DELAY_MAX_S", LONG_S)
    monkeypatch.setattr(base.RequestSize, "note", note_slowly)
    monkeypatch.setattr(connection.Connection, "call", call)
    with Client(NOWHERE, spool=tmp_path / "s") as client:
        with client._outbox.backlog.changed:
            client.write_many("pump", "bar", range(T, T + count), [1.5] * count)
        assert client.flush(LONG_S)
    probes = sum(size < 40_000 for size in sizes[:-1])
    assert (probes, max(sizes) > 900_000) == ((3, True) if count > 30_000 else (0, False))


def test_bulk_goes_on_in_large_requests_after_a_failure(monkeypatch):
    sizes = []

    def call(_self, _method, request):
        sizes.append(request.ByteSize())
        if len(sizes) == 1:
            raise failures.Unreachable("refused")

    monkeypatch.setattr(base.RequestSize, "limit", lambda *_: base.BATCH_BYTES)
    monkeypatch.setattr(connection.Connection, "call", call)
    with Client(NOWHERE, spool=None) as client:
        with client._outbox.backlog.changed:
            client.write_many("pump", "bar", range(T, T + 240_000), [1.5] * 240_000)
        assert client.flush(LONG_S)
    assert max(sizes[2:]) > 900_000


def test_a_large_request_gets_the_time_that_a_slow_link_needs(monkeypatch):
    needed_bytes_per_s = []

    def call_at(_self, _endpoint, _method, request, *, timeout_s):
        needed_bytes_per_s.append(request.ByteSize() / timeout_s)

    monkeypatch.setattr(connection.Connection, "call_at", call_at)
    with Client([NOWHERE, NOWHERE + "2"]) as client:
        client.write_many("pump", "bar", range(T, T + 70_000), range(70_000))
        assert client.flush(LONG_S)
    assert max(needed_bytes_per_s) < 10_000


def test_a_slow_cluster_gets_small_requests_without_a_pause(monkeypatch):
    sizes, is_done = [], threading.Event()

    def call(_self, _method, request):
        sizes.append(request.ByteSize())
        if sum(sizes) > 16 * 50_000:
            is_done.set()

    monkeypatch.setattr(base, "REQUEST_S", 0)
    monkeypatch.setattr(connection.Connection, "call", call)
    with Client(NOWHERE, flush_interval_s=3_600) as client:
        with client._outbox.backlog.changed:
            client.write_many("pump", "bar", range(T, T + 50_000), range(50_000))
        assert is_done.wait(LONG_S)
    assert 100_000 < max(sizes) < 150_000


@pytest.mark.parametrize(
    ("unit", "per_s"), [("seconds", 1), ("milliseconds", 10**3), ("microseconds", 10**6)]
)
def test_a_time_of_this_century_in_another_unit_is_refused_by_name(client, node, unit, per_s):
    first, end = (int(datetime(year, 1, 1, tzinfo=UTC).timestamp()) * per_s for year in (2000, 2100))
    for wrong in (first, end - 1):
        with pytest.raises(ValueError, match=f"is in {unit},"):
            client.write("pump", {"bar": 1}, wrong)
        with pytest.raises(ValueError, match=f"is in {unit},"):
            client.write_many("pump", "bar", np.array([0, wrong, T]), [1, 2, 3])
        with pytest.raises(ValueError, match=f"is in {unit},"):
            client.query(start=wrong)
    client.write_many("pump", "bar", [1, first - 1, end], [1, 2, 3])
    assert client.flush(LONG_S)
    assert node.series == {("pump", "bar"): {1: 1, first - 1: 2, end: 3}}


def test_a_time_in_seconds_in_an_old_spool_costs_no_other_reading(node, tmp_path, reported):
    spool = base.open_shared(tmp_path / "s")
    spool.add(
        [base.Column((base.series_of("pump", "bar"), base.FLOAT), [(T, 1), (T // 10**9, 2), (T + 1, 3)])]
    )
    spool.close()
    with Client(node.address, spool=tmp_path / "s", on_error=reported.append) as client:
        assert not client.flush(LONG_S)
        assert client.waiting == 0
    assert node.series == {("pump", "bar"): {T: 1, T + 1: 3}}
    assert [values(one.readings) for one in reported] == [[2]]


def test_times_may_be_datetimes_with_a_zone(client, node):
    when = datetime.fromtimestamp(T // 10**9, ZoneInfo("Asia/Tokyo")) + timedelta(microseconds=1)
    client.write("pump", {"bar": 1}, when)
    client.write_many("pump", "bar", [when + timedelta(seconds=1), T], [2, 3])
    assert client.flush(LONG_S)
    assert node.series["pump", "bar"] == {T + 1_000: 1, T + 10**9 + 1_000: 2, T: 3}


def test_a_series_that_is_refused_again_and_again_gets_two_lines_in_the_log(node, caplog, monkeypatch):
    monkeypatch.setattr(base, "REPEAT_S", 3_600)
    node.answers["Write"] = errors.PermissionDenied("no right")
    with Client(node.address) as client:
        for _ in range(10):
            client.write("pump", {"bar": 1})
            assert not client.flush(LONG_S)
    first, last = (one.getMessage() for one in caplog.records if one.name == "raftberry_grpc")
    assert first.startswith("refused for now: 1 reading such")
    assert last.startswith("9 more readings are not stored")


def test_errors_survive_pickling(reported):
    with Client(NOWHERE, spool=None, on_error=reported.append) as client:
        client.write("pump", {"bar": 1}, T)
        client.close(0)
    for error in (
        errors.InvalidArgument("field", "text"),
        errors.HistoryGone("text", 7),
        errors.IndexNotReached("text", 7),
        errors.PermissionDenied("text").with_fields(sensor="pump"),
    ):
        copy = pickle.loads(pickle.dumps(error))  # noqa: S301 - our own bytes
        assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))
    copy = pickle.loads(pickle.dumps(reported[0]))  # noqa: S301 - our own bytes
    assert (copy.count, copy.readings) == (1, [Reading("pump", "bar", T, 1)])


def test_a_forgotten_client_sends_what_waits_and_then_frees_its_threads_and_its_spool(node, tmp_path):
    node.answers["Write"] = errors.Unauthenticated("revoked")
    before = set(threading.enumerate())
    Client(node.address, spool=tmp_path / "s").write("pump", {"bar": 1}, T)
    threads = [one for one in set(threading.enumerate()) - before if one.name.startswith("raftberry")]
    assert len(threads) >= 2
    node.answers.clear()
    for thread in threads:
        thread.join(LONG_S)
        assert not thread.is_alive()
    assert node.series == {("pump", "bar"): {T: 1}}
    Client(NOWHERE, spool=tmp_path / "s").close()


@pytest.mark.slow
def test_sigterm_sends_the_last_readings_without_an_interval_or_a_spool(node):
    program = f"""if True:
        import signal, raftberry_grpc
        client = raftberry_grpc.Client({node.address!r}, spool=None, flush_interval_s=0)
        client.write("pump", dict(bar=1))
        signal.raise_signal(signal.SIGTERM)
    """
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert done.returncode == -signal.SIGTERM
    # A machine may be too busy to send it within 2 s.
    assert node.series or "1 reading is lost" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["head -c 2M /dev/zero > disk/log", "mount -o remount,ro disk"])
def test_a_full_or_read_only_disk_gives_up_its_spool_and_stops_no_client(node, tmp_path, fault):
    apart = mount_namespace(tmp_path)
    program = f"""if True:
        import os, raftberry_grpc
        assert os.system("mkdir disk && mount -t tmpfs -o size=2m disk disk") == 0
        with raftberry_grpc.Client({NOWHERE!r}, spool="disk/old") as client:
            client.write_many("old", "bar", range({T}, {T} + 40_000), range(40_000))
            client.close(0)
        os.system({fault!r})
        for name in ("new", "old"):
            with raftberry_grpc.Client({node.address!r}, spool="disk/" + name) as client:
                assert "spool" in str(client.last_error)
                client.write(name, dict(bar=1))
                assert client.flush({LONG_S})
    """
    subprocess.run([*apart, sys.executable, "-c", program], cwd=tmp_path, check=True)
    assert {name: len(readings) for (name, _), readings in node.series.items()} == {"old": 40_001, "new": 1}


def test_a_spool_serves_one_client(tmp_path):
    with (
        Client(NOWHERE, spool=tmp_path / "s"),
        pytest.raises(OSError, match=r"another client.*reloader.*gunicorn.*notebook.*spawns.*directory"),
    ):
        Client(NOWHERE, spool=tmp_path / "s")


def test_a_hanging_node_does_not_stop_the_spool_and_a_hanging_spool_stops_no_write(
    node, tmp_path, monkeypatch
):
    add, is_adding, may_add = base.Spool.add, threading.Event(), threading.Event()

    def hang(*arguments, **named):
        is_adding.set()
        may_add.wait()
        return add(*arguments, **named)

    monkeypatch.setattr(base, "SPOOL_AFTER_S", 0)
    monkeypatch.setattr(base.Spool, "add", hang)
    monkeypatch.setattr(connection, "_probe", lambda *_: may_add.wait() and None)
    with Client(node.address, spool=tmp_path / "spool.db") as client:
        client.write("pump", {"bar": 1}, T)
        assert is_adding.wait(LONG_S)
        client.write("pump", {"bar": 2}, T)
        assert client.waiting == 2
        may_add.set()
        assert client.flush(LONG_S)
    assert node.series == {("pump", "bar"): {T: 2}}


@pytest.mark.slow
@pytest.mark.parametrize("spool", ["none", "full", "broken"])
def test_the_oldest_readings_give_way_and_each_is_reported(node, tmp_path, monkeypatch, reported, spool):
    monkeypatch.setattr(base, "MEMORY_BYTES_MAX", 300_000)
    node.answers["Write"] = errors.Unauthenticated("revoked")
    path = None if spool == "none" else tmp_path / "spool.db"
    with Client(node.address, spool=path, spool_bytes=100_000, on_error=reported.append) as client:
        if spool == "broken":
            client._outbox.backlog.spool._file._execute("PRAGMA max_page_count = 1")
        client.write_many("pump", "bar", range(T, T + 40_000), range(40_000))
        node.answers.clear()
        assert not client.flush(LONG_S)
    stored = node.series["pump", "bar"]
    assert T + 39_999 in stored
    assert 0 < 40_000 - len(stored) <= sum(one.count for one in reported)


def test_a_closed_client_reports_what_it_drops_and_takes_no_more(reported):
    client = Client(NOWHERE, spool=None, on_error=reported.append)
    client.write("pump", {"bar": 1}, T)
    with pytest.raises(errors.NoLeader, match="no node answers") as failure:
        client.latest()
    assert "--endpoint" not in str(failure.value)
    client.close(0)
    assert [one.readings for one in reported] == [[Reading("pump", "bar", T, 1)]]
    assert not client.flush(0)
    for call in (client.latest, lambda: client.write("pump", {"bar": 1})):
        with pytest.raises(ValueError, match="closed"):
            call()


@pytest.mark.slow
def test_a_forked_child_cannot_write_and_the_parent_sends_at_its_exit(node):
    program = f"""if True:
        import os, raftberry_grpc
        client = raftberry_grpc.Client({node.address!r})
        if os.fork():
            os.wait()
        client.write("pump", dict(bar=1))
    """
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert "before a fork" in done.stderr
    assert "--preload" in done.stderr
    assert len(node.series["pump", "bar"]) == 1


def test_an_integral_leaves_out_the_time_of_a_dead_plug_unless_told_otherwise(client, node):
    minutes = [*range(61), *range(49 * 60, 50 * 60 + 1)]
    node.store("plug", "power", {T + minute * 60 * 10**9: 1_000.0 for minute in minutes})
    assert values(client.query(aggregate="integral")) == [pytest.approx(2_000)]
    assert values(client.query(aggregate="integral", as_chart=False)) == [pytest.approx(50_000)]


def test_the_first_caveats_of_a_query_are_logged(client, node, caplog):
    for number in range(7):
        node.store(f"meter{number}", "kwh", {T: 100.0, T + 10**9: 102.0, T + 2 * 10**9: 1.0})
    list(client.query(aggregate="max"))
    list(client.query(aggregate="increase"))
    *named, rest = [record.getMessage() for record in caplog.records if record.name == "raftberry_grpc"]
    assert [line.partition(",")[0] for line in named] == [f"meter{number}/kwh" for number in range(5)]
    assert "restart" in named[0]
    assert "2 more caveats" in rest


def test_a_query_has_ranges_aggregates_and_caveats(client, node):
    node.store(
        "meter", "kwh", {T + n * 30 * 10**9: value for n, value in enumerate((100.0, 102.0, 1.0, 3.0, 5.0))}
    )
    start = datetime.fromtimestamp(T // 10**9 + 30, UTC)
    assert [one.time for one in client.query(start=start, end=T + 60 * 10**9)] == [start]
    assert values(client.query(start=timedelta(hours=1))) == []
    assert values(client.query(limit=2, descending=True)) == [5, 3]
    for step in ("1m", timedelta(minutes=1)):
        assert values(client.query(aggregate="mean", step=step)) == [101, 2, 5]
    assert values(client.query(aggregate="percentile", quantile=0)) == [1]
    assert [one.reason for one in client.query(aggregate="increase").caveats] == ["restart"]
    for wrong in ({"aggregate": "avg"}, {"step": "1m"}, {"aggregate": "percentile"}, {"start": 1.7e9}):
        with pytest.raises((TypeError, ValueError)):
            client.query(**wrong)


@pytest.mark.slow
def test_readings_go_to_pandas_and_back(client, node):
    assert list(client.query().to_pandas()) == ["time", "sensor", "metric", "value"]
    node.store("pump", "bar", {T + 1: 1.5, T + 2: 2.5})
    frame = client.query("pump").to_pandas()
    client.write_many("copy", "bar", frame["time"].dt.tz_convert("Asia/Tokyo"), frame["value"])
    client.write("copy", {"starts": 2**60 + 1}, T + 2)
    assert client.flush(LONG_S)
    assert node.series["copy", "bar"] == node.series["pump", "bar"]
    assert list(client.query("copy", start=frame["time"][1]).to_pandas()["value"]) == [2.5, 2**60 + 1]


@pytest.mark.slow
def test_a_watch_begins_at_its_call_resumes_elsewhere_and_ends_with_its_client():
    with served_cluster(2) as (first, second), Client([second.address, first.address]) as client:
        first.store("pump", "bar", {T: 0.0})
        watch = client.watch("pump")
        first.store("pump", "bar", {T + 1: 1.0})
        assert next(watch).value == 1
        index = watch.index
        second.stop()
        first.store("pump", "bar", {T + 2: 2.0})
        assert next(watch).value == next(client.watch(after_index=index)).value == 2
        with ThreadPoolExecutor() as thread:
            rest = thread.submit(list, watch)
            client.close()
            assert rest.result() == []


def test_a_unit_is_set_before_or_after_the_first_reading(client, node):
    client.set_unit("pump", "bar", "bar")
    client.write("pump", {"bar": 3.1, "starts": 2**60}, T)
    assert client.flush(LONG_S)
    client.set_unit("pump", "starts", "1/h")
    client.set_unit("pump", "bar", "bar")
    with pytest.raises(errors.ConditionFailed, match="bar"):
        client.set_unit("pump", "bar", "psi")
    with connection.Connection([node.address]) as own:
        listed = own.collect(LIST_SERIES, LIST_SERIES.request())
    assert [one.unit for part in listed for one in part.series] == ["bar", "1/h"]


def test_keys_have_conditions_and_a_watch_begins_with_their_values(client):
    revision = client.put("pump/limit", b"4", ttl_s=600)
    client.put("pump/limits", "ü")
    one, every = client.watch_keys("pump/limit"), client.watch_keys("pump/", prefix=True)
    assert client.get("pump/limit") == ("pump/limit", b"4", revision, 600)
    assert values(client.entries("pump/")) == [b"4", "ü".encode()]
    with pytest.raises(errors.ConditionFailed):
        client.put("pump/limit", b"5", if_revision=0)
    with pytest.raises(TypeError):
        client.put("pump/limit", 5)
    assert client.delete("pump/limit", if_revision=revision)
    with pytest.raises(errors.NotFound):
        client.get("pump/limit")
    assert values(islice(one, 2)) == [b"4", None]
    assert [change.kind for change in islice(every, 3)] == ["put", "put", "delete"]


def test_a_watch_of_keys_catches_up_when_the_log_is_gone(client, node):
    for key in "abc":
        client.put(key, "old")
    watch = client.watch_keys("", prefix=True)
    client.delete("a")
    client.put("c", "new")
    node.answers["Watch"] = errors.HistoryGone("trimmed", 99)
    assert [change[:2] for change in islice(watch, 3, 5)] == [("a", None), ("c", b"new")]


def test_a_watch_resumes_within_a_commit(client):
    watch = client.watch()
    for first in (0, 3):
        client.write_many("pump", "bar", range(T, T + 3), range(first, first + 3))
        assert client.flush(LONG_S)
    for expected in range(6):
        assert next(watch).value == expected
        watch = client.watch(after_index=watch.index)


@pytest.mark.parametrize("method", [Client.watch, Client.watch_keys])
def test_a_watch_that_awaits_its_first_node_ends_with_its_client(method, monkeypatch):
    client = Client(NOWHERE)
    monkeypatch.setattr("raftberry_grpc.watches.PAUSE_S_MAX", 0)
    monkeypatch.setattr("raftberry_grpc.watches.Feed._warn", lambda *_: client.close())
    assert list(method(client, "pump")) == []


def test_a_task_learns_of_a_refusal_once_and_no_other_task_hides_it(client, node):
    async def write_and_flush():
        client.write("pump", {"bar": 1})
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor())
        return await asyncio.to_thread(client.flush, LONG_S)

    async def program():
        other = asyncio.create_task(write_and_flush())
        client.write("pump", {"starts": 0.5})
        return [await other, await write_and_flush(), await write_and_flush()]

    node.store("pump", "starts", {T: 1})
    client.write("pump", {"bar": 0})
    assert asyncio.run(program()) == [False, False, True]


@pytest.mark.parametrize(
    "scopes",
    [[], ["a/*"], ["a"], ["*/b"], ["a*"], ["?/[!a]", "it's/*"], ["a/b/*"], ["a/b"], ["*b"], ["[a/b"]],
)
def test_one_refusal_finds_all_series_that_the_token_may_not_write(scopes, monkeypatch, reported):
    caller = TokenCaller(None, CreateToken(name="pump", write=scopes))
    names = ["a", "b", "ab", "A", "a/b", "it's", ": it has no --write; `"]
    requests = []

    def call(_self, _method, request):
        requests.append(request)
        for one in request.readings:
            try:
                caller.check_write(one.sensor, one.metric)
            except errors.PermissionDenied as error:
                raise as_sent(error) from None

    monkeypatch.setattr(connection.Connection, "call", call)
    with Client(NOWHERE, on_error=reported.append) as client, client._outbox.backlog.changed:
        for sensor in reversed(names):
            client.write(sensor, dict.fromkeys(names, 1))
    assert {one[:2] for error in reported for one in error.readings} == {
        (sensor, metric) for sensor in names for metric in names if not caller._write(sensor, metric)
    }
    assert len(requests) <= 2


@pytest.mark.slow
def test_gaps_labels_and_times_of_pandas_are_not_misread(client):
    import pandas as pd  # noqa: PLC0415 - only this test should wait for it

    naive = pd.to_datetime([T])
    for wrong in ((naive, [1]), (pd.Series(naive), [1]), ([T], pd.DataFrame({"bar": [1]}))):
        with pytest.raises((TypeError, ValueError)):
            client.write_many("pump", "bar", *wrong)
    for kind, value in (("Float64", 0.5), ("Int64", 2**60 + 1), ("category", "a"), ("str", "b")):
        client.write_many("pump", kind, [T + 1, T + 2], pd.Series([value, None], dtype=kind))
    client.write("pump", {"bar": pd.NA})
    assert client.flush(LONG_S)
    local = pd.Timestamp.fromtimestamp(T // 10**9)
    assert values(client.query(start=local)) == [0.5, 2**60 + 1, "a", "b"]
    assert values(client.query(start=local + pd.Timedelta(2))) == []


@pytest.mark.parametrize("damage", ["header", "root", "leaf", "end", "bit", "in use"])
def test_a_damaged_spool_gives_what_is_readable_and_reports_the_rest(node, tmp_path, reported, damage):
    path = tmp_path / "spool.db"
    with Client(NOWHERE, spool=path) as client:
        client.write_many("pump", "bar", range(T, T + 30_000), range(30_000))
        client.close(0)

    def spoil():
        data = bytearray(path.read_bytes())
        if damage == "bit":
            data[data.index((T + 500).to_bytes(8, "little")) + 2] ^= 1
        else:
            # This leaf is behind the first batch, and before the pages that stay in SQLite's cache.
            at = {"header": 0, "root": 5, "end": len(data) // 4096 - 1}.get(damage, 40) * 4096
            data[at : at + 4096] = b"" if damage == "end" else bytes(4096)
        with path.open("r+b") as file:
            file.truncate(file.write(data))

    node.answers["Write"] = errors.Unauthenticated("revoked")
    if damage != "in use":
        spoil()
    with Client(node.address, spool=path, on_error=reported.append) as client:
        if damage == "in use":
            wait_for("the first batch", lambda: client.last_error)
            spoil()
        node.answers.clear()
        assert not client.flush(LONG_S)
    stored = node.series["pump", "bar"]
    assert all(time_ns - T == value for time_ns, value in stored.items())
    assert len(reported) == 1
    assert 30_000 - len(stored) == client.undelivered < 250


def test_a_file_that_is_no_spool_is_left_alone(tmp_path):
    (tmp_path / "notes").write_text("my notes")
    with sqlite3.connect(tmp_path / "own.db") as database:
        database.execute("CREATE TABLE readings (id, value)")
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    for path in before:
        with pytest.raises(OSError, match="no spool"):
            Client(NOWHERE, spool=path)
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


def test_a_token_from_before_encryption_is_named_as_the_cause(monkeypatch):
    monkeypatch.setattr(connection, "_probe", lambda *_: "Socket closed")
    with Client(free_address(), "rbt1_" + "A" * 64) as client, pytest.raises(errors.NoLeader, match="invite"):
        client.latest()


@pytest.fixture
def dead_name(monkeypatch):
    """A name whose lookup outlasts the test, as that of a Pi that is off outlasts a short program."""
    resolve, is_over = socket.getaddrinfo, threading.Event()

    def resolve_slowly(host, *rest, **how):
        if host != "dead.invalid":
            return resolve(host, *rest, **how)
        is_over.wait()
        raise socket.gaierror

    monkeypatch.delenv("GRPC_DNS_RESOLVER", raising=False)
    monkeypatch.setattr(socket, "getaddrinfo", resolve_slowly)
    monkeypatch.setattr(base, "PROBE_TIMEOUT_S", LONG_S)
    monkeypatch.setattr(base, "ATTEMPT_DELAY_S", 0.01)
    monkeypatch.setattr(rounds, "HEAD_START_S", 0.01)
    yield "dead.invalid"
    is_over.set()


def test_dead_nodes_do_not_hold_up_the_first_write(node, dead_name):
    with Client([dead_name, free_address(), node.address]) as client:
        client.write("pump", {"bar": 1}, T)
        assert client.flush(LONG_S)
    assert node.series == {("pump", "bar"): {T: 1}}


def test_dead_nodes_do_not_hold_up_the_first_write_by_http(dead_name):
    with fake_node() as node, base.Writer([dead_name, free_address(), node.address]) as writer:
        writer.write("pump", bar=1)
        assert writer.flush(LONG_S)
    assert len(node.lines) == 1


def test_the_first_node_is_tried_if_none_accepts_or_no_thread_can_start(monkeypatch):
    addresses = [endpoints.host_and_port(free_address()) for _ in range(2)]
    assert base.first_reachable(addresses) == 0

    def refuse(_thread):
        raise RuntimeError("can't create new thread at interpreter shutdown")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    assert base.first_reachable(addresses) == 0
