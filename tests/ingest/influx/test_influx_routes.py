"""The routes of InfluxDB 3, the refusals of what Raftberry does not have, and the advice about tokens."""

from __future__ import annotations

from collections import Counter

import httpx
import pytest

from appliance.ingest.influx.routes import make_app
from appliance.web.server.gate import URL_BYTES_MAX, Gate
from tests.ingest.influx.server import Server

THEN = 1_700_000_000_000_000_000
V3 = "/api/v3/write_lp?db=home"
WRITES = ["/write", "/api/v2/write", V3]


@pytest.mark.parametrize(
    ("precision", "unit_ns"),
    [("second", 10**9), ("millisecond", 10**6), ("microsecond", 10**3), ("nanosecond", 1), ("ms", 10**6)],
)
async def test_influxdb_3_names_the_precision_by_a_word(precision: str, unit_ns: int) -> None:
    server = Server()
    answer = await server.write(f"a x=1 {THEN // unit_ns}", f"{V3}&precision={precision}")
    assert answer.status_code == 204
    assert server.node.readings("a", "x") == [(THEN, 1)]


@pytest.mark.parametrize("query", ["", "&precision=auto"])
@pytest.mark.parametrize(
    "times",
    [
        {THEN // 10**9: THEN, THEN // 10**6: THEN, THEN // 10**3: THEN, THEN: THEN},
        {THEN // 10**6: THEN, THEN // 10**6 + 1: THEN + 10**6},
        {4_999_999_999_999: 4_999_999_999_999 * 10**6, 5_000_000_000_000: None, -86_400: -86_400 * 10**9},
        {4_999_999_999: 4_999_999_999 * 10**9, 5_000_000_000: None},
    ],
)
async def test_the_size_of_each_time_decides_its_unit(query: str, times: dict[int, int | None]) -> None:
    """None: the time lies in 1970 then, and is refused."""
    server = Server()
    await server.write("\n".join(f"s{number} x=0 1{'0' * 18}" for number in range(len(times))))
    body = "\n".join(f"s{number} x=1 {stamp}" for number, stamp in enumerate(times))
    answer = await server.write(body, V3 + query)
    assert answer.status_code == (400 if None in times.values() else 204)
    for number, time_ns in enumerate(times.values()):
        written = [time for time, value in server.node.readings(f"s{number}", "x") if value]
        assert written == ([] if time_ns is None else [time_ns])


@pytest.mark.parametrize(("option", "stored_count"), [("true", 1), ("false", 0), ("perhaps", 0)])
async def test_accept_partial_decides_about_the_readable_lines(option: str, stored_count: int) -> None:
    server = Server()
    assert (await server.write("a x=1\nbad", f"{V3}&accept_partial={option}")).status_code == 400
    assert server.node.state.reading_count == stored_count


@pytest.mark.parametrize(("body", "status"), [("a x=1\nb x=1", 400), ("b x=1", 403), ("a x=1\na y=1", 204)])
async def test_without_partial_writes_a_forbidden_line_stores_nothing(body: str, status: int) -> None:
    server = Server(is_token_required=True)
    server.add_token("writer", write=("a",))
    answer = await server.write(body, f"{V3}&accept_partial=false", headers={"authorization": "Token writer"})
    assert answer.status_code == status
    assert server.node.state.reading_count == (2 if status == 204 else 0)


async def test_a_byte_order_mark_is_no_part_of_a_name_that_exists() -> None:
    server = Server()
    for number in range(3):
        assert (await server.write(f"\ufeffa x=1 {THEN + number}")).status_code == 204
    assert list(server.node.state.series_names()) == [("a", "x")]


@pytest.mark.parametrize("path", WRITES)
@pytest.mark.parametrize("body", ["", "\n"])
async def test_an_empty_write_checks_the_right_to_write(path: str, body: str) -> None:
    server = Server(is_token_required=True)
    server.add_token("reader", read=("*",))
    server.add_token("writer", write=("balcony",))
    for token, status in (("reader", 403), ("unknown", 401), ("", 401)):
        answer = await server.write(body, path, headers={"authorization": f"Token {token}"})
        assert answer.status_code == status
        assert answer.text.startswith("authorization failed: ")
        assert "--write '*'" in answer.text
        assert "--read" not in answer.text
        assert "metadata" not in answer.text
    assert (await server.write(body, path, headers={"authorization": "Token writer"})).status_code == 204


async def test_a_password_that_is_not_ascii_is_no_token() -> None:
    answer = await Server(is_token_required=True).write("a x=1", headers={b"authorization": b"Basic \xfc"})
    assert answer.status_code == 401


@pytest.mark.parametrize(
    ("method", "url", "status", "word"),
    [
        ("POST", "/api/v2/query?org=home", 400, "Flux"),
        ("POST", "/api/v2/query/analyze", 400, "Flux"),
        ("GET", "/api/v3/query_sql?q=SELECT+1", 400, "InfluxQL"),
        ("GET", "/api/v2/buckets", 404, "bucket"),
        ("POST", "/api/v3/configure/database", 404, "database"),
        ("GET", "/write", 405, "POST"),
        ("PUT", "/query", 405, "GET"),
        ("GET", "/query?q=" + "x" * URL_BYTES_MAX, 414, "POST"),
        ("POST", "/write?db=" + "x" * URL_BYTES_MAX, 414, "URL"),
        ("GET", "http://other.example/query?q=SHOW+DATABASES", 421, "local domain"),
    ],
    ids=lambda value: str(value)[:30],
)
async def test_a_refusal_is_json_with_the_reason(method: str, url: str, status: int, word: str) -> None:
    app = make_app(Server(is_token_required=True).writing, Counter())
    gate = Gate(app, is_any_host_allowed=False)
    async with httpx.AsyncClient(transport=httpx.ASGITransport(gate), base_url="http://pi") as http:
        answer = await http.request(method, url)
    assert answer.status_code == status
    assert word in answer.json()["error"]


async def test_grafana_recognises_influxdb_1() -> None:
    headers = (await Server().http.get("/ping")).headers
    assert headers["x-influxdb-build"] == "OSS"
    assert headers["x-influxdb-version"].startswith("1.")


@pytest.mark.parametrize(
    ("headers", "content_type"),
    [({}, "text/plain; charset=utf-8"), ({"content-type": "application/vnd.flux"}, "application/json")],
)
async def test_chronografs_probe_for_flux_is_not_answered_as_json(headers: dict, content_type: str) -> None:
    app = make_app(Server(is_token_required=True).writing, Counter())
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://pi") as http:
        answer = await http.post("/api/v2/query", headers=headers)
    assert (answer.status_code, answer.headers["content-type"]) == (400, content_type)
