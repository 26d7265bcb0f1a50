"""/api/v1/watch on a real socket."""

from __future__ import annotations

import asyncio
import json
import math
import socket
from contextlib import AsyncExitStack, asynccontextmanager

import httpx
import pytest

from appliance.api.server import ClientServer
from appliance.limits import HTTP_WATCHES_MAX
from appliance.node.access.logins import Logins
from appliance.times.clock import system_clock
from appliance.web.views import watch
from raftberry.internal.v1 import command_pb2
from tests.memory_node import memory_cluster, until
from tests.web.web_port import MS, add_token, store, store_each, web_server

ORIGIN = "https://hmi.example"
HALL = ("hall", "warmth")


class Events:
    """The blocks of a stream, each as a dictionary of its fields. A comment has the name ""."""

    def __init__(self, answer):
        self.answer = answer
        self._chunks = answer.aiter_bytes()
        self._blocks = []
        self._rest = b""

    async def block(self):
        while not self._blocks:
            *blocks, self._rest = (self._rest + await anext(self._chunks)).split(b"\n\n")
            self._blocks = blocks[::-1]
        fields = dict(line.split(": ", 1) for line in self._blocks.pop().decode().split("\n"))
        return fields | json.loads(fields.pop("data", "{}"))

    async def event(self):
        while "" in (block := await self.block()):
            pass
        return block

    async def until_id(self):
        """Return the events up to the next one with an id."""
        events = [await self.event()]
        while "id" not in events[-1]:
            events.append(await self.event())
        return events

    async def end(self):
        """Return the reason of the next event, which must be the last."""
        last = await self.event()
        assert (last["event"], await anext(self._chunks, None)) == ("end", None)
        return last["error"]


@asynccontextmanager
async def port_of(node, **options):
    limits = httpx.Limits(max_connections=None)
    async with (
        web_server(node, origins=[ORIGIN], **options) as server,
        httpx.AsyncClient(base_url=f"http://127.0.0.1:{server.port}", limits=limits, timeout=60) as http,
    ):
        http.server = server
        yield http


@pytest.fixture
async def http(node):
    async with port_of(node) as made:
        yield made
    await until(lambda: node.live_watches.count == 0)


@asynccontextmanager
async def watching(http, query="", **headers):
    headers = {name.replace("_", "-"): str(value) for name, value in headers.items()}
    async with http.stream("GET", f"/api/v1/watch?{query}", headers=headers) as answer:
        assert (answer.status_code, answer.headers["content-type"]) == (
            200,
            "text/event-stream; charset=utf-8",
        )
        yield Events(answer)


def values(events):
    return [event["value"] for event in events]


async def test_the_latest_values_come_first_and_then_each_new_reading(node, http) -> None:
    await store_each(node, [HALL, ("hall", "light"), ("attic", "warmth")])
    async with watching(http, "sensor=hall") as events:
        reading = {"time": "1970-01-01T00:00:00.002000000Z", "sensor": "hall", "value": 21.5}
        assert await events.until_id() == [
            {**reading, "metric": "light"},
            {**reading, "metric": "warmth", "id": str(node.state.position.index)},
        ]
        await store(node, ("attic", "warmth"), {5: 1})
        written = await node.store(*HALL, {3 * MS: 22.0, 4 * MS: 23.0})
        new = await events.until_id()
        assert (values(new), new[-1]["id"]) == ([22, 23], str(written.index))


async def test_the_events_are_the_rows_of_a_download(node, http) -> None:
    name = ('a "b"\u2028ü', "c: d")
    async with watching(http, "text=true") as events, watching(http) as numbers:
        assert "id" in await events.block()
        await node.store(*name, dict(enumerate([0.1, 1e300, math.nan, -math.inf], 1)))
        await node.store(*name, {MS: "on\n\nid: 1\r", 2 * MS: ""})
        await node.store("z", "z", {MS: 2**62 + 1})
        streamed = [event for _ in range(3) for event in await events.until_id()]
        assert len([event for _ in range(2) for event in await numbers.until_id()]) == 5
    rows = (await http.get("/api/v1/readings?format=json&text=true")).json()
    fields = ("time", "sensor", "metric", "value")
    assert [[one[key] for key in fields] for one in streamed] == [
        [row[key] for key in fields] for row in rows
    ]


@pytest.mark.parametrize(("count", "kind"), [(256, float), (257, float), (70_000, float), (700, str)])
async def test_only_the_last_event_of_a_long_entry_has_an_id(node, http, count, kind) -> None:
    wanted = [f"{number:900}" if kind is str else float(number) for number in range(count)]
    async with watching(http, "text=true") as events:
        await node.store(*HALL, dict(enumerate(wanted, 1)))
        assert values(await events.until_id()) == wanted


async def test_only_the_last_of_many_latest_values_has_an_id(node, http) -> None:
    await store_each(node, [(f"s{number:04}", "t") for number in range(1_024)])
    async with watching(http) as events:
        assert [event["sensor"] for event in await events.until_id()] == [f"s{n:04}" for n in range(1_024)]


async def test_readings_are_corrected_unless_raw_ones_are_asked_for(node) -> None:
    await store(node, HALL, {1: 20})
    async with port_of(node, services=ClientServer(node, "").handlers) as http:
        _, link = await Logins(node, system_clock).create_link("owner", is_read_only=False)
        http.headers["origin"] = str(http.base_url)
        await http.post("/api/v1/session", json={"link": link})
        correction = {"sensor": "hall", "metric": "warmth", "kind": "KIND_CONVERT", "factor": 2}
        added = await http.post(
            "/api/v1/call/CorrectionService/AddCorrection", json={"correction": correction}
        )
        assert added.status_code == 200, added.text
        async with watching(http) as shown, watching(http, "raw=true") as raw:
            await store(node, HALL, {2: 21})
            assert values([await shown.event(), await shown.event()]) == [40, 42]
            assert values([await raw.event(), await raw.event()]) == [20, 21]
            await http.delete("/api/v1/session")
            await store(node, HALL, {3: 22})
            assert await shown.end() == "the login has ended"


async def test_a_stream_resumes_at_another_node_without_a_gap_or_a_repetition() -> None:
    async with memory_cluster(3) as (first, second, _), port_of(first) as one, port_of(second) as other:
        await store(first, HALL, {1: 1})
        async with watching(one) as events:
            (latest,) = await events.until_id()
        for number in (2, 3):
            await store(first, HALL, {number: number})
        async with watching(other, last_event_id=latest["id"]) as events:
            await store(first, HALL, {4: 4})
            assert values([await events.event() for _ in range(3)]) == [2, 3, 4]


@pytest.mark.parametrize("last_id", [1, 10**18], ids=["trimmed", "not_reached"])
async def test_a_place_that_the_log_lacks_gives_a_reset_and_the_latest_values(node, http, last_id) -> None:
    await store(node, HALL, {1: 1, 2: 2})
    await node.trim_log()
    async with watching(http, last_event_id=last_id) as events:
        reset, latest = await events.until_id()
        assert (reset["event"], latest["value"]) == ("reset", 2)
        await store(node, HALL, {3: 3})
        assert values(await events.until_id()) == [3]


async def test_an_idle_stream_gets_comments_and_the_progress_of_the_log(node, http, monkeypatch) -> None:
    monkeypatch.setattr(watch, "KEEP_ALIVE_S", 0.01)
    monkeypatch.setattr("appliance.api.watching.PROGRESS_SECONDS", 0.01)
    async with watching(http, "sensor=hall") as events:
        await events.block()
        assert [await events.block() for _ in range(2)] == [{"": "still here"}] * 2
        written = await node.store("attic", "warmth", {MS: 1.0})
        while (await events.block()).get("id") != str(written.index):
            pass


@pytest.mark.parametrize("is_idle", [False, True])
async def test_a_token_limits_its_stream_and_ends_it_when_revoked(node, http, monkeypatch, is_idle) -> None:
    monkeypatch.setattr(watch, "KEEP_ALIVE_S", 0.01 if is_idle else 600)
    await store_each(node, [HALL, ("safe", "code")])
    await add_token(node, "hall", read=["hall/*"])
    async with (
        watching(http) as all_series,
        watching(http, origin=ORIGIN, authorization="Bearer secret-hall") as events,
    ):
        assert events.answer.headers["access-control-allow-origin"] == ORIGIN
        assert len(await all_series.until_id()) == 2
        await store(node, ("safe", "code"), {5: 1234})
        await store(node, HALL, {5: 22})
        assert values([await events.event(), await events.event()]) == [21.5, 22]
        await node.commit(command_pb2.Operation(revoke_token=command_pb2.RevokeToken(name="hall")))
        if not is_idle:
            await store(node, HALL, {6: 23})
        assert "was revoked" in await events.end()


@pytest.mark.parametrize(
    ("query", "headers", "status"),
    [
        ("", {"authorization": ""}, 401),
        ("sensor=safe&metric=code", {}, 403),
        ("sensor=safe&metric=code", {"last-event-id": "1"}, 403),
        ("sensor=[", {}, 400),
        ("sensors=hall", {}, 400),
        ("text=1", {}, 400),
        *(("", {"last-event-id": text}, 400) for text in ("-1", "x", "9" * 20)),
    ],
)
async def test_a_refusal_has_an_http_status(node, query, headers, status) -> None:
    await add_token(node, "hall", read=["hall/*"])
    async with port_of(node, needs_token=True) as http:
        http.headers["authorization"] = "Bearer secret-hall"
        assert (await http.head("/api/v1/watch")).status_code == 200
        for origin in ({}, {"origin": ORIGIN}):
            answer = await http.get(f"/api/v1/watch?{query}", headers=headers | origin)
            assert (answer.status_code, "error" in answer.json()) == (status, True)
            assert answer.headers.get("access-control-allow-origin") == origin.get("origin")


async def test_a_node_without_a_majority_ends_its_streams_and_begins_none(node, http) -> None:
    async with watching(http) as events:
        last_id = (await events.block())["id"]
        with node.without_majority():
            node.watches.end_if_cut_off()
            assert "no leader" in await events.end()
            for headers in ({}, {"last-event-id": last_id}):
                assert (await http.get("/api/v1/watch", headers=headers)).status_code == 503


async def test_a_node_that_stops_ends_its_streams(node, http) -> None:
    async with watching(http) as events:
        node.core.retire()
        assert "this node is stopping" in await events.end()


async def test_one_stream_too_many_is_refused_while_writes_go_on(node, http) -> None:
    async with AsyncExitStack() as held:
        streams = [await held.enter_async_context(watching(http)) for _ in range(HTTP_WATCHES_MAX)]
        assert (await http.get("/api/v1/watch")).status_code == 429
        assert (await http.post("/write", content="hall warmth=5")).status_code == 204
        assert (await http.get("/readyz")).status_code == 200
        assert values([await events.event() for events in streams]) == [5] * HTTP_WATCHES_MAX
        await streams[0].answer.aclose()
        assert values(await latest_once_admitted(http)) == [5]


async def latest_once_admitted(http):
    """Ask until the node has noticed that another stream has ended, and return the latest values."""
    async with asyncio.timeout(60):
        while True:
            async with http.stream("GET", "/api/v1/watch") as answer:
                if answer.status_code != 429:
                    return await Events(answer).until_id()


@asynccontextmanager
async def stalled(http):
    """Open a stream and read nothing. Yield its connection at the node, whose socket has a small buffer."""
    for listener in http.server._acceptor._listeners:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4_096)
    before = set(http.server._state.connections)
    with socket.socket() as reader:
        reader.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
        reader.connect(("127.0.0.1", http.server.port))
        reader.sendall(b"GET /api/v1/watch HTTP/1.1\r\nHost: localhost\r\n\r\n")
        await until(lambda: http.server._state.connections - before)
        (connection,) = http.server._state.connections - before
        yield connection


async def test_a_stalled_reader_holds_little_and_delays_nobody(node, http) -> None:
    async with stalled(http) as connection, watching(http) as events:
        await until(lambda: node.live_watches.count == 2)
        for start in range(1, 20_000, 2_000):
            await node.store(*HALL, dict.fromkeys(range(start, start + 2_000), 1.0))
            assert len(await events.until_id()) == 2_000
        assert connection.flow.write_paused
        assert connection.transport.get_write_buffer_size() < 128 * 1_024


async def test_unread_latest_values_are_bounded_and_hold_no_capacity(node, http, monkeypatch) -> None:
    monkeypatch.setattr(watch, "LATEST_BYTES_MAX", 1_000)
    await store_each(node, [(f"s{number}", "t") for number in range(5_000)])
    async with stalled(http) as connection:
        await until(lambda: connection.flow.write_paused)
        assert node._list_capacity.taken_count == 0
        assert (await http.get("/api/v1/watch")).status_code == 429
    assert len(await latest_once_admitted(http)) == 5_000
