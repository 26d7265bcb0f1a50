"""The endpoint `/query` of a node in memory. conftest.py makes it the fixture `server`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

import httpx
import pytest
from starlette.applications import Starlette
from starlette.routing import Route

from appliance.influxql.handler import Queries
from appliance.ingest.http.tokens import authorization_of
from appliance.node.access.access import Access
from appliance.tsdb.query.pieces import Piece
from appliance.tsdb.query.scan import Scan
from tests.memory_node import NOW_NS, MemoryNode
from tests.web.web_port import client

START_S = NOW_NS // 10**9 - 3_600
LINES = f"""
m,h=a v=1,i=-3i,s="charging slowly",b=true {START_S + 10}
m,h=b v=2,i=4i {START_S + 20}
m,h=a v=3,i=-5i,b=false {START_S + 70}
m,h=b v=9,i=4i,s="off" {START_S + 130}
m,h=a v=4,i=7i {START_S + 190}
t,h=a value=21.5 {START_S + 10}
t,h=a value="unavailable" {START_S + 20}
t,h=a value=22.5 {START_S + 30}
t,h=b value="open" {START_S + 40}
"""
"""A field of each type, and one with numbers and text."""


class Server:
    def __init__(self, node: MemoryNode, *, is_token_required: bool = False) -> None:
        self.node = node
        access = Access(lambda: node.state.access, node.clock, is_token_required=is_token_required)
        self.queries = Queries(
            node, lambda request: access.authorize(authorization_of(request)), {}, wall_ns=lambda: NOW_NS
        )
        app: Any = Starlette(routes=[Route("/query", self.queries.respond)])
        self._http = httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://pi")

    async def write(self, lines: str) -> None:
        """Write line protocol, with times in seconds."""
        async with client(self.node) as http:
            (await http.post("/write?precision=s", content=lines)).raise_for_status()

    async def write_ones(self, sensor: str, metric: str, seconds: Iterable[int]) -> None:
        await self.node.store(sensor, metric, {second * 10**9: 1.0 for second in seconds})

    async def ask(self, query: str) -> httpx.Response:
        return await self._http.get("/query", params={"q": query, "epoch": "s"})

    async def tables(self, query: str) -> Any:
        """Return the tables of a statement, with times in seconds, or the text of its refusal."""
        answer = await self.ask(query)
        assert answer.status_code in {200, 400}, answer.text
        return answer.json().get("error") or answer.json()["results"][0].get("series", [])

    async def rows(self, query: str) -> list[list[Any]]:
        tables = await self.tables(query)
        assert len(tables) == 1, tables
        return tables[0]["values"]


def count_readings(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Return a list that gets the number of readings of each piece that a scan reads."""
    counts: list[int] = []
    read = Scan._read

    def counted(*arguments: Any, **options: Any) -> Iterator[Piece]:
        for piece in read(*arguments, **options):
            counts.append(len(piece.times))
            yield piece

    monkeypatch.setattr(Scan, "_read", counted)
    return counts
