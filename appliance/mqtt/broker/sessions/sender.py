"""Sends the queue of a session over one connection, and takes the client's acknowledgements.

Invariant: for a persistent session, the packet id of QoS 2 is durable before its PUBLISH is sent, and the client's
PUBREC before PUBREL. The messages of a topic are sent in the order of the queue. A full window holds up no other
topic's message with QoS 0, and a message that is not durable yet takes no space in the window.
A node that acknowledges alone waits for no majority: a message whose packet id would need one goes with QoS 1.
"""

from __future__ import annotations

from collections import Counter, deque
from functools import partial
from typing import Final

from appliance.mqtt.broker.codec import encode
from appliance.mqtt.broker.codec.packets import AckPacket, Connect, PubAck, PubRec
from appliance.mqtt.broker.codec.reasons import ReasonCode, protocol_error
from appliance.mqtt.broker.commits.backlog import ItemKind
from appliance.mqtt.broker.sessions.buffers import CHUNK_BYTES, OutputBuffer
from appliance.mqtt.broker.sessions.counts import Refusal
from appliance.mqtt.broker.sessions.parts import BrokerParts
from appliance.mqtt.broker.sessions.send_order import SendOrder
from appliance.mqtt.broker.sessions.session import ClientSession, Delivery, DeliveryPhase, Replay
from raftberry.internal.v1.broker_pb2 import BrokerChange, MqttProgress

WINDOW_MAX: Final = 1_000
"""The most unacknowledged messages in flight to one client, unless its Receive Maximum is lower."""

PACKET_ID_MAX: Final = 0xFFFF
SENDS_PER_STEP: Final = 50
"""The most deliveries in one step, so that a long queue does not keep the other subscribers waiting."""

_PHASES_ALONE: Final = {
    DeliveryPhase.STORING_ID: DeliveryPhase.RECALLED,
    DeliveryPhase.STORING_RELEASE: DeliveryPhase.RELEASED,
}
"""The phases that wait for a majority, each with the one that a node takes instead when it acknowledges alone."""


class PublishSender:
    __slots__ = (
        "_behind_window", "_deferred", "_large", "_order", "_output", "_packet_bytes_max", "_parts", "_proceeding",
        "_session", "_topics_behind", "_version", "_window", "_window_max",
    )  # fmt: skip

    def __init__(
        self, parts: BrokerParts, session: ClientSession, connect: Connect, output: OutputBuffer
    ) -> None:
        self._parts = parts
        self._session = session
        self._output = output
        self._version = connect.version
        self._packet_bytes_max = connect.packet_bytes_max
        self._window_max = min(connect.receive_max, WINDOW_MAX)
        self._window: set[int] = set()
        """The packet ids that are in flight on this connection."""

        self._behind_window = deque(session.in_flight.values())
        """The deliveries that wait for space in the window. Those of the last connection come first."""

        self._topics_behind = Counter([delivery.message.topic for delivery in self._behind_window])
        self._deferred = SendOrder()
        """The deliveries whose message is not durable yet, and those behind them. They go to the window afterwards."""

        self._order = SendOrder()
        """The deliveries whose packet id is not durable yet, and those behind them."""

        self._proceeding: deque[Delivery] = deque()
        """The deliveries in the window whose PUBREL is due."""

        self._large: Delivery | None = None
        """The delivery whose payload is being written, in several chunks."""

    def fill(self) -> bool:
        """Move the next packets from the session's queue to the output buffer. Return whether to be called again."""
        if self._output.size_bytes:
            if self._large is not None:
                return True
        else:
            self._unhold_large()
        # A delivery passes `queue`, `_deferred`, `_behind_window` and `_order`. The later stages are served first.
        queue = self._session.queue
        for _ in range(SENDS_PER_STEP):
            if self._output.size_bytes >= CHUNK_BYTES:
                return True
            if self._proceeding:
                self._send(self._proceeding.popleft())
            elif self._order.count and (delivery := self._order.take()):
                self._send(delivery)
            elif self._behind_window and (
                len(self._window) < self._window_max or not self._behind_window[0].qos
            ):
                self._enter_window(self._behind_window.popleft())
            elif self._deferred.count and (delivery := self._deferred.take()):
                self._approach_window(delivery)
            elif not queue:
                return False
            elif not isinstance(first := queue[0], Replay):
                self._begin(queue.popleft())
            elif self._behind_window or self._order.count + self._deferred.count >= WINDOW_MAX:
                return False
            elif not self._replay(first):
                return True
        return True

    def proceed(self, delivery: Delivery) -> None:
        if delivery.phase is DeliveryPhase.QUEUED:
            self._deferred.note_change(delivery)
        elif delivery.phase is not DeliveryPhase.RELEASED:
            self._order.note_change(delivery)
        elif delivery.packet_id in self._window:
            self._proceeding.append(delivery)

    def tick(self) -> bool:
        """Unblock deliveries that wait too long for a commit, or for a majority that is lost.

        Return whether any may be sent.
        """
        has_sent = False
        if self._parts.commits.acknowledges_alone:
            for delivery in self._session.in_flight.values():
                if delivery.phase in _PHASES_ALONE and delivery.packet_id in self._window:
                    delivery.phase = _PHASES_ALONE[delivery.phase]
                    self._send(delivery)
                    has_sent = True
        return self._order.tick() | self._deferred.tick() | has_sent

    def acknowledge(self, packet: AckPacket) -> None:
        """Advance or complete a delivery on the client's PUBACK, PUBREC or PUBCOMP. Raises PacketError."""
        delivery = self._session.in_flight.get(packet.packet_id)
        is_accepted = packet.reason < ReasonCode.UNSPECIFIED_ERROR
        if delivery is None:
            # After a failover, a client may know of a packet that the durable state does not have.
            if isinstance(packet, PubRec) and is_accepted:
                self._output.add_answer(encode.pubrel(self._version, packet.packet_id))
        elif isinstance(packet, PubAck) != (delivery.qos == 1):
            raise protocol_error("an acknowledgement does not fit the QoS of its message")
        elif isinstance(packet, PubAck) or (isinstance(packet, PubRec) and not is_accepted):
            self._finish(delivery)
        elif isinstance(packet, PubRec):
            self._release(delivery)
        elif delivery.phase is DeliveryPhase.RELEASED:
            self._finish(delivery)
        elif delivery.phase is DeliveryPhase.RECALLED:
            delivery.qos = 1
            delivery.phase = DeliveryPhase.NUMBERED
            self._order.note_change(delivery)
        else:
            raise protocol_error("a PUBCOMP came before its PUBREL")

    def close(self) -> None:
        """Return the unsent deliveries to the front of the session's queue, because the connection has ended."""
        self._unhold_large()
        waiting = (*self._order, *self._behind_window, *self._deferred)
        unsent = [delivery for delivery in waiting if delivery.phase is DeliveryPhase.QUEUED]
        self._session.queue.extendleft(reversed(unsent))

    def _replay(self, replay: Replay) -> bool:
        """Start to deliver a SUBSCRIBE's next retained message, or end the replay.

        Return False if the search must yield.
        """
        parts, session = self._parts, self._session
        delivery = next(replay.deliveries, replay)
        if delivery is replay:
            parts.queues.finish(session, session.queue.popleft())
        elif delivery is not None:
            if delivery.qos == 2 and session.number:
                parts.commits.add(*parts.queues.store(delivery.message, [(session, delivery)]))
            if not delivery.number:
                parts.queues.count_volatile(session, delivery)
            self._begin(delivery)
        return delivery is not None

    def _begin(self, delivery: Delivery) -> None:
        if not self._deferred.holds(delivery):
            self._approach_window(delivery)

    def _approach_window(self, delivery: Delivery) -> None:
        if delivery.qos or delivery.message.topic in self._topics_behind:
            self._behind_window.append(delivery)
            self._topics_behind[delivery.message.topic] += 1
        else:
            self._send_in_order(delivery)

    def _enter_window(self, delivery: Delivery) -> None:
        topic = delivery.message.topic
        if (count := self._topics_behind.pop(topic)) > 1:
            self._topics_behind[topic] = count - 1
        if not delivery.qos:
            self._send_in_order(delivery)
            return
        if delivery.phase is DeliveryPhase.QUEUED:
            if self._is_dropped(delivery):
                return
            self._give_packet_id(delivery)
        elif (
            delivery.number
            and delivery.qos == 2
            and delivery.phase in (DeliveryPhase.NUMBERED, DeliveryPhase.SENT)
        ):
            # The client may have completed this message with another node. A commit proves that it has not.
            self._store_phase(delivery, DeliveryPhase.STORING_ID, delivery.phase)
        if self._parts.commits.acknowledges_alone:
            delivery.phase = _PHASES_ALONE.get(delivery.phase, delivery.phase)
        if delivery.phase is DeliveryPhase.RECALLED:
            self._send(delivery)
        if delivery.phase is not DeliveryPhase.DONE:
            self._window.add(delivery.packet_id)
            self._send_in_order(delivery)

    def _send_in_order(self, delivery: Delivery) -> None:
        is_received = delivery.phase in (DeliveryPhase.STORING_RELEASE, DeliveryPhase.RELEASED)
        if is_received or not self._order.holds(delivery):
            self._send(delivery)

    def _is_dropped(self, delivery: Delivery) -> bool:
        """Drop a delivery if its message has expired. Return whether the delivery is done, and so must not be sent."""
        if delivery.message.is_expired(self._parts.clock):
            self._count(Refusal.EXPIRED, delivery)
            self._finish(delivery)
        return delivery.phase is DeliveryPhase.DONE

    def _give_packet_id(self, delivery: Delivery) -> None:
        session = self._session
        packet_id = session.last_packet_id % PACKET_ID_MAX + 1
        while packet_id in session.in_flight:
            packet_id = packet_id % PACKET_ID_MAX + 1
        delivery.packet_id = session.last_packet_id = packet_id
        session.in_flight[packet_id] = delivery
        delivery.phase = DeliveryPhase.NUMBERED
        if delivery.number and self._parts.commits.acknowledges_alone:
            # The packet id of QoS 2 would need a majority. A stored one would make the next node send QoS 2 with it.
            delivery.qos = 1
        elif delivery.number and delivery.qos == 2:
            self._store_phase(delivery, DeliveryPhase.STORING_ID, DeliveryPhase.NUMBERED)
        elif delivery.number:
            self._parts.commits.add(
                BrokerChange(advance=MqttProgress(place=delivery.number, packet_id=packet_id))
            )

    def _release(self, delivery: Delivery) -> None:
        if (
            delivery.number
            and delivery.phase is DeliveryPhase.SENT
            and not self._parts.commits.acknowledges_alone
        ):
            self._store_phase(delivery, DeliveryPhase.STORING_RELEASE, DeliveryPhase.RELEASED)
        elif delivery.phase in (DeliveryPhase.SENT, DeliveryPhase.RELEASED):
            delivery.phase = DeliveryPhase.RELEASED
            self._output.add_answer(encode.pubrel(self._version, delivery.packet_id))

    def _store_phase(self, delivery: Delivery, meanwhile: DeliveryPhase, then: DeliveryPhase) -> None:
        """Commit a delivery's QoS 2 progress.

        It has the phase `meanwhile` until that is durable, and `then` afterwards.
        """
        delivery.phase = meanwhile
        is_released = then is DeliveryPhase.RELEASED
        progress = MqttProgress(place=delivery.number, packet_id=delivery.packet_id, is_released=is_released)
        on_durable = partial(_enter_phase, self._session, delivery, meanwhile, then)
        self._parts.commits.add(
            BrokerChange(advance=progress), on_durable=on_durable, kind=ItemKind.PACKET_ID
        )

    def _send(self, delivery: Delivery) -> None:
        if not delivery.qos:
            if not self._is_dropped(delivery):
                self._send_publish(delivery)
                self._parts.queues.free(self._session, delivery)
        elif delivery.phase in (DeliveryPhase.RELEASED, DeliveryPhase.RECALLED):
            self._output.add_answer(encode.pubrel(self._version, delivery.packet_id))
        elif delivery.phase in (DeliveryPhase.NUMBERED, DeliveryPhase.SENT):
            if self._send_publish(delivery):
                delivery.phase = DeliveryPhase.SENT
            else:
                self._finish(delivery)

    def _send_publish(self, delivery: Delivery) -> bool:
        """Add a delivery's PUBLISH to the output.

        Return False if the client lacks the right, or it is too large for it.
        """
        parts, message = self._parts, delivery.message
        if not self._session.rights.may_receive(message.topic):
            self._count(Refusal.NOT_AUTHORIZED, delivery)
            return False
        header = encode.publish_header(
            self._version, message.topic, len(message.payload), delivery.qos, delivery.retain, delivery.packet_id,
            delivery.phase is DeliveryPhase.SENT, message.properties, message.remaining_s(parts.clock),
            delivery.subscription_ids,
        )  # fmt: skip
        size_bytes = len(header) + len(message.payload)
        if self._packet_bytes_max is not None and size_bytes > self._packet_bytes_max:
            self._count(Refusal.CLIENT_PACKET_SIZE, delivery)
            return False
        self._output.add_message(header, message.payload)
        parts.counts.sent += 1
        if size_bytes > CHUNK_BYTES:
            self._large = delivery
            parts.queues.hold(self._session, delivery)
        return True

    def _finish(self, delivery: Delivery) -> None:
        self._window.discard(delivery.packet_id)
        self._order.note_change(delivery)
        self._parts.queues.finish(self._session, delivery)

    def _unhold_large(self) -> None:
        if self._large is not None:
            self._parts.queues.unhold(self._session, self._large)
            self._large = None

    def _count(self, refusal: Refusal, delivery: Delivery) -> None:
        self._parts.counts.refuse(refusal, self._session.client_id, delivery.message.topic)


def _enter_phase(
    session: ClientSession, delivery: Delivery, meanwhile: DeliveryPhase, then: DeliveryPhase
) -> None:
    """Move a delivery from the phase `meanwhile` to `then` after its commit, and let its connection continue.

    The session may have another connection by then, or none.
    """
    if delivery.phase is meanwhile:
        delivery.phase = then
        if session.client is not None:
            session.client.proceed(delivery)
