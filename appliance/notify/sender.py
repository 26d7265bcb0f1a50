"""Sends messages about alarms. Each request has its own thread, so a receiver that hangs does not delay the others."""

from __future__ import annotations

import asyncio
import logging
import ssl
import threading
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Final

from appliance.errors import InvalidArgument
from appliance.node.alarms.interfaces import Delivery, Message, NotificationSender, Verdict
from appliance.notify.http_post import Answer, HttpPost, NotSent, Withheld
from appliance.notify.requests import body_of
from appliance.state.alarms.urls import parse_url
from appliance.util.addresses import is_loopback, split_address

log = logging.getLogger(__name__)

CERTIFICATES: Final = "/etc/ssl/certs"
"""The folder in which Debian's package ca-certificates keeps the trusted authorities."""

Post = Callable[[Callable[[], None]], object]
"""Runs a call on the loop thread."""


class WebhookSender:
    """Sends messages to webhooks.

    on_loop: runs a call on the loop thread. are_members_local: whether all members are on this machine's loopback.
    """

    def __init__(
        self,
        http: HttpPost,
        on_loop: Post,
        are_members_local: Callable[[], bool],
        mqtt: NotificationSender | None = None,
    ) -> None:
        self._http = http
        self._on_loop = on_loop
        self._are_members_local = are_members_local
        self._mqtt = mqtt

    def send(self, message: Message, may_send: Callable[[], bool], done: Callable[[Delivery], None]) -> None:
        if message.target.kind == "mqtt":
            if self._mqtt is None:
                done(Delivery(Verdict.FAILED, "this node knows no MQTT broker: set mqtt.url on every node"))
            else:
                self._mqtt.send(message, may_send, done)
            return
        is_loopback_allowed = self._are_members_local()

        def request() -> None:
            try:
                delivery = self._deliver(message, may_send, is_loopback_allowed)
            except Exception as error:
                log.exception("message to %s", message.target.name)
                delivery = Delivery(Verdict.FAILED, f"internal error: {type(error).__name__}")
            self._on_loop(lambda: done(delivery))

        threading.Thread(target=request, name=f"notice-{message.target.name}"[:15], daemon=True).start()

    def _deliver(self, message: Message, may_send: Callable[[], bool], is_loopback_allowed: bool) -> Delivery:
        try:
            response = self._http.send(
                parse_url(message.target.url),
                body_of(message),
                is_loopback_allowed=is_loopback_allowed,
                may_send=may_send,
                wants_content=bool(message.sequence),
            )
        except Withheld:
            return Delivery(Verdict.WITHHELD)
        except (NotSent, InvalidArgument) as error:
            return Delivery(Verdict.FAILED, str(error))
        return replace(verdict_of(response), is_replaceable=_names(response, message.sequence))


def webhook_sender(
    loop: asyncio.AbstractEventLoop, addresses: Callable[[], Iterable[str]], mqtt: NotificationSender | None
) -> WebhookSender:
    """Make the sender of a node. addresses: those of the members, which show whether all are on this machine."""
    trusted = ssl.create_default_context(capath=CERTIFICATES)
    return WebhookSender(
        HttpPost(trusted),
        loop.call_soon_threadsafe,
        lambda: all(is_loopback(split_address(one, what="address")[0]) for one in addresses()),
        mqtt,
    )


def verdict_of(response: Answer) -> Delivery:
    """Return the result of a delivery by the receiver's status alone. The receiver's text is never shown."""
    if 200 <= response.status < 300:
        return Delivery(Verdict.SENT)
    reason = f"it answered {response.status}"
    if 300 <= response.status < 400:
        reason += ", a redirect: set the address that it leads to"
    return Delivery(Verdict.FAILED, reason, response.retry_after_ns)


def _names(response: Answer, sequence: str) -> bool:
    """Return whether an answer repeats the sequence. An ntfy that can replace messages does so."""
    return bool(sequence) and b'"sequence_id":"' + sequence.encode() + b'"' in response.content.replace(
        b" ", b""
    )
