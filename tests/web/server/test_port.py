"""The port itself, on loopback: taken, bounded, closed."""

from __future__ import annotations

import asyncio
import errno
import gc
import signal
import socket
import ssl
import weakref
from contextlib import suppress
from pathlib import Path
from typing import cast

import pytest
from starlette.types import Receive, Scope, Send

from appliance.errors import ConfigurationError
from appliance.forward.receiver import parse_receiver, try_receiver
from appliance.forwarding import Cause
from appliance.host import accepting
from appliance.model import ClusterId, MemberId
from appliance.node.status.arrivals import Arrivals
from appliance.security.keyring import Keyring
from appliance.web.server import full_connection
from appliance.web.server import port as server
from appliance.web.server.port import WebServer

REQUEST = b"GET / HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n"


async def hello(_scope: Scope, _receive: Receive, send: Send) -> None:
    await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"2")]})
    await send({"type": "http.response.body", "body": b"ok"})


async def take_all(scope: Scope, receive: Receive, send: Send) -> None:
    while (message := await receive()).get("more_body"):
        pass
    if message["type"] == "http.request":
        await hello(scope, receive, send)


def trusting_client() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


async def test_a_port_in_use_is_a_configuration_error_that_says_what_to_do() -> None:
    first = WebServer(hello, "127.0.0.1:0")
    await first.start()
    with pytest.raises(ConfigurationError, match=r"cannot be opened.*choose another web.address"):
        await WebServer(hello, f"127.0.0.1:{first.port}").start()
    await first.stop()


async def test_the_server_leaves_the_nodes_signal_handlers_alone() -> None:
    before = signal.getsignal(signal.SIGTERM), signal.getsignal(signal.SIGINT)
    web = WebServer(hello, "127.0.0.1:0")
    await web.start()
    assert (signal.getsignal(signal.SIGTERM), signal.getsignal(signal.SIGINT)) == before
    await web.stop()


async def test_one_connection_too_many_is_closed_and_the_others_go_on(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 2)
    async with WebServer(hello, "127.0.0.1:0") as web, asyncio.timeout(60):
        streams = [await asyncio.open_connection("127.0.0.1", web.port) for _ in range(2)]
        for reader, writer in streams:
            writer.write(REQUEST)
            assert (await reader.readuntil(b"ok")).startswith(b"HTTP/1.1 200")
        reader, writer = await asyncio.open_connection("127.0.0.1", web.port)
        writer.write(REQUEST)
        with pytest.raises((ConnectionError, asyncio.IncompleteReadError)):
            await reader.readuntil(b"ok")
        streams[0][1].write(REQUEST)
        assert (await streams[0][0].readuntil(b"ok")).startswith(b"HTTP/1.1 200")


async def test_a_head_without_end_is_refused() -> None:
    async with WebServer(hello, "127.0.0.1:0") as web, asyncio.timeout(60):
        reader, writer = await asyncio.open_connection("127.0.0.1", web.port)
        writer.write(b"GET / HTTP/1.1\r\nx: " + b"y" * (full_connection.HEADERS_BYTES_MAX + 1))
        assert (await reader.read()).startswith(b"HTTP/1.1 431")


@pytest.mark.parametrize(
    "sent",
    [
        b"",
        b"GET / HT",
        REQUEST + b"GET / HT",
        b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\nhalf",
        REQUEST + b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\nhalf",
    ],
    ids=[
        "nothing",
        "half a head",
        "half a second head",
        "half a body",
        "half a second body",
    ],
)
async def test_a_request_that_does_not_come_ends_its_connection(
    monkeypatch: pytest.MonkeyPatch, sent: bytes
) -> None:
    monkeypatch.setattr(server, "REQUEST_S", 0.05)
    # Wait less than KEEP_ALIVE_S, after which an idle connection would be closed anyway.
    async with WebServer(take_all, "127.0.0.1:0") as web, asyncio.timeout(server.KEEP_ALIVE_S / 2):
        reader, writer = await asyncio.open_connection("127.0.0.1", web.port)
        for part in sent.partition(REQUEST)[1:] if REQUEST in sent else (sent,):
            writer.write(part)
            if part == REQUEST:
                assert (await reader.readuntil(b"ok")).startswith(b"HTTP/1.1 200")
        with suppress(ConnectionError):
            assert await reader.read() == b""


async def test_a_slow_but_steady_body_is_accepted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "REQUEST_S", 0.05)
    monkeypatch.setattr(full_connection, "BODY_BYTES_PER_S", 1)
    async with WebServer(take_all, "127.0.0.1:0") as web, asyncio.timeout(60):
        reader, writer = await asyncio.open_connection("127.0.0.1", web.port)
        writer.write(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 5\r\n\r\n")
        for _ in range(5):
            await asyncio.sleep(0.05)
            writer.write(b"x")
        assert (await reader.readuntil(b"ok")).startswith(b"HTTP/1.1 200")


async def test_an_answer_may_take_longer_than_a_request(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "REQUEST_S", 0.02)

    async def slow(scope: Scope, receive: Receive, send: Send) -> None:
        await asyncio.sleep(0.2)
        await hello(scope, receive, send)

    async with WebServer(slow, "127.0.0.1:0") as web, asyncio.timeout(60):
        reader, writer = await asyncio.open_connection("127.0.0.1", web.port)
        writer.write(REQUEST)
        assert (await reader.readuntil(b"ok")).startswith(b"HTTP/1.1 200")


@pytest.fixture
def tls(tmp_path: Path) -> ssl.SSLContext:
    keyring = Keyring(tmp_path)
    keyring.found(ClusterId(1))
    keyring.ensure(cluster_id=ClusterId(1), member_id=MemberId(2), name="a", hosts=["localhost"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(keyring.node_file)
    return context


@pytest.mark.parametrize("ending", ["close", "abort"])
async def test_a_closed_connection_is_freed_without_the_garbage_collector(tls, ending):
    """The collector skips what has lived for a while (host/memory.py), and TLS has a buffer of 256 KiB."""
    async with WebServer(hello, "127.0.0.1:0", tls=lambda _: tls) as web, asyncio.timeout(60):
        reader, writer = await asyncio.open_connection("127.0.0.1", web.port, ssl=trusting_client())
        writer.write(REQUEST)
        await reader.readuntil(b"ok")
        (connection,) = map(weakref.ref, web._connections())
        gc.disable()
        try:
            getattr(writer.transport, ending)()
            while web._connections():
                await asyncio.sleep(0.001)
            assert connection() is None
        finally:
            gc.enable()


async def test_a_handshake_that_does_not_come_ends_its_connection(
    monkeypatch: pytest.MonkeyPatch, tls: ssl.SSLContext
) -> None:
    monkeypatch.setattr(server, "REQUEST_S", 0.05)
    async with WebServer(hello, "127.0.0.1:0", tls=lambda _: tls) as web, asyncio.timeout(60):
        reader, _ = await asyncio.open_connection("127.0.0.1", web.port)
        with suppress(ConnectionError):
            assert await reader.read() == b""


async def test_connections_count_before_their_handshake(
    monkeypatch: pytest.MonkeyPatch, tls: ssl.SSLContext
) -> None:
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 2)
    async with (
        WebServer(hello, "127.0.0.1:0", tls=lambda _: tls) as web,
        asyncio.timeout(server.REQUEST_S / 2),
    ):
        silent = [await asyncio.open_connection("127.0.0.1", web.port) for _ in range(2)]
        reader, _ = await asyncio.open_connection("127.0.0.1", web.port)
        with suppress(ConnectionError):
            assert await reader.read() == b""
        silent[0][1].close()
        trusting = trusting_client()
        while True:
            try:
                reader, writer = await asyncio.open_connection("127.0.0.1", web.port, ssl=trusting)
                break
            except OSError:
                await asyncio.sleep(0.01)
        writer.write(REQUEST)
        assert (await reader.readuntil(b"ok")).startswith(b"HTTP/1.1 200")


async def test_the_port_goes_on_after_the_system_had_no_descriptors(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(accepting, "PAUSE_S", 0.01)
    listener = socket.create_server(("127.0.0.1", 0))
    listener.setblocking(False)
    taken = asyncio.Event()
    failing = FailingOnce(listener)
    acceptor = accepting.Acceptor([cast(socket.socket, failing)], lambda *_: taken.set())
    async with asyncio.timeout(60):
        await asyncio.open_connection(*listener.getsockname())
        await taken.wait()
    assert failing.attempts == 2
    acceptor.close()


class FailingOnce:
    """A listener whose first accept finds no free descriptor."""

    def __init__(self, listener: socket.socket) -> None:
        self._listener, self.attempts = listener, 0
        self.fileno, self.close, self.getsockname = listener.fileno, listener.close, listener.getsockname

    def accept(self) -> tuple[socket.socket, object]:
        self.attempts += 1
        if self.attempts == 1:
            raise OSError(errno.EMFILE, "Too many open files")
        return self._listener.accept()


async def test_stop_ends_an_answer_without_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "STOP_S", 0.05)

    async def endless(_scope: Scope, _receive: Receive, send: Send) -> None:
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": b"first", "more_body": True})
        await asyncio.Event().wait()

    async with WebServer(endless, "127.0.0.1:0") as web, asyncio.timeout(60):
        reader, writer = await asyncio.open_connection("127.0.0.1", web.port)
        writer.write(REQUEST)
        await reader.readuntil(b"first")
        await web.stop()
        await reader.read()
    with pytest.raises(OSError):
        await asyncio.open_connection("127.0.0.1", web.port)


@pytest.mark.parametrize(
    ("head", "location"),
    [
        (b"GET / HTTP/1.1\r\nHost: pi-1.local:7442", b"https://pi-1.local:7442/"),
        (b"HEAD /ca.pem?p=secret HTTP/1.1\r\nHost: [::1]:7442", b"https://[::1]:7442/ca.pem"),
        (b"GET / HTTP/1.1\r\nHost: pi-1\r\nAuthorization: Bearer x", None),
        (b"POST /write HTTP/1.1\r\nHost: pi-1", None),
        (b"GET / HTTP/1.1\r\nHost: pi-1@example.org", None),
        (b"GET .example.org/ HTTP/1.1\r\nHost: pi-1", None),
        (b"GET / HTTP/1.0", None),
    ],
)
async def test_an_encrypted_port_leads_browsers_to_https_and_refuses_programs(
    tls: ssl.SSLContext, head: bytes, location: bytes | None
) -> None:
    async with WebServer(hello, "127.0.0.1:0", tls=lambda _: tls) as web, asyncio.timeout(60):
        reader, writer = await asyncio.open_connection("127.0.0.1", web.port)
        writer.write(head + b"\r\n\r\n")
        answer = await reader.read()
    writer.close()
    assert answer.startswith(b"HTTP/1.1 307 " if location else b"HTTP/1.1 400 ")
    assert b"location: %s\r\n" % location in answer if location else b"\nlocation:" not in answer
    assert answer.endswith(b"\r\n\r\n" if head.startswith(b"HEAD") else b"use https://\n")


async def test_a_forwarding_cluster_understands_the_refusal_of_plain_http(tls: ssl.SSLContext) -> None:
    async with WebServer(hello, "127.0.0.1:0", tls=lambda _: tls) as web:
        failure = await asyncio.to_thread(
            try_receiver, parse_receiver(f"http://127.0.0.1:{web.port}/write", {})
        )
    assert failure.cause is Cause.NEEDS_TLS


async def test_the_record_of_arrivals_tells_of_programs_whose_encryption_fails(tls: ssl.SSLContext) -> None:
    arrivals = Arrivals()
    web = WebServer(hello, "127.0.0.1:0", tls=lambda _: tls, arrivals=arrivals)
    await web.start()

    async def reasons_become(*wanted: str) -> None:
        while tuple(each.reason for each in arrivals.report().refusals) != wanted:
            await asyncio.sleep(0.001)

    async with asyncio.timeout(60):
        for head in (b"GET / HTTP/1.1", b"POST /write HTTP/1.1"):
            reader, writer = await asyncio.open_connection("127.0.0.1", web.port)
            writer.write(head + b"\r\nHost: pi-1\r\n\r\n")
            await reader.read()
            writer.close()
        assert [(each.reason, each.count) for each in arrivals.report().refusals] == [("encryption", 1)]
        client = ssl.create_default_context()
        with pytest.raises(ssl.SSLCertVerificationError):
            await asyncio.to_thread(shake_hands, client, web.port)
        await reasons_become("certificate", "encryption")
        _, writer = await asyncio.open_connection("127.0.0.1", web.port, ssl=trusting_client())
        await reasons_become("encryption")
        writer.close()
    await web.stop()


def shake_hands(client: ssl.SSLContext, port: int) -> None:
    with socket.create_connection(("127.0.0.1", port), 60) as plain:
        client.wrap_socket(plain, server_hostname="pi-1").close()


def read_answer_and_stay(port: int, request: bytes) -> socket.socket:
    """Read until the server ends TLS, and do not reply to that. Return the plain socket."""
    with trusting_client().wrap_socket(socket.create_connection(("127.0.0.1", port), 60)) as secured:
        secured.sendall(request)
        while secured.recv(4096):
            pass
        return socket.socket(fileno=secured.detach())


async def test_stop_ends_a_tls_connection_that_is_closing(
    tls: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server, "STOP_S", 600)  # also the time limit of a TLS shutdown
    last_request = b"GET / HTTP/1.1\r\nhost: pi-1\r\nconnection: close\r\n\r\n"
    async with WebServer(hello, "127.0.0.1:0", tls=lambda _: tls) as web, asyncio.timeout(60):
        with await asyncio.to_thread(read_answer_and_stay, web.port, last_request) as plain:
            await web.stop()
            plain.setblocking(False)
            assert await asyncio.get_running_loop().sock_recv(plain, 1) == b""


async def test_stop_completes_though_parser_and_route_both_closed_a_tls_connection(
    tls: ssl.SSLContext, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", server.log.name)
    broken_request = b"POST / HTTP/1.1\r\nhost: pi-1\r\ntransfer-encoding: chunked\r\n\r\nno size\r\n"
    async with WebServer(hello, "127.0.0.1:0", tls=lambda _: tls) as web:
        with await asyncio.to_thread(read_answer_and_stay, web.port, broken_request):
            await web.stop()
    assert "web port closed" in caplog.text
