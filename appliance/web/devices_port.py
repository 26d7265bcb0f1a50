"""The port for boards that cannot do TLS 1.3. It takes unencrypted writes, with tokens that allow nothing else."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from appliance.ingest.http.tokens import WriteOnlyAccess
from appliance.ingest.influx.handler import SharedIngest, WriteEndpoints
from appliance.ingest.influx.routes import make_app, plain_endpoints
from appliance.node.interfaces import Authorizer
from appliance.node.standby import AnyNode
from appliance.web.server.gate import Gate
from appliance.web.server.plain_posts import PlainPosts
from appliance.web.server.port import WebServer

CONNECTIONS_MAX: Final = 1_200
"""The most connections. A thousand boards may all use the address of one node."""


@asynccontextmanager
async def open_devices(
    address: str, node: AnyNode, access: Authorizer, common: SharedIngest, *, is_any_host_allowed: bool
) -> AsyncIterator[None]:
    """Serve the port while the body runs, unless `address` is empty.

    Raises ConfigurationError if it cannot be opened.
    """
    if not address:
        yield
        return
    writing = WriteEndpoints(node, WriteOnlyAccess(access), common)
    app = make_app(writing, common.tallies.requests)
    gate = Gate(app, is_any_host_allowed=is_any_host_allowed)
    posts = PlainPosts(
        plain_endpoints(writing, common.tallies.requests), is_any_host_allowed=is_any_host_allowed
    )
    async with WebServer(
        gate, address, posts=posts, option="devices.address", connections_max=CONNECTIONS_MAX
    ):
        yield
