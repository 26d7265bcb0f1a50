"""Every route of the web port on a real node: with nothing stored, with readings, and with malformed requests."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from typing import Any

import httpx
import pytest

from tests.memory_node import memory_node
from tests.process.support.nodes import Node
from tests.web.web_port import routes_of

SPAN = "start=1700000000000&end=1700000100000"
ONE = "sensor=kitchen&metric=energy_total"

REQUESTS: dict[str, list[tuple[str, str, int]]] = {
    "/": [("GET", "/", 200)],
    "/{path:path}": [("GET", "/app.js", 200), ("GET", "/nothing", 404)],
    "/ca.pem": [("GET", "/ca.pem", 404)],
    "/healthz": [("GET", "/healthz", 200)],
    "/readyz": [("GET", "/readyz", 200)],
    "/metrics": [("GET", "/metrics", 200)],
    "/api/v1/session": [
        ("GET", "/api/v1/session", 200),
        ("POST", "/api/v1/session", 400),
        ("DELETE", "/api/v1/session", 200),
    ],
    "/api/v1/cluster": [("GET", "/api/v1/cluster", 200)],
    "/api/v1/live": [("GET", "/api/v1/live?paced=1", 200)],
    "/api/v1/home": [("GET", "/api/v1/home", 200), ("GET", "/api/v1/home?q=kit&offset=5&s=a%0Ab", 200)],
    "/api/v1/device": [("GET", "/api/v1/device?id=kitchen", 200)],
    "/api/v1/description": [("GET", "/api/v1/description?s=kitchen%0Aenergy_total", 200)],
    "/api/v1/curves": [("GET", "/api/v1/curves?s=kitchen%0Aenergy_total", 200)],
    "/api/v1/ringing": [("GET", "/api/v1/ringing", 200)],
    "/api/v1/alarms": [("GET", "/api/v1/alarms", 200)],
    "/api/v1/call/{service}/{method}": [("POST", "/api/v1/call/ClusterService/GetStatus", 403)],
    "/api/v1/backup": [("GET", "/api/v1/backup", 403)],
    "/api/v1/support-bundle": [("POST", "/api/v1/support-bundle", 403)],
    "/api/v1/series": [
        ("GET", "/api/v1/series", 200),
        ("GET", "/api/v1/series?q=kit&sort=-value&rollups=0&limit=5", 200),
        ("GET", "/api/v1/series?s=kitchen%0Aenergy_total", 200),
    ],
    "/api/v1/chart": [("GET", f"/api/v1/chart?{ONE}&{SPAN}&points=10&timezone=Europe/Rome", 200)],
    "/api/v1/mark": [("GET", f"/api/v1/mark?{ONE}", 200)],
    "/api/v1/preview": [("GET", f"/api/v1/preview?{ONE}&correction=none", 400)],
    "/api/v1/struck": [("GET", f"/api/v1/struck?{ONE}", 200)],
    "/api/v1/readings": [
        ("GET", "/api/v1/readings", 200),
        ("HEAD", "/api/v1/readings", 200),
        ("GET", f"/api/v1/readings?{ONE}&{SPAN}&aggregate=mean&step=1d&timezone=Europe/Rome&limit=5", 200),
        ("GET", "/api/v1/readings?sensor=cellar&format=json", 200),
    ],
    "/api/v1/watch": [
        ("GET", f"/api/v1/watch?{ONE}&text=true&raw=true", 200),
        ("HEAD", "/api/v1/watch", 200),
    ],
    "/write": [("POST", "/write?precision=s", 204)],
    "/api/v2/write": [("POST", "/api/v2/write", 204)],
    "/api/v3/write_lp": [("POST", "/api/v3/write_lp?accept_partial=false", 204)],
    "/ping": [("GET", "/ping", 204)],
    "/health": [("GET", "/health", 200)],
    "/ready": [("GET", "/ready", 200)],
    "/query": [
        ("GET", "/query?q=SHOW+MEASUREMENTS", 200),
        ("GET", "/query?q=SELECT+energy_total+FROM+kitchen&epoch=ms", 200),
        ("POST", "/query?q=SELECT+mean(energy_total)+FROM+kitchen", 200),
    ],
    "/api/v2/query{rest:path}": [("POST", "/api/v2/query", 400)],
    "/api/v3/query{rest:path}": [("POST", "/api/v3/query_sql", 400)],
    "/api/v2/{rest:path}": [("GET", "/api/v2/buckets", 404)],
    "/api/v3/{rest:path}": [("GET", "/api/v3/configure/database", 404)],
}
"""Method, URL and status of requests without a body, by their route."""

ODD_VALUES = ["", "-1", "nan", "1e999", "%00", "%ff", "[", "../x", "0" * 5_000 + "1", "9" * 5_000]
ODD_HEADERS = list(
    itertools.product(
        [
            b"host",
            b"origin",
            b"cookie",
            b"accept",
            b"authorization",
            b"content-type",
            b"producer",
            b"last-event-id",
        ],
        [b"http://[", b"\xfc;q=\xfc", b"Basic \xfc", b"Bearer \xfc"],
    )
)


@pytest.fixture
def http(node: Node) -> Iterator[httpx.Client]:
    with httpx.Client(base_url=f"http://{node.web_address}", timeout=60) as made:
        yield made


def status_of(http: httpx.Client, method: str, url: str, **options: Any) -> int:
    """Return the status of an answer that has arrived whole, or has begun if it never ends."""
    with http.stream(method, url, **options) as answer:
        if answer.headers.get("content-type", "").startswith("text/event-stream"):
            assert method == "HEAD" or next(answer.iter_lines())
        else:
            answer.read()
        return answer.status_code


def write_readings(http: httpx.Client) -> None:
    lines = (f"kitchen energy_total={second} {1_700_000_000 + second}" for second in range(100))
    assert http.post("/write?precision=s", content="\n".join(lines)).status_code == 204


async def test_the_requests_cover_every_route() -> None:
    async with memory_node() as node:
        assert {route.path for route in routes_of(node)} == set(REQUESTS)


def test_every_route_answers_with_nothing_stored_and_with_readings(http: httpx.Client) -> None:
    for _ in range(2):
        for method, url, status in itertools.chain(*REQUESTS.values()):
            assert status_of(http, method, url) == status, url
        write_readings(http)


def test_a_download_without_readings_is_an_empty_table(http: httpx.Client) -> None:
    write_readings(http)
    for query in ("sensor=cellar", "sensor=kitchen&end=2020-01-01", "start=-7d&aggregate=mean&step=1h"):
        assert http.get(f"/api/v1/readings?{query}").text == "time,sensor,metric,value\n"
        assert http.get(f"/api/v1/readings?{query}&format=json").json() == []


@pytest.mark.parametrize("every", [3, pytest.param(1, marks=pytest.mark.long)])
def test_no_malformed_parameter_or_header_is_an_internal_error(
    http: httpx.Client, node: Node, every: int
) -> None:
    write_readings(http)
    failed = []
    for method, url, _ in itertools.chain(*REQUESTS.values()):
        path, _, query = url.partition("?")
        pairs = query.split("&") if query else []
        for pair, value in itertools.product(pairs, ODD_VALUES[::every]):
            odd = "&".join(f"{each.partition('=')[0]}={value}" if each == pair else each for each in pairs)
            if status_of(http, method, f"{path}?{odd}") >= 500:
                failed.append((path, pair, value[:20]))
    for (method, url, _), *_ in REQUESTS.values():
        failed += [
            (url, name, value)
            for name, value in ODD_HEADERS[::every]
            if status_of(http, method, url, headers={name: value}) >= 500
        ]
    assert not failed
    assert "Traceback" not in node.log
