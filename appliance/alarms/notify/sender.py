"""Sends messages about alarms. Each request has its own thread, so a receiver that hangs does not delay the others."""

from __future__ import annotations

import asyncio
import logging
import os
import ssl
import threading
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from appliance.alarms.interfaces import Delivery, DeliveryVerdict, Message, NotificationSender
from appliance.alarms.notify.connections import NotSent, Withheld
from appliance.alarms.notify.http_post import HttpPost, verdict_of
from appliance.alarms.notify.push import push_request, push_verdict
from appliance.alarms.notify.requests import body_of, url_of
from appliance.alarms.notify.smtp import send_mail
from appliance.errors import InvalidArgument
from appliance.host.http.client import Answer
from appliance.model import Member
from appliance.replication.status import Problem
from appliance.state.alarms.node_problems import NODES_ALARM
from appliance.state.alarms.push_urls import PUSH_KINDS
from appliance.state.alarms.rules import Target
from appliance.state.alarms.urls import host_of
from appliance.util.addresses import is_loopback, split_address
from appliance.util.shell import shell_command
from appliance.util.tls_trust import client_context

log = logging.getLogger(__name__)

CERTIFICATES: Final = "/etc/ssl/certs"
"""The folder in which Debian's package ca-certificates keeps the trusted authorities."""

Post = Callable[[Callable[[], None]], object]
"""Runs a call on the loop thread."""


class WebhookSender:
    """Sends messages to webhooks and mail servers.

    on_loop: runs a call on the loop thread. are_members_local: whether all members are on this machine.
    """

    def __init__(
        self,
        http: HttpPost,
        on_loop: Post,
        are_members_local: Callable[[], bool],
        mqtt: NotificationSender | None = None,
        web_url: str = "",
        cluster_name: Callable[[], str] = lambda: "",
    ) -> None:
        self._http = http
        self._on_loop = on_loop
        self._are_members_local = are_members_local
        self._mqtt = mqtt
        self._web_url = web_url
        self._cluster_name = cluster_name

    def send(self, message: Message, may_send: Callable[[], bool], done: Callable[[Delivery], None]) -> None:
        """Start to deliver a notification, and call `done` on the event loop with the result.

        may_send: asked once the connection is open, since this node may have lost the leadership by then.
        """
        message = replace(message, cluster=self._cluster_name())
        if self._web_url:
            page = "alarms" if any(event.rule.name != NODES_ALARM for event in message.events) else "cluster"
            message = replace(message, link=f"{self._web_url}#/{page}")
        if message.target.kind == "mqtt":
            if self._mqtt is None:
                done(
                    Delivery(
                        DeliveryVerdict.FAILED, "this node knows no MQTT broker: set mqtt.url on every node"
                    )
                )
            else:
                self._mqtt.send(message, may_send, done)
            return
        is_loopback_allowed = self._are_members_local()

        def request() -> None:
            try:
                delivery = self._deliver(message, may_send, is_loopback_allowed)
            except Exception as error:
                log.exception("message to %s", message.target.name)
                delivery = Delivery(DeliveryVerdict.FAILED, f"internal error: {type(error).__name__}")
            self._on_loop(lambda: done(delivery))

        threading.Thread(target=request, name=f"notice-{message.target.name}"[:15], daemon=True).start()

    def _deliver(self, message: Message, may_send: Callable[[], bool], is_loopback_allowed: bool) -> Delivery:
        send = self._mail if message.target.kind == "email" else self._post
        try:
            return send(message, may_send, is_loopback_allowed)
        except Withheld:
            return Delivery(DeliveryVerdict.WITHHELD)
        except (NotSent, InvalidArgument) as error:
            return Delivery(DeliveryVerdict.FAILED, str(error))

    def _post(self, message: Message, may_send: Callable[[], bool], is_loopback_allowed: bool) -> Delivery:
        kind = message.target.kind
        is_push = kind in PUSH_KINDS
        url, body = push_request(message) if is_push else (url_of(message.target), body_of(message))
        response = self._http.send(
            url,
            body,
            is_loopback_allowed=is_loopback_allowed,
            may_send=may_send,
            wants_content=is_push or bool(message.sequence),
        )
        if is_push:
            return push_verdict(kind, response)
        return replace(verdict_of(response), is_replaceable=_echoes_sequence(response, message.sequence))

    def _mail(self, message: Message, may_send: Callable[[], bool], is_loopback_allowed: bool) -> Delivery:
        return send_mail(
            message,
            trusted=self._http.trusted,
            resolve=self._http.resolve,
            timeout_s=self._http.timeout_s,
            is_loopback_allowed=is_loopback_allowed,
            may_send=may_send,
        )


def webhook_sender(
    loop: asyncio.AbstractEventLoop,
    are_members_local: Callable[[], bool],
    mqtt: NotificationSender | None,
    web_url: str,
    cluster_name: Callable[[], str],
) -> WebhookSender:
    """Make a node's notification sender. It may send to loopback only if all members are on this machine."""
    return WebhookSender(
        HttpPost(trusted_authorities(os.environ)),
        loop.call_soon_threadsafe,
        are_members_local,
        mqtt,
        web_url,
        cluster_name,
    )


def are_on_one_machine(members: Iterable[Member]) -> bool:
    """Return whether loopback means the same machine whichever member leads, as it does for a single one."""
    hosts = [split_address(member.peer_address, what="address")[0] for member in members]
    return len(hosts) == 1 or all(map(is_loopback, hosts))


def loopback_problems(targets: Iterable[Target], members: Iterable[Member]) -> list[Problem]:
    """Return a problem for each target on loopback in a cluster that spans machines.

    Such a target works until a second machine joins. Without this, only a missed alarm would show that to the owner.
    """
    local = [target for target in targets if is_loopback(host_of(target.url))]
    if not local or are_on_one_machine(members):
        return []
    problems = []
    for target in local:
        command = shell_command("sudo raftberry alarm target set", target.name, "URL")
        text = (
            f"target {target.name} gets no notifications, because {host_of(target.url)} is a different machine for "
            f"each node. Name the receiver by its address in your network: `{command}`"
        )
        problems.append(Problem("target_on_loopback", text, subject=target.name))
    return problems


def trusted_authorities(environment: Mapping[str, str]) -> ssl.SSLContext:
    """Return a context that trusts the system's authorities, and those of SSL_CERT_FILE and SSL_CERT_DIR."""
    trusted = client_context(capath=CERTIFICATES)
    if folders := environment.get("SSL_CERT_DIR"):
        trusted.load_verify_locations(capath=folders)
    if file := environment.get("SSL_CERT_FILE"):
        try:
            trusted.load_verify_locations(cafile=file)
        except OSError as error:
            log.warning("messages about alarms cannot use SSL_CERT_FILE (%s): %s", file, error)
    return trusted


def _echoes_sequence(response: Answer, sequence: str) -> bool:
    """Return whether a response repeats the sequence id, as an ntfy server does that can replace messages."""
    compact = response.content.replace(b" ", b"")
    return bool(sequence) and f'"sequence_id":"{sequence}"'.encode() in compact
