"""The private parts of uvicorn and h11 that the web server relies on. Check each again when a version changes."""

from __future__ import annotations

import asyncio
import inspect
import socket
from collections.abc import AsyncIterator
from typing import Any

import h11
import pytest
import uvicorn
from msgspec import Struct, field
from uvicorn.protocols.http.flow_control import HIGH_WATER_LIMIT, FlowControl
from uvicorn.protocols.http.h11_impl import H11Protocol
from uvicorn.server import ServerState

from appliance.web.server import plain_posts

GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"


def post(body_bytes: int) -> bytes:
    return b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % body_bytes


class Noting(H11Protocol):
    """Counts the calls of the hooks that the server overrides."""

    completed = 0
    handled = 0
    refused = 0

    def handle_events(self) -> None:
        self.handled += 1
        super().handle_events()

    def send_400_response(self, msg: str) -> None:
        self.refused += 1

    def on_response_complete(self) -> None:
        self.completed += 1
        super().on_response_complete()


class Connection(Struct, dict=True):
    """uvicorn's protocol on one end of a pair of sockets. Its application answers when the test lets it."""

    client: socket.socket
    state: ServerState = field(default_factory=ServerState)
    may_answer: asyncio.Event = field(default_factory=asyncio.Event)

    async def app(self, scope: Any, receive: Any, send: Any) -> None:
        await self.may_answer.wait()
        await send({"type": "http.response.start", "status": 204})
        await send({"type": "http.response.body"})

    async def answer(self) -> bytes:
        self.may_answer.set()
        await asyncio.gather(*self.state.tasks)
        return await asyncio.get_running_loop().sock_recv(self.client, 1000)


@pytest.fixture
async def connection() -> AsyncIterator[Connection]:
    """Hand an open transport over to uvicorn, as plain_connection.py does."""
    client, served = socket.socketpair()
    client.setblocking(False)
    made = Connection(client)
    config = uvicorn.Config(
        made.app, ws="none", lifespan="off", interface="asgi3", log_config=None, timeout_keep_alive=3600
    )
    config.load()
    transport, _ = await asyncio.get_running_loop().connect_accepted_socket(asyncio.Protocol, served)
    made.protocol = Noting(config, made.state, app_state={})
    transport.set_protocol(made.protocol)
    made.protocol.connection_made(transport)
    with client:
        yield made
        made.may_answer.set()
        await asyncio.gather(*made.state.tasks)
        transport.abort()
        await asyncio.sleep(0)


def test_the_unparsed_bytes_of_h11_can_be_seen_and_dropped() -> None:
    parser = h11.Connection(h11.SERVER)
    parser.receive_data(b"\r\n" + GET)
    buffer = parser._receive_buffer
    buffer.maybe_extract_at_most(2)
    assert (buffer._data, len(buffer)) == (GET, len(GET))
    assert isinstance(parser.next_event(), h11.Request)


def test_the_protocol_takes_the_arguments_that_the_server_passes() -> None:
    assert list(inspect.signature(H11Protocol).parameters)[:3] == ["config", "server_state", "app_state"]


def test_a_plain_request_may_buffer_as_much_as_uvicorn_does() -> None:
    assert plain_posts.BODY_BYTES_MAX == HIGH_WATER_LIMIT


async def test_a_new_connection_is_registered_and_is_neither_idle_nor_answered(
    connection: Connection,
) -> None:
    protocol = connection.protocol
    assert connection.state.connections == {protocol}
    assert protocol.loop is asyncio.get_running_loop()
    assert (protocol.cycle, protocol.timeout_keep_alive_task) == (None, None)


async def test_a_lost_connection_is_no_longer_registered(connection: Connection) -> None:
    connection.protocol.transport.abort()
    await asyncio.sleep(0)
    assert connection.state.connections == set()


async def test_the_cycle_says_whether_the_body_is_still_arriving(connection: Connection) -> None:
    protocol = connection.protocol
    protocol.data_received(post(2) + b"a")
    assert protocol.cycle.more_body
    protocol.data_received(b"b")
    assert not protocol.cycle.more_body
    assert not protocol.cycle.response_complete
    assert len(connection.state.tasks) == 1


async def test_a_connection_is_idle_from_its_response_to_the_next_byte(connection: Connection) -> None:
    protocol = connection.protocol
    protocol.data_received(GET)
    assert (protocol.completed, protocol.timeout_keep_alive_task) == (0, None)
    assert (await connection.answer()).startswith(b"HTTP/1.1 204")
    assert protocol.completed == 1
    assert protocol.cycle.response_complete
    assert protocol.timeout_keep_alive_task is not None
    protocol.data_received(b"G")
    assert protocol.timeout_keep_alive_task is None


async def test_reading_pauses_when_the_application_leaves_too_much_of_a_body(connection: Connection) -> None:
    protocol = connection.protocol
    protocol.data_received(post(2 * HIGH_WATER_LIMIT) + bytes(HIGH_WATER_LIMIT))
    assert not protocol.flow.read_paused
    protocol.data_received(b"a")
    assert protocol.flow.read_paused


async def test_shutdown_closes_a_connection_without_a_request_at_once(connection: Connection) -> None:
    connection.protocol.shutdown()
    assert connection.protocol.transport.is_closing()


async def test_shutdown_lets_a_request_in_progress_be_answered(connection: Connection) -> None:
    protocol = connection.protocol
    protocol.data_received(GET)
    protocol.shutdown()
    assert not protocol.transport.is_closing()
    assert (await connection.answer()).startswith(b"HTTP/1.1 204")
    assert protocol.transport.is_closing()


async def test_parser_flow_control_and_application_can_be_replaced(connection: Connection) -> None:
    protocol, paths = connection.protocol, []

    async def app(scope: Any, receive: Any, send: Any) -> None:
        paths.append(scope["path"])
        await connection.app(scope, receive, send)

    parser, flow = h11.Connection(h11.SERVER), FlowControl(protocol.transport)
    protocol.conn, protocol.flow, protocol.app = parser, flow, app
    protocol.data_received(GET)
    assert parser.their_state is h11.DONE
    assert protocol.cycle.flow is flow
    assert flow._transport is protocol.transport
    await connection.answer()
    assert paths == ["/"]


async def test_events_are_handled_after_new_bytes_and_after_a_response(connection: Connection) -> None:
    protocol = connection.protocol
    protocol.data_received(GET + GET)
    assert (protocol.handled, protocol.flow.read_paused) == (1, True)
    await connection.answer()
    assert protocol.handled > 1


async def test_a_request_that_h11_cannot_read_reaches_the_hook_for_refusals(connection: Connection) -> None:
    connection.protocol.data_received(b"no request\r\n\r\n")
    assert connection.protocol.refused == 1


async def test_the_cycle_keeps_a_complete_body_after_the_client_has_left(connection: Connection) -> None:
    protocol = connection.protocol
    protocol.data_received(post(2) + b"ab")
    protocol.transport.abort()
    await asyncio.sleep(0)
    assert await protocol.cycle.receive() == {"type": "http.disconnect"}
    assert (protocol.cycle.body, protocol.cycle.more_body) == (b"ab", False)
