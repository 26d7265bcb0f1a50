"""Routes a message in one step: retains it, enqueues its deliveries, and queues the log entry for both."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from msgspec import structs

from appliance.mqtt.broker.sessions.commit_queue import CommitQueue
from appliance.mqtt.broker.sessions.counts import BrokerCounts, Refusal
from appliance.mqtt.broker.sessions.eviction import Eviction
from appliance.mqtt.broker.sessions.queues import Queues
from appliance.mqtt.broker.sessions.retained import Retained
from appliance.mqtt.broker.sessions.session import ClientSession, Delivery
from appliance.mqtt.broker.sessions.subscriptions import Subscriptions
from appliance.mqtt.message import Publication
from appliance.replication.writes.group_commit import Urgency
from raftberry.internal.v1.broker_pb2 import BrokerChange

DEFERRED_DELIVERIES_MAX: Final = 100_000
"""The most deliveries of QoS 2 messages that wait for their commit. It bounds their memory without a majority."""


class Router:
    def __init__(
        self,
        subscriptions: Subscriptions,
        retained: Retained,
        queues: Queues,
        eviction: Eviction,
        commits: CommitQueue,
        counts: BrokerCounts,
    ) -> None:
        self._subscriptions = subscriptions
        self._retained = retained
        self._queues = queues
        self._eviction = eviction
        self._commits = commits
        self._counts = counts
        self._deferred_count = 0

    def can_store(self, qos: int) -> bool:
        """Return whether a message with this QoS can be committed now, so that `route` may be given `on_durable`."""
        return not self._commits.is_full and (qos < 2 or self._deferred_count < DEFERRED_DELIVERIES_MAX)

    def route(
        self,
        message: Publication,
        publisher: ClientSession | None = None,
        *,
        changes: Sequence[BrokerChange] = (),
        has_readings: bool = True,
        on_durable: Callable[[bool], None] | None = None,
        urgency: Urgency = Urgency.URGENT,
        pause_ns: int = 0,
    ) -> None:
        """Retain a message if it asks for that, enqueue it for its subscribers, and commit it in one entry with
        `changes`.

        on_durable: is called after the commit, with whether the message had subscribers.

        A client's QoS 2 message is enqueued at once, but sent only after the commit. Otherwise a failover would make
        the client send it again, and it would be delivered twice.
        """
        if message.retain and not (publisher is not None and self._retained.postpone(message)):
            changes = [*changes, self._retain(message, publisher)]
        targets = self._subscriptions.targets(message, publisher)
        if message.qos:
            persistent = [
                (session, delivery) for session, delivery in targets if session.number and delivery.qos
            ]
            if persistent:
                if not self._commits.is_full:
                    self._eviction.make_space_for_deliveries(message, persistent)
                changes = [*changes, *self._queues.store(message, persistent)]
        if changes and message.sender:
            self._counts.arrivals.note_stored(message.sender, sum(change.ByteSize() for change in changes))
        callback = None
        if on_durable is not None and message.qos == 2 and publisher is not None:
            self._deferred_count += len(targets)
            for _, delivery in targets:
                delivery.is_deferred = True
            callback = partial(self._deliver_deferred, targets, on_durable)
        elif on_durable is not None:
            callback = partial(on_durable, bool(targets))
        for session, delivery in targets:
            self._queues.append(session, delivery)
        if changes or has_readings or callback:
            converted = message if has_readings else None
            self._commits.add(
                *changes, message=converted, on_durable=callback, urgency=urgency, pause_ns=pause_ns
            )

    def announce(self, retained: Publication) -> None:
        """Send connected subscribers a retained message that came from no client. It has QoS 0, and stores nothing."""
        message = structs.replace(retained, qos=0, retain=True, stored_count=0, volatile_count=0)
        for session, delivery in self._subscriptions.targets(message, None):
            self._queues.append(session, delivery)

    def _retain(self, message: Publication, publisher: ClientSession | None) -> BrokerChange:
        if self._retained.fits(message):
            return self._retained.replace(message)
        self._counts.refuse(Refusal.RETAINED, publisher.client_id if publisher else "", message.topic)
        # The older value would pass for the newest.
        return self._retained.delete(message.topic)

    def _deliver_deferred(
        self, targets: list[tuple[ClientSession, Delivery]], on_durable: Callable[[bool], None]
    ) -> None:
        self._deferred_count -= len(targets)
        on_durable(bool(targets))
        for session, delivery in targets:
            delivery.is_deferred = False
            if session.client is not None:
                session.client.proceed(delivery)
