"""Answers whether a series is silent, for the pages and for alarms.

Invariant: a silence is *certain* only if the device says that it is offline, sends only NaN, or has paused for far
longer than usual. The store is not read for a series with a recent valid reading. Loop thread only.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from operator import attrgetter
from typing import Any, Final, Literal, NamedTuple, TypeVar

from appliance.devices.description import Kind
from appliance.devices.descriptions import Descriptions
from appliance.devices.offline import OFFLINE_TEXTS
from appliance.errors import NotFound
from appliance.names.roll_ups import rolled_from
from appliance.node.reads.device_series import CACHE_BYTES_MAX, ENTRY_BYTES, DeviceSeries
from appliance.problems import NOTIFY_AFTER_NS
from appliance.replication.parts import NodeParts
from appliance.state.alarms.instances import AlarmInstance
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS, TIME_MIN
from appliance.tsdb.encoding.columns import without_nan
from appliance.tsdb.encoding.series_keys import Names, SeriesKey
from appliance.tsdb.query.gaps.intervals import TICK_NS, limit_after
from appliance.tsdb.query.gaps.pauses import (
    TIMER_INTERVALS,
    Absence,
    Pauses,
    absence_edges,
    read_absence,
    read_pauses,
)
from appliance.tsdb.query.iterator import mean_distance
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.view import SeriesView
from appliance.util.bounded_cache import BoundedCache

SILENT_NS_MIN: Final = 300 * SECOND_NS
"""The shortest silence. A device or a router that restarts is back by then."""

TOGETHER_NS: Final = 2 * SECOND_NS
"""The time after a last will in which a reading is no sign of life. Retained messages come together, in any order."""

LIMIT_KEPT_NS: Final = 6 * HOUR_NS
"""A sensor that keeps its interval has it read again so seldom."""

_AMBIENT: Final = ("temperature", "humidity", "atmospheric_pressure")
"""The classes for which a value near 0 does not mean that something is switched off."""

_LOADS: Final = ("power", "apparent_power", "reactive_power", "power_factor", "current")

Result = TypeVar("Result")


class Silence(NamedTuple):
    """invalid: only NaN comes. old: no sign of life for a day, which may be right for a door or a price."""

    cause: Literal["offline", "invalid", "overdue", "old"]
    since_ns: int
    seen_ns: int
    """The last sign of life of the whole device."""

    limit_ns: float = 0
    """The silence that proves an outage, if the device is regular."""


class _Last(NamedTuple):
    """The newest reading of a series. seen_ns: its time, or its later arrival if that was a sign of life."""

    seen_ns: int
    time: int
    is_text: bool
    value: float
    names: Names


class _Connection(NamedTuple):
    """The newest reading of a connection's state, and the values of its series that mean `offline`."""

    reading: _Last
    words: tuple[float, ...]
    is_gateway: bool = False

    @property
    def is_offline(self) -> bool:
        return self.reading.value in self.words


def stopped_after_ns(view: SeriesView) -> int:
    """Return the age from which a page shows a value as old, and no curve, without a read."""
    return max(DAY_NS, TIMER_INTERVALS * mean_distance(view))


class Liveness:
    def __init__(
        self, node: NodeParts, read: Callable[[SeriesView, Callable[[SeriesReader], Any]], Awaitable[Any]]
    ) -> None:
        """Begin with empty caches. read: runs a function in the pool, on a snapshot that it takes at once."""
        self._node = node
        self._read_stored = read
        self._devices = DeviceSeries(node)
        self._pauses: BoundedCache[SeriesKey, tuple[int, int, Pauses]] = BoundedCache(CACHE_BYTES_MAX)
        self._absences: BoundedCache[SeriesKey, tuple[int, Absence]] = BoundedCache(CACHE_BYTES_MAX)

    async def silence_of(self, sensor: str, metric: str, *, is_age_enough: bool = False) -> Silence | None:
        """Return a series' silence for a page, or None if it reports in time. Raises NotApplied.

        is_age_enough: the caller marks an old value anyway, which saves the read of a series that has stopped.
        """
        if (last := self._last_of((sensor, rolled_from(metric)[0]))) is None:
            return Silence("old", TIME_MIN, TIME_MIN)
        if offline := await self._offline(last):
            return Silence("offline", offline.reading.seen_ns, last.seen_ns)
        if is_age_enough and self._has_stopped(last):
            return Silence("old", last.seen_ns, last.seen_ns)
        return await self._without_readings(last, self._fresh_age_ns(last))

    async def outage_of(self, sensor: str, metric: str) -> Silence | None:
        """Return the outage to notify about. Scheduled downtime, such as an inverter's night, is excluded.

        Raises NotApplied.
        """
        if (last := self._last_of((sensor, rolled_from(metric)[0]))) is None:
            return None
        if offline := await self._offline(last):
            silence = await self._unscheduled_offline(last, offline)
        else:
            silence = await self._without_readings(last, SILENT_NS_MIN)
        if silence is None or silence.cause == "old":
            return None
        # The end of an import says nothing about the device.
        newest = max(await self._siblings(last), default=last._replace(seen_ns=silence.seen_ns))
        deciding = last if silence.since_ns <= last.seen_ns else max(last, newest)
        if deciding.time <= self._node.state.alarms.import_end(self._series(deciding)):
            return None
        return silence._replace(seen_ns=newest.seen_ns)

    async def is_back(self, sensor: str, metric: str, after_ns: int) -> bool:
        """Return whether a series' device has shown life after a time. A door need not have a new reading."""
        last = self._last_of((sensor, rolled_from(metric)[0]))
        if last is None or math.isnan(last.value) or await self._offline(last):
            return False
        source, _ = await self._liveness_source(last)
        return max(source.seen_ns, self._online_ns(last)) > after_ns

    def upload_interval_ns(self, sensor: str, metric: str) -> int:
        """Return the usual time between the batches of a series' sender, or 0 if it holds nothing back."""
        if (last := self._last_of((sensor, rolled_from(metric)[0]))) is None:
            return 0
        logged_ns = max(
            (instance.upload_interval_ns for instance in self._instances((sensor, metric))), default=0
        )
        return self._node.state.late_arrivals.upload_interval_ns(
            self._series(last).row, last.seen_ns, logged_ns
        )

    def awaits_second_upload(self, instance: AlarmInstance) -> bool:
        """Return whether all of a series came in one upload, which may have been a logger's first batch.

        An upload that came before the alarm, or that ends in the past, is history.
        """
        state = self._node.state
        if (series := state.alarms.series_of(instance)) is None:
            return False
        view = state.corrections.view_of(series)
        latest_ns = view.last_time + 2 * mean_distance(view) + TICK_NS
        is_current = view.last_time <= state.late_arrivals.only_upload_ns(series.row) <= latest_ns
        span_ns = min(view.last_time - view.first_time, DAY_NS)
        is_in_time = self._age_ns(view.last_time) <= limit_after(span_ns)
        return instance.saw_first_write and is_current and is_in_time

    def _instances(self, names: Names) -> Iterator[AlarmInstance]:
        alarms = self._node.state.alarms
        return filter(None, (alarms.instances.get((name, *names)) for name in alarms.rules))

    def _has_stopped(self, last: _Last) -> bool:
        upload_limit_ns = limit_after(self.upload_interval_ns(*last.names))
        return self._age_ns(last.seen_ns) > max(stopped_after_ns(self._view(last)), upload_limit_ns)

    def _fresh_age_ns(self, last: _Last) -> int:
        """Return the age up to which a page takes a value as current, so that Home reads hardly any series.

        A sparse past raises the mean interval. Hence the cap, and the exact rule where an alarm has applied it anyway.
        """
        if any(self._instances(last.names)):
            return SILENT_NS_MIN
        return max(min(2 * mean_distance(self._view(last)), HOUR_NS), SILENT_NS_MIN)

    async def _without_readings(self, last: _Last, fresh_age_ns: int) -> Silence | None:
        """Return the silence of a series whose device is not offline. fresh_age_ns: the age that needs no look."""
        if math.isnan(last.value) and (invalid := await self._invalid(last)):
            return invalid
        if self._age_ns(last.seen_ns) <= fresh_age_ns:
            return None
        source, limit_ns = await self._liveness_source(last)
        if math.isinf(limit_ns) and self._age_ns(last.seen_ns) > DAY_NS:
            return Silence("old", last.seen_ns, max(source.seen_ns, self._online_ns(last)))
        if self._age_ns(source.seen_ns) <= limit_ns or await self._has_come_due(last, min(limit_ns, DAY_NS)):
            return None
        return Silence("overdue", source.seen_ns, source.seen_ns, limit_ns)

    async def _liveness_source(self, last: _Last) -> tuple[_Last, float]:
        """Return the reading whose age tells whether a series' device lives, and the age that proves an outage."""
        pauses = await self._pauses_of(last)
        limit_ns = pauses.limit_ns
        if not self._age_ns(last.seen_ns) <= limit_ns < math.inf:
            siblings = await self._siblings(last)
            if any(map(self._is_idle_power, siblings)):
                # A plug may send its voltage only along with a change of its power.
                limit_ns = pauses.limit_at_rest_ns
            newest = max([last, *siblings])
            if math.isinf(limit_ns) and newest.seen_ns > last.seen_ns + TOGETHER_NS:
                # A leak sensor sends nothing for years, but its battery may report every hour.
                last, limit_ns = newest, (await self._pauses_of(newest)).limit_at_rest_ns
        return last, max(limit_ns, limit_after(self.upload_interval_ns(*last.names)), SILENT_NS_MIN)

    def _is_idle_power(self, last: _Last) -> bool:
        return (
            last.value == 0 and Descriptions(self._node.state).describe(*last.names).device_class == "power"
        )

    async def _invalid(self, last: _Last) -> Silence | None:
        """Return the silence of a series whose last reading is NaN, if that has lasted for longer than usual."""
        since = last.time - SILENT_NS_MIN
        if len(
            (
                await self._read(last, lambda reader: reader.last_before(last.time, 1, without_nan, since))
            ).times
        ):
            return None
        absence = await self._absence(last, ())
        interval_ns = (await self._pauses_of(last)).interval_ns
        length_ns = last.time - absence.begin
        if length_ns <= max(absence.limit_ns, limit_after(interval_ns), SILENT_NS_MIN):
            return None
        return Silence("invalid", last.seen_ns - length_ns, TIME_MIN)

    async def _unscheduled_offline(self, last: _Last, offline: _Connection) -> Silence | None:
        """Return the silence of a device that is offline, unless it usually is at this time, or just sleeps."""
        absence = await self._absence(offline.reading, offline.words)
        # A device that never says `online` was so at its last reading. `unavailable` is none.
        since_ns = absence.begin if offline.reading == last else max(absence.begin, last.seen_ns)
        pauses = await self._pauses_of(last)
        pause_ns = 0.0
        if since_ns > absence.begin + TOGETHER_NS:
            # Without an `online` no absence ever ends, so only the readings show the nights.
            pause_ns = pauses.usual_ns
        elif math.isfinite(pauses.limit_ns):
            pause_ns = pauses.interval_ns
        # One in deep sleep is offline between any two readings or batches, so it must have missed one.
        sleep_ns = 1.5 * max(pause_ns, self.upload_interval_ns(*last.names))
        due_ns = max(since_ns + absence.limit_ns, since_ns + NOTIFY_AFTER_NS, last.seen_ns + sleep_ns)
        if self._node.cluster_clock.wall_ns() < due_ns:
            return None
        return Silence("offline", since_ns, last.seen_ns, sleep_ns)

    async def _has_come_due(self, last: _Last, within_ns: float) -> bool:
        """Return whether a reading that was written ahead, such as a price, has lately become the current one."""
        now_ns = self._node.cluster_clock.wall_ns()
        since = max(last.time + 1, now_ns - int(within_ns))
        if self._series(last).last_time < since:
            return False
        return (
            len((await self._read(last, lambda reader: reader.last_before(now_ns, 1, since=since))).times) > 0
        )

    async def _offline(self, last: _Last) -> _Connection | None:
        """Return where a series, its gateway or all its connections say `offline`, unless readings came since."""
        if last.is_text and last.value in OFFLINE_TEXTS:
            return _Connection(last, OFFLINE_TEXTS)
        offline: list[_Connection] = []
        # A gateway that is online says nothing about one of its devices, so the two kinds are kept apart.
        online_kinds: set[bool] = set()
        for connection in self._connections(last):
            if not connection.is_offline:
                online_kinds.add(connection.is_gateway)
            elif connection.reading == last:
                return connection
            else:
                offline.append(connection)
        agreed = max(
            (connection for connection in offline if connection.is_gateway not in online_kinds), default=None
        )
        if agreed is None:
            return None
        newest = max([last, *await self._siblings(last)])
        return agreed if newest.seen_ns <= agreed.reading.seen_ns + TOGETHER_NS else None

    def _online_ns(self, last: _Last) -> int:
        online = (
            connection.reading.seen_ns for connection in self._connections(last) if not connection.is_offline
        )
        return max(online, default=TIME_MIN)

    def _connections(self, last: _Last) -> Iterator[_Connection]:
        for source in self._devices.offline_sources(last.names):
            reading = self._last_of(source.names)
            if reading and reading.is_text == source.is_text:
                yield _Connection(reading, source.values, source.is_gateway)

    async def _siblings(self, last: _Last) -> list[_Last]:
        """Return the newest numbers of a device's other series."""
        others = set(await self._devices.measured(last.names)) - {last.names}
        return [sibling for sibling in filter(None, map(self._last_of, others)) if not sibling.is_text]

    async def _pauses_of(self, last: _Last) -> Pauses:
        series = self._series(last)
        key, count = series.key, series.reading_count
        if kept := self._pauses.get(key):
            time, kept_count, pauses = kept
            # What was learned before the last reading may excuse a silence, but must not prove one.
            is_in_time = self._age_ns(last.seen_ns) <= max(pauses.interval_ns * 2, SILENT_NS_MIN)
            is_unchanged = (time, kept_count) == (last.time, count)
            if is_unchanged or (is_in_time and abs(last.time - time) < LIMIT_KEPT_NS):
                return pauses
        if self._view(last).reading_count <= TIMER_INTERVALS:
            # The count is an upper bound, so the store need not be read.
            return Pauses()
        description = Descriptions(self._node.state).describe(*last.names)
        read = partial(
            read_pauses,
            last=last.time,
            value=last.value,
            may_rest=last.is_text or description.kind in (Kind.STATE, Kind.METER),
            rests_at_zero=description.device_class not in _AMBIENT,
            is_load=description.device_class in _LOADS,
        )
        pauses = await self._read(last, read)
        self._pauses.put(key, (last.time, count, pauses), ENTRY_BYTES)
        return pauses

    async def _absence(self, last: _Last, words: tuple[float, ...]) -> Absence:
        """Return the run of `words` or NaN that a series ends with. While that goes on, only new readings are read."""
        key = self._series(last).key
        if kept := self._absences.get(key):
            time, absence = kept
            find_edges = partial(absence_edges, first=time, last=last.time, words=words)
            if time == last.time or len(await self._read(last, find_edges)) == 1:
                self._absences.put(key, (last.time, absence), ENTRY_BYTES)
                return absence
        absence = await self._read(last, partial(read_absence, last=last.time, words=words))
        self._absences.put(key, (last.time, absence), ENTRY_BYTES)
        return absence

    def _age_ns(self, time: int) -> int:
        return self._node.cluster_clock.wall_ns() - time

    def _last_of(self, names: Names) -> _Last | None:
        """Return the newest number or text of a name. One that was written ahead is no sign of life, even when due."""
        state = self._node.state
        found = []
        for series in filter(None, (state.find_series(*names), state.find_series(*names, is_text=True))):
            if reading := state.present_reading(series):
                seen_ns = max(reading.time, state.late_arrivals.seen_ns(series.row))
                found.append(_Last(seen_ns, reading.time, series.is_text, reading.value, names))
        return max(found, key=attrgetter("time", "is_text"), default=None)

    def _series(self, last: _Last) -> Series:
        if (series := self._node.state.find_series(*last.names, is_text=last.is_text)) is None:
            raise NotFound(f"{'/'.join(last.names)} was deleted meanwhile")
        return series

    def _view(self, last: _Last) -> SeriesView:
        return self._node.state.corrections.view_of(self._series(last))

    async def _read(self, last: _Last, work: Callable[[SeriesReader], Result]) -> Result:
        view = self._view(last)
        result: Result = await self._read_stored(view, work)
        return result
