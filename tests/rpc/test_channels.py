"""Channels to nodes use no proxy, and both ends notice when the other one freezes."""

from __future__ import annotations

import asyncio
import socket

import grpc
import pytest
from grpc import aio

from appliance.api import server as client_port
from appliance.rpc import Call, Server
from raftberry_grpc.channels import (
    KEEPALIVE_S,
    KEEPALIVE_TIMEOUT_S,
    keepalive,
    open_aio_channel,
    open_channel,
)
from tests.rpc.http2 import PREFACE, SETTINGS, FreezingServer, call, frame, frames

NOTICED_S = 45.0
"""The limit for a test to notice a frozen process. The tests set fractions of a second; gRPC's default is a minute."""


async def echo(request: bytes, _call: Call) -> bytes:
    return request


@pytest.fixture
def proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    """Set the proxy for all traffic to a port without a listener."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"http://127.0.0.1:{free.getsockname()[1]}"
    for name in ("http_proxy", "https_proxy", "grpc_proxy", "HTTP_PROXY", "HTTPS_PROXY"):
        monkeypatch.setenv(name, address)
    for name in ("no_proxy", "NO_PROXY", "no_grpc_proxy"):
        monkeypatch.delenv(name, raising=False)


@pytest.mark.usefixtures("proxy")
async def test_a_node_is_reached_without_the_proxy_of_the_environment() -> None:
    handlers = {"call": grpc.unary_unary_rpc_method_handler(echo)}
    server = Server((grpc.method_handlers_generic_handler("test", handlers),))
    target = f"127.0.0.1:{server.listen('127.0.0.1:0')}"
    server.start()

    def ask() -> bytes:
        with open_channel(target) as channel:
            answer: bytes = channel.unary_unary("/test/call")(b"plain", timeout=NOTICED_S)
            return answer

    assert await asyncio.to_thread(ask) == b"plain"
    async with open_aio_channel(target) as channel:
        assert await channel.unary_unary("/test/call")(b"aio", timeout=NOTICED_S) == b"aio"
    await server.stop(None)


@pytest.mark.parametrize("answered_ping_count", [0, 4])
@pytest.mark.slow
async def test_an_idle_watch_notices_a_node_that_freezes(answered_ping_count: int) -> None:
    """The second case freezes after four answered pings: by default gRPC sends only two on an idle stream."""
    node = FreezingServer(answered_ping_count)
    async with open_aio_channel(f"127.0.0.1:{node.port}", options=keepalive(0.1, 0.2)) as channel:
        with pytest.raises(aio.AioRpcError) as broken:
            async for _ in channel.unary_stream("/test/watch")(b"", timeout=NOTICED_S):
                pass
    node.close()
    assert broken.value.code() is grpc.StatusCode.UNAVAILABLE


async def test_a_node_drops_a_watcher_that_freezes() -> None:
    left = asyncio.Event()

    async def watch(_request: bytes, _call: Call) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            left.set()

    options = {**dict(client_port._OPTIONS), **dict(keepalive(0.1, 0.2))}
    handlers = {"watch": grpc.unary_stream_rpc_method_handler(watch)}
    server = Server((grpc.method_handlers_generic_handler("test", handlers),), options=tuple(options.items()))
    port = server.listen("127.0.0.1:0")
    server.start()
    with socket.create_connection(("127.0.0.1", port)) as watcher:
        watcher.sendall(PREFACE + frame(SETTINGS) + call("/test/watch", b""))
        async with asyncio.timeout(NOTICED_S):
            await left.wait()
    await server.stop(None)


def test_a_frozen_node_is_noticed_within_18_seconds_and_a_frozen_watcher_within_80() -> None:
    assert KEEPALIVE_S + KEEPALIVE_TIMEOUT_S == 18
    options = dict(client_port._OPTIONS)
    assert options["grpc.keepalive_time_ms"] + options["grpc.http2.ping_timeout_ms"] == 80_000


async def test_a_response_is_compressed_when_its_handler_asks_for_it() -> None:
    async def answer(_request: bytes, context: Call) -> bytes:
        context.set_compression(grpc.Compression.Gzip)
        return bytes(10_000)

    handlers = {"call": grpc.unary_unary_rpc_method_handler(answer)}
    server = Server((grpc.method_handlers_generic_handler("test", handlers),))
    port = server.listen("127.0.0.1:0")
    server.start()

    def ask() -> bytes:
        client = socket.create_connection(("127.0.0.1", port), timeout=NOTICED_S)
        client.sendall(PREFACE + frame(SETTINGS) + call("/test/call", b"", grpc_accept_encoding="gzip"))
        return next(payload for kind, _, payload in frames(client) if kind == 0)

    body = await asyncio.to_thread(ask)
    assert body[0] == 1, "the flag of a compressed message"
    assert len(body) < 100
    await server.stop(None)
