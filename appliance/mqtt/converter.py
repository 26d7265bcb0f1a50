"""Turns MQTT messages into readings, and counts all else.

Invariant: each value of a message is returned or counted as left out. No message makes it fail, and it gives the loop
back every few milliseconds. It knows neither where the messages come from nor how the readings are stored. Loop
thread only.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from appliance import limits
from appliance.errors import NotApplied
from appliance.ingest import interfaces
from appliance.ingest.appender import TEXT_NEEDS_UPGRADE
from appliance.ingest.left_out import METADATA, REFUSED, TEXT, UNREADABLE, LeftOut
from appliance.ingest.readings import Value
from appliance.ingest.series import Series
from appliance.mqtt.discovery.configs import is_discovery
from appliance.mqtt.discovery.keeper import Discovery
from appliance.mqtt.messages.forms import Forms
from appliance.mqtt.messages.reader import (
    EXAMPLE_CHARACTERS_MAX,
    SOURCE,
    Found,
    MessageReader,
    MessageRefused,
)
from appliance.mqtt.messages.reader import Value as Parsed
from appliance.mqtt.messages.text_rules import why_no_number
from appliance.mqtt.messages.topics import Filters
from appliance.mqtt.problems import MixedSensors, SetAsideTopics, SilentFilters, StaleSeries
from appliance.mqtt.reading_times import ArrivalTimes, OwnTimes, Reading
from appliance.mqtt.source.inbox import Arrival
from appliance.names.spelling import kept_name
from appliance.node.budget import Budget
from appliance.node.status.arrivals import Reason
from appliance.node.status.status import Problem
from appliance.state.retention.policies import Retention
from appliance.tsdb.encoding.series_keys import SeriesKey, is_text_key, key_of, names_of, text_key
from appliance.tsdb.encoding.text_ids import text_id
from appliance.tsdb.series.row import Series as StoredSeries

RETRY_S: Final = 0.25

_ONLY_TEXT: Final = (
    "it holds only text. Send a number, or list all topics to store with “raftberry mqtt broker on --topic”"
)

RESERVED_SHARE: Final = 10
"""MQTT never creates the last tenth of the series. Else any client that may publish could use up the limit for
all."""

UNIT_METRICS: Final = ("TempUnit", "PressureUnit")
"""The keys with which Tasmota names its units. Its values get their units from these texts."""


Row = tuple[Series, int, Value]
"""A series, a time and a value."""

StoredValue = Callable[[SeriesKey, int], Awaitable[float | str | None]]
"""Returns the value of a series at a time, or None if it has none."""


class State(interfaces.State, Protocol):
    @property
    def series_count(self) -> int: ...
    @property
    def text_series_count(self) -> int: ...
    @property
    def retention(self) -> Retention: ...
    def find_series(self, sensor: str, metric: str, *, is_text: bool = ...) -> StoredSeries | None: ...
    def series_names(self, *, include_text: bool = ...) -> Iterator[Series]: ...


class RecorderNode(interfaces.IngestNode, Protocol):
    @property
    def state(self) -> State: ...


@dataclass(slots=True)
class _Unstored:
    """Readings that were returned, and that the state may not show yet. Each text is there as its id."""

    numbers: dict[SeriesKey, dict[int, float]] = field(default_factory=dict)
    newest: dict[SeriesKey, Reading] = field(default_factory=dict)
    new_series_counts: Counter[bool] = field(default_factory=Counter)
    """The number of series that they create, by whether these hold text."""

    def add(self, key: SeriesKey, time_ns: int, number: float) -> None:
        self.numbers.setdefault(key, {})[time_ns] = number
        newest = self.newest.get(key)
        if newest is None or time_ns >= newest.time_ns:
            self.newest[key] = Reading(time_ns, number)


class Converter:
    """Finds the series, times and values of messages, one after the other."""

    def __init__(
        self,
        node: RecorderNode,
        left_out: LeftOut,
        topics: Sequence[str] | None,
        *,
        stored_value: StoredValue,
        discovery: Discovery,
        is_own: Callable[[Arrival], bool] = lambda _: False,
        series_max: int = limits.SERIES_MAX,
    ) -> None:
        """Take the node and the filters. With None all topics count, and discovery says which hold text.

        `is_own` returns whether the cluster itself published a message, which then holds no readings.
        """
        self._node = node
        self._left_out = left_out
        self._stored_value = stored_value
        self._is_own = is_own
        self._series_max = series_max
        self._arrival_times = ArrivalTimes()
        self._own_times = OwnTimes(self._newest, self._number_at)
        self._unstored = _Unstored()
        self._marked = _Unstored()
        self._why_empty = ""
        """The reason why the present message gives no reading, if it should give none."""

        self._filters = Filters(["#"] if topics is None else topics)
        self._forms = Forms(self._filters, self._exists)
        self.discovery = discovery
        self._has_filters = topics is not None
        self.set_aside = SetAsideTopics()
        self.silent = SilentFilters(topics or ())
        self.stale = StaleSeries()
        self.mixed = MixedSensors()

    def problems(self) -> list[Problem]:
        """Return the problems for the node's status."""
        found = (
            Problem("messages_set_aside", self.set_aside.describe()),
            Problem("topics_silent", self.silent.describe()),
            Problem("text_not_stored", self.stale.describe()),
            Problem("sensors_mixed", self.mixed.describe()),
        )
        return [problem for problem in found if problem.text]

    def forget(self) -> None:
        """Forget the earlier messages, because another node reads the next ones."""
        self._arrival_times = ArrivalTimes()
        self._own_times = OwnTimes(self._newest, self._number_at)
        self.stale.clear()

    def mark(self) -> None:
        """Forget the readings from before the previous mark. Call it only when these are stored."""
        self._marked = self._unstored
        self._unstored = _Unstored()

    def note_all_stored(self) -> None:
        self._marked = _Unstored()
        self._unstored = _Unstored()

    async def convert(self, arrival: Arrival, budget: Budget) -> list[Row]:
        """Return the readings of the next message. Raises NotApplied if the node's clock is not set."""
        arrival_ns = self._arrival_times.time_of(arrival, self._node.wall_ns())
        self.discovery.hear(arrival.topic, arrival.payload)
        if not self._is_read(arrival):
            return []
        self._why_empty = ""
        values = self._forms.read(arrival.topic, arrival.payload, arrival_ns)
        if values is None:
            values = await self._parse(arrival, arrival_ns, budget)
        rows = await self._rows_of(values, arrival, arrival_ns, budget)
        if rows and arrival.sender and (entry := self._node.arrivals.note_write(arrival.sender)):
            entry.add_series(series for series, _, _ in rows)
        elif not rows and (self._why_empty or not values):
            self._note_empty(arrival, self._why_empty or "it holds no number, and no text that is stored")
        return rows

    def _note_empty(self, arrival: Arrival, why: str) -> None:
        if arrival.sender and not is_discovery(arrival.topic):
            detail = f"{arrival.topic[:EXAMPLE_CHARACTERS_MAX]}: {why}"
            self._node.arrivals.note_refusal(arrival.sender, Reason.NO_READING, detail)

    def _is_read(self, arrival: Arrival) -> bool:
        """Return whether a message is news from a configured topic. The broker also sends earlier topics.

        A message without a topic passes, so that it is counted.
        """
        if arrival.is_retained or self._is_own(arrival):
            return False
        matching = self._filters.matching(arrival.topic)
        self.silent.hear(matching)
        if arrival.topic and not matching:
            self._note_empty(arrival, "it is not among the topics that the cluster stores")
        return bool(matching) or not arrival.topic

    async def _parse(self, arrival: Arrival, arrival_ns: int, budget: Budget) -> list[Parsed]:
        reader = MessageReader(arrival.topic, arrival.payload, arrival_ns, self._filters, self._exists)
        topic = arrival.topic[:EXAMPLE_CHARACTERS_MAX]
        try:
            for _ in reader.read():
                await budget.pause()
        except MessageRefused as error:
            self._left_out.add(SOURCE, UNREADABLE, 1, f"{topic}: {error}")
            self._why_empty = str(error)
            # A broker also carries pictures and the like. They are no problem unless the user asked for them.
            if self._is_named(arrival.topic):
                self.set_aside.add(arrival.topic, str(error))
            return []
        self._count_omissions(topic, reader.found)
        if not reader.found.values and METADATA in reader.found.counts:
            self._why_empty = "it is a command, metadata or an identifier"
        if reader.found.values:
            for path, identifier in reader.found.identifiers:
                self.mixed.hear(reader.found.values[0].series[0], path, identifier)
        return reader.found.values

    async def _rows_of(
        self, values: list[Parsed], arrival: Arrival, arrival_ns: int, budget: Budget
    ) -> list[Row]:
        rows: list[Row] = []
        earlier: dict[SeriesKey, int] = {}
        for spelled, content, own_ns in values:
            series = kept_name(self._node.state.keeps_spelling, *spelled)
            key = _key(series, is_text=isinstance(content, str))
            if isinstance(content, str) and not self._node.state.takes_batches:
                self._left_out.add(SOURCE, TEXT, 1, f"{TEXT_NEEDS_UPGRADE}: {'/'.join(series)}")
                self._why_empty = TEXT_NEEDS_UPGRADE
                if self._exists(series, False):
                    self.stale.add(series, content)
            elif isinstance(content, str) and not self._takes_text(arrival.topic, series):
                example = f"no filter or discovery message names {arrival.topic[:EXAMPLE_CHARACTERS_MAX]}"
                self._left_out.add(SOURCE, TEXT, 1, example)
                self._why_empty = why_no_number(content) or self._why_empty or _ONLY_TEXT
            elif self._has_space_for(key):
                self.stale.remove(series)
                value = content.encode() if isinstance(content, str) else content
                number = text_id(value) if isinstance(value, bytes) else value
                count = earlier.get(key, 0)
                earlier[key] = count + 1
                time_ns = await self._time_of(key, number, own_ns, arrival_ns + count, arrival)
                if time_ns is not None:
                    rows.append((series, time_ns, value))
                    self._unstored.add(key, time_ns, number)
            await budget.pause()
        return rows

    def _takes_text(self, topic: str, series: Series) -> bool:
        """Return whether text is stored. Without the `heat` after an `off`, the latest value would stay 0."""
        if self._is_named(topic) or (series[1] in UNIT_METRICS and topic.endswith("/SENSOR")):
            return True
        return any(self._has(_key(series, is_text=each)) for each in (True, False))

    def _is_named(self, topic: str) -> bool:
        """Return whether a filter or a discovery message names a topic that is read."""
        return self._has_filters or self.discovery.topics.names(topic)

    async def _time_of(
        self, key: SeriesKey, number: float, own_ns: int | None, arrival_ns: int, arrival: Arrival
    ) -> int | None:
        """Return the time for a value, or None if it is stored already."""
        times = self._own_times
        if own_ns is None:
            return times.time_without_own(key, arrival_ns, is_repeated=arrival.is_repeated)
        return await times.time_of(key, Reading(own_ns, number), arrival_ns, is_repeated=arrival.is_repeated)

    def _count_omissions(self, topic: str, found: Found) -> None:
        for reason, count in found.counts.items():
            first = next((each for each in found.omissions if each.reason == reason), None)
            self._left_out.add(
                SOURCE, reason, count, f"{topic} {first.path}: {first.text}" if first else topic
            )

    def _exists(self, spelled: Series, is_text: bool) -> bool:
        return self._has(_key(kept_name(self._node.state.keeps_spelling, *spelled), is_text=is_text))

    def _has(self, key: SeriesKey) -> bool:
        return key in self._unstored.newest or key in self._marked.newest or self._stored(key) is not None

    def _stored(self, key: SeriesKey) -> StoredSeries | None:
        return self._node.state.find_series(*names_of(key), is_text=is_text_key(key))

    def _has_space_for(self, key: SeriesKey) -> bool:
        """Return whether the series exists or may be created. Count its value if not."""
        if self._node.state.series_id(key) or self._has(key):
            return True
        state = self._node.state
        is_text = is_text_key(key)
        count = (
            state.text_series_count if is_text else state.series_count - state.retention.exempt_series_count
        )
        count += self._marked.new_series_counts[is_text] + self._unstored.new_series_counts[is_text]
        if count < self._series_max - self._series_max // RESERVED_SHARE:
            self._unstored.new_series_counts[is_text] += 1
            return True
        reason = f"{'/'.join(names_of(key))}: the last tenth of all series is not for MQTT"
        self._left_out.add(SOURCE, TEXT if is_text else REFUSED, 1, reason)
        self._why_empty = reason
        return False

    def _newest(self, key: SeriesKey) -> Reading | None:
        candidates = [each.newest[key] for each in (self._unstored, self._marked) if key in each.newest]
        stored = self._stored(key)
        if stored is not None and stored.reading_count:
            candidates.append(Reading(stored.last_time, stored.last_value))
        return max(candidates, default=None)

    async def _number_at(self, key: SeriesKey, time_ns: int) -> float | None:
        for each in (self._unstored, self._marked):
            if (number := each.numbers.get(key, {}).get(time_ns)) is not None:
                return number
        stored = self._stored(key)
        if stored is None or not stored.first_time <= time_ns <= stored.last_time:
            return None
        while True:
            try:
                value = await self._stored_value(key, time_ns)
            except NotApplied:
                await asyncio.sleep(RETRY_S)
            else:
                return text_id(value.encode()) if isinstance(value, str) else value


def _key(series: Series, *, is_text: bool) -> SeriesKey:
    return text_key(key_of(*series)) if is_text else key_of(*series)
