"""Answers requests for the points of a chart, and for the bars of a meter.

Invariant: an answer has at most POINTS_MAX points, whatever is stored. A span with more readings is drawn as the
minimum, mean and maximum of windows, which are computed in the readers' pool. The answer comes from this node's own
state. No other node is asked.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import Final
from zoneinfo import ZoneInfo

from msgspec import UNSET, Struct, UnsetType
from starlette.requests import Request

from appliance.devices.description import Kind
from appliance.devices.descriptions import Descriptions
from appliance.devices.quantities import KILOWATTS, counted_unit, in_base_unit
from appliance.errors import InvalidArgument
from appliance.names.roll_ups import rolled_from, usual_ns
from appliance.node.standby import AnyNode
from appliance.times.calendar_windows import CalendarWindows, Step, find_zone
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, MILLISECOND_NS, TIME_MAX, TIME_MIN, WEEK_NS
from appliance.tsdb.query.glitches import LONG_NS_MAX
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from appliance.web.views.alarms import AlarmIndex, AlarmJson
from appliance.web.views.costs import MeterCosts, costs_of
from appliance.web.views.held import HeldSpan, has_plain_means, read_held, with_held_means
from appliance.web.views.history import (
    History,
    WindowPoint,
    add_points,
    add_rolled_points,
    counted_earlier,
    find_history,
    with_glitch,
)
from appliance.web.views.names import Name
from appliance.web.views.parameters import milliseconds, series_part, time_zone, whole
from appliance.web.views.rolled_meters import with_new_meters
from appliance.web.views.store_reads import ReadSlots, corrections_of, read_columns
from appliance.web.views.timeline import Timeline, timeline
from appliance.web.views.values import SAFE_INTEGER_MAX, DescribedSeries, described

POINTS_MAX: Final = 2_000
MONTH_MS: Final = 30 * 86_400_000
WINDOWS_MS: Final = (
    *(1, 2, 5, 10, 20, 50, 100, 200, 500),
    *(seconds * 1_000 for seconds in (1, 2, 5, 10, 15, 30)),
    *(minutes * 60_000 for minutes in (1, 2, 5, 10, 15, 30)),
    *(hours * 3_600_000 for hours in (1, 2, 3, 6, 12)),
    *(days * 86_400_000 for days in (1, 2, 5, 7, 14)),
)
"""Widths of windows, in units that people use."""

WINDOWED: Final = (Aggregation.MIN, Aggregation.MEAN, Aggregation.MAX, Aggregation.LAST)

METER_UNITS: Final = frozenset({"Wh", "kWh", "MWh", "m³", "ft³"})
METER_ENDINGS: Final = ("_total", "_wh", "_watt_hours", "_kwh", "_kilowatt_hours")
"""A measurement with such a unit or metric may be a meter, so its chart tells the increase too."""

BARS_MAX: Final = 1_000
BAR_STEPS: Final = {"hour": Step(HOUR_NS), "day": Step(DAY_NS), "month": Step(months=1)}


class MeterBars(Struct):
    edges_ms: list[float]
    """Bar i lies between the edges i and i + 1."""

    counted: list[float | None]
    """None for a bar that has no reading to count from, or none at all."""

    after_gap: list[int]
    """The places of the bars that also hold what was counted in the empty bars before them."""


def bar_windows(per: str, zone: ZoneInfo | None, start: int, end: int) -> CalendarWindows:
    """Return the windows of bars. Raises InvalidArgument if `per` is unknown, or the span would have too many."""
    if per not in BAR_STEPS:
        raise InvalidArgument("per", f"{per[:40]!r} is none of {', '.join(BAR_STEPS)}")
    step = BAR_STEPS[per]
    if end - start > BARS_MAX * (step.nano or 28 * DAY_NS):
        raise InvalidArgument("per", f"the span has more than {BARS_MAX} bars of one {per}")
    return CalendarWindows(step, zone or find_zone("UTC"))


def _edges_ms(start: int, end: int, windows: CalendarWindows) -> list[float]:
    later = islice(windows.begins(start, end - 1), 1, None)
    return [edge / MILLISECOND_NS for edge in (start, *later, end)]


async def energy_bars(
    node: AnyNode, spec: QuerySpec, windows: CalendarWindows, history: History, kilowatts: float
) -> MeterBars:
    """Return the kWh of a power in each bar of a span. kilowatts: the unit of the power."""
    edges_ms = _edges_ms(spec.first, spec.last + 1, windows)
    held = await read_held(node, replace(spec, calendar=windows), history)
    # The first window may begin before the span.
    found = {max(time_ms, edges_ms[0]): one for time_ms, one in held.windows.items() if one.mean is not None}
    return MeterBars(
        edges_ms, [found[edge].area * kilowatts if edge in found else None for edge in edges_ms[:-1]], []
    )


async def bars(
    node: AnyNode, name: Name, start: int, end: int, windows: CalendarWindows, history: History
) -> MeterBars:
    """Return the bars of the span [start, end). They add up to its increase."""
    edges_ms = _edges_ms(start, end, windows)
    times_ms, increases = await _increases(node, QuerySpec(*name, start, end, calendar=windows), history)
    # The first window may begin before the span.
    found = {max(time_ms, edges_ms[0]): each for time_ms, each in zip(times_ms, increases, strict=True)}
    counted = [found.get(edge) for edge in edges_ms[:-1]]
    for time_ms, amount in await counted_earlier(node, history, start, end, windows):
        place = max(bisect_right(edges_ms, time_ms, hi=len(counted)) - 1, 0)
        counted[place] = (counted[place] or 0) + amount
    before = QuerySpec(*name, end=start, descending=True, limit=1)
    last_ms, _ = (await read_columns(node, before))[Aggregation.RAW]
    is_heard = bool(last_ms)
    is_gap = is_heard and last_ms[0] * MILLISECOND_NS < windows.begin_of(start - 1)
    after_gap = []
    for place, each in enumerate(counted):
        if each and is_gap:
            after_gap.append(place)
        is_gap = is_heard and each is None
        is_heard = is_heard or each is not None
    return MeterBars(edges_ms, counted, after_gap)


@dataclass(frozen=True, slots=True)
class ChartRequest:
    """The chart that a page asks for. Its span is the half-open range [start, end), in nanoseconds."""

    sensor: str
    metric: str
    start: int
    end: int
    points: int
    zone: ZoneInfo | None = None
    """The time zone in which windows begin at full hours, days or months. If None, it is UTC, and months have 30
    days."""

    bars: CalendarWindows | None = None
    """The windows in which a meter is drawn as bars."""

    wants_energy: bool = False
    """Whether a power is drawn as bars too."""

    step_min_ns: int = 0
    is_meter: bool = False

    @property
    def step_ns(self) -> int:
        """The width of a window: one of WINDOWS_MS, or whole months of 30 days.

        So adjacent charts have the same windows.
        """
        least_ms = max((self.end - self.start) / self.points, self.step_min_ns) / MILLISECOND_NS
        step_ms = next((each for each in WINDOWS_MS if each >= least_ms), 0)
        return (step_ms or math.ceil(least_ms / MONTH_MS) * MONTH_MS) * MILLISECOND_NS

    @property
    def windows(self) -> CalendarWindows | None:
        if self.zone is None:
            return None
        months, rest_ns = divmod(self.step_ns, MONTH_MS * MILLISECOND_NS)
        if not rest_ns:
            return CalendarWindows(Step(months=months), self.zone)
        return CalendarWindows(Step(self.step_ns, is_weekly=self.step_ns % WEEK_NS == 0), self.zone)


Column = list[float | None]
"""The values of the points. NaN and infinities are None."""


class ExactNumbers(Struct):
    """The fields of a chart that hold integers too large for JavaScript, repeated as text."""

    values: list[str] | UnsetType = UNSET
    min: list[str] | UnsetType = UNSET
    max: list[str] | UnsetType = UNSET
    last: list[str] | UnsetType = UNSET
    increase: str | UnsetType = UNSET


class ChartAnswer(DescribedSeries, kw_only=True):
    """The points of a span: the `values` of few readings, or else `min`, `mean`, `max` and `last` of windows."""

    base_unit: str
    """The unit that all units of its quantity have in common, such as kWh."""

    unit_size: float
    """How many of the base unit its own unit is."""

    exists: bool
    """Whether the name has numbers."""

    has_kind: bool
    """Whether the owner, discovery or a known name gave it its kind. Otherwise it is a measurement by default."""

    limits: list[AlarmJson]
    """The alarms that watch its numbers."""

    rolled_ms: list[float]
    """The widths of the roll-ups that are drawn before the first kept reading. A state has none."""

    rolled_from_ms: float | None
    """The time of the oldest roll-up, if the span begins before the readings."""

    kept_from_ms: float | None
    """The time at which the readings begin, if earlier ones of the span were dropped."""

    step_ms: float = 0
    """The width of a window, or 0 for readings."""

    times_ms: Sequence[float] = ()
    values: Column | UnsetType = UNSET
    min: Column | UnsetType = UNSET
    mean: Column | UnsetType = UNSET
    max: Column | UnsetType = UNSET
    last: Column | UnsetType = UNSET
    left_out_count: int = 0
    """The number of points that are NaN or infinite."""

    gaps_ms: Sequence[float] = ()
    """The times at which the line is cut, because the sensor was silent beyond its rhythm."""

    opening: tuple[float, float] | None = None
    """The start of the span, and the value that an earlier reading holds there. Windows have none."""

    held_until_ms: float | None = None
    """The time until which the last of the `values` holds."""

    time_mean: float | None = None
    """The mean of the span, weighted by time."""

    energy_kwh: float | UnsetType | None = UNSET
    """A power has it. None if no value held."""

    has_plain_means: bool = False
    """Whether plain means of uneven readings stand in, so that the energy and its cost are estimates."""

    new_meters_ms: Sequence[float] = ()
    """The times of new meters within windows of roll-ups. The increase of these windows may be too low."""

    exact: ExactNumbers | UnsetType = UNSET
    increase: float | UnsetType | None = UNSET
    """The amount that a meter counted in the span. None if there are too few readings."""

    bars: MeterBars | UnsetType = UNSET
    """A meter has them if the request says `per`, and a power if it also says `energy`."""

    costs: MeterCosts | UnsetType = UNSET
    """Bars have them if the series has prices."""

    timeline: Timeline | UnsetType = UNSET
    """A state has one, and any name with text."""


async def get_chart(request: Request) -> ChartAnswer:
    """Answer GET /api/v1/chart?sensor&metric&start&end&points&timezone&per&energy, with times in milliseconds."""
    asked = _chart_request(request)
    node: AnyNode = request.app.state.node
    charts: ReadSlots = request.app.state.charts
    name = (asked.sensor, asked.metric)
    description = Descriptions(node.state).describe(*name)
    is_state = description.kind is Kind.STATE
    exists = node.state.find_series(*name) is not None
    alarms: AlarmIndex = request.app.state.alarms
    await alarms.look()
    async with charts.taken():
        asked = replace(asked, is_meter=description.kind is Kind.METER)
        kilowatts = KILOWATTS.get(description.unit) if description.kind is Kind.MEASUREMENT else None
        if not (asked.is_meter or (kilowatts and asked.wants_energy)):
            asked = replace(asked, bars=None)
        history = History() if is_state else await _history(node, asked)
        parts = history.parts_in(asked.start, asked.end)
        base_unit, unit_size = in_base_unit(description.unit)
        answer = ChartAnswer(
            **described(description),
            base_unit=base_unit,
            unit_size=unit_size,
            exists=exists or bool(history.parts),
            has_kind=Descriptions(node.state).layer(asked.sensor, rolled_from(asked.metric)[0]).kind
            is not None,
            limits=alarms.limits_of(name),
            rolled_ms=[usual_ns(part.width) / MILLISECOND_NS for part in parts],
            rolled_from_ms=history.parts[0].start / MILLISECOND_NS if history.parts else None,
            kept_from_ms=_kept_from_ms(node, asked, history),
        )
        span = QuerySpec(*name, start=asked.start, end=asked.end)
        if not parts and (readings := await _readings(node, asked)):
            answer.times_ms, answer.values = readings
            held = HeldSpan() if is_state else await read_held(node, span, history)
            _add_held_readings(answer, asked, held, now=node.cluster_clock.wall_ns())
        else:
            held = await _add_windows(answer, node, asked, history, is_held=not is_state)
        answer.time_mean = held.whole.mean
        if kilowatts:
            answer.energy_kwh = None if held.whole.mean is None else held.whole.area * kilowatts
            answer.has_plain_means = await has_plain_means(node, span, history)
            answer.bars = (
                await energy_bars(node, span, asked.bars, history, kilowatts) if asked.bars else UNSET
            )
        if (
            asked.is_meter
            or asked.metric.endswith(METER_ENDINGS)
            or (description.unit or asked.metric) in METER_UNITS
        ):
            history = await with_new_meters(node, history, asked.start, asked.end)
            answer.new_meters_ms = [time / MILLISECOND_NS for time in history.estimated_times]
            if asked.is_meter and asked.bars:
                answer.bars = await bars(node, name, asked.start, asked.end, asked.bars, history)
                answer.increase = _sum(answer.bars.counted)
            else:
                answer.increase = await _increase(node, asked, history)
        answer.costs = await _costs(node, asked, history, answer.bars, counted_unit(description), kilowatts)
        if (is_state and exists) or node.state.find_series(*name, is_text=True):
            # Nothing is known of the future.
            held_until = min(asked.end, node.cluster_clock.wall_ns())
            answer.timeline = await timeline(node, name, asked.start, held_until, is_state=is_state)
    answer.left_out_count = (answer.mean or answer.values or []).count(None)
    answer.exact = _exact(answer)
    return answer


async def _costs(
    node: AnyNode,
    asked: ChartRequest,
    history: History,
    counted: MeterBars | UnsetType,
    unit: str | None,
    kilowatts: float | None,
) -> MeterCosts | UnsetType:
    name = (asked.sensor, asked.metric)
    prices = node.state.descriptions.prices.by_names
    meters = [
        (link, prices[link.series.names])
        for link in corrections_of(node).links(name)
        if link.series.names in prices
    ]
    windows = asked.bars
    if not meters or windows is None or unit is None or counted is UNSET:
        return UNSET

    async def count(start_ms: float, end_ms: float) -> float:
        start, end = round(start_ms) * MILLISECOND_NS, round(end_ms) * MILLISECOND_NS
        if kilowatts:
            part = await energy_bars(node, QuerySpec(*name, start, end), windows, history, kilowatts)
        else:
            part = await bars(node, name, start, end, windows, history)
        return _sum(part.counted) or 0

    zone = asked.zone or find_zone("UTC")
    return await costs_of(meters, unit, zone, counted.edges_ms, counted.counted, count)


async def _history(node: AnyNode, asked: ChartRequest) -> History:
    name = (asked.sensor, asked.metric)
    if not asked.is_meter:
        return await find_history(node, name, asked.start, _width_max_ns(asked))
    # A glitch may reach into the span from before the first kept reading.
    since = max(asked.start - LONG_NS_MAX, TIME_MIN)
    return await with_glitch(node, await find_history(node, name, since, _width_max_ns(asked)))


def _width_max_ns(asked: ChartRequest) -> int:
    """Return the width of the widest roll-up that can be drawn. One that is wider than a bar cannot be divided."""
    if asked.bars:
        return asked.bars.step.nano or MONTH_MS * MILLISECOND_NS
    return TIME_MAX


def _kept_from_ms(node: AnyNode, asked: ChartRequest, history: History) -> float | None:
    both = (node.state.find_series(asked.sensor, asked.metric, is_text=each) for each in (False, True))
    kept_from = max((series.dropped_before for series in both if series), default=asked.start)
    if history.first and history.parts_in(asked.start, asked.end):
        kept_from = history.first.time
    return kept_from / MILLISECOND_NS if kept_from > asked.start else None


def _exact(answer: ChartAnswer) -> ExactNumbers | UnsetType:
    def as_text(column: Column | UnsetType) -> list[str] | UnsetType:
        return list(map(str, column)) if column and any(map(_is_large, column)) else UNSET

    increase = str(answer.increase) if _is_large(answer.increase) else UNSET
    exact = ExactNumbers(
        as_text(answer.values), as_text(answer.min), as_text(answer.max), as_text(answer.last), increase
    )
    return UNSET if exact == ExactNumbers() else exact


def _is_large(value: object) -> bool:
    return isinstance(value, int) and abs(value) > SAFE_INTEGER_MAX


async def _readings(node: AnyNode, asked: ChartRequest) -> tuple[list[float], Column] | None:
    """Return times and values. None if there are more than `asked.points`; no more than one beyond that is read."""
    spec = QuerySpec(asked.sensor, asked.metric, start=asked.start, end=asked.end, limit=asked.points + 1)
    times, values = (await read_columns(node, spec))[Aggregation.RAW]
    return None if len(times) > asked.points else (times, values)


def _add_held_readings(answer: ChartAnswer, asked: ChartRequest, held: HeldSpan, *, now: int) -> None:
    """Add how the values hold before, between and after the readings."""
    report = held.report
    # A millisecond is later than the reading also after JavaScript's rounding.
    answer.gaps_ms = [time / MILLISECOND_NS + 1 for time in report.outage_times if time > asked.start]
    if math.isfinite(report.opening):
        answer.opening = asked.start / MILLISECOND_NS, report.opening
    if held.whole.hours:
        answer.held_until_ms = min(asked.end, now) / MILLISECOND_NS


async def _add_windows(
    answer: ChartAnswer, node: AnyNode, asked: ChartRequest, history: History, *, is_held: bool
) -> HeldSpan:
    """Add the windows of the readings, and before them those of the history. Return their held values."""
    parts = history.parts_in(asked.start, asked.end)
    asked = replace(asked, step_min_ns=max((usual_ns(part.width) for part in parts), default=0))
    step_ns = asked.step_ns
    windows = asked.windows
    start = windows.begin_of(asked.start) if windows else asked.start // step_ns * step_ns
    spec = QuerySpec(
        asked.sensor,
        asked.metric,
        start=start,
        end=asked.end,
        aggregations=WINDOWED,
        step_ns=0 if windows else step_ns,
        calendar=windows,
        limit=POINTS_MAX + 1,
    )
    points: dict[float, WindowPoint] = {}
    for part in parts:
        await add_rolled_points(points, node, spec, part, is_meter=asked.is_meter)
    columns = await read_columns(node, spec)
    times = columns[Aggregation.MIN][0]
    since = max(start, parts[-1].end) if parts else start
    add_points(points, times, [columns[each][1] for each in WINDOWED], since, step_ns)
    held = await read_held(node, replace(spec, start=asked.start), history) if is_held else HeldSpan()
    points = with_held_means(points, held)
    if is_held:
        ends_ms = (
            (
                windows.end_of(round(each) * MILLISECOND_NS)
                if windows
                else round(each) * MILLISECOND_NS + step_ns
            )
            / MILLISECOND_NS
            for each in list(points)[:-1]
        )
        answer.gaps_ms = [each for each in ends_ms if each not in points]
    answer.step_ms = step_ns / MILLISECOND_NS
    answer.times_ms = list(points)
    answer.min = [point.low for point in points.values()]
    answer.mean = [point.mean for point in points.values()]
    answer.max = [point.high for point in points.values()]
    answer.last = [point.last for point in points.values()]
    return held


async def _increase(node: AnyNode, asked: ChartRequest, history: History) -> float | None:
    """Return how much a meter rose from start to end, which is None if there are too few readings."""
    _, values = await _increases(node, QuerySpec(asked.sensor, asked.metric, asked.start, asked.end), history)
    values += [amount for _, amount in await counted_earlier(node, history, asked.start, asked.end)]
    return _sum(values)


async def _increases(node: AnyNode, spec: QuerySpec, history: History) -> tuple[list[float], Column]:
    """Return what the kept readings count in the windows of a query."""
    spec = replace(spec, start=history.counted_from(spec.first), aggregations=(Aggregation.INCREASE,))
    return (await read_columns(node, spec))[Aggregation.INCREASE] if spec.first <= spec.last else ([], [])


def _sum(amounts: Column) -> float | None:
    counted = [each for each in amounts if each is not None]
    return sum(counted) if counted else None


def _chart_request(request: Request) -> ChartRequest:
    end_ms = milliseconds(
        request, "end", default=request.app.state.node.cluster_clock.wall_ns() / MILLISECOND_NS
    )
    start_ms = milliseconds(request, "start", default=end_ms - 3_600_000)
    if not start_ms < end_ms:
        raise InvalidArgument("start", f"{start_ms:.0f} ms is not before the end, {end_ms:.0f} ms")
    start = int(start_ms * MILLISECOND_NS)
    end = int(end_ms * MILLISECOND_NS)
    zone = time_zone(request, "timezone")
    per = request.query_params.get("per")
    return ChartRequest(
        sensor=series_part(request, "sensor"),
        metric=series_part(request, "metric"),
        start=start,
        end=end,
        points=whole(request, "points", default=600, high=POINTS_MAX, low=10),
        zone=zone,
        bars=bar_windows(per, zone, start, end) if per else None,
        wants_energy="energy" in request.query_params,
    )
