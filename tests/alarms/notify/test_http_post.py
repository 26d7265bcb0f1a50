"""Requests to receivers on loopback: good ones, slow ones, and ones with invalid answers."""

from __future__ import annotations

import logging
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from appliance.alarms.notify.connections import NotSent, Withheld
from appliance.alarms.notify.http_post import HttpPost
from appliance.alarms.notify.requests import Body
from appliance.host.http.client import CONTENT_BYTES_MAX
from appliance.state.alarms.urls import parse_url
from tests.alarms.notify.certificates import make_certificate

pytestmark = pytest.mark.slow

BODY = Body(b"content", "text/plain", {"Title": "freezer"})


@contextmanager
def receiver(answer: Callable[[socket.socket], None]) -> Iterator[tuple[int, list[bytes]]]:
    """Read one request, then call `answer`. Yield the port and the received bytes."""
    received: list[bytes] = []
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(20)

        def serve() -> None:
            try:
                connection, _ = server.accept()
            except OSError:
                return
            with connection:
                connection.settimeout(20)
                request = b""
                while not request.endswith(b"content") and (chunk := connection.recv(4096)):
                    request += chunk
                received.append(request)
                try:
                    answer(connection)
                except OSError:
                    return

        thread = threading.Thread(target=serve)
        thread.start()
        yield server.getsockname()[1], received
        server.shutdown(socket.SHUT_RDWR)
        thread.join()


def post(
    port: int, *, timeout_s: float = 10.0, may_send: Callable[[], bool] = lambda: True
) -> tuple[int, int]:
    http = HttpPost(ssl.create_default_context(), lambda *_: ["127.0.0.1"], answer_timeout_s=timeout_s)
    url = parse_url(f"http://:token@phone.example:{port}/topic")
    answer = http.send(url, BODY, is_loopback_allowed=True, may_send=may_send)
    return answer.status, answer.retry_after_s


def test_a_request_is_whole() -> None:
    with receiver(lambda to: to.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")) as (port, received):
        assert post(port) == (200, 0)
    head, _, content = received[0].partition(b"\r\n\r\n")
    assert content == b"content"
    lines = head.decode().split("\r\n")
    assert lines[0] == "POST /topic HTTP/1.1"
    assert {
        f"Host: phone.example:{port}",
        "Content-Length: 7",
        "Title: freezer",
        "Authorization: Basic OnRva2Vu",
    } <= set(lines)


def test_interim_answers_and_answers_in_pieces_are_understood() -> None:
    def answer(to: socket.socket) -> None:
        for piece in (
            b"HTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\nHTTP/1.1 42",
            b"9 Too Many\r\nRetry-",
            b"After: 120\r\n\r\n",
        ):
            to.sendall(piece)

    with receiver(answer) as (port, _):
        assert post(port) == (429, 120)


@pytest.mark.parametrize(
    ("said", "content"),
    [
        (b"Transfer-Encoding: chunked\r\n\r\n3\r\nseq\r\n5\r\nuence\r\n0\r\n\r\n", b"sequence"),
        (b"Content-Length: 8\r\n\r\nsequence and more", b"sequence"),
        (b"\r\nsequence", b"sequence"),
        (b"Content-Length: 8\r\n\r\nseq", b"seq"),
        (b"\r\n" + bytes(2 * CONTENT_BYTES_MAX), bytes(CONTENT_BYTES_MAX)),
    ],
    ids=["chunked", "length", "until the end", "cut off", "too long"],
)
def test_the_content_of_an_answer_is_decoded(said: bytes, content: bytes) -> None:
    http = HttpPost(ssl.create_default_context(), lambda *_: ["127.0.0.1"])
    with receiver(lambda to: to.sendall(b"HTTP/1.1 200 OK\r\n" + said)) as (port, _):
        url = parse_url(f"http://phone.example:{port}/")
        answer = http.send(url, BODY, is_loopback_allowed=True, may_send=lambda: True, wants_content=True)
    assert (answer.status, answer.content) == (200, content)


def test_retry_after_may_be_a_date() -> None:
    with receiver(
        lambda to: to.sendall(b"HTTP/1.1 503 x\r\nRetry-After: Fri, 31 Dec 2100 23:59:59 GMT\r\n\r\n")
    ) as (port, _):
        assert post(port)[1] > 10**8


@pytest.mark.parametrize(
    ("said", "reason"),
    [
        (b"", "ended without an answer"),
        (b"SSH-2.0-OpenSSH\r\n\r\n", "no HTTP"),
        (b"HTTP/1.1\r\n\r\n", "no HTTP"),
        (b"HTTP/1.1 200" + b"x" * 100_000, "no HTTP"),
    ],
)
def test_an_invalid_answer_is_a_failure_with_a_reason(said: bytes, reason: str) -> None:
    with receiver(lambda to: to.sendall(said)) as (port, _), pytest.raises(NotSent, match=reason):
        post(port)


def test_a_receiver_that_sends_byte_by_byte_is_given_up() -> None:
    ended = threading.Event()

    def drip(to: socket.socket) -> None:
        while not ended.wait(0.05):
            to.sendall(b"H")

    with receiver(drip) as (port, _):
        with pytest.raises(NotSent, match=r"no answer within 0\.5 s"):
            post(port, timeout_s=0.5)
        ended.set()


def test_a_body_that_never_comes_does_not_undo_the_status() -> None:
    def answer(to: socket.socket) -> None:
        to.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")

    http = HttpPost(ssl.create_default_context(), lambda *_: ["127.0.0.1"])
    with receiver(answer) as (port, _):
        url = parse_url(f"http://phone.example:{port}/")
        found = http.send(url, BODY, is_loopback_allowed=True, may_send=lambda: True, wants_content=True)
    assert (found.status, found.content) == (200, b"")


@pytest.mark.parametrize("wait", [b"soon", b"-5", b"9" * 5_000, b"Fri, 31 Dec 99999999999 23:59:59 GMT"])
def test_a_wait_that_makes_no_sense_is_none(wait: bytes) -> None:
    with receiver(lambda to: to.sendall(b"HTTP/1.1 503 x\r\nRetry-After: %b\r\n\r\n" % wait)) as (port, _):
        assert post(port) == (503, 0)


def test_a_malformed_header_brings_no_url_into_the_log() -> None:
    records: list[logging.LogRecord] = []
    handler = logging.Handler()
    handler.emit = records.append
    logging.getLogger().addHandler(handler)
    try:
        with receiver(lambda to: to.sendall(b"HTTP/1.1 200 OK\r\nno colon\r\n\r\n")) as (port, _):
            assert post(port) == (200, 0)
    finally:
        logging.getLogger().removeHandler(handler)
    assert records == []


def test_a_withdrawn_request_is_not_sent() -> None:
    with receiver(lambda to: None) as (port, received), pytest.raises(Withheld):
        post(port, may_send=lambda: False)
    assert b"".join(received) == b""


def test_no_connection_is_made_to_a_refused_address() -> None:
    with receiver(lambda to: None) as (port, received):
        http = HttpPost(ssl.create_default_context(), lambda *_: ["127.0.0.1"])
        with pytest.raises(NotSent, match="name this machine as others do"):
            http.send(
                parse_url(f"http://phone.example:{port}/"),
                BODY,
                is_loopback_allowed=False,
                may_send=lambda: True,
            )
    assert received == []


def test_an_unknown_host_and_a_closed_port_are_reported() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
    with pytest.raises(NotSent, match="connection refused"):
        post(port)
    http = HttpPost(ssl.create_default_context(), lambda *_: [])
    with pytest.raises(NotSent, match="has no address here"):
        http.send(parse_url("http://phone.example/"), BODY, is_loopback_allowed=True, may_send=lambda: True)


def test_certificates_are_checked(tmp_path: Path) -> None:
    authority, certificate = make_certificate(tmp_path, "phone.example")
    server_side = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server_side.load_cert_chain(certificate)

    def send(trusted: ssl.SSLContext, host: str) -> int:
        with socket.create_server(("127.0.0.1", 0)) as server:
            server.settimeout(20)

            def serve() -> None:
                connection, _ = server.accept()
                try:
                    with server_side.wrap_socket(connection, server_side=True) as encrypted:
                        while (chunk := encrypted.recv(4096)) and not chunk.endswith(b"content"):
                            pass
                        encrypted.sendall(b"HTTP/1.1 204 None\r\n\r\n")
                except OSError:
                    return

            thread = threading.Thread(target=serve)
            thread.start()
            try:
                url = parse_url(f"https://{host}:{server.getsockname()[1]}/")
                http = HttpPost(trusted, lambda *_: ["127.0.0.1"])
                return http.send(url, BODY, is_loopback_allowed=True, may_send=lambda: True).status
            finally:
                thread.join()

    trusting = ssl.create_default_context(cafile=authority)
    assert send(trusting, "phone.example") == 204
    with pytest.raises(NotSent, match=r"certificate of other\.example is not trusted"):
        send(trusting, "other.example")
    with pytest.raises(
        NotSent,
        match=r"phone\.example is not trusted",
    ):
        send(ssl.create_default_context(), "phone.example")
