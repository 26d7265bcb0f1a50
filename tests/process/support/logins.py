"""Browsers without a browser: HTTP clients that log in at a real node by a link."""

from __future__ import annotations

from typing import Any

import httpx

from raftberry.v1 import login_pb2, login_pb2_grpc
from tests.process.support.nodes import READY_TIMEOUT_S, Node, plain_channel, wait_for

CALL = "/api/v1/call/"


def new_link(node: Node, *, read_only: bool = False) -> str:
    with plain_channel(node.socket) as channel:
        request = login_pb2.CreateLoginRequest(read_only=read_only)
        return str(login_pb2_grpc.LoginServiceStub(channel).CreateLogin(request, timeout=60).link)


def secret_of(link: str) -> str:
    return link.partition("#login=")[2]


def page_of(node: Node, **headers: str) -> httpx.Client:
    """Return a client that sends what the node's own page sends."""
    origin = f"http://{node.web_address}"
    # The port is plain. To verify, each client would first load all authorities.
    return httpx.Client(
        base_url=origin,
        verify=False,
        headers={"origin": origin, **headers},
        trust_env=False,
        timeout=READY_TIMEOUT_S,
    )


def fetch(node: Node, path: str, content: str | None = None, **headers: str) -> httpx.Response:
    """Send one request as a program does: a GET, or a POST of the content."""
    method, url = "GET" if content is None else "POST", f"http://{node.web_address}{path}"
    return httpx.request(
        method, url, content=content, headers=headers, verify=False, trust_env=False, timeout=READY_TIMEOUT_S
    )


def store_lines(node: Node, lines: str) -> None:
    """Write lines with times in seconds. Like a real sender, repeat them if the node's deadline passes.

    Any other refusal fails.
    """

    def is_stored() -> bool:
        answer = fetch(node, "/write?precision=s", lines)
        is_late = answer.status_code == 503 and "before its deadline" in answer.text
        assert answer.status_code == 204 or is_late, answer.text
        return answer.status_code == 204

    wait_for("the lines to be stored", is_stored)


def log_in(page: httpx.Client, link: str) -> httpx.Client:
    answer = page.post("/api/v1/session", json={"link": secret_of(link)})
    assert answer.status_code == 200, answer.text
    return page


def call(page: httpx.Client, method: str, **request: object) -> Any:
    answer = page.post(CALL + method, json=request)
    assert answer.status_code == 200, answer.text
    return answer.json()


def role_of(page: httpx.Client) -> str | None:
    role: str | None = page.get("/api/v1/session").json()["role"]
    return role
