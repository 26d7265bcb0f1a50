"""Rebuilds a broker from the durable state, when a node begins to serve."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from appliance.mqtt.broker.sessions.counts import Refusal
from appliance.mqtt.broker.sessions.parts import Parts
from appliance.mqtt.broker.sessions.rights import Rights
from appliance.mqtt.broker.sessions.scheduler import Task
from appliance.mqtt.broker.sessions.session import Delivery, Place, Session, Subscription
from appliance.mqtt.message import restored_message
from raftberry.internal.v1.broker_pb2 import BrokerChange, MqttEnqueue, MqttSubscription


def restore(
    parts: Parts, contents: Iterable[BrokerChange], on_restored: Callable[[str, bytes], None]
) -> Task:
    sessions: dict[int, Session] = {}
    for change in contents:
        match change.WhichOneof("kind"):
            case "set_session":
                stored = change.set_session
                sessions[stored.number] = parts.registry.restore(stored, Rights(stored.user))
            case "subscribe":
                _subscribe(parts, sessions[change.subscribe.session], change.subscribe)
            case "hold_id":
                parts.registry.hold_id(sessions[change.hold_id.session], change.hold_id.packet_id)
            case "enqueue":
                _enqueue(parts, sessions, change.enqueue)
            case "set_will":
                parts.wills.restore(change.set_will)
            case "set_retained":
                message = restored_message(change.set_retained, parts.clock)
                parts.retained.put(message)
                on_restored(message.topic, message.payload)
        yield
    # Users may have changed while no node served.
    for user in sorted({session.rights.user for session in sessions.values()}):
        yield from parts.registry.review(user, parts.rights_of)


def _subscribe(parts: Parts, session: Session, stored: MqttSubscription) -> None:
    subscription = Subscription(stored.options, (stored.identifier,) if stored.identifier else ())
    if not parts.subscriptions.put(session, stored.filter, subscription):
        parts.counts.refuse(Refusal.SUBSCRIPTIONS, session.client_id, stored.filter)
        parts.commits.add(BrokerChange(unsubscribe=stored))


def _enqueue(parts: Parts, sessions: dict[int, Session], enqueue: MqttEnqueue) -> None:
    message = restored_message(enqueue.message, parts.clock)
    for stored in enqueue.places:
        session = sessions[stored.session]
        place = Place(
            message, stored.qos, stored.retain, tuple(stored.subscription_identifiers), stored.number
        )
        parts.queues.count_stored(session, place)
        if stored.packet_id and stored.packet_id not in session.in_flight:
            place.packet_id = session.last_packet_id = stored.packet_id
            place.phase = Delivery.RELEASED if stored.is_released else Delivery.SENT
            session.in_flight[place.packet_id] = place
        else:
            session.queue.append(place)
