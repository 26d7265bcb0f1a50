"""Computes the sparklines of Home (*curves*): half-hour means of the last 24 hours, and what meters counted today.

Invariant: a curve is read from the store at most once per KEPT_S, however many pages show it, and again for
a new version of its series. Curves and charts share one queue, so that clients always have a free reader. At most
CURVES_MAX curves are cached (0.8 MB).

The means of a request's series are read together. Only what that read lacks takes a query for each series: the rises
of meters, roll-ups, bursts, and the week of a constant.
"""

from __future__ import annotations

import asyncio
import math
import time
from array import array
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from contextlib import aclosing
from typing import Final

from msgspec import Struct
from starlette.requests import Request

from appliance.devices.description import Description, Kind
from appliance.devices.descriptions import Descriptions
from appliance.node.query_pool import SLOTS
from appliance.node.reads.liveness import stopped_after_ns
from appliance.node.standby import AnyNode
from appliance.node.together import all_of
from appliance.times.nanoseconds import DAY_NS, MILLISECOND_NS, SECOND_NS
from appliance.tsdb.query.gaps.reporting_intervals import SilenceLimits
from appliance.tsdb.query.many import LONG_READINGS
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from appliance.tsdb.query.window_means import WindowMeans, Windows
from appliance.web.views.names import Name
from appliance.web.views.parameters import series_names, whole
from appliance.web.views.store_reads import ChartQueue, read_columns, read_reported
from appliance.web.views.values import version_of

WINDOW_COUNT: Final = 48
WINDOW_MS: Final = 1_800_000
KEPT_S: Final = 300.0
"""The time for which a curve is cached. Only its last half-hour window changes meanwhile."""
CURVES_MAX: Final = 2_000
READS_AT_ONCE: Final = 4
"""The most queries that all pages have at once. A query waits for several event-loop iterations, which are long on a
busy node. With four, the others keep the pool's two slots in use meanwhile."""
AHEAD_NS: Final = 300 * SECOND_NS
"""The most by which a sensor's clock may be ahead for its readings to count as current."""

DAY_MS: Final = WINDOW_COUNT * WINDOW_MS
CONSTANT_MS: Final = 7 * DAY_MS
"""The span in which a constant has not changed. Its readings must also cover at least one day."""

SUM_ERROR: Final = 1e-6
"""The largest rounding error of the sum of a window."""
MEAN_ERROR: Final = 1e-12
"""The share by which rounding may move the mean of a constant."""
FINE_SHARE: Final = 1e-4
"""Seven digits would leave a curve that moves by less than this share of its values fewer than a hundred steps."""


class MeterToday(Struct, frozen=True):
    """The `increase` of a meter since `begin_ms`, up to its reading `last`. `last` is None without a reading."""

    begin_ms: int
    increase: float
    last: float | None


class SilenceMax(Struct, frozen=True):
    """The longest silence that is usual for a sensor: `idle_ms` after a value up to `idle_max`, else `busy_ms`."""

    idle_max: float
    idle_ms: int
    busy_ms: int

    @classmethod
    def of(cls, limits: SilenceLimits) -> SilenceMax:
        return cls(
            limits.idle_max, round(limits.idle_ns / MILLISECOND_NS), round(limits.busy_ns / MILLISECOND_NS)
        )


class Curve(Struct, frozen=True):
    """The curve of one series.

    `means` holds each window's mean weighted by time, or NaN in an outage. A switch has the plain mean of each window
    with readings, so that a short opening shows. `is_switch` says whether all readings are 0 or 1, as those of a door.
    `rises` holds what a meter counted in each window.
    `constant` is the value of a series that does not change. `silence_max` is read only if `has_silence_max`.
    """

    begin_ms: int
    means: array[float]
    rises: array[float] | None
    silence_max: SilenceMax | None
    has_silence_max: bool
    is_switch: bool
    constant: float | None
    today: MeterToday | None
    read_s: float
    version: int


class SeriesCurve(Struct):
    sensor: str
    metric: str
    mean: list[float | None]
    """The mean of each window. None is a gap."""

    rises: list[float | None] | None
    silence_max: SilenceMax | None
    """Certain only in the answer for a single series, for the form of an alarm. It takes a week of readings."""

    is_switch: bool
    is_constant: bool
    today: MeterToday | None


class CurvesAnswer(Struct):
    begin_ms: int
    step_ms: int
    curves: list[SeriesCurve]


class _Asked(Struct, frozen=True):
    """The request for the curve of one series. `day_ms` is set only for a meter."""

    name: Name
    kind: Kind
    version: int
    begin_ms: int
    day_ms: int | None
    wants_silence_max: bool


class Curves:
    """The curves of this node's series. Each is read when a page asks for it."""

    def __init__(self, node: AnyNode, queue: ChartQueue) -> None:
        self._node = node
        self._queue = queue
        self._readers = asyncio.Semaphore(READS_AT_ONCE)
        self._cached: OrderedDict[Name, Curve] = OrderedDict()
        self._reading: dict[Name, asyncio.Event] = {}
        """The series that a request is reading, each with the end of that request's read."""

    async def find(self, names: Sequence[Name], begin_ms: int, day_ms: int | None = None) -> list[Curve]:
        """Return the curve of each series, from `begin_ms` on. Raise Overloaded if too many requests wait.

        `day_ms` is the reader's midnight, from which meters count.
        """
        state = self._node.state
        describe = Descriptions(state).describe
        descriptions = {name: describe(*name) for name in names}
        asked = [
            _Asked(
                name,
                description.kind,
                version_of(state, description),
                begin_ms,
                day_ms if description.kind is Kind.METER else None,
                len(names) == 1,
            )
            for name, description in descriptions.items()
        ]
        found = self._known(asked)
        if len(found) < len(asked):
            async with self._queue.taken():
                found |= await self._read_once([one for one in asked if one.name not in found])
        return [found[name] for name in names]

    def is_constant(self, description: Description, version: int, value: object) -> bool:
        """Return whether a series was constant when its cached curve was read, and still has this value.

        A state, a meter or a known quantity, such as the temperature that a thermostat is set to, is never a constant.
        """
        curve = self._cached.get((description.sensor, description.metric))
        if curve is None or curve.version != version or curve.constant is None or curve.constant != value:
            return False
        return description.kind is Kind.MEASUREMENT and not description.device_class

    def _known(self, asked: Sequence[_Asked]) -> dict[Name, Curve]:
        """Return the curves that need no read."""
        return {one.name: curve for one in asked if (curve := self._current(one) or self._if_stopped(one))}

    def _current(self, asked: _Asked) -> Curve | None:
        curve = self._cached.get(asked.name)
        if curve is None or curve.begin_ms != asked.begin_ms or time.monotonic() - curve.read_s > KEPT_S:
            return None
        if curve.version != asked.version:
            return None
        if asked.wants_silence_max and not curve.has_silence_max:
            return None
        is_other_day = asked.day_ms is not None and (
            curve.today is None or curve.today.begin_ms != asked.day_ms
        )
        return None if is_other_day else curve

    async def _read_once(self, asked: Sequence[_Asked]) -> dict[Name, Curve]:
        """Wait for the requests that are reading any of these curves, and read those that are still missing."""
        while other := next((self._reading[one.name] for one in asked if one.name in self._reading), None):
            await other.wait()
        found = self._known(asked)
        missing = [one for one in asked if one.name not in found]
        done = asyncio.Event()
        self._reading |= {one.name: done for one in missing}
        try:
            return found | await self._read(missing) if missing else found
        finally:
            for one in missing:
                del self._reading[one.name]
            done.set()

    async def _read(self, asked: Sequence[_Asked]) -> dict[Name, Curve]:
        """Read and cache the curves. Requests take turns at the readers, query by query."""
        all_means: dict[Name, WindowMeans] = {}
        curves: dict[Name, Curve] = {}
        pending = iter(asked)

        async def read_means(names: list[Name]) -> None:
            all_means.update(zip(names, await self._means(names, asked[0].begin_ms), strict=True))

        async def complete_pending() -> None:
            for one in pending:
                curve = curves[one.name] = await self._completed(one, all_means[one.name])
                self._cached.pop(one.name, None)
                self._cached[one.name] = curve
                if len(self._cached) > CURVES_MAX:
                    self._cached.popitem(last=False)

        await all_of(map(read_means, self._groups([one.name for one in asked])))
        await all_of(complete_pending() for _ in range(READS_AT_ONCE))
        return curves

    def _groups(self, names: list[Name]) -> list[list[Name]]:
        """Split the series into reads. Slow ones share their row groups.

        Fast ones share nothing, and use all of the pool's slots, so that a long query does not take half of the time.
        """
        state = self._node.state
        fast = [
            name
            for name in names
            if (series := state.find_series(*name))
            and series.reading_count > LONG_READINGS * max((series.last_time - series.first_time) / DAY_NS, 1)
        ]
        slow = [name for name in names if name not in fast]
        return [group for group in (slow, *(fast[slot::SLOTS] for slot in range(SLOTS))) if group]

    async def _means(self, names: list[Name], begin_ms: int) -> list[WindowMeans]:
        async with self._readers:
            now_ns = self._node.cluster_clock.wall_ns()
            windows = Windows(begin_ms * MILLISECOND_NS, WINDOW_MS * MILLISECOND_NS, WINDOW_COUNT, now_ns)
            async with aclosing(await self._node.window_means(names, windows)) as scan:
                return [means async for batch in scan for means in batch]

    async def _totals(self, name: Name, begin_ms: int, *wanted: Aggregation) -> list[float | None]:
        """Return one value for each aggregation in `wanted`, over the series' readings from `begin_ms` until now."""
        end_ns = self._node.cluster_clock.wall_ns() + AHEAD_NS
        spec = QuerySpec(
            *name, start=min(begin_ms * MILLISECOND_NS, end_ns - 1), end=end_ns, aggregations=wanted
        )
        async with self._readers:
            columns = await read_columns(self._node, spec)
        return [values[-1] if values else None for _, values in columns.values()]

    async def _today(
        self, name: Name, day_ms: int, begin_ms: int, columns: Mapping[Aggregation, list[float]]
    ) -> MeterToday:
        """Return a meter's increase since the midnight `day_ms`, and its last reading.

        They come from the curve's `columns` if its windows cover exactly today's readings, and else from a query.
        """
        state = self._node.state
        series = state.find_series(*name)
        end_ns = min(self._node.cluster_clock.wall_ns() + AHEAD_NS, (begin_ms + DAY_MS) * MILLISECOND_NS)
        first, rest_ms = divmod(day_ms - begin_ms, WINDOW_MS)
        if first < 0 or rest_ms or series is None or state.corrections.view_of(series).last_time >= end_ns:
            increase, last = await self._totals(name, day_ms, Aggregation.INCREASE, Aggregation.LAST)
            return MeterToday(day_ms, increase or 0, last)
        lasts = [value for value in columns[Aggregation.LAST][first:] if not math.isnan(value)]
        total = sum(columns[Aggregation.INCREASE][first:])
        return MeterToday(
            day_ms,
            total if math.isfinite(total) else 0,
            lasts[-1] if lasts and math.isfinite(lasts[-1]) else None,
        )

    async def _constant(self, name: Name, begin_ms: int, means: Sequence[float]) -> float | None:
        """Return the series' value if it has not changed for CONSTANT_MS, or else None."""
        known = [mean for mean in means if not math.isnan(mean)]
        if len(known) < 2 or not math.isclose(min(known), max(known)):
            return None
        series = self._node.state.find_series(*name)
        if series is None or series.last_time - series.first_time < DAY_MS * MILLISECOND_NS:
            return None
        low, high = await self._totals(
            name, begin_ms + DAY_MS - CONSTANT_MS, Aggregation.MIN, Aggregation.MAX
        )
        return low if low == high else None

    def _if_stopped(self, asked: _Asked) -> Curve | None:
        """Return the empty curve of a measurement that has long stopped, or else None."""
        state, now_ns = self._node.state, self._node.cluster_clock.wall_ns()
        if asked.kind is not Kind.MEASUREMENT or (series := state.find_series(*asked.name)) is None:
            return None
        view = state.corrections.view_of(series)
        if now_ns - view.last_time <= stopped_after_ns(view):
            return None
        return Curve(
            begin_ms=asked.begin_ms,
            means=array("d", [math.nan] * WINDOW_COUNT),
            rises=None,
            silence_max=None,
            has_silence_max=False,
            is_switch=False,
            constant=None,
            today=None,
            read_s=time.monotonic(),
            version=asked.version,
        )

    async def _completed(self, asked: _Asked, found: WindowMeans) -> Curve:
        """Make a series' curve from its means, and query what they lack."""
        name, begin_ms, is_meter = asked.name, asked.begin_ms, asked.kind is Kind.METER
        plain = found.means.tolist()
        switches = is_switch(plain, found.counts.tolist())
        columns: dict[Aggregation, list[float]] = {}
        missing_count = WINDOW_COUNT if found.time_means is None else found.rolled_count
        if asked.wants_silence_max or (missing_count and (is_meter or not switches)):
            columns[Aggregation.TIME_MEAN] = [math.nan] * WINDOW_COUNT
        if is_meter:
            columns[Aggregation.INCREASE] = [0.0] * WINDOW_COUNT
            columns[Aggregation.LAST] = [math.nan] * WINDOW_COUNT
        queried_count = WINDOW_COUNT if is_meter or asked.wants_silence_max else missing_count
        limits = await self._fill(columns, asked, queried_count) if columns else None
        if found.time_means is not None:
            leading = columns.get(Aggregation.TIME_MEAN, plain)[:missing_count]
            columns[Aggregation.TIME_MEAN] = leading + found.time_means[missing_count:].tolist()
        rises = None
        if is_meter:
            # A window without a mean lies in an outage, and stays a gap.
            pairs = zip(columns[Aggregation.INCREASE], columns[Aggregation.TIME_MEAN], strict=True)
            rises = array("d", (mean if math.isnan(mean) else rise for rise, mean in pairs))
        return Curve(
            begin_ms=begin_ms,
            means=array("d", plain if switches else columns[Aggregation.TIME_MEAN]),
            rises=rises,
            silence_max=limits and SilenceMax.of(limits),
            has_silence_max=asked.wants_silence_max,
            is_switch=switches,
            constant=await self._constant(name, begin_ms, plain),
            today=None if asked.day_ms is None else await self._today(name, asked.day_ms, begin_ms, columns),
            read_s=time.monotonic(),
            version=asked.version,
        )

    async def _fill(
        self, columns: dict[Aggregation, list[float]], asked: _Asked, window_count: int
    ) -> SilenceLimits | None:
        """Put the results of a query into the first windows of `columns`. Return the silence limits if asked for."""
        spec = QuerySpec(
            *asked.name,
            start=asked.begin_ms * MILLISECOND_NS,
            end=(asked.begin_ms + window_count * WINDOW_MS) * MILLISECOND_NS,
            aggregations=tuple(columns),
            step_ns=WINDOW_MS * MILLISECOND_NS,
            as_chart=True,
            caveats_max=1 if asked.wants_silence_max else 0,
            wants_silence_limits=asked.wants_silence_max,
        )
        async with self._readers:
            found, report = await read_reported(self._node, spec)
        for aggregation, (times_ms, values) in found.items():
            for time_ms, value in zip(times_ms, values, strict=True):
                columns[aggregation][round((time_ms - asked.begin_ms) / WINDOW_MS)] = (
                    math.nan if value is None else value
                )
        return report.silence_limits


def _rounded(values: Sequence[float]) -> list[float | None]:
    """Shorten a curve's numbers for its JSON, unless it moves only in the digits that this would cut."""
    known = [value for value in values if math.isfinite(value)] or [0.0]
    low, high = min(known), max(known)
    is_fine = math.isclose(low, high, rel_tol=FINE_SHARE) and not math.isclose(low, high, rel_tol=MEAN_ERROR)
    digits = 15 if is_fine else 7
    return [float(f"{value:.{digits}g}") if math.isfinite(value) else None for value in values]


def is_switch(means: Sequence[float], counts: Sequence[float]) -> bool:
    """Guess from the means and counts of windows whether all readings are 0 or 1.

    If they are, each window has a mean from 0 to 1 and a sum that is a whole number. Other readings may have that in
    one window, but hardly in all.
    """
    filled = [(mean, count) for mean, count in zip(means, counts, strict=True) if count]
    return bool(filled) and all(
        0 <= mean <= 1 and abs(mean * count - round(mean * count)) < SUM_ERROR for mean, count in filled
    )


async def get_curves(request: Request) -> CurvesAnswer:
    """Answer GET /api/v1/curves?s=SENSOR%0AMETRIC&s=... with the sparklines of the last 24 hours.

    With day=MS, the reader's midnight, a meter also has `today`.
    """
    curves: Curves = request.app.state.curves
    names = series_names(request)
    now_ms = request.app.state.node.cluster_clock.wall_ns() // MILLISECOND_NS
    begin_ms = (now_ms // WINDOW_MS - WINDOW_COUNT + 1) * WINDOW_MS
    day_ms = whole(request, "day", default=0, low=now_ms - 2 * DAY_MS, high=now_ms + DAY_MS) or None
    found = [
        SeriesCurve(
            sensor=sensor,
            metric=metric,
            mean=_rounded(curve.means),
            rises=_rounded(curve.rises) if curve.rises else None,
            silence_max=curve.silence_max,
            is_switch=curve.is_switch,
            is_constant=curve.constant is not None,
            today=curve.today if day_ms else None,
        )
        for (sensor, metric), curve in zip(names, await curves.find(names, begin_ms, day_ms), strict=True)
    ]
    return CurvesAnswer(begin_ms, WINDOW_MS, found)
