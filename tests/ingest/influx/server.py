"""The write endpoints over a node for tests."""

from __future__ import annotations

from typing import Any

import httpx
from starlette.applications import Starlette

from appliance.ingest.http.tokens import WriteOnlyAccess
from appliance.ingest.influx.handler import SharedIngest, WriteEndpoints
from appliance.ingest.influx.routes import make_routes
from appliance.node.access.access import Access
from appliance.node.access.tokens import hash_token
from appliance.state.access import TokenRecord, token_message
from appliance.times.clock import system_clock
from raftberry.internal.v1 import command_pb2
from tests.ingest.fake_node import FakeNode


class Server:
    """The routes over one node. They require a token once the test has added one."""

    def __init__(
        self, node: FakeNode | None = None, *, is_token_required: bool = False, is_write_only: bool = False
    ) -> None:
        self.node = node or FakeNode()
        common = SharedIngest()
        self.tallies = common.tallies
        access = Access(lambda: self.node.state.access, system_clock, is_token_required=is_token_required)
        self.writing = WriteEndpoints(self.node, WriteOnlyAccess(access) if is_write_only else access, common)
        app: Any = Starlette(routes=make_routes(self.writing, self.tallies.requests))
        self.http = httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://pi")

    def add_token(self, text: str, **rights: object) -> None:
        record = TokenRecord(name=f"name-{text}", hash=hash_token(text), **rights)  # type: ignore[arg-type]
        self.node.apply(command_pb2.Operation(create_token=token_message(record)))

    async def write(self, body: str | bytes, path: str = "/write", **options: Any) -> httpx.Response:
        return await self.http.post(path, content=body, **options)
