"""The rights to call each method from a page, on a real node with tokens and on one without."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import ExitStack
from importlib import import_module
from typing import Final

import grpc
import httpx
import pytest
from msgspec import Struct

from appliance import limits
from appliance.rpc.methods import PAGE_METHODS, Page, Token
from appliance.web.logins.sessions import COOKIE
from appliance.web.views.calls import MUTE
from raftberry.v1 import login_pb2, reading_pb2, reading_pb2_grpc
from tests.process.support.logins import CALL, call, log_in, new_link, page_of
from tests.process.support.nodes import ROOT, Node

FOR_READERS: Final = {name for name, one in PAGE_METHODS.items() if one.page is Page.READER}
FOR_OWNERS: Final = PAGE_METHODS.keys() - FOR_READERS
OWNER_ROUTES: Final = [
    ("GET", "/api/v1/backup"),
    ("POST", "/api/v1/support-bundle"),
    *(("POST", CALL + method) for method in sorted(FOR_OWNERS)),
]
ALL_RIGHTS: Final = {"operator": True, **{kind: ["*"] for kind in ("read", "write", "key_read", "key_write")}}


class House(Struct, dict=True):
    node: Node
    has_tokens: bool
    owner: httpx.Client
    others: dict[str, httpx.Client]
    token: str

    def commit_index(self) -> int:
        return self.node.wait_status().commit_index


@pytest.fixture(scope="module", params=["with tokens", "without tokens"])
def house(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[House]:
    has_tokens = request.param == "with tokens"
    node = Node("n1", tmp_path_factory.mktemp("calls") / "n1", secured=True)
    node.settings["RAFTBERRY_SECURITY__REQUIRE_TOKENS"] = str(has_tokens).lower()
    with ExitStack() as stack:
        stack.enter_context(node).serve()

        def page(**headers: str) -> httpx.Client:
            client = page_of(node, **headers)
            stack.callback(client.close)
            return client

        owner = log_in(page(), new_link(node))
        token = call(owner, "AccessService/CreateToken", name="anna", rights=ALL_RIGHTS)["token"]
        others = {
            "no login": page(),
            "a wrong cookie": page(cookie="raftberry_login=guess"),
            "an unopened link": page(cookie=f"raftberry_login={new_link(node).partition('=')[2]}"),
            "a read-only login": log_in(page(), new_link(node, read_only=True)),
            "a token": page(authorization=f"Bearer {token}"),
            "a token as cookie": page(cookie=f"raftberry_login={token}"),
            "a token's session": page(),
            "an ended login": log_in(page(), new_link(node)),
        }
        others["a token's session"].post("/api/v1/session", json={"token": token})
        assert COOKIE in others["a token's session"].cookies
        ended = others["an ended login"].get("/api/v1/session").json()["login_id"]
        call(owner, "LoginService/EndLogin", id=ended)
        yield House(node, has_tokens, owner, others, token)
        assert "Traceback" not in node.log


def test_only_an_owner_may_change_something(house: House) -> None:
    before = house.commit_index()
    for who, page in house.others.items():
        for verb, path in set(OWNER_ROUTES) - {("POST", CALL + MUTE)}:
            answer = page.request(verb, path, json={})
            assert answer.status_code == (403 if who == "a read-only login" else 401), (who, path)
            assert "sudo raftberry login" in answer.json()["error"]
    assert house.commit_index() == before


def test_only_the_own_page_may_use_an_owners_cookie(house: House) -> None:
    own = str(house.owner.headers["origin"])
    before = house.commit_index()
    routes = [*OWNER_ROUTES, *(("POST", CALL + one) for one in FOR_READERS), ("DELETE", "/api/v1/session")]
    for origin in (None, "", "null", "https://example.org", "http://127.0.0.1:1", own.replace("http", "ftp")):
        for verb, path in routes:
            request = house.owner.build_request(verb, path, json={})
            del request.headers["origin"]
            if origin is not None:
                request.headers["origin"] = origin
            assert house.owner.send(request).status_code == 403, (origin, path)
    assert house.commit_index() == before


@pytest.mark.parametrize(
    ("header", "value", "status"),
    [
        ("sec-fetch-site", "same-origin", 200),
        ("sec-fetch-site", "same-site", 403),
        ("sec-fetch-site", "none", 403),
        ("referer", "{own}/", 200),
        ("referer", "{own}0/", 403),
    ],
)
def test_a_download_must_begin_on_the_own_page(house: House, header: str, value: str, status: int) -> None:
    request = house.owner.build_request("GET", "/api/v1/backup")
    request.headers[header] = value.format(own=request.headers.pop("origin"))
    assert house.owner.send(request).status_code == status


def test_an_owner_reaches_the_handler_of_every_method(house: House) -> None:
    for method in FOR_OWNERS | FOR_READERS:
        answer = house.owner.post(CALL + method, json={"no_such_field": 1})
        assert (answer.status_code, answer.json()["field"]) == (400, "body"), method
        assert "no_such_field" in answer.json()["error"]


def test_readers_may_call_what_only_reads(house: House) -> None:
    before = house.commit_index()
    readers = ("a read-only login", "a token", "a token's session")
    for who, page in house.others.items():
        for method in FOR_READERS:
            status = page.post(CALL + method, json={}).status_code
            assert status == (200 if who in readers or not house.has_tokens else 401), (who, method)
    assert house.commit_index() == before
    assert {PAGE_METHODS[name].token for name in FOR_READERS} == {Token.ANY}


def test_no_other_method_is_offered_even_to_an_owner(house: House) -> None:
    modules = (
        import_module(f"raftberry.v1.{path.stem}_pb2") for path in ROOT.glob("proto/raftberry/v1/*.proto")
    )
    services = [service for module in modules for service in module.DESCRIPTOR.services_by_name.values()]
    methods = {f"{service.name}/{method.name}" for service in services for method in service.methods}
    closed = methods - FOR_OWNERS - FOR_READERS
    assert {"LoginService/CreateLogin", "LocalService/StartJoin"} <= closed
    for method in closed:
        assert house.owner.post(CALL + method, json={}).status_code == 404, method


def test_the_client_port_has_no_logins_for_any_token(house: House) -> None:
    with grpc.insecure_channel(house.node.client_address, options=[("grpc.enable_http_proxy", 0)]) as channel:
        for method in login_pb2.DESCRIPTOR.services_by_name["LoginService"].methods:
            with pytest.raises(grpc.RpcError) as caught:
                channel.unary_unary(f"/raftberry.v1.LoginService/{method.name}")(
                    b"", metadata=[("authorization", f"Bearer {house.token}")], timeout=60
                )
            assert caught.value.code() is grpc.StatusCode.UNIMPLEMENTED


def test_an_operator_may_mute_a_series_and_only_an_owner_a_whole_alarm(house: House) -> None:
    def allowed(status: int = 404, **fields: str) -> set[str]:
        pages = {"the owner": house.owner, **house.others}
        answers = {
            who: page.post(CALL + MUTE, json={"name": "none", **fields}) for who, page in pages.items()
        }
        assert {answer.status_code for answer in answers.values()} <= {401, 403, status}
        return {who for who, answer in answers.items() if answer.status_code == status}

    assert allowed(sensor="a") == {"the owner", "a token", "a token's session"}
    assert allowed() == allowed(400, sensor="", metric="a") == {"the owner"}


def test_a_token_keeps_its_scope(house: House) -> None:
    readings = [reading_pb2.Readings(sensor=sensor, metric="t", value=[1]) for sensor in ("hall", "safe")]
    reading_pb2_grpc.ReadingServiceStub(house.node.channel).Write(
        reading_pb2.WriteRequest(readings=readings), timeout=60
    )
    token = call(house.owner, "AccessService/CreateToken", name="hall", rights={"read": ["hall"]})["token"]
    with page_of(house.node, authorization=f"Bearer {token}") as page:
        pages = call(page, "ReadingService/ListSeries", metric="t")
    sensors = [series["sensor"] for one in pages for series in one["series"]]
    assert sensors == (["hall"] if house.has_tokens else ["hall", "safe"])


def test_an_error_has_the_words_reason_and_field_of_grpc(house: House) -> None:
    answer = house.owner.post(CALL + "AccessService/CreateToken", json={"name": "x"})
    found = answer.json()
    assert (answer.status_code, found["reason"], found["field"]) == (400, "INVALID_ARGUMENT", "rights")
    assert found["outcome"] == "NOT_APPLIED"
    assert "a token that may do nothing" in found["error"]
    assert found["error"] == f"rights: {found['description']}"


def test_an_owner_sets_a_target_and_its_address_is_checked(house: House) -> None:
    method = "LocalService/SetAlarmTarget"
    assert call(house.owner, method, name="phone", url="https://ntfy.example/house", kind="ntfy")["index"]
    refused = house.owner.post(CALL + method, json={"name": "phone", "url": "file:///house"})
    assert (refused.status_code, refused.json()["field"]) == (400, "url")


@pytest.mark.parametrize(("more", "status"), [(0, 200), (1, 400)])
def test_a_request_is_bounded(house: House, more: int, status: int) -> None:
    body = json.dumps({}).ljust(limits.PAGE_REQUEST_BYTES_MAX + more)
    assert house.owner.post(CALL + "LoginService/ListLogins", content=body).status_code == status
