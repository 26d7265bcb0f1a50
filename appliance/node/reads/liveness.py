"""Answers whether a series is silent, for the pages and for alarms.

Invariant: a silence is *certain* only if the device says that it is offline, or has missed a regular interval. The
store is read only for a series whose last reading is old. Loop thread only.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Awaitable, Callable
from itertools import islice
from typing import Final, Literal, NamedTuple

from appliance.devices.description import Kind
from appliance.devices.descriptions import Descriptions
from appliance.devices.offline import OfflineSource, offline_sources
from appliance.limits import MIB
from appliance.names.relayed import relayed_part
from appliance.names.roll_ups import is_roll_up, rolled_from
from appliance.node.parts import NodeParts
from appliance.node.reads.scan import capture
from appliance.state.alarms.availability import has_availability_name
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS, TIME_MIN
from appliance.tsdb.encoding.series_keys import Names, SeriesKey
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.reporting_intervals import TIMER_INTERVALS_MIN, ReportingIntervals
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.util.bounded_cache import BoundedCache

SILENT_NS_MIN: Final = 300 * SECOND_NS
"""The shortest silence. A device or a router that restarts is back by then."""

TOGETHER_NS: Final = 2 * SECOND_NS
"""The time after a last will in which a reading is no sign of life. Retained messages come together, in any order."""

SIBLINGS_MAX: Final = 40
"""The most series of a sensor, and discovery topics of a device, that are searched for a sign of life."""

CACHE_BYTES_MAX: Final = 5 * MIB
_NAME_BYTES: Final = 64
_ENTRY_BYTES: Final = 400
"""The memory of an entry of either cache. The limits of all series that alarms can watch fit."""

LIMIT_KEPT_NS: Final = 6 * HOUR_NS
"""A sensor that keeps its interval has it read again so seldom."""

_AMBIENT: Final = ("temperature", "humidity", "atmospheric_pressure")
"""The classes for which a value near 0 does not mean that something is switched off."""


class Silence(NamedTuple):
    """old: nothing came for a day, which may be right for a door. ahead: its current reading was written ahead."""

    cause: Literal["offline", "overdue", "old", "ahead"]
    since_ns: int
    seen_ns: int
    """The last sign of life of the whole device."""

    limit_ns: float = math.inf
    """The silence that proves an outage, if the device has a regular interval."""

    is_imported: bool = False
    """The readings end where an import ended, which says nothing about the device."""


class _Last(NamedTuple):
    time: int
    is_text: bool
    value: float
    names: Names


class _Device(NamedTuple):
    version: int
    id: str
    sources: tuple[OfflineSource, ...]
    siblings: tuple[Names, ...] | None = None
    """None until they are needed. The search is costly, and most series report in time."""

    @property
    def size_bytes(self) -> int:
        return _ENTRY_BYTES * (1 + len(self.sources)) + _NAME_BYTES * len(self.siblings or ())


class Liveness:
    def __init__(
        self, node: NodeParts, read: Callable[[Callable[[StoredReadings], float]], Awaitable[float]]
    ) -> None:
        """Begin with empty caches. read: runs a function in the pool, on a snapshot that it takes at once."""
        self._node = node
        self._read = read
        self._devices: BoundedCache[Names, _Device] = BoundedCache(CACHE_BYTES_MAX)
        self._limits: BoundedCache[tuple[SeriesKey, bool], tuple[int, int, float]] = BoundedCache(
            CACHE_BYTES_MAX
        )

    async def silence_of(self, sensor: str, metric: str) -> Silence | None:
        """Return why and since when a series is silent, or None if it is not. Raises NotApplied."""
        names = sensor, rolled_from(metric)[0]
        state, now_ns = self._node.state, self._node.cluster_clock.wall_ns()
        if (last := self.last_of(names)) is None:
            # All its readings may have been written ahead, and have run out.
            series = state.find_series(*names)
            ended_ns = series.last_time if series and series.reading_count else now_ns
            return Silence("old", ended_ns, TIME_MIN) if now_ns - ended_ns > DAY_NS else None
        offline_ns, online_ns = self._connection(last, self._device_of(names).sources)
        if offline_ns is None and now_ns - last.time <= SILENT_NS_MIN:
            return None
        witness, limit_ns = last, await self._limit_ns(last, now_ns, may_rest=False)
        if offline_ns is None and now_ns - last.time <= limit_ns < math.inf:
            return None
        siblings = [
            one for one in map(self.last_of, await self._siblings_of(names)) if one and not one.is_text
        ]
        newest = max([last, *siblings])
        if limit_ns < math.inf and any(
            one.value == 0 and Descriptions(state).describe(*one.names).device_class == "power"
            for one in siblings
        ):
            # A plug may send its voltage only along with a change of its power.
            limit_ns = await self._limit_ns(last, now_ns, may_rest=True)
        if math.isinf(limit_ns) and newest.time > last.time + TOGETHER_NS:
            # A leak sensor sends nothing for years, but its battery may report every hour.
            witness, limit_ns = newest, await self._limit_ns(newest, now_ns, may_rest=True)
        if offline_ns is not None and (offline_ns == last.time or newest.time <= offline_ns + TOGETHER_NS):
            return Silence("offline", offline_ns, newest.time, limit_ns, self._is_imported(newest))
        if await self._has_come_due(last, now_ns, min(limit_ns, DAY_NS)):
            return Silence("ahead", last.time, newest.time)
        if now_ns - witness.time > limit_ns:
            return Silence("overdue", witness.time, newest.time, limit_ns, self._is_imported(witness))
        seen_ns = max(newest.time, online_ns)
        return (
            Silence("old", last.time, seen_ns)
            if math.isinf(limit_ns) and now_ns - last.time > DAY_NS
            else None
        )

    def last_of(self, names: Names) -> _Last | None:
        """Return the newest number or text of a name. One that was written ahead is no sign of life, even when due."""
        state = self._node.state
        found = (
            _Last(reading.time, is_text, reading.value, names)
            for is_text in (False, True)
            if (reading := state.alarms.present_of(state.find_series(*names, is_text=is_text)))
        )
        return max(found, default=None)

    def _is_imported(self, last: _Last) -> bool:
        series = self._node.state.find_series(*last.names, is_text=last.is_text)
        return series is not None and last.time <= self._node.state.alarms.import_end(series)

    async def _has_come_due(self, last: _Last, now_ns: int, within_ns: float) -> bool:
        """Return whether a reading that was written ahead, such as a price, has lately become the current one."""
        state = self._node.state
        series = state.find_series(*last.names, is_text=last.is_text)
        since = max(last.time + 1, now_ns - int(within_ns))
        if series is None or series.last_time < since:
            return False
        view = state.corrections.view_of(series)
        return (
            await self._read(
                lambda store: len(SeriesReader(view, store).last_before(now_ns, 1, since=since).times)
            )
            > 0
        )

    def _connection(self, last: _Last, sources: tuple[OfflineSource, ...]) -> tuple[int | None, int]:
        """Return since when a series, its gateway or all its connections say `offline`, and their last `online`."""
        said = {
            one.names: (reading.time, reading.value in one.values)
            for one in sources
            if (reading := self.last_of(one.names)) and reading.is_text == one.is_text
        }
        if said.pop(last.names, (0, False))[1]:
            return last.time, TIME_MIN
        online = [time for time, is_offline in said.values() if not is_offline]
        # A gateway that is online says nothing about one of its devices.
        gateways = [said.pop(one.names) for one in sources if one.is_gateway and one.names in said]
        offline = [
            max(group)[0]
            for group in (gateways, said.values())
            if group and all(is_offline for _, is_offline in group)
        ]
        return max(offline, default=None), max(online, default=TIME_MIN)

    def _device_of(self, names: Names) -> _Device:
        """Find the device of a series, and where it says that it is offline."""
        state = self._node.state
        version = hash((id(state), state.descriptions.version, state.series_version))
        if (kept := self._devices.get(names)) and kept.version == version:
            return kept
        description = Descriptions(state).describe(*names, without_owner=True)
        _, connections = self._discovered_series(description.device)
        device = _Device(
            version, description.device, tuple(offline_sources(state, *names, connections, description))
        )
        self._devices.put(names, device, device.size_bytes)
        return device

    async def _siblings_of(self, names: Names) -> tuple[Names, ...]:
        """Find where else the device of a series shows its life: in its sensor, and in what discovery gives it."""
        device = self._device_of(names)
        if device.siblings is not None:
            return device.siblings
        discovered, connections = self._discovered_series(device.id)
        sensor, part = names[0], relayed_part(names[1])
        found = self._node.state.begin_names(sensor, f"{part}.*" if part else "*")
        await capture(found)
        own = ((sensor, sys.intern(metric)) for _, metric in islice(found.results(), SIBLINGS_MAX))
        others = {*own, *discovered} - {names, *connections}
        siblings = tuple(one for one in others if not (is_roll_up(one[1]) or has_availability_name(*one)))
        device = device._replace(siblings=siblings)
        self._devices.put(names, device, device.size_bytes)
        return siblings

    def _discovered_series(self, device_id: str) -> tuple[list[Names], list[Names]]:
        """Return up to SIBLINGS_MAX discovered series of a device, and its connectivity series."""
        discovery = self._node.state.descriptions.discovery
        topics = discovery.topics_of_device(device_id)[:SIBLINGS_MAX]
        layers = dict(
            item for one in topics for item in islice(discovery.of_topic(one).items(), SIBLINGS_MAX)
        )
        connections = [one for one, layer in layers.items() if layer.device_class == "connectivity"]
        return list(islice(layers, SIBLINGS_MAX)), connections

    async def _limit_ns(self, last: _Last, now_ns: int, *, may_rest: bool) -> float:
        """Return the silence after a series' last reading that proves an outage. It is infinite if none does."""
        state = self._node.state
        if (series := state.find_series(*last.names, is_text=last.is_text)) is None:
            return math.inf
        key, count = (series.key, may_rest), series.reading_count
        if kept := self._limits.get(key):
            is_in_time = now_ns - last.time <= kept[2] < math.inf and abs(last.time - kept[0]) < LIMIT_KEPT_NS
            if is_in_time or kept[:2] == (last.time, count):
                return kept[2]
        view = state.corrections.view_of(series)
        if view.reading_count <= TIMER_INTERVALS_MIN:
            # Too few intervals to prove an outage. The count is an upper bound, so the store need not be read.
            return math.inf
        description = Descriptions(state).describe(*last.names)

        def read(store: StoredReadings) -> float:
            return ReportingIntervals(SeriesReader(view, store), last.time).overdue_after_ns(
                last.value,
                is_state=last.is_text or description.kind is Kind.STATE,
                may_rest=may_rest or description.kind is Kind.METER,
                rests_at_zero=description.device_class not in _AMBIENT,
            )

        limit_ns = max(await self._read(read), SILENT_NS_MIN)
        self._limits.put(key, (last.time, count, limit_ns), _ENTRY_BYTES)
        return limit_ns
