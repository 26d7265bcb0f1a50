"""Dispatches the packets of a connection between its CONNACK and its close."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from typing import Final

from appliance.mqtt.broker.codec import encode
from appliance.mqtt.broker.codec.packets import (
    QOS_BITS,
    RETAINED_IF_NEW,
    RETAINED_NEVER,
    AckPacket,
    Connect,
    Disconnect,
    Packet,
    PingReq,
    Publish,
    PubRel,
    Subscribe,
    Unsubscribe,
)
from appliance.mqtt.broker.codec.reasons import ReasonCode, protocol_error
from appliance.mqtt.broker.sessions.buffers import OutputBuffer
from appliance.mqtt.broker.sessions.counts import Refusal
from appliance.mqtt.broker.sessions.parts import BrokerParts
from appliance.mqtt.broker.sessions.receiver import PublishReceiver
from appliance.mqtt.broker.sessions.sender import PublishSender
from appliance.mqtt.broker.sessions.session import ClientSession, Replay, Subscription
from appliance.mqtt.broker.topics import SHARED_PREFIX
from appliance.mqtt.message import Publication
from appliance.times.time_slice import Steps


class DisconnectKind(Enum):
    """The way in which a connection ends, which decides about its will."""

    ORDERLY = auto()
    """The client has sent DISCONNECT. There is no will."""

    LOST = auto()
    """The client is gone, or at fault."""

    TAKEN_OVER = auto()
    """The client has a new connection. The will is published unless that resumes the session."""

    SENT_AWAY = auto()
    """The broker ends the connection, and expects the client to return."""


class Conversation:
    __slots__ = ("_answer", "_parts", "_version", "own_count", "receiver", "sender", "session", "task")

    def __init__(
        self,
        parts: BrokerParts,
        session: ClientSession,
        connect: Connect,
        output: OutputBuffer,
        answer: Callable[[bytes], None],
    ) -> None:
        self._parts = parts
        self._version = connect.version
        self._answer = answer
        self.session = session
        self.sender = PublishSender(parts, session, connect, output)
        self.receiver = PublishReceiver(parts, session, connect, answer)
        self.task: Steps[None] | None = None
        """The rest of the last packet's work, which comes before the next packet."""

        self.own_count = 0
        """The commit queue's `added_count` after this client's last request, for back-pressure."""

    def take(self, packet: Packet) -> DisconnectKind | None:
        """Handle one packet of the client.

        Return the kind of disconnect if it ends the connection. Raises PacketError.
        """
        parts, session = self._parts, self.session
        match packet:
            case Publish():
                self.receiver.publish(packet)
            case PubRel():
                self.receiver.release(packet.packet_id)
            case AckPacket():
                self.sender.acknowledge(packet)
                assert session.client is not None
                session.client.wake()
                return None
            case PingReq():
                self._answer(encode.PINGRESP)
                return None
            case Subscribe():
                self.receiver.replay.note_subscribe(packet)
                self.task = subscribe(parts, session, packet, self._version, self._answer)
            case Unsubscribe():
                self.receiver.replay.note_unsubscribe(has_subscriptions=bool(session.subscriptions))
                self.task = unsubscribe(parts, session, packet, self._version, self._answer)
            case Disconnect():
                return self._disconnect(packet)
        self.own_count = parts.commits.added_count
        return None

    def end(self, disconnect_kind: DisconnectKind) -> None:
        parts, session = self._parts, self.session
        self.task = None
        self.sender.close()
        parts.registry.leave(session)
        match disconnect_kind:
            case DisconnectKind.ORDERLY:
                parts.wills.withdraw(session.key)
            case DisconnectKind.LOST:
                parts.wills.lose(session.key, session.expiry_s)
            case DisconnectKind.SENT_AWAY:
                parts.wills.doubt(session.key)

    def _disconnect(self, packet: Disconnect) -> DisconnectKind:
        if packet.session_expiry_s is not None:
            if packet.session_expiry_s and not self.session.expiry_s:
                raise protocol_error("DISCONNECT has a session expiry, but CONNECT had none")
            self._parts.registry.set_expiry(self.session, packet.session_expiry_s)
        return DisconnectKind.ORDERLY if packet.reason == ReasonCode.SUCCESS else DisconnectKind.LOST


FILTER_BYTES: Final = 200
"""The memory of a filter that waits for its retained messages, besides its text."""


def subscribe(
    parts: BrokerParts,
    session: ClientSession,
    packet: Subscribe,
    version: int,
    answer: Callable[[bytes], None],
) -> Steps[None]:
    ids = (packet.subscription_id,) if packet.subscription_id else ()
    reasons: list[int] = []
    is_changed = False
    wanted: list[tuple[str, Subscription, int]] = []
    for topic_filter, options in packet.filters:
        if reasons:
            yield
        subscription = Subscription(options, ids)
        old = session.subscriptions.get(topic_filter)
        unwanted = RETAINED_NEVER if old is None else RETAINED_NEVER | RETAINED_IF_NEW
        if not session.rights.may_subscribe(topic_filter):
            parts.counts.refuse(
                Refusal.NOT_AUTHORIZED, session.client_id, topic_filter, session.sender, is_subscription=True
            )
            reasons.append(ReasonCode.NOT_AUTHORIZED)
        elif not (yield from _add_subscription(parts, session, topic_filter, subscription)):
            parts.counts.refuse(Refusal.SUBSCRIPTIONS, session.client_id, topic_filter, session.sender)
            reasons.append(ReasonCode.QUOTA_EXCEEDED)
        else:
            reasons.append(options & QOS_BITS)
            is_changed |= old != subscription
            if not options & unwanted and not topic_filter.startswith(SHARED_PREFIX):
                wanted.append((topic_filter, subscription, parts.retained.version))
    if is_changed and session.number:
        # A client that finds its session after a failover does not subscribe again.
        parts.commits.flush()
    answer(encode.suback(version, packet.packet_id, reasons))
    if wanted and len(parts.retained):
        # One queue entry stands for all the retained messages. This empty message gives it a size for the limits.
        placeholder = Publication(wanted[0][0], b"")
        placeholder.size_bytes = sum([FILTER_BYTES + len(topic_filter) for topic_filter, _, _ in wanted])
        parts.queues.append(
            session, Replay(placeholder, 0, False, (), deliveries=parts.retained.deliveries(wanted))
        )


def _add_subscription(
    parts: BrokerParts, session: ClientSession, topic_filter: str, subscription: Subscription
) -> Steps[bool]:
    """Subscribe, evicting absent clients' sessions if necessary. Return False if the filter still does not fit."""
    while not parts.subscriptions.subscribe(session, topic_filter, subscription):
        evicted = parts.eviction.end_one_for_filter(topic_filter)
        if evicted is None:
            return False
        yield from parts.subscriptions.remove_unwanted(evicted)
    return True


def unsubscribe(
    parts: BrokerParts,
    session: ClientSession,
    packet: Unsubscribe,
    version: int,
    answer: Callable[[bytes], None],
) -> Steps[None]:
    reasons = []
    for topic_filter in packet.filters:
        existed = parts.subscriptions.unsubscribe(session, topic_filter)
        reasons.append(ReasonCode.SUCCESS if existed else ReasonCode.NO_SUBSCRIPTION_EXISTED)
        yield
    answer(encode.unsuback(version, packet.packet_id, reasons))
