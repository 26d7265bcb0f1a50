"""What the node's status says about messages that were set aside, and about filters without messages.

Loop thread only.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from appliance.intake.mqtt.topics import Filters
from appliance.intake.series_cache import Series
from appliance.node.budget import Budget

SHOWN_S: Final = 86_400.0
"""The time for which the status names a topic after its last message was set aside."""

TOPICS_SHOWN_MAX: Final = 3
TOPIC_CHARACTERS_SHOWN_MAX: Final = 120
SILENT_AFTER_S: Final = 60.0


@dataclass(frozen=True, slots=True)
class _Record:
    count: int
    reason: str
    last_s: float


class SetAsideTopics:
    """The last topics from which a message was set aside."""

    def __init__(self, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._monotonic_s = monotonic_s
        self._records: dict[str, _Record] = {}

    def add(self, topic: str, reason: str) -> None:
        shown = _shown(topic)
        earlier = self._records.pop(shown, None)
        self._records[shown] = _Record(earlier.count + 1 if earlier else 1, reason, self._monotonic_s())
        if len(self._records) > TOPICS_SHOWN_MAX:
            del self._records[next(iter(self._records))]

    def describe(self) -> str:
        """Return the problem for the node's status, or an empty text."""
        parts = [
            f"{record.count} from {topic} ({record.reason})"
            for topic, record in reversed(self._records.items())
            if self._monotonic_s() - record.last_s < SHOWN_S
        ]
        return f"mqtt: messages were set aside and not stored: {', '.join(parts)}" if parts else ""


class SilentFilters:
    """The filters from which no message has come, and of which no series is stored."""

    def __init__(self, filters: Iterable[str], monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._monotonic_s = monotonic_s
        self._silent = dict.fromkeys(filters)
        self._reading_since_s: float | None = None

    def hear(self, filters: Iterable[str]) -> None:
        for each in filters:
            self._silent.pop(each, None)

    async def start(self, series_names: Iterator[Series]) -> None:
        """Begin to wait for messages. A filter with stored series is right, however rarely its devices send."""
        # The topic of a series is its sensor, or a part of it, or the sensor with the metric.
        wider = {each if each.endswith("#") else f"{each}/#": each for each in self._silent}
        filters = Filters(wider)
        with Budget() as budget:
            for sensor, metric in series_names:
                if not self._silent:
                    break
                self.hear(wider[each] for each in filters.matching(f"{sensor}/{metric}"))
                await budget.pause()
        self._reading_since_s = self._monotonic_s()

    def stop(self) -> None:
        self._reading_since_s = None

    def describe(self) -> str:
        """Return the problem for the node's status, or an empty text."""
        since_s = self._reading_since_s
        if not self._silent or since_s is None or self._monotonic_s() - since_s < SILENT_AFTER_S:
            return ""
        filters = ", ".join(map(_shown, self._silent))
        return f"mqtt: no message has come yet from the topics {filters}"


def _shown(topic: str) -> str:
    """Return a topic in quotes, short and without control characters."""
    is_long = len(topic) > TOPIC_CHARACTERS_SHOWN_MAX
    return repr(f"{topic[:TOPIC_CHARACTERS_SHOWN_MAX]}…" if is_long else topic)
