"""The packets of a connection between its CONNACK and its end."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto

from appliance.mqtt.broker.codec import encode
from appliance.mqtt.broker.codec.packets import (
    Acknowledgement,
    Connect,
    Disconnect,
    Packet,
    PingReq,
    Publish,
    PubRel,
    Subscribe,
    Unsubscribe,
)
from appliance.mqtt.broker.codec.reasons import Reason, protocol_error
from appliance.mqtt.broker.sessions.output import Output
from appliance.mqtt.broker.sessions.parts import Parts
from appliance.mqtt.broker.sessions.receiver import Receiver
from appliance.mqtt.broker.sessions.scheduler import Task
from appliance.mqtt.broker.sessions.sender import Sender
from appliance.mqtt.broker.sessions.session import Session
from appliance.mqtt.broker.sessions.subscribing import subscribe, unsubscribe


class Parting(Enum):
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
        parts: Parts,
        session: Session,
        connect: Connect,
        output: Output,
        answer: Callable[[bytes], None],
    ) -> None:
        self._parts = parts
        self._version = connect.version
        self._answer = answer
        self.session = session
        self.sender = Sender(parts, session, connect, output)
        self.receiver = Receiver(parts, session, connect.version, answer)
        self.task: Task | None = None
        """The rest of the last packet's work, which comes before the next packet."""

        self.own_count = 0
        """The commit queue's count of items after this client's last request."""

    def take(self, packet: Packet) -> Parting | None:
        """Do what a packet asks for. Return how the connection ends, if it does. Raises PacketError."""
        parts, session = self._parts, self.session
        match packet:
            case Publish():
                self.receiver.publish(packet)
            case PubRel():
                self.receiver.release(packet.packet_id)
            case Acknowledgement():
                self.sender.acknowledge(packet)
                assert session.client is not None
                session.client.wake()
                return None
            case PingReq():
                self._answer(encode.PINGRESP)
                return None
            case Subscribe():
                self.task = subscribe(parts, session, packet, self._version, self._answer)
            case Unsubscribe():
                self.task = unsubscribe(parts, session, packet, self._version, self._answer)
            case Disconnect():
                return self._disconnect(packet)
        self.own_count = parts.commits.added_count
        return None

    def end(self, parting: Parting) -> None:
        parts, session = self._parts, self.session
        self.task = None
        self.sender.close()
        parts.registry.leave(session)
        match parting:
            case Parting.ORDERLY:
                parts.wills.withdraw(session.key)
            case Parting.LOST:
                parts.wills.lose(session.key, session.expiry_s)
            case Parting.SENT_AWAY:
                parts.wills.doubt(session.key)

    def _disconnect(self, packet: Disconnect) -> Parting:
        if packet.session_expiry_s is not None:
            if packet.session_expiry_s and not self.session.expiry_s:
                raise protocol_error("DISCONNECT has a session expiry, but CONNECT had none")
            self._parts.registry.set_expiry(self.session, packet.session_expiry_s)
        return Parting.ORDERLY if packet.reason == Reason.SUCCESS else Parting.LOST
