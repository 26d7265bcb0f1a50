"""The bounds of both ports take effect in gRPC's core. Each test sets one of them low and sees it act.

The core ignores options whose names it does not know. Only an effect shows that an option is spelled correctly.
"""

from __future__ import annotations

import asyncio
import os
import socket
import struct
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from typing import Any, Final

import grpc
import pytest
from grpc import aio

from appliance.api import server as client_port
from appliance.api.connections import ConnectionWatch
from appliance.peers import wire
from appliance.rpc import Call, Server
from tests.rpc.http2 import frame

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes.fromhex("000000040000000000")
SETTINGS: Final = 4
PING: Final = 6
GOAWAY: Final = 7
MAX_CONCURRENT_STREAMS: Final = 3
PATIENCE_S: Final = 60.0

PORTS = {"client": client_port._OPTIONS, "peer": tuple(wire.server_options(wire.PeerOptions()))}


async def echo(request: bytes, _call: Call) -> bytes:
    return request


@asynccontextmanager
async def serving(port: str, **small: int) -> AsyncIterator[int]:
    """Serve a port with a node's options, except for those given here. Yields the port's number."""
    options: dict[str, Any] = dict(PORTS[port])
    for name, value in small.items():
        full = next(known for known in options if known.endswith(f".{name}"))
        options[full] = value
    handler = grpc.method_handlers_generic_handler(
        "test", {"call": grpc.unary_unary_rpc_method_handler(echo)}
    )
    server = Server((handler,), options=tuple(options.items()))
    where = server.listen("127.0.0.1:0")
    server.start()
    try:
        yield where
    finally:
        await server.stop(None)


def connect(port: int) -> socket.socket:
    return socket.create_connection(("127.0.0.1", port), timeout=PATIENCE_S)


def frames(connection: socket.socket) -> Iterator[tuple[int, bytes]]:
    """Yield (type, payload) of HTTP/2 frames until the other side closes. Raises TimeoutError.

    Source: RFC 9113, section 4.1.
    """
    with connection, connection.makefile("rb") as stream:
        try:
            while head := stream.read(9):
                yield head[3], stream.read(int.from_bytes(head[:3], "big"))
        except ConnectionError:
            return


def until_closed(connections: Sequence[socket.socket]) -> list[list[int]]:
    return [[kind for kind, _ in frames(one)] for one in connections]


def greeted(port: int) -> socket.socket:
    connection = connect(port)
    connection.sendall(PREFACE)
    return connection


@pytest.mark.parametrize("port", PORTS)
async def test_a_silent_connection_is_closed_after_the_handshake_timeout(port: str) -> None:
    async with serving(port, server_handshake_timeout_ms=100) as where:
        assert PREFACE[:24] not in await asyncio.to_thread(lambda: until_closed([connect(where)]))


@pytest.mark.parametrize("port", PORTS)
async def test_a_connection_above_the_maximum_is_closed(port: str) -> None:
    async with serving(port, max_allowed_incoming_connections=2) as where:
        held = [await asyncio.to_thread(greeted, where) for _ in range(2)]
        for one in held:
            await asyncio.to_thread(lambda one=one: one.recv(1, socket.MSG_PEEK))
        assert SETTINGS not in (await asyncio.to_thread(lambda: until_closed([greeted(where)])))[0]
        for one in held:
            one.close()


@pytest.mark.parametrize(("count", "is_told"), [(2, False), (3, True), (4, True)])
async def test_a_port_with_all_its_connections_is_a_problem(count: int, is_told: bool) -> None:
    watch = ConnectionWatch(3)
    async with serving("client", max_allowed_incoming_connections=3) as where:
        with ExitStack() as held:
            for _ in range(count):
                connection = held.enter_context(greeted(where))
                with suppress(ConnectionError):
                    await asyncio.to_thread(connection.recv, 1)
            await watch.count(where)
            assert [problem.code for problem in watch.problems()] == ["connection_limit"] * is_told
            await watch.count(0)
            assert not watch.problems()


@pytest.mark.slow
async def test_thousands_of_calls_that_arrive_while_the_loop_is_busy_are_all_answered() -> None:
    async with serving("client", max_concurrent_streams=5_000) as where:
        with grpc.insecure_channel(f"127.0.0.1:{where}") as channel:
            call: Any = channel.unary_unary("/test/call")
            await asyncio.to_thread(call, b"")
            # Nothing is awaited here, so the server's loop takes none of them.
            calls = [call.future(b"x", timeout=PATIENCE_S) for _ in range(3_500)]
            codes = await asyncio.to_thread(lambda: {one.code() for one in calls})
    assert codes == {grpc.StatusCode.OK}


async def test_a_connection_without_a_call_is_sent_goaway() -> None:
    async with serving("client", max_connection_idle_ms=100) as where:
        (kinds,) = await asyncio.to_thread(lambda: until_closed([greeted(where)]))
    assert GOAWAY in kinds


def answer_to_pings(port: int, count: int | None) -> bytes:
    """Send each ping after the answer to the last. Return the reason of a GOAWAY, or nothing if all are answered."""
    connection, ping = greeted(port), frame(PING, bytes(8))
    connection.sendall(ping)
    answered = 0
    for kind, payload in frames(connection):
        if kind == GOAWAY:
            return payload[8:]
        if kind == PING and payload == bytes(8):
            answered += 1
            if answered == count:
                return b""
            time.sleep(0.01)
            with suppress(ConnectionError):
                connection.sendall(ping)
    raise AssertionError("the connection was closed without a reason")


ANY_PING_INTERVAL: Final = {
    "min_ping_interval_without_data_ms": 0,
    "min_recv_ping_interval_without_data_ms": 0,
}


async def test_a_client_without_a_call_may_ping() -> None:
    async with serving("client", **ANY_PING_INTERVAL) as where:
        assert await asyncio.to_thread(answer_to_pings, where, 6) == b""


async def test_a_client_that_pings_too_often_is_sent_goaway() -> None:
    async with serving("client") as where:
        assert await asyncio.to_thread(answer_to_pings, where, None) == b"too_many_pings"


async def test_pings_keep_no_idle_connection_open() -> None:
    async with serving("client", max_connection_idle_ms=100, **ANY_PING_INTERVAL) as where:
        assert await asyncio.to_thread(answer_to_pings, where, None) == b"connection idle"


async def test_a_client_is_told_how_many_concurrent_calls_it_may_have() -> None:
    async with serving("client", max_concurrent_streams=7) as where:
        kind, payload = await asyncio.to_thread(lambda: next(frames(greeted(where))))
    assert kind == SETTINGS
    settings = dict(struct.iter_unpack(">HI", payload))
    assert settings[MAX_CONCURRENT_STREAMS] == 7


async def test_an_idle_peer_is_sent_a_ping() -> None:
    async with serving("peer", keepalive_time_ms=100) as where:
        assert await asyncio.to_thread(lambda: PING in (kind for kind, _ in frames(greeted(where))))


@pytest.mark.parametrize("port", PORTS)
async def test_the_kernel_drops_a_connection_whose_data_is_not_acknowledged(port: str) -> None:
    async with serving(port, keepalive_timeout_ms=12_345) as where:
        client = await asyncio.to_thread(greeted, where)
        with client:
            await asyncio.to_thread(client.recv, 1)
            accepted = accepted_from(client)
            with accepted:
                assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 12_345


def accepted_from(client: socket.socket) -> socket.socket:
    """Return the server's end of the client's connection, as a second descriptor in this process."""
    for name in os.listdir("/proc/self/fd"):
        with suppress(OSError):
            found = socket.socket(fileno=os.dup(int(name)))
            with suppress(OSError):
                if found.getpeername()[1:2] == client.getsockname()[1:2]:
                    return found
            found.close()
    raise AssertionError("the server has no socket of this client")


@pytest.mark.parametrize("port", PORTS)
@pytest.mark.slow
async def test_a_message_above_the_bound_is_refused_and_one_at_it_is_not(port: str) -> None:
    async with (
        serving(port, max_receive_message_length=1_000) as where,
        aio.insecure_channel(f"127.0.0.1:{where}") as channel,
    ):
        call: Any = channel.unary_unary("/test/call")
        assert len(await call(bytes(1_000))) == 1_000
        with pytest.raises(aio.AioRpcError) as refused:
            await call(bytes(1_001))
    assert refused.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
