"""Stores the readings of MQTT messages, and counts all else.

Invariant: when `record` returns, each value is on disk on a majority or counted as left out. No message makes it
fail, and it gives the loop back every few milliseconds. Loop thread only.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Final, Protocol

from appliance import limits
from appliance.errors import InvalidArgument, NotApplied, OutcomeUnknown
from appliance.ingest import interfaces
from appliance.ingest.appender import SetAside, store
from appliance.ingest.builder import Columns
from appliance.ingest.left_out import REFUSED, UNREADABLE, LeftOut
from appliance.ingest.mqtt.inbox import Arrival
from appliance.ingest.mqtt.messages import EXAMPLE_CHARACTERS_MAX, Found, MessageReader, MessageRefused
from appliance.ingest.mqtt.problems import MixedSensors, SetAsideTopics, SilentFilters, StaleSeries
from appliance.ingest.mqtt.reading_times import ArrivalTimes, OwnTimes, Reading
from appliance.ingest.mqtt.topics import Filters
from appliance.ingest.series import Series
from appliance.names.spelling import kept_name
from appliance.node.budget import Budget
from appliance.state.retention.policies import Retention
from appliance.tsdb.series.row import Series as StoredSeries

SOURCE: Final = "mqtt"
STORE_NS: Final = 4_000_000_000
RETRY_S: Final = 0.25

PENDING_VALUES_MAX: Final = 1_000
"""The number of values at which they are stored, even in the middle of a batch."""

RESERVED_SHARE: Final = 10
"""MQTT never creates the last tenth of the series. Else any client that may publish could use up the limit for
all."""


class State(interfaces.State, Protocol):
    @property
    def series_count(self) -> int: ...
    @property
    def retention(self) -> Retention: ...
    def find_series(self, sensor: str, metric: str) -> StoredSeries | None: ...
    def series_names(self) -> Iterator[Series]: ...


class RecorderNode(interfaces.IngestNode, Protocol):
    @property
    def state(self) -> State: ...


class Recorder:
    """Turns messages into stored readings."""

    def __init__(
        self,
        node: RecorderNode,
        left_out: LeftOut,
        topics: Sequence[str],
        *,
        stored_number: Callable[[Series, int], Awaitable[float | None]],
        is_own: Callable[[Arrival], bool] = lambda _: False,
        series_max: int = limits.SERIES_MAX,
    ) -> None:
        """Take the node and the configured filters.

        `stored_number` returns the value of a series at a time, or None if it has none. `is_own` returns whether the
        cluster itself published a message, which then holds no readings.
        """
        self._node = node
        self._left_out = left_out
        self._filters = Filters(topics)
        self._stored_number = stored_number
        self._is_own = is_own
        self._series_max = series_max
        self._arrival_times = ArrivalTimes()
        self._own_times = OwnTimes(self._newest, self._number_at)
        self._pending: dict[Series, dict[int, float]] = {}
        self._pending_count = 0
        self._new_series_count = 0
        self.set_aside = SetAsideTopics()
        self.silent = SilentFilters(topics)
        self.stale = StaleSeries()
        self.mixed = MixedSensors()

    def forget(self) -> None:
        """Forget the earlier messages, because another node reads the next ones."""
        self._arrival_times = ArrivalTimes()
        self._own_times = OwnTimes(self._newest, self._number_at)
        self.stale.clear()

    async def record(self, arrivals: Sequence[Arrival]) -> None:
        """Store the values of messages. Raises NotApplied if the node's clock is not set."""
        self._begin_write()
        with Budget() as budget:
            for arrival in arrivals:
                arrival_ns = self._arrival_times.time_of(arrival, self._node.wall_ns())
                if self._is_read(arrival):
                    await self._add(arrival, arrival_ns, budget)
                if self._pending_count >= PENDING_VALUES_MAX:
                    await self._write()
                await budget.pause()
        await self._write()

    def _is_read(self, arrival: Arrival) -> bool:
        """Return whether a message is news from a configured topic. The broker also sends earlier topics.

        A message without a topic passes, so that it is counted.
        """
        if arrival.is_retained or self._is_own(arrival):
            return False
        matching = self._filters.matching(arrival.topic)
        self.silent.hear(matching)
        return bool(matching) or not arrival.topic

    async def _add(self, arrival: Arrival, arrival_ns: int, budget: Budget) -> None:
        reader = MessageReader(arrival.topic, arrival.payload, arrival_ns, self._filters, self._exists)
        topic = arrival.topic[:EXAMPLE_CHARACTERS_MAX]
        try:
            for _ in reader.read():
                await budget.pause()
        except MessageRefused as error:
            self._left_out.add(SOURCE, UNREADABLE, 1, f"{topic}: {error}")
            self.set_aside.add(arrival.topic, str(error))
            return
        self._count_omissions(topic, reader.found)
        for spelled, word in reader.found.words:
            self.stale.add(kept_name(self._node.state.keeps_spelling, *spelled), word)
        if reader.found.values:
            for path, identifier in reader.found.identifiers:
                self.mixed.hear(reader.found.values[0].series[0], path, identifier)
        earlier: Counter[Series] = Counter()
        for spelled, number, own_ns in reader.found.values:
            series = kept_name(self._node.state.keeps_spelling, *spelled)
            if not self._has_space_for(series):
                continue
            self.stale.remove(series)
            at_ns = arrival_ns + earlier[series]
            time_ns: int | None
            if own_ns is None:
                time_ns = self._own_times.time_without_own(series, at_ns, is_repeated=arrival.is_repeated)
            else:
                own = Reading(own_ns, number)
                time_ns = await self._own_times.time_of(series, own, at_ns, is_repeated=arrival.is_repeated)
            earlier[series] += 1
            if time_ns is not None:
                self._pending.setdefault(series, {})[time_ns] = number
                self._pending_count += 1
            await budget.pause()

    def _count_omissions(self, topic: str, found: Found) -> None:
        for reason, count in found.counts.items():
            first = next((each for each in found.omissions if each.reason == reason), None)
            self._left_out.add(
                SOURCE, reason, count, f"{topic} {first.path}: {first.text}" if first else topic
            )

    def _exists(self, spelled: Series) -> bool:
        state = self._node.state
        series = kept_name(state.keeps_spelling, *spelled)
        return series in self._pending or state.find_series(*series) is not None

    def _has_space_for(self, series: Series) -> bool:
        """Return whether the series exists or may be created. Count its value if not."""
        state = self._node.state
        if series in self._pending or state.find_series(*series) is not None:
            return True
        count = state.series_count - state.retention.exempt_series_count + self._new_series_count
        if count < self._series_max - self._series_max // RESERVED_SHARE:
            self._new_series_count += 1
            return True
        reason = f"{series[0]}/{series[1]}: the last tenth of all series is not for MQTT"
        self._left_out.add(SOURCE, REFUSED, 1, reason)
        return False

    def _newest(self, series: Series) -> Reading | None:
        candidates = [max(pending.items())] if (pending := self._pending.get(series)) else []
        stored = self._node.state.find_series(*series)
        if stored is not None and stored.reading_count:
            candidates.append((stored.last_time, stored.last_value))
        return Reading(*max(candidates)) if candidates else None

    async def _number_at(self, series: Series, time_ns: int) -> float | None:
        if (number := self._pending.get(series, {}).get(time_ns)) is not None:
            return number
        stored = self._node.state.find_series(*series)
        if stored is None or not stored.first_time <= time_ns <= stored.last_time:
            return None
        while True:
            try:
                return await self._stored_number(series, time_ns)
            except NotApplied:
                await asyncio.sleep(RETRY_S)

    def _begin_write(self) -> None:
        self._pending = {}
        self._pending_count = 0
        self._new_series_count = 0

    async def _write(self) -> None:
        await self._store({series: (list(own), list(own.values())) for series, own in self._pending.items()})
        self._begin_write()

    async def _store(self, columns: Columns) -> None:
        """Store the values. Return when all are on disk on a majority, or counted as left out."""
        while columns:
            set_aside = SetAside()
            try:
                await store(self._node, columns, set_aside, deadline_ns=time.monotonic_ns() + STORE_NS)
            except InvalidArgument as error:
                if len(columns) > 1:
                    for series, column in columns.items():
                        await self._store({series: column})
                        await asyncio.sleep(0)
                else:
                    count = sum(len(times) for times, _ in columns.values())
                    self._left_out.add(SOURCE, REFUSED, count, error.message)
                return
            except (NotApplied, OutcomeUnknown):
                await asyncio.sleep(RETRY_S)
            else:
                self._left_out.add(SOURCE, REFUSED, set_aside.count, set_aside.reason)
                return
