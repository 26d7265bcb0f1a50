"""A state behind the web port, for the tests of alarms. Other tests use the real node, through web_port.py."""

from __future__ import annotations

import asyncio
from typing import Any

import httpx

from appliance.errors import PermissionDenied, RateLimited, Unauthenticated
from appliance.model import Role
from appliance.node.access.access import EVERYONE, Caller, Everyone
from appliance.node.standby import StandbyNode
from appliance.node.status.status import NodeStatus
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import Cluster
from tests.web.web_port import web_server


class NoOperator(Everyone):
    """A caller that may read and write everything, but has no right of an operator."""

    def check_operator(self, what: str) -> None:
        raise PermissionDenied(f"{what} needs the operator's right")


class TokenAccess:
    """The access of a cluster with two tokens. They are in a set, so that a test can revoke one."""

    is_required = True

    def __init__(self) -> None:
        self.tokens = {"secret-1": "anna", "secret-2": "prometheus"}
        self.operators = {"anna"}
        self.requests_left = 1_000

    def authorize(self, authorization: str | None) -> Caller:
        name = self.reader((authorization or "").removeprefix("Bearer "))
        return EVERYONE if name in self.operators else NoOperator()

    def reader(self, token: str) -> str:
        if not self.is_reader(token):
            raise Unauthenticated("this token is not known here")
        if self.requests_left <= 0:
            raise RateLimited("token has used up its rate", retry_ms=100)
        self.requests_left -= 1
        return self.tokens[token]

    def is_reader(self, token: str) -> bool:
        return token in self.tokens

    def is_operator(self, token: str) -> bool:
        return self.is_reader(token) and self.tokens[token] in self.operators


def client(node: StateNode, access: TokenAccess | None = None) -> httpx.AsyncClient:
    server = web_server(node)
    if access:
        server.app._app.state.sessions._access = access
    return httpx.AsyncClient(transport=httpx.ASGITransport(server.app), base_url="http://127.0.0.1:7442")


class StateNode(StandbyNode):
    def __init__(self, cluster: Cluster) -> None:
        super().__init__(NodeStatus(name="node-1", role=Role.FOUNDING))
        self.state = cluster.state
        self.cluster = cluster

    def elapsed_ns(self) -> int:
        return self.cluster.state.elapsed_ns

    def write(self, operation: command_pb2.Operation, *, deadline_ns: int | None) -> asyncio.Future[Any]:
        future = asyncio.get_running_loop().create_future()
        (result,) = self.cluster.apply(operation).results
        if result.error is None:
            future.set_result(result)
        else:
            future.set_exception(result.error)
        return future
