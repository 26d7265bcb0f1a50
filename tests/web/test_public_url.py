"""The web port of a node without tokens, behind the proxy of web.url."""

from __future__ import annotations

import pytest

from appliance.api.server import ClientServer
from appliance.node.access.logins import Logins
from appliance.times.clock import system_clock
from tests.web.test_page_keys import status_of_change
from tests.web.web_port import add_token, client

ORIGIN = "https://example.org"
URL = f"{ORIGIN}/sensors/"

pytestmark = pytest.mark.parametrize("host", ["example.org", "127.0.0.1:7442"])


async def test_everybody_needs_a_token_whatever_the_headers_say(node, host) -> None:
    await add_token(node, "all", write=["*"])
    async with client(node, public_url=URL) as http:
        http.headers.update({"host": host, "origin": ORIGIN, "x-forwarded-for": "127.0.0.1"})
        for read, written in ((401, 401), (200, 204)):
            assert (await http.post("/write", content="a value=1")).status_code == written
            for path in ("/api/v1/home", "/api/v1/readings", "/metrics", "/query?q=SHOW+MEASUREMENTS"):
                assert (await http.get(path)).status_code == read, path
            http.headers["authorization"] = "Bearer secret-all"


async def test_a_login_has_a_secure_cookie_and_changes_only_from_its_origin(node, host) -> None:
    _, link = await Logins(node, system_clock).create_link("owner", is_read_only=False)
    async with client(node, public_url=URL, services=ClientServer(node, "").handlers) as http:
        http.headers["host"] = host
        made = await http.post("/api/v1/session", json={"link": link}, headers={"origin": ORIGIN})
        http.headers["cookie"] = made.headers["set-cookie"].partition(";")[0]
        for answer in (made, await http.get("/api/v1/session")):
            assert answer.headers["set-cookie"].startswith("__Host-")
            assert "Secure" in answer.headers["set-cookie"]
        for other in (f"{ORIGIN}.test", f"{ORIGIN}:8443", "http://example.org"):
            headers = {"origin": other, "referer": URL, "x-forwarded-host": other.partition("//")[2]}
            assert await status_of_change(http, "a", headers) == 403
        assert await status_of_change(http, "a", {"origin": ORIGIN}) == 200


async def test_a_proxy_that_keeps_its_path_is_told_so(node, host) -> None:
    async with client(node, public_url=URL) as http:
        answer = await http.get("/sensors/", headers={"host": host})
    assert (answer.status_code, "must remove its own path" in answer.text) == (404, True)
