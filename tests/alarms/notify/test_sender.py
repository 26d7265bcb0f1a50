"""The sender of a node over real HTTP: how it judges answers."""

from __future__ import annotations

import json
import socket
import ssl
import threading
from collections.abc import Callable

import pytest

from appliance.alarms.interfaces import Delivery, DeliveryVerdict, Message
from appliance.alarms.notify.http_post import HttpPost
from appliance.alarms.notify.sender import WebhookSender
from appliance.state.alarms.rules import Target


def send(sequence: str, answer: Callable[[socket.socket], None]) -> Delivery:
    """Send a note to a receiver that reads it and answers. Return the result of the delivery."""
    deliveries: list[Delivery] = []
    is_delivered = threading.Event()
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            connection, _ = server.accept()
            with connection:
                request = b""
                while not request.endswith(b"note"):
                    request += connection.recv(4096)
                answer(connection)

        thread = threading.Thread(target=serve)
        thread.start()
        http = HttpPost(ssl.create_default_context(), lambda *_: ["127.0.0.1"])
        sender = WebhookSender(http, lambda call: call(), lambda: True)
        target = Target("dark", "ntfy", f"http://ntfy.example:{server.getsockname()[1]}/home")

        def done(delivery: Delivery) -> None:
            deliveries.append(delivery)
            is_delivered.set()

        sender.send(Message(target, note="note", sequence=sequence), lambda: True, done)
        assert is_delivered.wait(30)
        thread.join()
    return deliveries[0]


def in_pieces(content: bytes) -> Callable[[socket.socket], None]:
    def answer(to: socket.socket) -> None:
        to.sendall(f"HTTP/1.1 200 OK\r\nContent-Length: {len(content)}\r\n\r\n".encode())
        for start in range(0, len(content), 7):
            to.sendall(content[start : start + 7])

    return answer


@pytest.mark.parametrize(
    ("answered", "is_replaceable"),
    [
        ({"id": "a", "sequence_id": "raftberry-1", "event": "message"}, True),
        ({"id": "a", "event": "message"}, False),
        ({"id": "a", "sequence_id": "another"}, False),
    ],
)
@pytest.mark.slow
def test_a_receiver_that_echoes_the_sequence_id_can_replace_messages(
    answered: dict[str, str], *, is_replaceable: bool
) -> None:
    for separators in ((",", ":"), (", ", ": ")):
        content = json.dumps(answered, separators=separators).encode()
        delivery = send("raftberry-1", in_pieces(content))
        assert (delivery.verdict, delivery.is_replaceable) == (DeliveryVerdict.SENT, is_replaceable)
