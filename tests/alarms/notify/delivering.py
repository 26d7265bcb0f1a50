"""Sends a message with a node's sender to a receiver on loopback that has a certificate for HOST."""

from __future__ import annotations

import queue
import ssl
from collections.abc import Callable
from pathlib import Path

from msgspec import Struct

from appliance.alarms.interfaces import Delivery, Message
from appliance.alarms.notify.http_post import HttpPost
from appliance.alarms.notify.sender import WebhookSender
from appliance.state.alarms.rules import Target
from appliance.state.alarms.texts import Wording
from appliance.state.alarms.urls import check_url
from raftberry.internal.v1 import command_pb2
from tests.alarms.notify.certificates import make_certificate

HOST = "receiver.example"


class Tls(Struct, frozen=True):
    server: ssl.SSLContext
    client: ssl.SSLContext


def make_tls(folder: Path) -> Tls:
    authority, certificate = make_certificate(folder, HOST)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(certificate)
    return Tls(server, ssl.create_default_context(cafile=authority))


def alarm_message(
    kind: str, url: str, subject: str = "Freezer", *, count: int = 1, firing: bool = True
) -> Message:
    """Return a message of `count` events whose series have this display name."""
    check_url(url, kind)
    rule = command_pb2.AlarmRule(name="warm", condition=command_pb2.AlarmRule.ABOVE, limit=-10)
    events = tuple(
        command_pb2.AlarmEvent(id=number, rule=rule, sensor="s", metric="t", ringing=firing, value=-7)
        for number in range(1, count + 1)
    )
    wordings = {event.id: Wording(subject, "°C") for event in events}
    return Message(Target("phone", kind, url), events, (0,) * count, wordings=wordings)


def deliver(
    message: Message,
    trusted: ssl.SSLContext,
    *,
    may_send: Callable[[], bool] = lambda: True,
    is_local: bool = True,
) -> Delivery:
    """Send a message. Every host is 127.0.0.1."""
    results: queue.Queue[Delivery] = queue.Queue()
    http = HttpPost(trusted, lambda *_: ["127.0.0.1"], 30.0)
    WebhookSender(http, lambda call: call(), lambda: is_local).send(message, may_send, results.put)
    return results.get(timeout=60)
