"""Routes that other packages hand in: they check the token, the port everything else."""

from __future__ import annotations

import asyncio

import httpx
import pytest
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from appliance.web.app import make_app
from appliance.web.interfaces import Access
from tests.web.fakes import FakeNode, FakeProcessInfo, OpenAccess, TokenAccess, make_observing
from tests.web.test_full_connection import serving
from tests.web.test_plain_posts import send


async def take(_request: Request) -> Response:
    return PlainTextResponse("taken")


def port(access: Access) -> httpx.AsyncClient:
    node = FakeNode()
    others = [Route("/write", take, methods=["POST"]), Route("/api/v2/write", take, methods=["POST"])]
    app = make_app(node, make_observing(node), FakeProcessInfo(), access, others=others)
    return httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://pi-1.local")  # type: ignore[arg-type]


@pytest.mark.parametrize("path", ["/write", "/api/v2/write"])
async def test_other_routes_need_no_read_token(path: str) -> None:
    async with port(TokenAccess()) as http:
        assert (await http.post(path)).text == "taken"
        assert (await http.post("/api/v2/other")).status_code == 401


@pytest.mark.parametrize("path", ["/write", "/api/v2/write"])
async def test_pages_of_other_sites_cannot_use_other_routes(path: str) -> None:
    async with port(OpenAccess()) as http:
        assert (await http.post(path, headers={"origin": "https://evil.example"})).status_code == 403
        assert (await http.post(path, headers={"host": "evil.example"})).status_code == 421
        assert (await http.post(path)).status_code == 200


@pytest.mark.parametrize(
    "url", ["/api/v1/readings", "/api/v1/chart?sensor=a&metric=x&start=1700000000000&end=1700000100000"]
)
async def test_a_read_ends_when_its_client_leaves(url: str) -> None:
    has_begun = asyncio.Event()
    has_ended = asyncio.Event()

    async def endless(_: object) -> None:
        has_begun.set()
        try:
            await asyncio.Future()
        finally:
            has_ended.set()

    node = FakeNode()
    node.query = endless  # type: ignore[assignment, method-assign]
    process_info = FakeProcessInfo()
    async with serving(make_app(node, make_observing(node, process_info), process_info, OpenAccess())) as web:
        _, writer = await send(web, f"GET {url} HTTP/1.1\r\nhost: pi\r\n\r\n".encode())
        await has_begun.wait()
        writer.close()
        await has_ended.wait()
