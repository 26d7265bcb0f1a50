"""Answers SUBSCRIBE and UNSUBSCRIBE, a filter in each step."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from appliance.mqtt.broker.codec import encode
from appliance.mqtt.broker.codec.packets import (
    QOS_BITS,
    RETAINED_IF_NEW,
    RETAINED_NEVER,
    Subscribe,
    Unsubscribe,
)
from appliance.mqtt.broker.codec.reasons import Reason
from appliance.mqtt.broker.sessions.counts import Refusal
from appliance.mqtt.broker.sessions.parts import Parts
from appliance.mqtt.broker.sessions.scheduler import Task
from appliance.mqtt.broker.sessions.session import Replay, Session, Subscription
from appliance.mqtt.broker.topics import SHARED_PREFIX
from appliance.mqtt.message import Message

FILTER_BYTES: Final = 200
"""The memory of a filter that waits for its retained messages, besides its text."""


def subscribe(
    parts: Parts, session: Session, packet: Subscribe, version: int, answer: Callable[[bytes], None]
) -> Task:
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
            parts.counts.refuse(Refusal.NOT_AUTHORIZED, session.client_id, topic_filter, session.sender)
            reasons.append(Reason.NOT_AUTHORIZED)
        elif not parts.subscriptions.subscribe(session, topic_filter, subscription):
            parts.counts.refuse(Refusal.SUBSCRIPTIONS, session.client_id, topic_filter, session.sender)
            reasons.append(Reason.QUOTA_EXCEEDED)
        else:
            reasons.append(options & QOS_BITS)
            is_changed |= old != subscription
            if not options & unwanted and not topic_filter.startswith(SHARED_PREFIX):
                wanted.append((topic_filter, subscription, parts.retained.version))
    if is_changed and session.number:
        # A client that finds its session after a move does not subscribe again.
        parts.commits.hasten()
    answer(encode.suback(version, packet.packet_id, reasons))
    if wanted and len(parts.retained):
        stand_in = Message(wanted[0][0], b"")
        stand_in.size_bytes = sum([FILTER_BYTES + len(topic_filter) for topic_filter, _, _ in wanted])
        parts.queues.append(session, Replay(stand_in, 0, False, (), places=parts.retained.places(wanted)))


def unsubscribe(
    parts: Parts, session: Session, packet: Unsubscribe, version: int, answer: Callable[[bytes], None]
) -> Task:
    reasons = []
    for topic_filter in packet.filters:
        existed = parts.subscriptions.unsubscribe(session, topic_filter)
        reasons.append(Reason.SUCCESS if existed else Reason.NO_SUBSCRIPTION_EXISTED)
        yield
    answer(encode.unsuback(version, packet.packet_id, reasons))
