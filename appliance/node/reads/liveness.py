"""Answers whether a series is silent, for the pages and for alarms.

Invariant: a silence is *certain* only if the device says that it is offline, sends only NaN, or has paused for far
longer than usual. The store is not read for a series with a recent valid reading. Loop thread only.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import islice
from operator import attrgetter
from typing import Any, Final, Literal, NamedTuple, TypeVar

from msgspec import Struct

from appliance.devices.description import Kind
from appliance.devices.descriptions import Descriptions
from appliance.devices.offline import OFFLINE_TEXTS, OfflineSource, connections
from appliance.errors import NotFound
from appliance.limits import MIB
from appliance.names.relayed import relayed_part
from appliance.names.roll_ups import is_roll_up, rolled_from
from appliance.node.parts import NodeParts
from appliance.node.reads.scan import capture
from appliance.problems import TELL_AFTER_NS
from appliance.state.alarms.availability import has_availability_name
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS, TIME_MIN
from appliance.tsdb.encoding.columns import without_nan
from appliance.tsdb.encoding.series_keys import Names, SeriesKey
from appliance.tsdb.query.gaps.pauses import (
    INTERVALS,
    Pauses,
    Spell,
    limit_after,
    read_pauses,
    read_spell,
    spell_edges,
)
from appliance.tsdb.query.iterator import mean_distance
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.view import SeriesView
from appliance.util.bounded_cache import BoundedCache

SILENT_NS_MIN: Final = 300 * SECOND_NS
"""The shortest silence. A device or a router that restarts is back by then."""

TOGETHER_NS: Final = 2 * SECOND_NS
"""The time after a last will in which a reading is no sign of life. Retained messages come together, in any order."""

SIBLINGS_MAX: Final = 40
"""The most series of a sensor, and discovery topics of a device, that are searched for a sign of life."""

CACHE_BYTES_MAX: Final = 5 * MIB
_ENTRY_BYTES: Final = 400
"""The memory of an entry of a cache. The pauses of all series that alarms can watch fit."""

LIMIT_KEPT_NS: Final = 6 * HOUR_NS
"""A sensor that keeps its interval has it read again so seldom."""

_AMBIENT: Final = ("temperature", "humidity", "atmospheric_pressure")
"""The classes for which a value near 0 does not mean that something is switched off."""


Result = TypeVar("Result")


class Silence(NamedTuple):
    """invalid: only NaN comes. old: nothing came for a day, which may be right for a door."""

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


class _Offline(NamedTuple):
    """A reading that says `offline`, and all the values of its series that do."""

    reading: _Last
    words: tuple[float, ...]


class _Device(Struct):
    """The facts that the series of one sensor and device share. sources: where it says that it is offline."""

    version: int
    id: str
    sources: list[OfflineSource]
    series: list[Names] | None = None
    """None until they are needed. The search is costly, and most series report in time."""


def has_stopped(view: SeriesView, now_ns: int) -> bool:
    """Return whether a series is so old that a page can show its age and no curve, without a read of its pauses."""
    return view.reading_count > 0 and now_ns - view.last_time > max(DAY_NS, INTERVALS * mean_distance(view))


class Liveness:
    def __init__(
        self, node: NodeParts, read: Callable[[Callable[[StoredReadings], Any]], Awaitable[Any]]
    ) -> None:
        """Begin with empty caches. read: runs a function in the pool, on a snapshot that it takes at once."""
        self._node = node
        self._read_stored = read
        self._devices: BoundedCache[tuple[str, ...], _Device] = BoundedCache(CACHE_BYTES_MAX)
        self._pauses: BoundedCache[SeriesKey, tuple[int, int, Pauses]] = BoundedCache(CACHE_BYTES_MAX)
        self._spells: BoundedCache[SeriesKey, tuple[int, Spell]] = BoundedCache(CACHE_BYTES_MAX)

    async def silence_of(self, sensor: str, metric: str, *, is_age_enough: bool = False) -> Silence | None:
        """Return why and since when a series is silent, or None if it is not. Raises NotApplied.

        is_age_enough: the caller treats `old` like `overdue`, which spares the read of a series that has stopped.
        """
        names = sensor, rolled_from(metric)[0]
        if (last := self._last_of(names)) is None:
            # All its readings may have been written ahead, and have run out.
            series = self._node.state.find_series(*names)
            has_ended = series and series.reading_count and self._age_ns(series.last_time) > DAY_NS
            return Silence("old", series.last_time, TIME_MIN) if series and has_ended else None
        if offline := await self._offline(last):
            return Silence("offline", offline.reading.seen_ns, last.seen_ns)
        if is_age_enough and self._age_ns(last.seen_ns) > DAY_NS:
            view = self._node.state.corrections.view_of(self._series(last))
            if has_stopped(view, self._node.cluster_clock.wall_ns()) and not self.upload_interval_ns(*names):
                return Silence("old", last.seen_ns, last.seen_ns)
        return await self._without_readings(last)

    async def outage_of(self, sensor: str, metric: str) -> Silence | None:
        """Return a series' silence if it is certain and out of turn, and so worth a message. Raises NotApplied."""
        if (last := self._last_of((sensor, rolled_from(metric)[0]))) is None:
            return None
        is_number = not (last.is_text or math.isnan(last.value))
        if is_number and self._age_ns(last.seen_ns) < TELL_AFTER_NS:
            return None
        offline = await self._offline(last)
        silence = await (self._out_of_turn(last, offline) if offline else self._without_readings(last))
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
        witness, _ = await self._witness(last)
        return max(witness.seen_ns, self._connection(last)[1]) > after_ns

    def upload_interval_ns(self, sensor: str, metric: str) -> int:
        """Return the usual time between the batches of a series' sender, or 0 if it holds nothing back."""
        state = self._node.state
        if (last := self._last_of((sensor, rolled_from(metric)[0]))) is None:
            return 0
        instances = (state.alarms.instances.get((name, sensor, metric)) for name in state.alarms.rules)
        logged_ns = max((one.upload_interval_ns for one in filter(None, instances)), default=0)
        observed_ns = state.late_arrivals.upload_interval_ns(self._series(last).row, last.seen_ns)
        # The log has what was known before a restart or a snapshot.
        has_observed_enough = last.seen_ns - state.late_arrivals.since_ns > INTERVALS * logged_ns
        return observed_ns if has_observed_enough else max(observed_ns, logged_ns)

    async def _without_readings(self, last: _Last) -> Silence | None:
        """Return the silence of a series whose device does not say that it is offline."""
        if math.isnan(last.value) and (invalid := await self._invalid(last)):
            return invalid
        if self._age_ns(last.seen_ns) <= SILENT_NS_MIN:
            return None
        witness, limit_ns = await self._witness(last)
        if self._age_ns(witness.seen_ns) > limit_ns:
            silence = Silence("overdue", witness.seen_ns, witness.seen_ns, limit_ns)
        elif math.isinf(limit_ns) and self._age_ns(last.seen_ns) > DAY_NS:
            silence = Silence("old", last.seen_ns, max(witness.seen_ns, self._connection(last)[1]))
        else:
            return None
        return None if await self._has_come_due(last, min(limit_ns, DAY_NS)) else silence

    async def _witness(self, last: _Last) -> tuple[_Last, float]:
        """Return the reading whose age tells whether a series' device lives, and the age that proves an outage."""
        limit_ns = await self._limit_ns(last, may_rest=False)
        if self._age_ns(last.seen_ns) <= limit_ns < math.inf:
            return last, limit_ns
        siblings = await self._siblings(last)
        describe = Descriptions(self._node.state).describe
        if any(one.value == 0 and describe(*one.names).device_class == "power" for one in siblings):
            # A plug may send its voltage only along with a change of its power.
            limit_ns = await self._limit_ns(last, may_rest=True)
        newest = max([last, *siblings])
        if math.isinf(limit_ns) and newest.seen_ns > last.seen_ns + TOGETHER_NS:
            # A leak sensor sends nothing for years, but its battery may report every hour.
            return newest, await self._limit_ns(newest, may_rest=True)
        return last, limit_ns

    async def _limit_ns(self, last: _Last, *, may_rest: bool) -> float:
        """Return the silence after a series' last reading that proves an outage. It is infinite if none does."""
        pauses = await self._pauses_of(last)
        if math.isinf(pauses.limit_ns) or ((may_rest or pauses.looks_at_rest) and not pauses.sends_at_rest):
            return math.inf
        return max(pauses.limit_ns, limit_after(self.upload_interval_ns(*last.names)), SILENT_NS_MIN)

    async def _invalid(self, last: _Last) -> Silence | None:
        """Return the silence of a series whose last reading is NaN, if that has lasted for longer than usual."""
        since = last.time - SILENT_NS_MIN
        if len((await self._read(last, lambda one: one.last_before(last.time, 1, without_nan, since))).times):
            return None
        spell = await self._spell(last, ())
        interval_ns = (await self._pauses_of(last)).interval_ns
        length_ns = last.time - spell.begin
        if length_ns <= max(spell.limit_ns, limit_after(interval_ns), SILENT_NS_MIN):
            return None
        return Silence("invalid", last.seen_ns - length_ns, TIME_MIN)

    async def _out_of_turn(self, last: _Last, offline: _Offline) -> Silence | None:
        """Return the silence of a device that is offline, unless it usually is at this time, or just sleeps."""
        spell = await self._spell(*offline)
        # A device that never says `online` was so at its last reading. `unavailable` is none.
        since_ns = spell.begin if offline.reading == last else max(spell.begin, last.seen_ns)
        pauses = await self._pauses_of(last)
        pause_ns = 0.0
        if since_ns > spell.begin + TOGETHER_NS and math.isfinite(pauses.limit_ns):
            # Without an `online` no spell ever ends, so only the readings show the nights.
            pause_ns = pauses.usual_ns
        elif math.isfinite(await self._limit_ns(last, may_rest=False)):
            pause_ns = pauses.interval_ns
        # One in deep sleep is offline between any two readings, so it must have missed one.
        sleep_ns = 1.5 * pause_ns
        if (
            self._age_ns(since_ns) < max(spell.limit_ns, TELL_AFTER_NS)
            or self._age_ns(last.seen_ns) < sleep_ns
        ):
            return None
        return Silence("offline", since_ns, last.seen_ns, sleep_ns)

    def _age_ns(self, time: int) -> int:
        return self._node.cluster_clock.wall_ns() - time

    def _last_of(self, names: Names) -> _Last | None:
        """Return the newest number or text of a name. One that was written ahead is no sign of life, even when due."""
        state = self._node.state
        found = []
        for is_text in (False, True):
            series = state.find_series(*names, is_text=is_text)
            if series and (reading := state.alarms.present_of(series)):
                seen_ns = max(reading.time, state.late_arrivals.seen_ns(series.row))
                found.append(_Last(seen_ns, reading.time, is_text, reading.value, names))
        return max(found, key=attrgetter("time", "is_text"), default=None)

    def _series(self, last: _Last) -> Series:
        if (series := self._node.state.find_series(*last.names, is_text=last.is_text)) is None:
            raise NotFound(f"{'/'.join(last.names)} was deleted meanwhile")
        return series

    async def _read(self, last: _Last, work: Callable[[SeriesReader], Result]) -> Result:
        view = self._node.state.corrections.view_of(self._series(last))
        result: Result = await self._read_stored(lambda store: work(SeriesReader(view, store)))
        return result

    async def _has_come_due(self, last: _Last, within_ns: float) -> bool:
        """Return whether a reading that was written ahead, such as a price, has lately become the current one."""
        now_ns = self._node.cluster_clock.wall_ns()
        since = max(last.time + 1, now_ns - int(within_ns))
        if self._series(last).last_time < since:
            return False
        return len((await self._read(last, lambda one: one.last_before(now_ns, 1, since=since))).times) > 0

    async def _offline(self, last: _Last) -> _Offline | None:
        """Return where a series' device says that it is offline, unless it has sent readings since."""
        offline, _ = self._connection(last)
        if offline is None or offline.reading == last:
            return offline
        newest = max([last, *await self._siblings(last)])
        return offline if newest.seen_ns <= offline.reading.seen_ns + TOGETHER_NS else None

    def _connection(self, last: _Last) -> tuple[_Offline | None, int]:
        """Return where a series, its gateway or all its connections say `offline`, and their last `online`."""
        if last.is_text and last.value in OFFLINE_TEXTS:
            return _Offline(last, OFFLINE_TEXTS), TIME_MIN
        # A gateway that is online says nothing about one of its devices, so the two are kept apart.
        offline: dict[bool, _Offline] = {}
        online: dict[bool, int] = {}
        for source in self._device_of(last.names).sources:
            reading = self._last_of(source.names)
            if reading is None or reading.is_text != source.is_text:
                continue
            said = _Offline(reading, source.values)
            if reading.value in source.values:
                if reading == last:
                    return said, TIME_MIN
                offline[source.is_gateway] = max(said, offline.get(source.is_gateway, said))
            elif reading.names != last.names:
                online[source.is_gateway] = max(reading.seen_ns, online.get(source.is_gateway, TIME_MIN))
        agreed = [offline[group] for group in offline.keys() - online.keys()]
        return max(agreed, default=None), max(online.values(), default=TIME_MIN)

    def _device_of(self, names: Names) -> _Device:
        """Find the device of a series, and where it says that it is offline."""
        state = self._node.state
        version = hash((id(state), state.descriptions.version, state.series_version))
        if (kept := self._devices.get(names)) and kept.version == version:
            return kept
        device_id = Descriptions(state).describe(*names, without_owner=True).device
        shared = names[0], relayed_part(names[1]), device_id
        device = self._devices.get(shared)
        if device is None or device.version != version:
            _, declared = self._discovered_series(device_id)
            device = _Device(version, device_id, connections(state, names[0], device_id, declared))
            self._devices.put(shared, device, _ENTRY_BYTES * (1 + len(device.sources)))
        self._devices.put(names, device, _ENTRY_BYTES)
        return device

    async def _siblings(self, last: _Last) -> list[_Last]:
        """Return the newest numbers of a device's other series: in the same sensor, and in what discovery gives it."""
        device = self._device_of(last.names)
        if device.series is None:
            discovered, declared = self._discovered_series(device.id)
            sensor, part = last.names[0], relayed_part(last.names[1])
            found = self._node.state.begin_names(sensor, f"{part}.*" if part else "*")
            await capture(found)
            own = ((sensor, sys.intern(metric)) for _, metric in islice(found.results(), SIBLINGS_MAX))
            others = {*own, *discovered} - {*declared}
            device.series = [one for one in others if not (is_roll_up(one[1]) or has_availability_name(*one))]
            self._devices.put(last.names, device, _ENTRY_BYTES + sum(map(sys.getsizeof, device.series)))
        readings = filter(None, map(self._last_of, device.series))
        return [one for one in readings if not one.is_text and one.names != last.names]

    def _discovered_series(self, device_id: str) -> tuple[list[Names], list[Names]]:
        """Return up to SIBLINGS_MAX discovered series of a device, and its connectivity series."""
        discovery = self._node.state.descriptions.discovery
        topics = discovery.topics_of_device(device_id)[:SIBLINGS_MAX]
        layers = dict(
            item for one in topics for item in islice(discovery.of_topic(one).items(), SIBLINGS_MAX)
        )
        declared = [one for one, layer in layers.items() if layer.device_class == "connectivity"]
        return list(islice(layers, SIBLINGS_MAX)), declared

    async def _pauses_of(self, last: _Last) -> Pauses:
        state, series = self._node.state, self._series(last)
        key, count = series.key, series.reading_count
        if kept := self._pauses.get(key):
            time, kept_count, pauses = kept
            # What was learned before the last reading may excuse a silence, but must not prove one.
            is_in_time = self._age_ns(last.seen_ns) <= max(pauses.interval_ns * 2, SILENT_NS_MIN)
            is_unchanged = (time, kept_count) == (last.time, count)
            if is_unchanged or (is_in_time and abs(last.time - time) < LIMIT_KEPT_NS):
                return pauses
        if state.corrections.view_of(series).reading_count <= INTERVALS:
            # The count is an upper bound, so the store need not be read.
            return Pauses()
        description = Descriptions(state).describe(*last.names)
        rests_at_zero = description.device_class not in _AMBIENT
        pauses = await self._read(
            last, partial(read_pauses, last=last.time, value=last.value, rests_at_zero=rests_at_zero)
        )
        if last.is_text or description.kind in (Kind.STATE, Kind.METER):
            pauses = pauses._replace(looks_at_rest=True)
        self._pauses.put(key, (last.time, count, pauses), _ENTRY_BYTES)
        return pauses

    async def _spell(self, last: _Last, words: tuple[float, ...]) -> Spell:
        """Return the run of `words` or NaN that a series ends with. While that goes on, only new readings are read."""
        key = self._series(last).key
        if kept := self._spells.get(key):
            time, spell = kept
            find_edges = partial(spell_edges, first=time, last=last.time, words=words)
            if time == last.time or len(await self._read(last, find_edges)) == 1:
                self._spells.put(key, (last.time, spell), _ENTRY_BYTES)
                return spell
        spell = await self._read(last, partial(read_spell, last=last.time, words=words))
        self._spells.put(key, (last.time, spell), _ENTRY_BYTES)
        return spell
