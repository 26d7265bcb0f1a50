"""The delivery queues of all sessions, and their memory limits.

Invariant: stored deliveries are counted as the durable state counts them, and are freed only after the change that
frees them there. So the state skips none. A full queue costs only its own subscriber.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

from appliance.mqtt.broker.codec.reasons import ReasonCode
from appliance.mqtt.broker.sessions.commit_queue import CommitQueue
from appliance.mqtt.broker.sessions.counts import BrokerCounts, Refusal
from appliance.mqtt.broker.sessions.scheduler import Scheduler
from appliance.mqtt.broker.sessions.session import ClientSession, Delivery, DeliveryPhase, NumberCounter
from appliance.mqtt.message import Publication
from appliance.state.broker.bounds import DELIVERY_BYTES, BrokerBounds, delivery_bytes
from appliance.times.clock import Clock
from appliance.times.time_slice import ITEMS_PER_STEP, Steps
from raftberry.internal.v1.broker_pb2 import BrokerChange

VOLATILE_DELIVERY_BYTES: Final = 128
"""The estimated memory of a volatile delivery, besides its message."""

VOLATILE_SHARE_MIN: Final = 8
"""Volatile deliveries may always take an eighth of the limit, so absent clients cannot starve connected ones."""


class Queues:
    def __init__(
        self,
        bounds: BrokerBounds,
        numbers: NumberCounter,
        commits: CommitQueue,
        scheduler: Scheduler,
        clock: Clock,
        counts: BrokerCounts,
    ) -> None:
        self._bounds = bounds
        self._numbers = numbers
        self._commits = commits
        self._scheduler = scheduler
        self._clock = clock
        self._counts = counts
        self._holders: dict[ClientSession, None] = {}
        """The sessions that have volatile bytes."""

        self._is_shedding = False
        self.delivery_count = 0
        self.stored_bytes = 0
        self.volatile_bytes = 0

    def takes(self, session: ClientSession) -> bool:
        """Return whether one more delivery to this session would be stored, as far as its own queue decides."""
        has_space = session.delivery_count < self._bounds.queued_max
        return has_space and not session.is_ended and not self._stays_volatile(session)

    def fits(self, message: Publication, targets: Iterable[tuple[ClientSession, Delivery]]) -> bool:
        """Return whether a new message and its stored deliveries fit the byte limit of all queues."""
        sizes = [
            delivery_bytes(len(delivery.subscription_ids))
            for session, delivery in targets
            if self.takes(session)
        ]
        return (
            not sizes or self.stored_bytes + message.size_bytes + sum(sizes) <= self._bounds.queued_bytes_max
        )

    def store(
        self, message: Publication, targets: Iterable[tuple[ClientSession, Delivery]]
    ) -> list[BrokerChange]:
        """Give a number to each of a message's deliveries that can be stored, and count it against the limits.

        Return a list with the `enqueue` change to commit, which is empty if none can be stored.
        """
        if self._commits.is_full:
            return []
        change = BrokerChange()
        add = change.enqueue.places.add
        for session, delivery in targets:
            if not self.takes(session):
                continue
            if self._commits.refuses_deliveries:
                self._counts.refuse(Refusal.QUEUE_ALONE, session.client_id, message.topic)
                continue
            if self.stored_bytes + _stored_bytes(delivery) > self._bounds.queued_bytes_max:
                self._counts.refuse(Refusal.QUEUE_MEMORY, session.client_id, message.topic)
                continue
            delivery.number = self._numbers.take()
            self.count_stored(session, delivery)
            add(
                number=delivery.number,
                session=session.number,
                qos=delivery.qos,
                retain=delivery.retain,
                subscription_identifiers=delivery.subscription_ids,
            )
        if not change.enqueue.places:
            return []
        message.write_to(change.enqueue.message, self._clock)
        return [change]

    def _stays_volatile(self, session: ClientSession) -> bool:
        """Return whether to keep a session's deliveries in memory only: its client is connected to a lone node.

        Their changes could not be committed, and would only fill the backlog.
        """
        return self._commits.acknowledges_alone and session.client is not None and session.client.can_receive

    def count_stored(self, session: ClientSession, delivery: Delivery) -> None:
        self.stored_bytes += _stored_bytes(delivery)
        session.stored_bytes += DELIVERY_BYTES + delivery.message.size_bytes
        delivery.message.stored_count += 1
        session.delivery_count += 1
        self.delivery_count += 1

    def count_volatile(self, session: ClientSession, delivery: Delivery) -> None:
        # The packet id of QoS 2 must outlive a failover, or the client may take a later message for this one.
        if delivery.qos == 2 and session.number:
            delivery.qos = 1
        session.delivery_count += 1
        self.delivery_count += 1
        self.hold(session, delivery)

    def append(self, session: ClientSession, delivery: Delivery) -> None:
        """Enqueue a delivery.

        One that `store` has not persisted is dropped unless it has a connected client and space.
        """
        if not delivery.number:
            if session.delivery_count >= self._bounds.queued_max:
                if delivery.qos or session.client is not None:
                    self._counts.refuse(Refusal.QUEUE, session.client_id, delivery.message.topic)
                return
            # Otherwise many clients that leave together would queue their wills for each other.
            if session.client is None or not session.client.can_receive:
                return
            self.count_volatile(session, delivery)
        session.queue.append(delivery)
        if session.client is not None:
            session.client.wake()

    def finish(self, session: ClientSession, delivery: Delivery) -> None:
        """Complete a delivery that has left its queue: free its packet id and memory, and delete it from the durable
        state.
        """
        if delivery.packet_id:
            del session.in_flight[delivery.packet_id]
        if delivery.number:
            self._commits.add(BrokerChange(dequeue=delivery.number))
        self.free(session, delivery)

    def free(self, session: ClientSession, delivery: Delivery) -> None:
        """Mark a delivery as done, and stop counting it against the limits. The durable state is not changed."""
        delivery.phase = DeliveryPhase.DONE
        session.delivery_count -= 1
        self.delivery_count -= 1
        if delivery.number:
            delivery.message.stored_count -= 1
            self.stored_bytes -= _stored_bytes(delivery)
            session.stored_bytes -= DELIVERY_BYTES + delivery.message.size_bytes
        else:
            self.unhold(session, delivery)

    def hold(self, session: ClientSession, delivery: Delivery) -> None:
        """Count a delivery's memory as volatile, until `unhold`.

        Above the limit, start to disconnect slow subscribers.
        """
        message = delivery.message
        size_bytes = VOLATILE_DELIVERY_BYTES + 8 * len(delivery.subscription_ids)
        self._holders[session] = None
        session.volatile_bytes += size_bytes + message.size_bytes
        self.volatile_bytes += size_bytes if message.volatile_count else size_bytes + message.size_bytes
        message.volatile_count += 1
        if not self._is_shedding and self._is_over_limit():
            self._is_shedding = True
            self._scheduler.start(self._shed())

    def unhold(self, session: ClientSession, delivery: Delivery) -> None:
        message = delivery.message
        size_bytes = VOLATILE_DELIVERY_BYTES + 8 * len(delivery.subscription_ids)
        message.volatile_count -= 1
        self.volatile_bytes -= size_bytes if message.volatile_count else size_bytes + message.size_bytes
        session.volatile_bytes -= size_bytes + message.size_bytes
        if not session.volatile_bytes:
            del self._holders[session]

    def remove(self, session: ClientSession, is_unwanted: Callable[[Delivery], bool]) -> Steps[None]:
        """Remove the unwanted deliveries from a session's queue at once, and return the task that completes them."""
        unwanted = [delivery for delivery in session.queue if is_unwanted(delivery)]
        if unwanted:
            gone = set(unwanted)
            session.queue = deque([delivery for delivery in session.queue if delivery not in gone])
        return self._each(self.finish, session, unwanted)

    def expire(self, session: ClientSession) -> Steps[None]:
        now_ns = self._clock.monotonic_ns()

        def is_expired(delivery: Delivery) -> bool:
            expires_ns = delivery.message.expires_ns
            if expires_ns is None or expires_ns > now_ns:
                return False
            self._counts.refuse(Refusal.EXPIRED, session.client_id, delivery.message.topic)
            return True

        return self.remove(session, is_expired)

    def clear(self, session: ClientSession) -> Steps[None]:
        """Empty the queue and the in-flight window of an ended session, and return the task that frees them."""
        deliveries = [*session.in_flight.values(), *session.queue]
        session.in_flight.clear()
        session.queue.clear()
        return self._each(self.free, session, deliveries)

    def _each(
        self,
        end: Callable[[ClientSession, Delivery], None],
        session: ClientSession,
        deliveries: list[Delivery],
    ) -> Steps[None]:
        for count, delivery in enumerate(deliveries, 1):
            end(session, delivery)
            if not count % ITEMS_PER_STEP:
                yield

    def _is_over_limit(self) -> bool:
        bytes_max = self._bounds.queued_bytes_max
        return self.volatile_bytes > max(bytes_max - self.stored_bytes, bytes_max // VOLATILE_SHARE_MIN)

    def _shed(self) -> Steps[None]:
        """Disconnect the subscribers with the most volatile bytes and drop those deliveries, until the rest fits."""
        while self._is_over_limit():
            session = max(self._holders, key=lambda each: each.volatile_bytes)
            if session.client is not None:
                self._counts.refuse(Refusal.SLOW_SUBSCRIBER, session.client_id)
                session.client.end(ReasonCode.QUOTA_EXCEEDED, Refusal.SLOW_SUBSCRIBER.text)
            for delivery in [each for each in session.in_flight.values() if not each.number]:
                self.finish(session, delivery)
            yield from self.remove(session, lambda delivery: not delivery.number)
            yield
        self._is_shedding = False


def _stored_bytes(delivery: Delivery) -> int:
    """Return the bytes that storing one more delivery adds. Its message counts only with its first delivery."""
    message = delivery.message
    return delivery_bytes(len(delivery.subscription_ids)) + (
        0 if message.stored_count else message.size_bytes
    )
