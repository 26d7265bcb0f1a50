"""A cookie that another port of the host has received may only read, and long answers end with their credentials."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest.mock import patch

import httpx
import pytest
from starlette.requests import Request

from appliance.api.server import ClientServer
from appliance.node.access.logins import Logins
from appliance.times.clock import system_clock
from appliance.web.logins.cookies import VALUE_LENGTH_MAX, cookie_of
from appliance.web.logins.sessions import PAGE_KEY_HEADER
from appliance.web.views import readings, status_stream
from raftberry.internal.v1 import command_pb2
from tests.memory_node import MemoryNode, memory_node, until
from tests.web.server.test_plain_posts import send
from tests.web.web_port import add_token, client, store, web_server

ORIGIN = "https://127.0.0.1:7442"
KEY = {PAGE_KEY_HEADER: "the-key"}
CHANGE = "/api/v1/call/AccessService/CreateToken"
MUTE = "/api/v1/call/AlarmService/MuteAlarm"


@asynccontextmanager
async def browser(node: MemoryNode, headers: dict[str, str]) -> AsyncIterator[httpx.AsyncClient]:
    """Log in as the owner with these headers. Later requests have only the cookie and the right origin."""
    _, link = await Logins(node, system_clock).create_link("owner", is_read_only=False)
    services = ClientServer(node, "").handlers
    async with client(node, needs_token=True, base_url=ORIGIN, services=services) as http:
        http.headers["origin"] = ORIGIN
        (await http.post("/api/v1/session", json={"link": link}, headers=headers)).raise_for_status()
        yield http


async def status_of_change(http: httpx.AsyncClient, name: str, headers: dict[str, str]) -> int:
    answer = await http.post(CHANGE, json={"name": name, "rights": {"read": ["*"]}}, headers=headers)
    return answer.status_code


def page_key_hashes(node: MemoryNode) -> list[bytes]:
    return [one.page_key_hash for one in node.state.access.logins.by_id.values()]


@pytest.mark.parametrize("guess", [{}, {PAGE_KEY_HEADER: ""}, {PAGE_KEY_HEADER: "another"}])
async def test_an_owners_cookie_without_the_page_key_may_only_read(node, guess) -> None:
    async with browser(node, KEY) as http:
        assert await status_of_change(http, "a", guess) == 403
        assert (await http.post(MUTE, json={"name": "a", "sensor": "s"}, headers=guess)).status_code == 403
        assert (await http.get("/api/v1/backup?page_key=another", headers=guess)).status_code == 403
        assert (await http.get("/api/v1/session", headers=guess)).json()["role"] == "read-only"
        assert not (await http.get("/api/v1/alarms", headers=guess)).json()["may_mute"]
        assert (await http.get("/api/v1/readings", headers=guess)).status_code == 200
        cookies = dict(http.cookies)
        assert (await http.delete("/api/v1/session", headers=guess)).status_code == 403
        assert not http.cookies
        http.cookies.update(cookies)
        assert await status_of_change(http, "a", KEY) == 200
        assert (await http.head("/api/v1/backup?page_key=the-key")).status_code == 405
        assert (await http.get("/api/v1/session", headers=KEY)).json()["role"] == "owner"


async def test_a_login_without_a_page_key_works_and_keeps_the_first_that_it_sees(node) -> None:
    async with browser(node, {}) as http:
        assert await status_of_change(http, "a", {}) == 200
        assert await status_of_change(http, "b", KEY) == 200
        await until(lambda: all(page_key_hashes(node)))
        assert await status_of_change(http, "c", {}) == 403
        assert await status_of_change(http, "c", {PAGE_KEY_HEADER: "another"}) == 403
        assert await status_of_change(http, "c", KEY) == 200


async def test_a_cluster_stores_page_keys() -> None:
    async with memory_node() as node, browser(node, KEY) as http:
        assert await status_of_change(http, "a", KEY) == 200
        assert await status_of_change(http, "b", {}) == 403
        assert list(map(bool, page_key_hashes(node))) == [True]


async def test_the_cookie_of_an_operators_token_mutes_only_with_the_page_key(node) -> None:
    await add_token(node, "anna", operator=True)
    services = ClientServer(node, "").handlers
    async with client(node, needs_token=True, base_url=ORIGIN, services=services) as http:
        http.headers["origin"] = ORIGIN
        await http.post("/api/v1/session", json={"token": "secret-anna"}, headers=KEY)
        mute = {"name": "unknown", "sensor": "s", "metric": "m"}
        assert (await http.post(MUTE, json=mute)).status_code == 403
        assert (await http.post(MUTE, json=mute, headers=KEY)).status_code == 404


async def test_the_live_stream_ends_with_its_login_on_a_node_without_tokens(node, monkeypatch) -> None:
    monkeypatch.setattr(status_stream, "KEEP_ALIVE_S", 0.01)
    logins = Logins(node, system_clock)
    login, link = await logins.create_link("owner", is_read_only=False)
    async with client(node) as http:
        await http.post("/api/v1/session", json={"link": link})
        state = http._transport.app._app._app.state
        with patch.object(state.observing, "observe", wraps=state.observing.observe) as observe:
            stream = asyncio.ensure_future(http.get("/api/v1/live"))
            await until(lambda: observe.called)
        await logins.end(login.id)
        assert (await stream).status_code == 200


async def test_a_download_of_readings_breaks_off_when_its_token_is_revoked(node) -> None:
    await add_token(node, "anna", read=("a/*",))
    await store(node, ("a", "m"), {1: 20.5})

    async def revoking(*_, **__) -> AsyncIterator[str]:
        yield "before"
        await node.commit(command_pb2.Operation(revoke_token=command_pb2.RevokeToken(name="anna")))
        yield "after"

    head = b"GET /api/v1/readings HTTP/1.1\r\nhost: pi\r\nauthorization: Bearer secret-anna\r\n\r\n"
    with patch.object(readings, "_csv", revoking):
        async with web_server(node, needs_token=True) as web:
            reader, _ = await send(web, head)
            assert (await reader.read()).endswith(b"before\r\n")


async def test_the_cookies_of_other_programs_are_not_parsed(node) -> None:
    async with browser(node, KEY) as http:
        ((name, value),) = http.cookies.items()
        header = {"cookie": 'other="' + "\\" * 15_000 + f'"; {name}={value}; last=1'}
        with patch("starlette.requests.cookie_parser", side_effect=AssertionError):
            assert (await http.get("/api/v1/session", headers=header | KEY)).json()["role"] == "owner"
            assert (await http.delete("/api/v1/session", headers=header | KEY)).status_code == 200


@pytest.mark.parametrize("extra", [-1, 0, 1])
def test_a_cookie_has_a_greatest_length(extra: int) -> None:
    value = "x" * (VALUE_LENGTH_MAX + extra)
    request = Request({"type": "http", "headers": [(b"cookie", f"not_a=1; a={value}".encode())]})
    assert cookie_of(request, "a") == ("" if extra > 0 else value)
