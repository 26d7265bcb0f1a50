"""Ends the sessions of absent clients when a limit is reached, so that forgotten ones lock nobody out.

Invariant: of the sessions that use at least an even share of what is short, the one that was away longest ends. A
smaller one would free next to nothing. A session ends whole, so its client learns of the loss from its next CONNACK.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable

from appliance.mqtt.broker.sessions.counts import BrokerCounts, Refusal
from appliance.mqtt.broker.sessions.queues import Queues
from appliance.mqtt.broker.sessions.registry import SessionRegistry
from appliance.mqtt.broker.sessions.session import ClientSession, QueuePlace
from appliance.mqtt.broker.sessions.subscriptions import Subscriptions
from appliance.mqtt.message import Publication
from appliance.state.broker.bounds import BrokerBounds


class Eviction:
    def __init__(
        self,
        bounds: BrokerBounds,
        registry: SessionRegistry,
        subscriptions: Subscriptions,
        queues: Queues,
        counts: BrokerCounts,
    ) -> None:
        self._bounds = bounds
        self._registry = registry
        self._subscriptions = subscriptions
        self._queues = queues
        self._counts = counts

    def make_space_for_session(self, key: str) -> bool:
        """Return whether a client may have a persistent session. Users with few sessions lose theirs last."""
        registry = self._registry
        if registry.fits(key):
            return True
        by_user = Counter([session.rights.user for session in registry.absent])
        share = len(registry.absent) // max(len(by_user), 1)
        if session := _longest_away(each for each in registry.absent if by_user[each.rights.user] >= share):
            self._end(session, "persistent sessions")
        return session is not None

    def make_space_for_places(
        self, message: Publication, targets: list[tuple[ClientSession, QueuePlace]]
    ) -> None:
        """Let the places of a message fit the stored queues. No session ends for a message that only it would get."""
        while not self._queues.fits(message, targets):
            session = self._choose(lambda each: each.stored_bytes, self._bounds.queued_bytes_max)
            if session is None or all(each is session or not self._queues.takes(each) for each, _ in targets):
                return
            # The message needs the space in this step.
            for _ in self._queues.clear(session):
                pass
            self._end(session, "all queues")

    def end_one_for_filter(self, topic_filter: str) -> ClientSession | None:
        """End a session for a filter that does not fit, and return it. Its subscriptions go in later steps."""
        kind, limit = self._subscriptions.limit_met_by(topic_filter)
        if session := self._choose(lambda each: each.filter_usage[kind], limit):
            self._end(session, "subscriptions")
        return session

    def make_space_for_packet_id(self) -> bool:
        """Return whether one more message with QoS 2 may wait for its PUBREL."""
        if not self._registry.can_hold_id and (
            session := self._choose(lambda each: len(each.held_ids), self._bounds.held_ids_max)
        ):
            self._end(session, "packet ids")
        return self._registry.can_hold_id

    def _choose(self, usage_of: Callable[[ClientSession], int], limit: int) -> ClientSession | None:
        share = max(limit // self._bounds.sessions_max, 1)
        return _longest_away(each for each in self._registry.absent if usage_of(each) >= share)

    def _end(self, session: ClientSession, limit_name: str) -> None:
        self._counts.refuse(Refusal.SESSION_EVICTED, session.client_id, f"at the limit of {limit_name}")
        self._registry.end(session)


def _longest_away(sessions: Iterable[ClientSession]) -> ClientSession | None:
    # After a crash, many sessions count as away since the same moment. The oldest are those of the house's devices.
    return min(sessions, key=lambda session: (session.left_ns, -session.number), default=None)
