"""Plain requests get the answers that uvicorn and Starlette would give, within the same limits."""

from __future__ import annotations

import asyncio
import random
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import h11
import pytest
from starlette.responses import Response

from appliance.ingest.influx.routes import make_app, plain_endpoints
from appliance.web.server import port as server
from appliance.web.server.gate import Gate
from appliance.web.server.plain_posts import BODY_BYTES_MAX, Endpoint, PlainPosts, PostHead
from tests.ingest.line_port import line_port

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
TOKEN = "Authorization: Token good"
CLOSE = "Connection: close"


def post(*headers: str, body: str = "a x=1", target: str = "/write", host: str = "pi") -> bytes:
    lines = [f"POST {target} HTTP/1.1", f"Host: {host}", f"Content-Length: {len(body)}", *headers, "", body]
    return "\r\n".join(lines).encode()


@asynccontextmanager
async def port(endpoints: dict[str, Endpoint] | None = None) -> AsyncIterator[server.WebServer]:
    """Serve the write paths. endpoints: those for plain requests, in place of the real ones."""
    async with line_port(is_token_required=True) as ingest:
        await ingest.add_token("good", write=("a",))
        requests = ingest.tallies.requests
        gate = Gate(make_app(ingest.writing, requests), is_any_host_allowed=False)
        plain = plain_endpoints(ingest.writing, requests) if endpoints is None else endpoints
        posts = PlainPosts(plain, is_any_host_allowed=False)
        async with server.WebServer(gate, "127.0.0.1:0", posts=posts) as web:
            yield web


async def send(web: server.WebServer, *pieces: bytes) -> Streams:
    reader, writer = await asyncio.open_connection("127.0.0.1", web.port)
    for piece in pieces:
        writer.write(piece)
        await asyncio.sleep(0)
    return reader, writer


async def answers(web: server.WebServer, *pieces: bytes) -> bytes:
    """Return all that the port sends until it ends the connection, in lower case."""
    reader, writer = await send(web, *pieces)
    received = b""
    with suppress(ConnectionError):
        received = await reader.read()
    writer.close()
    return received.lower()


async def echo(_: PostHead, body: bytes, _address: str) -> Response:
    return Response(b"<%b>" % body)


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (post(TOKEN, CLOSE), 204),
        (post(TOKEN).replace(b"1.1", b"1.0"), 204),
        (post(CLOSE, target="/api/v2/write?u=&p=g%6Fod"), 204),
        (post(TOKEN, CLOSE, body=""), 204),
        (post(TOKEN, CLOSE, body='a x="text"'), 204),
        (post(TOKEN, CLOSE).replace(b"\r\n", b"\n"), 204),
        (post(TOKEN, "Connection: Upgrade, close", "Upgrade: h2c"), 204),
        (post(TOKEN, CLOSE, "X: " + "y" * 3_000), 204),
        (post(TOKEN, CLOSE, body="a" * 182 + " x"), 400),
        (post(TOKEN, CLOSE, target="/write?precision=x"), 400),
        (post(TOKEN, CLOSE, "Content-Length: 1"), 400),
        (post(TOKEN, CLOSE, "Content-Encoding: gzip"), 400),
        (post(TOKEN, CLOSE, "Origin: http://["), 400),
        (post(CLOSE), 401),
        (post(TOKEN, CLOSE, body="b x=1"), 403),
        (post(TOKEN, CLOSE, "Origin: http://other.example"), 403),
        (post(TOKEN, CLOSE, host="other.example"), 421),
        (post(TOKEN, CLOSE, host="["), 421),
        (post(TOKEN, CLOSE, "X-Forwarded-For: 192.168.1.20"), 421),
        pytest.param(post(TOKEN, CLOSE).replace(b"HTTP/1.1", b"HTTP/1.0"), 421, id="a bare nginx"),
    ],
    ids=lambda one: one if isinstance(one, int) else "request",
)
async def test_a_request_has_the_same_answer_on_both_ways(sent: bytes, status: int) -> None:
    async with port() as plain, port({}) as full:
        answer = await answers(plain, sent)
        assert answer.startswith(b"http/1.1 %d" % status)
        assert answer == await answers(full, sent)


def test_h11_reads_every_recognised_head_alike() -> None:
    posts = PlainPosts({"/write": echo}, is_any_host_allowed=True)
    rng = random.Random(0)
    recognised_count = 0
    for _ in range(3_000):
        head = post(TOKEN, CLOSE, target="/write?db=x").decode().removesuffix("a x=1")
        place = rng.randrange(len(head))
        head = (
            head[:place] + rng.choice([*" \t\r\n:,+-0x\0\xb2", "\r\n", ""]) + head[place + rng.randrange(2) :]
        )
        if found := posts.recognise(head):
            recognised_count += 1
            connection = h11.Connection(h11.SERVER)
            connection.receive_data(head.encode("latin-1") + b"x" * found.body_bytes + b"next")
            request = connection.next_event()
            assert {name.decode(): value.decode() for name, value in request.headers} == found.headers
            while (event := connection.next_event()) != h11.EndOfMessage():
                assert isinstance(event, h11.Data)
            assert connection.trailing_data[0] == b"next"
    assert recognised_count > 300


@pytest.mark.parametrize("size", [1, 7, 1_000])
async def test_requests_in_pieces_and_in_a_row_are_answered_in_order(size: int) -> None:
    sent = post(body="one") + post(body="two") + b"GET /ready HTTP/1.0\r\nHost: pi\r\n\r\n"
    async with port({"/write": echo}) as web:
        received = await answers(web, *(sent[start : start + size] for start in range(0, len(sent), size)))
    assert received.index(b"<one>") < received.index(b"<two>") < received.index(b'"ready"')


@pytest.mark.parametrize("size", [1, 1_000])
@pytest.mark.parametrize("line_end", [b"\r\n", b"\n", b"\r\n\r\n"])
@pytest.mark.parametrize("endpoints", [None, {}], ids=["plain", "full"])
async def test_a_line_end_after_a_body_is_ignored(
    endpoints: dict[str, Endpoint] | None, line_end: bytes, size: int
) -> None:
    sent = line_end.join([post(TOKEN), post(), post(TOKEN), post(TOKEN, CLOSE)])
    async with port(endpoints) as web:
        received = await answers(web, *(sent[start : start + size] for start in range(0, len(sent), size)))
    assert re.findall(rb"http/1.1 (\d+)", received) == [b"204", b"401", b"204", b"204"]


@pytest.mark.parametrize(("more", "status"), [(-1, 200), (0, 200), (1, 204)])
async def test_a_large_body_is_not_plain(more: int, status: int) -> None:
    async with port({"/write": echo}) as web:
        answer = await answers(web, post(TOKEN, CLOSE, body="\n" * (BODY_BYTES_MAX + more)))
    assert answer.startswith(b"http/1.1 %d" % status)


@pytest.mark.parametrize(
    ("limit", "sent"),
    [
        ("REQUEST_S", post()[:9]),
        ("REQUEST_S", post()[:-1]),
        ("REQUEST_S", post() + b"PO"),
        ("KEEP_ALIVE_S", post()),
    ],
)
async def test_a_silent_connection_ends(monkeypatch: pytest.MonkeyPatch, limit: str, sent: bytes) -> None:
    monkeypatch.setattr(server, "REQUEST_S", 0.05)
    monkeypatch.setattr(server, "KEEP_ALIVE_S", 0.1 if limit == "KEEP_ALIVE_S" else 3_600)
    async with port({"/write": echo}) as web, asyncio.timeout(60):
        assert (await answers(web, sent)).count(b"http/1.1") <= sent.count(post())


async def test_a_request_in_progress_counts_as_a_connection_and_is_answered_at_the_stop(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 2)
    monkeypatch.setattr(server, "STOP_S", 60)
    begun = asyncio.Semaphore(0)
    released = asyncio.Event()

    async def held(head: PostHead, body: bytes, address: str) -> Response:
        begun.release()
        await released.wait()
        return await echo(head, body, address)

    async with port({"/write": held}) as web:
        staying = await send(web, post())
        await begun.acquire()
        leaving = await send(web, post())
        await begun.acquire()
        leaving[1].write_eof()
        await leaving[0].read()
        assert await answers(web, b"GET /ping HTTP/1.0\r\n\r\n") == b""
        asyncio.get_running_loop().call_soon(released.set)
    assert (await staying[0].read()).endswith(b"<a x=1>")


async def test_a_bug_is_logged_and_its_text_is_not_sent(caplog: pytest.LogCaptureFixture) -> None:
    async def broken(*_: object) -> Response:
        raise KeyError("inner detail")

    async with port({"/write": broken}) as web:
        answer = await answers(web, post(CLOSE))
    assert answer.startswith(b"http/1.1 500")
    assert b"inner detail" not in answer
    assert "inner detail" in caplog.text
