"""Pages of the origins that web.allow_origins lists."""

from __future__ import annotations

from pathlib import Path

import pytest

from appliance.config.load import load
from appliance.errors import ConfigurationError
from appliance.node.access.logins import Logins
from appliance.times.clock import system_clock
from tests.web.web_port import add_token, client, store_each

ORIGIN = "https://hmi.example"
ALLOW = "access-control-allow-origin"
READS = ["/api/v1/readings?format=json", "/query?q=SELECT+*+FROM+/.*/"]
PATHS = [*READS, "/query?q=SHOW+DATABASES"]
TOKEN = {"authorization": "Bearer secret-hall"}
PREFLIGHT = {"access-control-request-method": "GET", "access-control-request-headers": "authorization"}


@pytest.fixture(params=[False, True], ids=["without_tokens", "with_tokens"])
async def page(node, request):
    await store_each(node, [("hall", "warmth"), ("safe", "code")])
    await add_token(node, "hall", read=["hall/*"], write=["*"])
    async with client(node, needs_token=request.param, origins=[ORIGIN]) as http:
        http.headers["origin"] = ORIGIN
        yield http


@pytest.mark.parametrize("path", READS)
async def test_a_listed_origin_reads_what_its_token_may(page, path) -> None:
    answer = await page.get(path, headers=TOKEN)
    assert (answer.status_code, answer.headers[ALLOW]) == (200, ORIGIN)
    assert ("warmth" in answer.text, "code" in answer.text) == (True, False)
    assert "Raftberry-Caveats" in answer.headers["access-control-expose-headers"]
    assert "access-control-allow-credentials" not in answer.headers


async def test_a_listed_origin_may_post_a_query(page) -> None:
    answer = await page.post("/query", data={"q": "SHOW MEASUREMENTS"}, headers=TOKEN)
    assert (answer.status_code, answer.headers[ALLOW], "warmth" in answer.text) == (200, ORIGIN, True)


@pytest.mark.parametrize("path", PATHS)
async def test_a_preflight_needs_no_token(page, path) -> None:
    answer = await page.options(path, headers=PREFLIGHT)
    assert (answer.status_code, answer.headers[ALLOW]) == (204, ORIGIN)
    assert {"Authorization", "Last-Event-ID"} <= set(
        answer.headers["access-control-allow-headers"].split(", ")
    )


@pytest.mark.parametrize("path", PATHS)
async def test_only_a_real_token_in_the_header_counts(node, page, path) -> None:
    _, link = await Logins(node, system_clock).create_link("owner", is_read_only=False)
    own = {"origin": str(page.base_url)}
    (await page.post("/api/v1/session", json={"link": link}, headers=own)).raise_for_status()
    assert page.cookies
    for headers in ({}, {"authorization": "Bearer wrong"}, {"authorization": "Other x"}):
        answer = await page.get(f"{path}&p=secret-hall", headers=headers)
        assert (answer.status_code, answer.headers[ALLOW]) == (401, ORIGIN)


async def test_a_login_adds_nothing_to_the_token(node, page) -> None:
    _, link = await Logins(node, system_clock).create_link("owner", is_read_only=False)
    await page.post("/api/v1/session", json={"link": link}, headers={"origin": str(page.base_url)})
    answer = await page.get(READS[0], headers={"authorization": "Token secret-hall"})
    assert ("warmth" in answer.text, "code" in answer.text) == (True, False)


@pytest.mark.parametrize(
    ("query", "status"),
    [("sensor=safe&metric=code", 403), ("limit=x", 400), ("sensor=" + "a" * 13_000, 414)],
    ids=["rights", "parameter", "length"],
)
async def test_a_page_can_read_its_refusal(page, query, status) -> None:
    answer = await page.get(f"/api/v1/readings?{query}", headers=TOKEN)
    assert (answer.status_code, answer.headers[ALLOW]) == (status, ORIGIN)


async def test_a_request_counts_once_against_the_rate(node, page) -> None:
    node.clock.now_ns = system_clock.wall_ns()
    for number, path in enumerate(READS):
        await add_token(node, f"slow{number}", requests_per_second=1)
        headers = {"authorization": f"Bearer secret-slow{number}"}
        answers = [await page.get(path, headers=headers) for _ in range(2)]
        assert [(one.status_code, one.headers[ALLOW]) for one in answers] == [(200, ORIGIN), (429, ORIGIN)]


async def test_a_listed_origin_can_neither_write_nor_use_other_routes(page) -> None:
    for path in ("/write", "/api/v2/write", "/api/v1/session", "/api/v1/call/ReadingService/DeleteSeries"):
        for method in ("OPTIONS", "POST"):
            answer = await page.request(method, path, content="a value=1", headers=TOKEN)
            assert (answer.status_code, ALLOW in answer.headers) == (403, False), path
    for path in ("/api/v1/home", "/api/v1/live/", "/api/v1/backup", "/metrics", "/query/", "/"):
        assert ALLOW not in (await page.get(path, headers=TOKEN)).headers, path


@pytest.mark.parametrize("origin", [f"{ORIGIN}.test", f"{ORIGIN}:8443", "http://hmi.example", "null"])
async def test_another_origin_gets_no_cors_headers(page, origin) -> None:
    page.headers["origin"] = origin
    for path in PATHS:
        assert ALLOW not in (await page.get(path, headers=TOKEN)).headers
        refused = await page.options(path, headers=PREFLIGHT)
        assert (refused.status_code, ALLOW in refused.headers) == (403, False)


@pytest.mark.parametrize("headers", [{"host": "rebound.example"}, {"x-forwarded-host": "example.org"}])
async def test_host_and_proxy_are_checked_first(node, headers) -> None:
    await add_token(node, "hall")
    async with client(node, origins=[ORIGIN]) as http:
        for method in ("OPTIONS", "GET"):
            answer = await http.request(method, READS[0], headers={"origin": ORIGIN, **TOKEN, **headers})
            assert answer.status_code == 421
        assert (await http.get(READS[0])).status_code == 200


def origins_of(text: str) -> tuple[str, ...]:
    environment = {"RAFTBERRY_WEB__ALLOW_ORIGINS": text}
    return load(path=Path("/dev/null"), environment=environment, flags={}).web.allow_origins


def test_origins_are_kept_as_browsers_send_them() -> None:
    found = origins_of("HTTPS://Hmi.example:443/, http://localhost:5173,http://[::1]:81")
    assert found == (ORIGIN, "http://localhost:5173", "http://[::1]:81")


@pytest.mark.parametrize(
    "text", ["*", "https://*.example", "null", "hmi.example", f"{ORIGIN}/page", f"{ORIGIN}:70000", "file://"]
)
def test_anything_but_an_exact_origin_is_refused(text) -> None:
    with pytest.raises(ConfigurationError, match=r"web\.allow_origins: .* is no origin"):
        origins_of(text)
