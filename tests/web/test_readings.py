"""Readings as CSV and JSON: what is asked for, who may see it, and that half an answer never looks whole."""

from __future__ import annotations

import asyncio
import csv
import io
import math
from collections.abc import AsyncIterator, Sequence
from types import SimpleNamespace
from typing import cast

import pytest

from appliance.errors import ClientStalled, Overloaded
from appliance.model import ValueType
from appliance.node.access.access import Access
from appliance.node.access.tokens import hash_token
from appliance.state.access import AccessTable, TokenRecord
from appliance.tsdb.query.spec import QueryChunk, QuerySpec
from appliance.web.app import make_app
from appliance.web.server.port import WebServer
from tests.node.harness import FakeClock
from tests.state.fakes import Cluster, write
from tests.web.fakes import Chunks, FakeProcessInfo, OpenAccess, StateNode, client, make_observing

PATH = "/api/v1/readings"
NOON = 1_767_607_200_000_000_000
"""2026-01-05T10:00:00Z."""

MINUTE = 60_000_000_000


def stored() -> StateNode:
    cluster = Cluster()
    cluster.apply(
        write([NOON, NOON + MINUTE + 5], [21.5, math.nan], "kitchen", "temperature"),
        write([NOON], [2**60 + 1], "attic", "steps", value_type=ValueType.INTEGER),
        write([NOON], [math.inf], "=1+1", 'a,"b'),
    )
    return StateNode(cluster)


def access(*read: str) -> Access:
    record = TokenRecord("anna", hash_token("secret-1"), read=read)
    table = cast(AccessTable, SimpleNamespace(by_hash={record.hash: record}))
    return Access(lambda: table, FakeClock(), is_token_required=True)


async def test_csv_has_times_with_nine_decimals_and_names_that_stay_text() -> None:
    node = stored()
    async with client(node) as http:
        answer = await http.get(PATH)
    assert answer.headers["content-type"] == "text/csv; charset=utf-8"
    rows = list(csv.reader(io.StringIO(answer.text)))
    assert rows[0] == ["time", "sensor", "metric", "value"]
    assert sorted(rows[1:]) == [
        ["2026-01-05T10:00:00.000000000Z", "'=1+1", 'a,"b', "inf"],
        ["2026-01-05T10:00:00.000000000Z", "attic", "steps", "1152921504606846977"],
        ["2026-01-05T10:00:00.000000000Z", "kitchen", "temperature", "21.5"],
        ["2026-01-05T10:01:00.000000005Z", "kitchen", "temperature", "nan"],
    ]
    assert all(result.is_closed for result in node.results)


async def test_json_has_the_same_rows_and_null_for_non_finite_values() -> None:
    async with client(stored()) as http:
        found = (await http.get(PATH, params={"format": "json"})).json()
        nothing = (await http.get(PATH, params={"format": "json", "sensor": "cellar"})).json()
    assert nothing == []
    assert {(row["sensor"], row["value"]) for row in found} == {
        ("=1+1", None), ("attic", 2**60 + 1), ("kitchen", 21.5), ("kitchen", None),
    }  # fmt: skip


@pytest.mark.parametrize("count", [999, 1_000, 1_001, 9_000])
async def test_many_readings_come_whole(count: int) -> None:
    cluster = Cluster()
    cluster.apply(write([NOON + n for n in range(count)], [float(n) for n in range(count)]))
    async with client(StateNode(cluster)) as http:
        found = (await http.get(PATH, params={"format": "json"})).json()
    assert [row["value"] for row in found] == list(range(count))


async def test_the_earliest_possible_time_is_formatted() -> None:
    cluster = Cluster()
    cluster.apply(write([-(2**63)], [1.0]))
    async with client(StateNode(cluster)) as http:
        assert "1677-09-21T00:12:43.145224192Z,s,m,1.0\n" in (await http.get(PATH)).text


@pytest.mark.parametrize(
    ("query", "start"),
    [
        ("start=2026-01-05T10:00:00Z", NOON),
        ("start=2026-01-05T11:00:00+01:00", NOON),
        ("start=2026-01-05T11:00:00%2B01:00", NOON),
        ("start=2026-01-05T11:00&timezone=Europe/Rome", NOON),
        ("start=1767607200000", NOON),
        ("start=0", 0),
        ("start=", None),
    ],
)
async def test_times_are_read_as_people_and_programs_write_them(query: str, start: int | None) -> None:
    node = stored()
    async with client(node) as http:
        assert (await http.get(f"{PATH}?{query}")).status_code == 200
    assert node.specs[-1].start == start


async def test_windows_are_those_of_the_query_command() -> None:
    async with client(stored()) as http:
        asked = {"sensor": "kitchen", "aggregate": "count"}
        minutes = await http.get(PATH, params={**asked, "step": "5m"})
        days = await http.get(PATH, params={**asked, "step": "1d", "timezone": "Europe/Rome"})
    assert minutes.text.splitlines()[1] == "2026-01-05T10:00:00.000000000Z,kitchen,temperature,1"
    assert days.text.splitlines()[1].startswith("2026-01-04T23:00:00.000000000Z,")


@pytest.mark.parametrize(
    ("query", "error"),
    [
        ("start=1767607200", "start: 1767607200 ms lie in 1970: are these seconds?"),
        ("start=yesterday", "start: 'yesterday' is not a time like"),
        ("start=1767607200000000000", "start: '1767607200000000000' is"),
        ("start=now&end=-1h", "end: '-1h' lies before the start, 'now'"),
        ("agregate=mean", "agregate: no such parameter; there are sensor, metric,"),
        ("aggregate=mean&aggregate=max", "aggregate: given twice"),
        ("aggregate=average", "aggregate: 'average' is none of min, max, mean"),
        ("step=5m", "step: needs aggregate"),
        ("aggregate=mean&step=5", "step: '5' is not a width"),
        ("format=xls", "format: 'xls' is none of csv, json"),
        ("sensor=[ab", "sensor: '[' is never closed"),
    ],
)
async def test_an_invalid_request_names_its_parameter(query: str, error: str) -> None:
    async with client(stored()) as http:
        answer = await http.get(f"{PATH}?{query}")
    assert answer.status_code == 400
    assert answer.json()["error"].startswith(error)


async def test_a_token_sees_its_own_series_and_no_others() -> None:
    async with client(stored(), access("kitchen")) as http:  # type: ignore[arg-type]
        assert (await http.get(PATH)).status_code == 401
        http.headers["authorization"] = "Bearer secret-1"
        found = (await http.get(PATH, params={"format": "json"})).json()
        refused = await http.get(PATH, params={"sensor": "attic", "metric": "steps"})
    assert {row["sensor"] for row in found} == {"kitchen"}
    assert refused.status_code == 403


async def test_the_dashboard_downloads_with_its_cookie() -> None:
    async with client(stored(), access("*")) as http:  # type: ignore[arg-type]
        await http.post("/api/v1/session", json={"token": "secret-1"})
        assert (await http.get(PATH)).status_code == 200


class Breaking(Chunks):
    """A query that fails after its first readings, or before them."""

    async def __aiter__(self) -> AsyncIterator[Sequence[QueryChunk]]:
        if self._chunks:
            yield self._chunks
        raise ClientStalled("stalled") if self._chunks else Overloaded("too many queries")


class BreakingNode(StateNode):
    async def query(self, spec: QuerySpec) -> Chunks:
        found = await super().query(spec)
        self.results.append(Breaking(found._chunks))
        return self.results[-1]


async def test_an_error_before_the_first_byte_has_a_status() -> None:
    node = BreakingNode(Cluster())
    async with client(node) as http:
        assert (await http.get(PATH)).status_code == 429
    assert node.results[-1].is_closed


@pytest.mark.parametrize(("version", "status"), [("1.1", b"200"), ("1.0", b"505")])
async def test_an_answer_that_breaks_off_has_no_end(version: str, status: bytes) -> None:
    node = BreakingNode(stored().cluster)
    web = WebServer(make_app(node, make_observing(node), FakeProcessInfo(), OpenAccess()), "127.0.0.1:0")
    await web.start()
    async with asyncio.timeout(60):
        reader, writer = await asyncio.open_connection("127.0.0.1", web.port)
        writer.write(f"GET {PATH} HTTP/{version}\r\nhost: 127.0.0.1\r\n\r\n".encode())
        answer = await reader.read()
        writer.close()
    await web.stop()
    assert answer.split()[1] == status
    assert not answer.endswith(b"0\r\n\r\n")
    if version == "1.1":
        assert b"transfer-encoding: chunked" in answer.lower()
        assert node.results[-1].is_closed


@pytest.mark.parametrize("asked", ["Tu\u0308r", "T\u00fcr", "Tu\u0308*", "T\u00fc*"])
async def test_a_name_is_found_in_either_spelling(asked: str) -> None:
    cluster = Cluster()
    cluster.apply(write([NOON], [1.5], "T\u00fcr", "open"), write([NOON], [2.5], "kitchen", "open"))
    async with client(StateNode(cluster)) as http:
        answer = await http.get(PATH, params={"sensor": asked})
    assert [row["sensor"] for row in csv.DictReader(io.StringIO(answer.text))] == ["T\u00fcr"]
