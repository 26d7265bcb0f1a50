"""The web port of a node in memory, and shorthands for its tests. conftest.py has the fixtures `node` and `http`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import httpx

from appliance.api.write.request import WriteRequests
from appliance.consensus import EventLog
from appliance.node.access.access import EVERYONE, Access
from appliance.node.access.tokens import hash_token
from appliance.node.standby import AnyNode
from appliance.node.status.observing import Observing
from appliance.times.clock import system_clock
from appliance.times.time_slice import finish
from appliance.web.app import make_web_server
from appliance.web.process_info import ProcessInfo, describe
from appliance.web.server.port import WebServer
from raftberry.internal.v1 import command_pb2
from raftberry.internal.v1.command_pb2 import CreateToken
from raftberry.v1 import reading_pb2
from tests.memory_node import MemoryNode

MS = 1_000_000


def web_server(
    node: AnyNode,
    *,
    needs_token: bool = False,
    services: Any = None,
    public_url: str = "",
    origins: Iterable[str] = (),
    **process: Any,
) -> WebServer:
    """Return the server, not yet started. `process` are fields of ProcessInfo."""
    info = ProcessInfo(Path(__file__).parent, **process)
    clock = node.clock if isinstance(node, MemoryNode) else system_clock
    access = Access(lambda: node.state.access, clock, is_token_required=needs_token)
    observing = Observing(node.name, lambda: describe(node.status(), info), EventLog(clock.wall_ns), clock)
    return make_web_server(
        "127.0.0.1:0",
        node,
        info,
        access,
        observing,
        services or {},
        public_url=public_url,
        allowed_origins=tuple(origins),
    )


def client(node: AnyNode, *, base_url: str = "http://127.0.0.1:7442", **options: Any) -> httpx.AsyncClient:
    """Return a client that calls the routes of a new `web_server` without a socket."""
    transport = httpx.ASGITransport(web_server(node, **options).app, raise_app_exceptions=False)
    return httpx.AsyncClient(transport=transport, base_url=base_url)


def routes_of(node: MemoryNode) -> list[Any]:
    return web_server(node).app._app._app.routes


async def get(http: httpx.AsyncClient, view: str, **parameters: Any) -> Any:
    """Return the JSON of /api/v1/VIEW, which must not be a refusal."""
    return (await http.get(f"/api/v1/{view}", params=parameters)).raise_for_status().json()


async def store(node: MemoryNode, name: tuple[str, str], readings: Mapping[int, Any]) -> None:
    """Write floats and texts by their times in milliseconds."""
    texts = {at * MS: value for at, value in readings.items() if isinstance(value, str)}
    numbers = {at * MS: float(value) for at, value in readings.items() if not isinstance(value, str)}
    for some in filter(None, (numbers, texts)):
        await node.store(*name, some)


async def store_each(node: MemoryNode, names: Iterable[tuple[str, str]]) -> None:
    """Write 20 and then 21.5 to each series, at 1 and 2 ms."""
    column = {"time_unix_nano": [MS, 2 * MS], "value": [20, 21.5]}
    readings = [reading_pb2.Readings(sensor=sensor, metric=metric, **column) for sensor, metric in names]
    steps = WriteRequests(node).steps(
        reading_pb2.WriteRequest(readings=readings).SerializeToString(), EVERYONE
    )
    await node.commit(finish(steps))


async def add_token(node: MemoryNode, name: str, **rights: Any) -> None:
    """Create the token `secret-NAME`. Without `rights` it reads all series."""
    record = CreateToken(name=name, hash=hash_token(f"secret-{name}"), **{"read": ("*",), **rights})
    await node.commit(command_pb2.Operation(create_token=record))


def spy_on_queries(node: MemoryNode) -> list[Any]:
    """Return a list to which the node adds the QuerySpec of each query from now on."""
    specs = []
    query = node.query

    async def noted(spec):
        specs.append(spec)
        return await query(spec)

    node.query = noted
    return specs


def open_query_count(node: MemoryNode) -> int:
    return node._scan_capacity.taken_count
