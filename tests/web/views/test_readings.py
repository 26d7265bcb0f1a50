"""Downloads by cookie, and those that break off. tests/scenarios/views/downloads.txt has the others."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest

from appliance.errors import ClientStalled, Overloaded
from appliance.node.reads.scan import RunningScan
from tests.web.server.test_plain_posts import send
from tests.web.web_port import (
    add_token,
    client,
    store,
    web_server,
)

PATH = "/api/v1/readings"


async def test_the_dashboard_downloads_with_its_cookie(node) -> None:
    await add_token(node, "anna")
    async with client(node, needs_token=True) as http:
        await http.post("/api/v1/session", json={"token": "secret-anna"})
        assert (await http.get(PATH)).status_code == 200


async def test_an_error_before_the_first_byte_has_a_status(http, monkeypatch) -> None:
    monkeypatch.setattr(RunningScan, "_next_batch", Mock(side_effect=Overloaded("too many queries")))
    assert (await http.get(PATH)).status_code == 429


@pytest.mark.parametrize(("version", "status"), [("1.1", b"200"), ("1.0", b"505")])
async def test_an_answer_that_breaks_off_has_no_end(node, monkeypatch, version: str, status: bytes) -> None:
    async def breaking(scan: RunningScan):
        yield await anext(scan._batches())
        raise ClientStalled("stalled")

    await store(node, ("kitchen", "temperature"), {1: 21.5})
    monkeypatch.setattr(RunningScan, "__aiter__", breaking)
    async with web_server(node) as web, asyncio.timeout(60):
        reader, _ = await send(web, f"GET {PATH} HTTP/{version}\r\nhost: 127.0.0.1\r\n\r\n".encode())
        answer = await reader.read()
    assert answer.split()[1] == status
    assert not answer.endswith(b"0\r\n\r\n")
    assert version == "1.0" or b"transfer-encoding: chunked" in answer.lower()


@pytest.mark.parametrize(
    "url", ["/api/v1/readings", "/api/v1/chart?sensor=a&metric=x&start=1700000000000&end=1700000100000"]
)
async def test_a_read_ends_when_its_client_leaves(node, url: str) -> None:
    has_begun = asyncio.Event()
    has_ended = asyncio.Event()

    async def endless(_: object) -> None:
        has_begun.set()
        try:
            await asyncio.Future()
        finally:
            has_ended.set()

    node.query = endless
    async with web_server(node) as web, asyncio.timeout(60):
        _, writer = await send(web, f"GET {url} HTTP/1.1\r\nhost: pi\r\n\r\n".encode())
        await has_begun.wait()
        writer.close()
        await has_ended.wait()
