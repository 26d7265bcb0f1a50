"""Ends the sessions of absent clients when a limit is reached, so that forgotten ones lock nobody out.

Invariant: only a session that uses at least an even share of what is short ends. A smaller one would free next to
nothing. Unless it is forgotten, it must also be among those that cause the shortage. A session ends whole, so its
client learns of the loss from its next CONNACK.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from itertools import accumulate
from typing import Final

from appliance.mqtt.broker.sessions.counts import BrokerCounts, Refusal
from appliance.mqtt.broker.sessions.queues import Queues
from appliance.mqtt.broker.sessions.registry import SessionRegistry
from appliance.mqtt.broker.sessions.session import ClientSession, Delivery, FilterLimit
from appliance.mqtt.broker.sessions.subscriptions import Subscriptions
from appliance.mqtt.message import Publication
from appliance.state.broker.bounds import BrokerBounds
from appliance.times.clock import Clock
from appliance.times.nanoseconds import DAY_NS
from appliance.times.time_slice import finish

FORGOTTEN_NS: Final = DAY_NS
"""The absence after which a session is evicted first, whichever sessions cause the shortage."""

SPARED_DIVISOR: Final = 4
"""The divisor of a limit: the smallest recently absent sessions stay while they use less than a quarter of it."""


class Eviction:
    def __init__(
        self,
        bounds: BrokerBounds,
        registry: SessionRegistry,
        subscriptions: Subscriptions,
        queues: Queues,
        clock: Clock,
        counts: BrokerCounts,
    ) -> None:
        self._bounds = bounds
        self._registry = registry
        self._subscriptions = subscriptions
        self._queues = queues
        self._clock = clock
        self._counts = counts

    def can_have_session(self, key: str) -> bool:
        """Return whether the client `key` can have a persistent session, if necessary by evicting an absent one."""
        return self._registry.fits(key) or bool(self._registry.absent)

    def make_space_for_session(self, key: str) -> None:
        """Evict the longest-absent session if the client `key` needs its slot.

        Users with few sessions lose theirs last.
        """
        registry = self._registry
        if registry.fits(key):
            return
        by_user = Counter([session.rights.user for session in registry.absent])
        share = len(registry.absent) // max(len(by_user), 1)
        if session := _longest_away(each for each in registry.absent if by_user[each.rights.user] >= share):
            self._end(session, "persistent sessions")

    def make_space_for_deliveries(
        self, message: Publication, targets: list[tuple[ClientSession, Delivery]]
    ) -> None:
        """Evict absent sessions until a message's deliveries fit the stored queues.

        No session is evicted for a message that only this session would get.
        """
        while not self._queues.fits(message, targets):
            session = self._choose(lambda each: each.stored_bytes, self._bounds.queued_bytes_max)
            if session is None or all(each is session or not self._queues.takes(each) for each, _ in targets):
                return
            # The message needs the space in this step.
            finish(self._queues.clear(session))
            self._end(session, "all queues")

    def end_one_for_filter(self, topic_filter: str) -> ClientSession | None:
        """Evict one absent session to make space for a filter, and return it, or None if none qualifies.

        Its subscriptions are removed in later steps.
        """
        kind = self._subscriptions.limit_met_by(topic_filter)
        if kind is None:
            kind = FilterLimit.LEVELS
        if session := self._choose(lambda each: each.filter_usage[kind], self._subscriptions.limits[kind]):
            self._end(session, "subscriptions")
        return session

    def make_space_for_packet_id(self) -> bool:
        """Return whether one more QoS 2 packet id can be held, after evicting an absent session if necessary."""
        if not self._registry.can_hold_id and (
            session := self._choose(lambda each: len(each.held_ids), self._bounds.held_ids_max)
        ):
            self._end(session, "packet ids")
        return self._registry.can_hold_id

    def _choose(self, usage_of: Callable[[ClientSession], int], limit: int) -> ClientSession | None:
        """Return the absent session to evict at a limit, or None. usage_of: returns a session's use of that limit."""
        share = max(limit // self._bounds.sessions_max, 1)
        usages = {each: usage for each in self._registry.absent if (usage := usage_of(each)) >= share}
        oldest = _longest_away(usages)
        if oldest is None or self._clock.monotonic_ns() - oldest.left_ns >= FORGOTTEN_NS:
            return oldest
        return _longest_away(_causing_shortage(usages, limit))

    def _end(self, session: ClientSession, limit_name: str) -> None:
        self._counts.refuse(Refusal.SESSION_EVICTED, session.client_id, f"at the limit of {limit_name}")
        self._registry.end(session)


def _causing_shortage(usages: dict[ClientSession, int], limit: int) -> list[ClientSession]:
    """Return the eviction candidates: the large sessions of the user whose large sessions use most of the limit.

    The smallest sessions, up to a quarter of the limit together, are spared.

    So a client that restarts does not pay for a slow or greedy one. To spare all that left recently would not do,
    because a script can fill the queues in seconds.
    """
    sizes = sorted(usages.values())
    sums = zip(sizes, accumulate(sizes), strict=True)
    least = next((size for size, total in sums if total * SPARED_DIVISOR >= limit), None)
    if least is None:
        return []
    large = [session for session, usage in usages.items() if usage >= least]
    by_user: Counter[str] = Counter()
    for session in large:
        by_user[session.rights.user] += usages[session]
    most = max(by_user.values())
    return [session for session in large if by_user[session.rights.user] == most]


def _longest_away(sessions: Iterable[ClientSession]) -> ClientSession | None:
    # After a crash, many sessions count as away since the same moment. The oldest are those of the house's devices.
    return min(sessions, key=lambda session: (session.left_ns, -session.number), default=None)
