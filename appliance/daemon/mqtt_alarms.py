"""Publishes alarms at the cluster's own broker and at the user's.

The leader sends alarms, and another node may serve the broker. A frame then carries the message there, and the answer
comes when the message is on disk on a majority. Called by assembly.py; loop thread.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Collection
from functools import partial
from typing import Final

from appliance.config.sections import MqttOptions
from appliance.daemon.mqtt import source_of
from appliance.daemon.web_port import SideLinks
from appliance.model import MemberId
from appliance.mqtt.source.connection import Connection
from appliance.node.alarms.interfaces import Delivery, Message, Verdict
from appliance.node.core import NodeCore
from appliance.notify.mqtt import MqttSender
from appliance.state import StateMachine
from raftberry.internal.v1 import peer_pb2

NO_BROKER: Final = (
    "this node knows no MQTT broker: use `raftberry mqtt broker on` or `raftberry mqtt source set`"
)

Done = Callable[[str], None]
"""Takes the reason why a message was not published, or an empty text."""

Publish = Callable[[str, bytes, bool, Done], None]
"""Publishes a topic and a payload, retained or not, at the broker on this node."""


class Relay:
    """Publishes at the cluster's broker, whichever node serves it."""

    def __init__(self, core: NodeCore, links: SideLinks, publish_here: Publish) -> None:
        self._core = core
        self._links = links
        self._publish_here = publish_here
        self._waiting: dict[int, Done] = {}

    def publish(self, topic: str, payload: bytes, done: Done, *, is_retained: bool) -> Callable[[], object]:
        """Publish a message and call `done`. Return a function that ends the wait for an answer."""
        request = secrets.randbits(64)
        serving = self._core.state.settings.serving.member_id
        if self._core.serving.duty.is_serving or serving == self._core.me.member_id:
            self._publish_here(topic, payload, is_retained, done)
        else:
            frame = self._links.frame()
            frame.broker_publish.CopyFrom(
                peer_pb2.BrokerPublish(request=request, topic=topic, payload=payload, retain=is_retained)
            )
            if serving in self._links.peers() and self._links.send(serving, frame):
                self._waiting[request] = done
            else:
                done("the node that serves the broker is not reached")
        return partial(self._waiting.pop, request, None)

    def on_frame(self, member: MemberId, frame: peer_pb2.Frame) -> None:
        if frame.HasField("broker_publish"):
            asked = frame.broker_publish
            self._publish_here(
                asked.topic, asked.payload, asked.retain, partial(self._answer, member, asked.request)
            )
        elif done := self._waiting.pop(frame.broker_publish_reply.request, None):
            done(frame.broker_publish_reply.failure)

    def _answer(self, member: MemberId, request: int, failure: str) -> None:
        frame = self._links.frame()
        frame.broker_publish_reply.CopyFrom(peer_pb2.BrokerPublishReply(request=request, failure=failure))
        self._links.send(member, frame)


class _RelayConnection:
    """The relay in the form of a connection, for one request."""

    def __init__(self, relay: Relay) -> None:
        self._relay = relay
        self._forget: Callable[[], object] = lambda: None
        self.connected = asyncio.Event()
        self.connected.set()
        self.ended: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    def publish(self, topic: str, payload: bytes, done: Done, *, is_retained: bool) -> None:
        self._forget = self._relay.publish(topic, payload, done, is_retained=is_retained)

    def close(self) -> None:
        self._forget()


class AlarmPublisher:
    """Sends the messages for targets `mqtt:TOPIC` to each broker that the cluster has at that time."""

    def __init__(
        self, options: MqttOptions, state: Callable[[], StateMachine], relay: Callable[[], Relay]
    ) -> None:
        """Take functions, because the node is made with this sender."""
        self._options = options
        self._state = state
        self._relay = relay

    def send(self, message: Message, may_send: Callable[[], bool], done: Callable[[Delivery], None]) -> None:
        senders = self._senders()
        if not senders:
            done(Delivery(Verdict.FAILED, NO_BROKER))
            return
        deliveries: list[Delivery] = []

        def gather(delivery: Delivery) -> None:
            deliveries.append(delivery)
            if len(deliveries) == len(senders):
                done(next((each for each in deliveries if each.verdict is not Verdict.SENT), delivery))

        for sender in senders:
            sender.send(message, may_send, gather)

    def _senders(self) -> list[MqttSender]:
        settings = self._state().settings
        senders = []
        if settings.broker.is_on:
            senders.append(MqttSender(partial(_RelayConnection, self._relay()), self._ringing))
        if source := source_of(self._options, settings):
            # Use a new client id each time: a broker closes a connection when another one has the same id.
            client_id = f"raftberry-{secrets.token_hex(4)}"
            connect = partial(Connection, source.broker, client_id, (), is_remembered=False)
            senders.append(MqttSender(connect, self._ringing))
        return senders

    def _ringing(self) -> Collection[str]:
        return self._state().alarms.told_names()
