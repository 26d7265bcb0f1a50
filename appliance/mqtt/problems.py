"""The problems of MQTT in the status: messages set aside, silent filters, protected series and mixed sensors.

Loop thread only.
"""

from __future__ import annotations

import time
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, Generic, TypeVar

from appliance.ingest.readings import Series
from appliance.mqtt.messages.item_labels import LABELS_MAX
from appliance.mqtt.messages.topics import Filters
from appliance.names.families import family_of
from appliance.node.yielding import maybe_yield
from appliance.util.shell import shell_command

K = TypeVar("K")
V = TypeVar("V")

SHOWN_S: Final = 86_400.0
"""The time for which the status names a topic after its last message was set aside."""

TOPICS_SHOWN_MAX: Final = 3
"""The examples in one problem. This and the lengths below keep the status readable."""

TOPIC_CHARACTERS_SHOWN_MAX: Final = 120
SILENT_AFTER_S: Final = 60.0
"""How long a new subscription may stay without a message before the status suspects its filter."""

_RENAMING: Final = "The series then get new names, so move their alarms and panels"

REFUSALS_MAX: Final = 100
"""The most refusals that ProtectedSeries remembers, which bounds its memory."""

WATCHED_MAX: Final = 10_000
"""The most identifiers that MixedSensors tracks, which bounds its memory."""

IDENTIFIERS_PER_KEY_MAX: Final = 16
"""The identifiers that are remembered for a key. A message counter takes longer to repeat, so it is no device id."""

SERIAL_CHARACTERS_MIN: Final = 6
"""The shortest identifier that two keys do not share by chance."""


class RecentEntries(Generic[K, V]):
    """A bounded map of the most recently added keys. An entry is listed for SHOWN_S."""

    def __init__(self, count_max: int, monotonic_s: Callable[[], float]) -> None:
        self._count_max = count_max
        self._monotonic_s = monotonic_s
        self._entries: dict[K, tuple[V, float]] = {}

    def add(self, key: K, value: V) -> None:
        self.pop(key)
        self._entries[key] = value, self._monotonic_s()
        if len(self._entries) > self._count_max:
            del self._entries[next(iter(self._entries))]

    def pop(self, key: K) -> V | None:
        entry = self._entries.pop(key, None)
        return entry[0] if entry else None

    def clear(self) -> None:
        self._entries.clear()

    def newest_first(self) -> list[tuple[K, V]]:
        now_s = self._monotonic_s()
        entries = reversed(self._entries.items())
        return [(key, value) for key, (value, added_s) in entries if now_s - added_s < SHOWN_S]


class SetAsideTopics:
    """The last topics from which a message was set aside, each with a count and the last reason."""

    def __init__(self, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._topics = RecentEntries[str, tuple[int, str]](TOPICS_SHOWN_MAX, monotonic_s)

    def add(self, topic: str, reason: str) -> None:
        shown = _shown(topic)
        count, _ = self._topics.pop(shown) or (0, "")
        self._topics.add(shown, (count + 1, reason))

    def describe(self) -> str:
        """Return the status text about topics whose messages were set aside, or "" if there are none."""
        parts = [f"{count} from {topic} ({reason})" for topic, (count, reason) in self._topics.newest_first()]
        return f"mqtt: messages were not stored: {', '.join(parts)}" if parts else ""


class DroppedSeries:
    """Counts the values that were dropped at the limit on series, with a recent sensor of each family as examples."""

    def __init__(self, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._count = 0
        self._last = RecentEntries[bytes, str](TOPICS_SHOWN_MAX, monotonic_s)

    def add(self, series: Series) -> None:
        self._count += 1
        self._last.add(family_of(series[0].encode(), series[1].encode()), series[0])

    def clear(self) -> None:
        self._count = 0
        self._last.clear()

    def describe(self) -> str:
        """Return the status text about values that were dropped at the limit on series, or "" if there are none."""
        listed = ", ".join(_shown(sensor) for _, sensor in self._last.newest_first())
        return listed and f"mqtt: no series was left for {self._count} values, the last from {listed}"


class SilentFilters:
    """The filters from which no message has come, and of which no series is stored."""

    def __init__(self, filters: Iterable[str], monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._monotonic_s = monotonic_s
        self._silent = dict.fromkeys(filters)
        self._reading_since_s: float | None = None

    def observe(self, filters: Iterable[str]) -> None:
        for each in filters:
            self._silent.pop(each, None)

    async def start(self, series_names: Iterator[Series]) -> None:
        """Start the timer for silent filters, after clearing those that match a stored series.

        A filter with stored series is right, however rarely its devices send.
        """
        # The topic of a series is its sensor, or a part of it, or the sensor with the metric.
        wider = {each if each.endswith("#") else f"{each}/#": each for each in self._silent}
        filters = Filters(wider)
        for sensor, metric in series_names:
            if not self._silent:
                break
            self.observe(wider[each] for each in filters.matching(f"{sensor}/{metric}"))
            await maybe_yield()
        self._reading_since_s = self._monotonic_s()

    def stop(self) -> None:
        self._reading_since_s = None

    def describe(self) -> str:
        """Return the status text about filters that have matched nothing for SILENT_AFTER_S, or "" if
        there are none.
        """
        since_s = self._reading_since_s
        if not self._silent or since_s is None or self._monotonic_s() - since_s < SILENT_AFTER_S:
            return ""
        filters = ", ".join(map(_shown, self._silent))
        return f"mqtt: no message has come yet from the topics {filters}"


class ProtectedSeries:
    """The last series and discovery topics that a limited user tried to change."""

    def __init__(self, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._refused = RecentEntries[tuple[str, str], str](REFUSALS_MAX, monotonic_s)

    def add(self, user: str, name: str, reason: str) -> None:
        self._refused.add((user, name[: TOPIC_CHARACTERS_SHOWN_MAX + 1]), reason)

    def describe(self) -> str:
        """Return the status text about the refused writes of limited users, or "" if there are none."""
        parts = [
            (name, f"{reason} (user {_shown(user)})") for (user, name), reason in self._refused.newest_first()
        ]
        if not parts:
            return ""
        return (
            f"mqtt: messages of limited users were not stored: {first_few(parts)}. To allow one, give its user a "
            "filter that matches the series' name, beside its others, with “raftberry mqtt user set”"
        )


class MixedSensors:
    """Detects sensors that mix several devices: an identifier returns after another one, or moves to another path.

    A device that was replaced does neither.
    """

    def __init__(self, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._recent: OrderedDict[int, tuple[int, ...]] = OrderedDict()
        """Hashes of the last identifiers, by the hash of sensor and path."""

        self._last_paths: OrderedDict[int, int] = OrderedDict()
        """The hash of sensor and path at which an identifier was last, by the hash of sensor and identifier."""

        self._mixed = RecentEntries[str, str](TOPICS_SHOWN_MAX, monotonic_s)
        self._moved = RecentEntries[str, str](TOPICS_SHOWN_MAX, monotonic_s)
        """The path of the identifier, by the topic."""

        self._excess_labels = RecentEntries[str, None](TOPICS_SHOWN_MAX, monotonic_s)

    def note_excess_labels(self, topic: str) -> None:
        self._excess_labels.add(topic, None)

    def observe(self, topic: str, sensor: str, identifiers: Sequence[tuple[str, str]]) -> None:
        """Track the identifiers in one message of a sensor, as (path, value), and note any that alternate or move."""
        paths: dict[int, int] = {}
        for path, identifier in identifiers:
            index, own = hash((sensor, path)), hash((sensor, identifier))
            recent = self._recent.pop(index, ())
            # A board may number its probes anew when one fails.
            if recent and own != recent[0] and self._last_paths.get(own, index) != index:
                self._moved.add(topic, path)
            elif own in recent[1:]:
                self._mixed.add(topic, path)
            self._recent[index] = (own, *(each for each in recent if each != own))[:IDENTIFIERS_PER_KEY_MAX]
            if len(identifier) >= SERIAL_CHARACTERS_MIN:
                paths[own] = index
        self._last_paths.update(paths)
        for each in (self._recent, self._last_paths):
            while len(each) > WATCHED_MAX:
                each.popitem(last=False)

    def describe(self, is_undeclared: Callable[[str], bool]) -> str:
        """Return the status text about topics without declared keys whose series may mix several things, or ""."""
        texts = []
        if listed := _with_declaration(self._mixed, is_undeclared):
            texts.append(f"several devices take turns in one sensor: {listed}")
        if topics := [topic for topic, _ in self._excess_labels.newest_first() if is_undeclared(topic)]:
            texts.append(
                f"the items of lists have more than {LABELS_MAX} names, so further ones may share a series: "
                f"{', '.join(map(_shown, topics))}. Declare the key that names them with "
                f"`{_declaring(topics[0], 'KEY')}`, or omit --name if they are rows of one series. {_RENAMING}"
            )
        return f"mqtt: {'; '.join(texts)}" if texts else ""

    def describe_moved(self, is_undeclared: Callable[[str], bool]) -> str:
        """Return the status text about probes whose identifier has moved to another series, or "" if there are none."""
        listed = _with_declaration(self._moved, is_undeclared)
        return listed and f"mqtt: a probe now writes to the series of another one: {listed}"


def _with_declaration(found: RecentEntries[str, str], is_undeclared: Callable[[str], bool]) -> str:
    """Format topics with the paths of their identifiers, and the command that mends the last one."""
    paths = [(topic, path) for topic, path in found.newest_first() if is_undeclared(topic)]
    if not paths:
        return ""
    listed = ", ".join(f"{_shown(topic)} (by {_shown(path)})" for topic, path in paths)
    topic, path = paths[0]
    return (
        f"{listed}. To keep them apart, type `{_declaring(topic, path.rpartition('.')[2])}`. {_RENAMING}. "
        "If it is one device, omit --name"
    )


def _declaring(topic: str, key: str) -> str:
    def word(text: str, placeholder: str) -> str:
        return text if len(text) <= TOPIC_CHARACTERS_SHOWN_MAX and text.isprintable() else placeholder

    return shell_command(
        "raftberry mqtt keys set", word(topic, "TOPIC"), options=["--name", word(key, "KEY")]
    )


def first_few(named: Sequence[tuple[str, str]]) -> str:
    """Format the first few (name, remark) pairs as a list for the status, with the number of the others."""
    parts = [f"{_shown(name)} {remark}" for name, remark in named[:TOPICS_SHOWN_MAX]]
    if len(named) > len(parts):
        parts.append(f"and {len(named) - len(parts)} more")
    return ", ".join(parts)


def _shown(text: str) -> str:
    """Return a text in quotes, short and without control characters."""
    return repr(f"{text[:TOPIC_CHARACTERS_SHOWN_MAX]}…" if len(text) > TOPIC_CHARACTERS_SHOWN_MAX else text)
