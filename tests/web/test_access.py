"""Access by cookie, host and origin. tests/scenarios/views/port.txt has what needs no login."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from appliance.model import Role
from appliance.node.access.logins import Logins
from appliance.node.standby import StandbyNode
from appliance.replication.status import NodeStatus
from appliance.times.nanoseconds import SECOND_NS
from appliance.web.logins import routes as session_routes
from appliance.web.logins import sessions as session
from appliance.web.server import gate, origins
from raftberry.internal.v1 import command_pb2
from tests.web.web_port import (
    add_token,
    client,
    routes_of,
)


@pytest.fixture
async def secured(node):
    """A client without a login, of a node that has the token `secret-anna`."""
    await add_token(node, "anna")
    async with client(node, needs_token=True) as made:
        yield made


async def test_a_login_gives_a_cookie_that_no_script_and_no_other_site_can_use(secured) -> None:
    answer = await secured.post("/api/v1/session", json={"token": "secret-anna"})
    cookie = answer.headers["set-cookie"]
    assert "HttpOnly" in cookie
    assert "SameSite=strict" in cookie
    assert "secret-anna" not in cookie
    assert (await secured.get("/api/v1/cluster")).status_code == 200
    who = (await secured.get("/api/v1/session")).json()
    assert who == {
        "required": True,
        "name": "anna",
        "role": "token",
        "login_id": None,
        "command": "sudo raftberry",
        "obstacle": "",
    }


async def test_over_tls_the_cookie_is_secure(node) -> None:
    await add_token(node, "anna")
    async with client(node, needs_token=True, base_url="https://127.0.0.1:7442") as http:
        answer = await http.post("/api/v1/session", json={"token": "secret-anna"})
    assert "Secure" in answer.headers["set-cookie"]


async def test_a_revoked_token_ends_its_sessions_at_once(node, secured) -> None:
    assert (await secured.post("/api/v1/session", json={"token": "secret-anna"})).status_code == 200
    await node.commit(command_pb2.Operation(revoke_token=command_pb2.RevokeToken(name="anna")))
    assert (await secured.get("/api/v1/cluster")).status_code == 401


async def test_a_rate_limited_token_gets_the_reason_and_stays_logged_in(node, secured, monkeypatch) -> None:
    await add_token(node, "slow", requests_per_second=1)
    with monkeypatch.context() as patch:
        now_ns = node.clock.monotonic_ns()
        patch.setattr(node.clock, "monotonic_ns", lambda: now_ns)
        await secured.post("/api/v1/session", json={"token": "secret-slow"})
        answer = await secured.get("/api/v1/cluster")
    assert answer.status_code == 429
    assert answer.json()["error"].startswith("token slow has used up its rate")
    node.pass_time(SECOND_NS)
    assert (await secured.get("/api/v1/cluster")).status_code == 200


async def test_a_logout_ends_the_session_on_the_node_too(secured) -> None:
    await secured.post("/api/v1/session", json={"token": "secret-anna"})
    cookie = secured.cookies[session.COOKIE]
    await secured.delete("/api/v1/session")
    secured.cookies.set(session.COOKIE, cookie)
    assert (await secured.get("/api/v1/cluster")).status_code == 401


async def test_a_wrong_token_is_refused_with_the_reason(secured, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session_routes, "WRONG_TOKEN_PAUSE_S", 0.0)
    answer = await secured.post("/api/v1/session", json={"token": "wrong"})
    assert answer.status_code == 401
    assert answer.json()["error"].startswith("this token is not known here")
    assert "set-cookie" not in answer.headers


@pytest.mark.parametrize(
    "body",
    [b"", b"[]", b"{", b'{"token": 5}', b"\xff", b"[" * 4_000, b'{"token": "\\ud800"}'],
    ids=lambda b: b[:20],
)
async def test_a_malformed_login_is_refused(secured, body: bytes) -> None:
    answer = await secured.post("/api/v1/session", content=body)
    assert answer.status_code == 400
    assert "set-cookie" not in answer.headers


@pytest.mark.parametrize("origin", [b"http://[", b"http://k\xfcche"])
async def test_a_malformed_origin_is_refused(secured, origin: bytes) -> None:
    answer = await secured.post("/api/v1/session", json={"token": "secret-anna"}, headers={b"origin": origin})
    assert answer.status_code == 400


@pytest.mark.parametrize("host", ["[", "pi/x?", "pi/healthz#"])
async def test_the_header_host_does_not_change_which_token_a_path_needs(secured, host: str) -> None:
    assert (await secured.get("/api/v1/cluster", headers={"host": host})).status_code == 401


async def test_another_sites_post_is_refused(secured) -> None:
    answer = await secured.post(
        "/api/v1/session", json={"token": "secret-anna"}, headers={"origin": "https://evil.example"}
    )
    assert answer.status_code == 403


@pytest.mark.parametrize(
    "host",
    ["127.0.0.1:7442", "[::1]:7442", "192.168.1.7:7442", "localhost:7442", "pi-1.local:7442", "pi-1:7442"],
)
def test_names_of_this_network_are_answered(host: str) -> None:
    assert origins.is_own_host(host)


@pytest.mark.parametrize("host", ["evil.example:7442", "1.2.3.4.evil.example", "", "local.evil.example"])
def test_names_of_the_internet_are_not_answered_without_tokens(host: str) -> None:
    assert not origins.is_own_host(host)


async def test_a_bug_is_an_answer_without_its_text(http, node, caplog: pytest.LogCaptureFixture) -> None:
    node.status = Mock(side_effect=ZeroDivisionError("secret of the code"))
    answer = await http.get("/api/v1/cluster")
    assert answer.status_code == 500
    assert "secret" not in answer.text
    assert "web request failed path=/api/v1/cluster" in caplog.text
    assert "default-src 'none'" in answer.headers["content-security-policy"]


async def test_a_long_url_is_refused(http) -> None:
    room = gate.URL_BYTES_MAX - len("/api/v1/series" + "q=")
    assert (await http.get("/api/v1/series", params={"q": "x" * room})).status_code == 200
    assert (await http.get("/api/v1/series", params={"q": "x" * (room + 1)})).status_code == 414


@pytest.mark.parametrize(("pem", "status"), [(b"-----BEGIN CERTIFICATE-----\n", 200), (b"", 404)])
async def test_the_ca_certificate_is_public(node, pem: bytes, status: int) -> None:
    async with client(node, needs_token=True, authority_pem=lambda: pem) as http:
        answer = await http.get("/ca.pem")
    assert answer.status_code == status
    assert answer.content == pem or "not encrypted" in answer.text


async def test_every_route_that_takes_a_change_is_known(node) -> None:
    """A new one needs a decision about who may use it, and a place in OWNER_ROUTES. InfluxDB's name no methods."""
    changing = {route.path for route in routes_of(node) if (route.methods or set()) - {"GET", "HEAD"}}
    assert changing == {"/api/v1/session", "/api/v1/call/{service}/{method}", "/api/v1/support-bundle"}


async def test_a_node_that_stands_by_says_so_in_place_of_asking_for_a_login() -> None:
    async with client(StandbyNode(NodeStatus(name="pi-1", role=Role.REMOVED)), needs_token=True) as http:
        assert (await http.get("/api/v1/session")).json()["obstacle"].startswith("pi-1 takes no part")


async def test_a_node_without_a_majority_names_the_date_by_which_a_login_is_over(node, monkeypatch) -> None:
    _, secret = await Logins(node, node.cluster_clock).create_link("owner", is_read_only=False)
    async with client(node, needs_token=True) as http:
        await http.post("/api/v1/session", json={"link": secret})
        monkeypatch.setattr(type(node.cluster_clock), "wall_ns", lambda _: 4_102_444_800 * SECOND_NS)
        assert (await http.get("/api/v1/session")).json()["obstacle"] == ""
        monkeypatch.setattr(node, "has_quorum", lambda: False)
        answer = (await http.get("/api/v1/session")).json()
    assert answer["role"] is None
    assert "no majority, and by its clock it is 2100-01-01, after the end" in answer["obstacle"]
