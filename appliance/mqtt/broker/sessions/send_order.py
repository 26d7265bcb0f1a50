"""Keeps the messages for one connection in their order while some wait for the disk.

Invariant: no message overtakes an earlier one of its topic. It overtakes those of other topics only after a commit has
taken a whole tick, so that a missing majority stops no more than the topics with QoS 2.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterator

from appliance.mqtt.broker.sessions.session import DeliveryPhase, QueuePlace


def must_wait(place: QueuePlace) -> bool:
    """Return whether the PUBLISH of a place waits for a commit, or for the client to free its packet id."""
    return place.is_deferred or place.phase in (DeliveryPhase.STORING_ID, DeliveryPhase.RECALLED)


class SendOrder:
    __slots__ = ("_due", "_first_at_tick", "_is_by_topic", "_lines", "count")

    def __init__(self) -> None:
        self._lines: dict[str, deque[QueuePlace]] = {}
        """The places that wait: in one line with an empty key, or in a line for each topic."""

        self._due: OrderedDict[str, None] = OrderedDict()
        """The keys of the lines whose first place may be free to go."""

        self._is_by_topic = False
        self._first_at_tick: QueuePlace | None = None
        self.count = 0

    def __iter__(self) -> Iterator[QueuePlace]:
        for line in self._lines.values():
            yield from line

    def holds(self, place: QueuePlace) -> bool:
        """Keep a place that cannot be sent now, and return whether it is one."""
        if not must_wait(place) and (not self.count or self._key_of(place) not in self._lines):
            return False
        self._lines.setdefault(self._key_of(place), deque()).append(place)
        self.count += 1
        return True

    def note_change(self, place: QueuePlace) -> None:
        """Note that a place may not have to wait any longer."""
        if (key := self._key_of(place)) in self._lines:
            self._due[key] = None

    def take(self) -> QueuePlace | None:
        """Return the next place that may be sent now."""
        while self._due:
            key, _ = self._due.popitem(last=False)
            line = self._lines[key]
            if line[0].phase is DeliveryPhase.DONE or not must_wait(line[0]):
                place = line.popleft()
                self.count -= 1
                if line:
                    self._due[key] = None
                else:
                    del self._lines[key]
                if not self.count:
                    self._is_by_topic = False
                    self._first_at_tick = None
                return place
        return None

    def tick(self) -> bool:
        """Give each topic its own line if the first place has waited since the last call. Return whether it has."""
        line = self._lines.get("")
        if line is None:
            return False
        if line[0] is not self._first_at_tick or not must_wait(line[0]):
            self._first_at_tick = line[0]
            return False
        self._is_by_topic = True
        self._lines = {}
        for place in line:
            self._lines.setdefault(place.message.topic, deque()).append(place)
        self._due = OrderedDict.fromkeys(self._lines)
        return True

    def _key_of(self, place: QueuePlace) -> str:
        return place.message.topic if self._is_by_topic else ""
