"""TLS handshakes take turns, on the loop of a node and on Python's own."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, cast

import pytest
import uvloop

from appliance.host.tls_handshakes import TlsHandshakes
from appliance.model import ClusterId, MemberId
from appliance.security.keyring import Keyring

pytestmark = pytest.mark.slow

Run = Callable[[Coroutine[Any, Any, None]], None]


@pytest.fixture(params=[uvloop.new_event_loop, asyncio.new_event_loop], ids=["uvloop", "asyncio"])
def run(request: pytest.FixtureRequest) -> Iterator[Run]:
    errors: list[object] = []
    loop = request.param()
    loop.set_exception_handler(lambda _, context: errors.append(context))
    yield lambda work: loop.run_until_complete(asyncio.wait_for(work, 120))
    loop.close()
    assert errors == []


@pytest.fixture
def context(tmp_path: Path) -> ssl.SSLContext:
    keyring = Keyring(tmp_path)
    keyring.found(ClusterId(1))
    keyring.ensure(cluster_id=ClusterId(1), member_id=MemberId(1), name="n1", hosts=["localhost"])
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    made.load_cert_chain(keyring.node_file)
    return made


class Receiver(asyncio.Protocol):
    def __init__(self) -> None:
        self.data = b""
        self.has_ended = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        assert self.transport
        self.data += data

    def connection_lost(self, exc: Exception | None) -> None:
        self.has_ended.set()


class Client:
    """A client whose flights the test sends, and the server's task for it."""

    def __init__(
        self,
        handshakes: TlsHandshakes,
        context: ssl.SSLContext,
        version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3,
        timeout_s: float | None = None,
    ) -> None:
        self.socket, accepted = socket.socketpair()
        self.socket.setblocking(False)
        self.receiver = Receiver()
        self.accepting = asyncio.create_task(
            handshakes.accept(accepted, self.receiver, context, timeout_s=timeout_s)
        )
        own = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        own.check_hostname = False
        own.verify_mode = ssl.CERT_NONE
        own.maximum_version = version
        self._incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = own.wrap_bio(self._incoming, self.outgoing)

    async def prepare_flight(self) -> None:
        while True:
            with suppress(ssl.SSLWantReadError):
                self.tls.do_handshake()
            if self.outgoing.pending:
                return
            self._incoming.write(await asyncio.get_running_loop().sock_recv(self.socket, 1 << 16))

    def send(self) -> None:
        self.socket.sendall(self.outgoing.read())

    async def wait_closed(self) -> None:
        with self.socket, suppress(ConnectionError):
            while await asyncio.get_running_loop().sock_recv(self.socket, 1 << 16):
                pass


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_flights_that_arrive_together_are_handled_one_in_a_turn(
    run: Run, context: ssl.SSLContext, version: ssl.TLSVersion
) -> None:
    turn = 0
    steps: Counter[int] = Counter()

    class Counting(ssl.SSLObject):
        def do_handshake(self) -> None:
            # The loop also calls this when the connection opens, without bytes.
            steps[turn] += 1
            super().do_handshake()

    def count_turn() -> None:
        nonlocal turn
        turn += 1
        asyncio.get_running_loop().call_soon(count_turn)

    async def shake_hands() -> None:
        count_turn()
        handshakes = TlsHandshakes()
        clients = [Client(handshakes, context, version) for _ in range(10)]
        while steps.total() < len(clients):
            await asyncio.sleep(0)
        steps.clear()
        for _ in range(2):
            for client in clients:
                await client.prepare_flight()
            for client in clients:
                client.send()
        for client in clients:
            await client.accepting
            client.socket.close()
            await client.receiver.has_ended.wait()

    context.sslobject_class = Counting
    run(shake_hands())
    assert (steps.total(), max(steps.values())) == (20, 1)


def test_data_that_comes_with_the_last_flight_arrives_although_the_client_leaves(
    run: Run, context: ssl.SSLContext
) -> None:
    async def send_and_leave() -> None:
        client = Client(TlsHandshakes(), context)
        await client.prepare_flight()
        client.send()
        await client.prepare_flight()
        client.tls.write(b"21.5")
        with suppress(ssl.SSLWantReadError):
            client.tls.unwrap()
        client.send()
        client.socket.shutdown(socket.SHUT_WR)
        await client.accepting
        await client.receiver.has_ended.wait()
        await client.wait_closed()
        assert client.receiver.data == b"21.5"

    run(send_and_leave())


@pytest.mark.parametrize("turns", range(8))
def test_a_client_that_leaves_at_any_moment_ends_its_handshake(
    run: Run, context: ssl.SSLContext, turns: int
) -> None:
    async def leave() -> None:
        client = Client(TlsHandshakes(), context, timeout_s=1_000)
        await client.prepare_flight()
        if turns % 2:
            client.send()
        for _ in range(turns):
            await asyncio.sleep(0)
        client.socket.close()
        with pytest.raises(ConnectionError):
            await client.accepting

    run(leave())


@pytest.mark.parametrize("turns", range(1, 8))
def test_a_handshake_that_is_cancelled_at_any_moment_closes_its_connection(
    run: Run, context: ssl.SSLContext, turns: int
) -> None:
    async def cancel() -> None:
        client = Client(TlsHandshakes(), context)
        await client.prepare_flight()
        client.send()
        for _ in range(turns):
            await asyncio.sleep(0)
        client.accepting.cancel()
        await client.wait_closed()
        assert client.accepting.cancelled()

    run(cancel())


@pytest.mark.parametrize(
    ("sent", "error"), [(b"GET / HTTP/1.1\r\n\r\n", ssl.SSLError), (b"", ConnectionError)]
)
def test_plain_text_and_silence_end_the_connection(
    run: Run, context: ssl.SSLContext, sent: bytes, error: type[OSError]
) -> None:
    async def fail() -> None:
        client = Client(TlsHandshakes(), context, timeout_s=1_000 if sent else 0.01)
        client.socket.sendall(sent)
        with pytest.raises(error):
            await client.accepting
        await client.wait_closed()

    run(fail())
