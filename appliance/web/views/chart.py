"""Answers requests for the points of a chart, and for the bars of a meter.

Invariant: an answer has at most POINTS_MAX points, or READINGS_MAX for a file, whatever is stored. A span with more
readings is drawn as the minimum, mean and maximum of windows.
All statistics come from the query engine, which also joins roll-ups to readings.
The answer comes from this node's own state. No other node is asked.
"""

from __future__ import annotations

import math
from bisect import bisect
from collections.abc import Sequence
from itertools import compress, islice, pairwise
from typing import Any, Final, Literal, cast
from zoneinfo import ZoneInfo

import numpy as np
from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace
from starlette.requests import Request

from appliance.devices.description import Description, Kind
from appliance.devices.descriptions import Descriptions
from appliance.devices.quantities import KILOWATTS, counted_unit, in_base_unit, series_kind
from appliance.errors import InvalidArgument
from appliance.model import MeterKind
from appliance.names.roll_ups import rolled_from
from appliance.node.reads.costs import MeterCosts, costs_of
from appliance.node.standby import AnyNode
from appliance.times.calendar_windows import CalendarWindows, Step, find_zone
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, MILLISECOND_NS, WEEK_NS
from appliance.tsdb.query.caveats import DETAIL_SHARE, Caveat, Caveats, Reason
from appliance.tsdb.query.gaps.intervals import STREAM_NS
from appliance.tsdb.query.gaps.power import BUSY_NS
from appliance.tsdb.query.spec import Aggregation, QuerySpec, Report, RolledSpan
from appliance.tsdb.query.windows import WindowGrid
from appliance.web.views.alarms import AlarmIndex, AlarmJson
from appliance.web.views.dropouts import dropouts
from appliance.web.views.parameters import series_part, time_span, time_zone, whole
from appliance.web.views.store_reads import ChartQueue, Columns, corrections_of, read_columns, read_reported
from appliance.web.views.timeline import Timeline, timeline
from appliance.web.views.values import SAFE_INTEGER_MAX, DescribedSeries, certain_silence, described

POINTS_MAX: Final = 2_000
"""The most points of a chart: about one for each pixel of a wide screen."""
READINGS_MAX: Final = 10_000
"""The most single readings of a series in a chart's file. They are encoded in one event-loop iteration."""
REACH_READINGS: Final = 350
"""The readings to each side of an extreme in its close-up, on any screen. A laptop still draws each of them."""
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

FIGURES: Final = (Aggregation.MIN, Aggregation.MAX, Aggregation.LAST)

ROUNDING_SHARE: Final = 1e-9
"""Rounding moves a mean by less than this share of it."""

SEARCHED_WINDOWS: Final = 30
"""The parts of a window in the search for its extreme. Many more would cut its summaries."""

BARS_MAX: Final = 1_000
"""The most bars of a chart: about two pixels for each on a wide screen."""
WHOLE_SHARE: Final = 0.95
"""A bar counts for the mean if readings cover so much of it: a day may lack an hour, and a month a day."""
BAR_STEPS: Final = {"hour": Step(HOUR_NS), "day": Step(DAY_NS), "month": Step(months=1)}


class MeterBars(Struct):
    edges_ms: list[float]
    """Bar i lies between the edges i and i + 1."""

    counted: list[float | None]
    """None for a bar that has no reading to count from, or none at all."""

    after_gap: list[int]
    """The indexes of the bars that also hold what was counted in the empty bars before them."""

    mean: float | None = None
    """The mean of the whole hours, days or months that the readings cover, if there are several."""

    highest: int | None = None
    """The index of the highest bar above 0 that holds only its own time."""


def bar_windows(per: str, zone: ZoneInfo | None, start: int, end: int) -> CalendarWindows:
    """Return the calendar windows for bars of one `per`: hour, day or month.

    Raises InvalidArgument if `per` is unknown, or the span would have more than BARS_MAX.
    """
    if per not in BAR_STEPS:
        raise InvalidArgument("per", f"{per[:40]!r} is none of {', '.join(BAR_STEPS)}")
    step = BAR_STEPS[per]
    if end - start > BARS_MAX * (step.nano or 28 * DAY_NS):
        raise InvalidArgument("per", f"the span has more than {BARS_MAX} bars of one {per}")
    return CalendarWindows(step, zone or find_zone("UTC"))


class ChartCaveat(Struct):
    """A span in which a total is incomplete or uncertain. The times are milliseconds."""

    reason: Literal["dropped", "estimated", "silence", "held", "restart", "skipped", "fall", "jump", "spread"]
    start: float
    end: float
    text: str
    hours: float | UnsetType = UNSET
    """The hours that a silence leaves out."""

    @classmethod
    def of(cls, caveat: Caveat) -> ChartCaveat:
        hours = caveat.hours if caveat.reason is Reason.SILENCE else UNSET
        reason = cast(Any, caveat.reason.name.lower())
        return cls(reason, caveat.start / MILLISECOND_NS, caveat.end / MILLISECOND_NS, caveat.text, hours)


class ChartRequest(Struct, frozen=True):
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

    wants_rms: bool = False
    step_min_ns: int = 0
    is_for_file: bool = False
    """Whether up to READINGS_MAX readings stay single, however few the `points` are."""

    def query(self, *aggregations: Aggregation, calendar: CalendarWindows | None = None) -> QuerySpec:
        """Return a QuerySpec for these aggregations of the chart's series and span."""
        return QuerySpec(
            self.sensor,
            self.metric,
            self.start,
            self.end,
            aggregations=aggregations,
            calendar=calendar,
            as_chart=True,
            caveats_max=POINTS_MAX + 1,
        )

    def within(self, start: int, end: int) -> ChartRequest:
        return replace(self, start=max(start, self.start), end=min(end, self.end))

    @property
    def readings(self) -> QuerySpec:
        return QuerySpec(self.sensor, self.metric, self.start, self.end)

    @property
    def step_ns(self) -> int:
        """The width of a window: one of WINDOWS_MS, or whole months of 30 days.

        So adjacent charts have the same windows.
        """
        least_ms = max((self.end - self.start) / self.points, self.step_min_ns) / MILLISECOND_NS
        step_ms = next((window_ms for window_ms in WINDOWS_MS if window_ms >= least_ms), 0)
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
    span_min: str | UnsetType = UNSET
    span_max: str | UnsetType = UNSET
    span_last: str | UnsetType = UNSET


class Extreme(Struct):
    """When a line first had its minimum or maximum."""

    time_ms: float
    reach_ms: float
    """How far its close-up reaches to both sides."""

    is_exact: bool = True
    """False if only the window of a roll-up is known. The time is then where that begins within the span."""


class ChartAnswer(DescribedSeries, kw_only=True):
    """The points of a span: the `values` of few readings, or else `min`, `mean`, `max` and `last` of windows.

    Beside its bars, a meter or a power has only its last reading.
    """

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

    fills_gaps: bool | UnsetType = UNSET
    """Whether imported roll-ups are drawn in gaps between the readings."""

    step_ms: float = 0
    """The width of a window, or 0 for readings."""

    times_ms: Sequence[float] = ()
    values: Column | UnsetType = UNSET
    min: Column | UnsetType = UNSET
    mean: Column | UnsetType = UNSET
    max: Column | UnsetType = UNSET
    last: Column | UnsetType = UNSET
    rms: Column | UnsetType = UNSET
    """Windows have it beside `span_rms`. It is None without readings, and from roll-ups without their deviation."""

    span_rms: float | UnsetType | None = UNSET
    """The RMS of the span. A measurement has it if the request says `rms`, unless it is a power."""

    rms_caveats: Sequence[ChartCaveat] | UnsetType = UNSET
    """The spans that `span_rms` lacks, because neither readings nor their deviations are left, or only estimates."""

    line_caveats: Sequence[ChartCaveat] = ()
    """The spans in which the windows are estimates, as where they cut those of a roll-up."""

    edge_caveats: Sequence[ChartCaveat] | UnsetType = UNSET
    """The windows of roll-ups that the ends of the span cut, if they matter to its figures."""

    span_min: float | None = None
    span_max: float | None = None
    span_last: float | None = None
    """With `span_min` and `span_max`, what a query gives for the span of a line, however many its points are."""

    lowest: Extreme | None = None
    highest: Extreme | None = None
    left_out_count: int = 0
    """The number of points that are NaN or infinite."""

    gaps_ms: Sequence[float] = ()
    """The times at which the line is cut, because the sensor was silent far beyond its reporting interval."""

    opening: tuple[float, float] | None = None
    """The start of the span, and the value that an earlier reading holds there. Windows have none."""

    held_until_ms: float | None = None
    """The time until which the last of the `values` holds, or the last window of roll-ups lasts."""

    time_mean: float | None = None
    """The mean of the span, weighted by time."""

    energy_kwh: float | UnsetType | None = UNSET
    """A power has it. None if no value held."""

    caveats: Sequence[ChartCaveat] = ()
    """The warnings about the increase, the energy, or the durations of states."""

    details: Sequence[ChartCaveat] = ()
    """The caveats that can change it only a little."""

    covered_ms: tuple[float, float] | None = None
    """The part of the span for which the total or the mean stands, without a silence at either end."""

    covered_share: float = 0.0
    """How much of the span up to the end of `covered_ms` has readings."""

    exact: ExactNumbers | UnsetType = UNSET
    increase: float | UnsetType | None = UNSET
    """The amount that a meter counted in the span. None if there are too few readings."""

    bars: MeterBars | UnsetType = UNSET
    """A meter has them if the request says `per`, and a power if it also says `energy`."""

    costs: MeterCosts | UnsetType = UNSET
    """A meter with prices has them, and so has a power if the request says `energy`."""

    timeline: Timeline | UnsetType = UNSET
    """A state has one, and any name with text."""


async def get_chart(request: Request) -> ChartAnswer:
    """Answer GET /api/v1/chart?sensor&metric&start&end&points&timezone&per&energy&rms&file, with times in ms."""
    asked = _chart_request(request)
    node: AnyNode = request.app.state.node
    charts: ChartQueue = request.app.state.charts
    name = (asked.sensor, asked.metric)
    descriptions = Descriptions(node.state)
    description = descriptions.describe(*name)
    is_state = description.kind is Kind.STATE
    kind = series_kind(description)
    kilowatts = KILOWATTS[description.unit] if kind.is_power else None
    if not (kind.meter or (kilowatts and asked.wants_energy)):
        asked = replace(asked, bars=None)
    exists = node.state.find_series(*name) is not None
    alarms: AlarmIndex = request.app.state.alarms
    await alarms.refresh()
    async with charts.taken():
        history = [] if is_state else await _history(node, asked)
        rolled = [span for span in history if span.start < asked.end and asked.start < span.end]
        dropped = [span for span in history if not span.fills_gap]
        base_unit, unit_size = in_base_unit(description.unit)
        answer = ChartAnswer(
            **described(description),
            base_unit=base_unit,
            unit_size=unit_size,
            exists=exists or bool(history),
            has_kind=descriptions.layer(asked.sensor, rolled_from(asked.metric)[0]).kind is not None,
            limits=alarms.limits_of(name),
            rolled_ms=list(dict.fromkeys(span.width_ns / MILLISECOND_NS for span in rolled)),
            rolled_from_ms=dropped[0].start / MILLISECOND_NS if dropped else None,
            kept_from_ms=_kept_from_ms(node, asked, dropped if rolled else []),
            fills_gaps=any(span.fills_gap for span in rolled) or UNSET,
        )
        if not asked.bars:
            report = await _add_points(answer, node, asked, rolled, description)
            answer.time_mean = report.time_mean
            answer.lowest = await _extreme(answer, node, asked, rolled, Aggregation.MIN)
            answer.highest = await _extreme(answer, node, asked, rolled, Aggregation.MAX)
            if asked.wants_rms and description.kind is Kind.MEASUREMENT and not kilowatts:
                await _add_rms(answer, node, asked)
        elif kilowatts:
            report = await _add_energy_bars(answer, node, asked, kilowatts)
        if kind.meter:
            report = await _add_increase(answer, node, asked)
        if kilowatts:
            answer.energy_kwh = None if report.time_mean is None else report.area * kilowatts
        if kind.meter or kilowatts:
            answer.caveats = [ChartCaveat.of(caveat) for caveat in report.caveats if not caveat.is_detail]
            answer.details = [ChartCaveat.of(caveat) for caveat in report.caveats if caveat.is_detail]
        _add_coverage(answer, asked, report)
        if asked.bars:
            await _add_last_reading(answer, node, asked)
        if kind.meter or (kilowatts and asked.wants_energy):
            answer.costs = await _costs(answer, node, asked, counted_unit(description), kilowatts)
        if (is_state and exists) or node.state.find_series(*name, is_text=True):
            await _add_timeline(answer, node, asked)
    answer.left_out_count = (answer.mean or answer.values or []).count(None)
    answer.exact = _exact(answer)
    return answer


async def _add_timeline(answer: ChartAnswer, node: AnyNode, asked: ChartRequest) -> None:
    name = (asked.sensor, asked.metric)
    is_state = answer.kind is Kind.STATE
    # Nothing is known of the future.
    held_until = min(asked.end, node.cluster_clock.wall_ns())
    found = answer.timeline = await timeline(node, name, asked.start, held_until, is_state=is_state)
    is_outage = [found.states[state].other == "outage" for state in found.stretches.states]
    if not is_state:
        return
    # For a state that is shown as a line.
    answer.gaps_ms = list(compress(found.stretches.begins_ms, is_outage))
    silence = None if any(is_outage[-1:]) else await certain_silence(node, *name)
    if silence and (since := max(silence.since_ns, asked.start)) < held_until:
        answer.caveats = [ChartCaveat.of(Caveat(Reason.HELD, since, held_until, 1, held_until - since))]


async def _history(node: AnyNode, asked: ChartRequest) -> list[RolledSpan]:
    """Return the spans in which roll-ups replace the series' dropped readings.

    The report of any query lists them all, so an empty range will do, unless windows and readings must be compared.
    """
    chain = node.state.corrections.present.chain((asked.sensor, asked.metric))
    found = (node.state.find_series(*link.names) for link in chain)
    spec = asked.query(Aggregation.LAST)
    if not any(series and (series.imported or series.first_time < series.dropped_before) for series in found):
        spec = replace(spec, end=asked.start)
    return (await read_reported(node, spec))[1].rolled


def _kept_from_ms(node: AnyNode, asked: ChartRequest, history: list[RolledSpan]) -> float | None:
    both = (node.state.find_series(asked.sensor, asked.metric, is_text=is_text) for is_text in (False, True))
    dropped_before = [series.dropped_before for series in both if series]
    kept_from = history[-1].end if history and dropped_before else max(dropped_before, default=asked.start)
    return kept_from / MILLISECOND_NS if kept_from > asked.start else None


def _bars_of(asked: ChartRequest, times_ms: list[float], amounts: Column) -> MeterBars:
    assert asked.bars is not None
    later = islice(asked.bars.begins(asked.start, asked.end - 1), 1, None)
    edges_ms = [edge / MILLISECOND_NS for edge in (asked.start, *later, asked.end)]
    # The first window may begin before the span.
    found = {max(time_ms, edges_ms[0]): amount for time_ms, amount in zip(times_ms, amounts, strict=True)}
    return MeterBars(edges_ms, [found.get(edge) for edge in edges_ms[:-1]], [])


def _add_coverage(answer: ChartAnswer, asked: ChartRequest, report: Report) -> None:
    """Put into `answer` the span that its readings cover, and the figures of the bars within it."""
    start, end = report.covered or (0, 0)
    silences = [
        caveat for caveat in report.caveats if caveat.reason is Reason.SILENCE and not caveat.is_detail
    ]
    for silence in silences:
        if silence.span_count == 1:
            start, end = (
                silence.end if silence.start <= start < silence.end else start,
                silence.start if silence.start < end <= silence.end else end,
            )
    if start >= end:
        return
    holes = [silence for silence in silences if start < silence.end and silence.start < end]
    answer.covered_ms = start / MILLISECOND_NS, end / MILLISECOND_NS
    answer.covered_share = (end - start - sum(hole.duration_ns for hole in holes)) / (end - asked.start)
    if asked.bars is None or (bars := answer.bars) is UNSET:
        return
    begins = list(asked.bars.begins(asked.start, asked.end - 1))
    edges = np.array([*begins, begins[-1] + WindowGrid(0, asked.bars).width_at(begins[-1])], np.float64)
    covered = np.diff(edges.clip(start, end))
    for hole in holes:
        covered -= np.diff(edges.clip(hole.start, hole.end))
    amounts = np.array([amount or 0 for amount in bars.counted], np.float64)
    whole_bars = amounts[covered >= WHOLE_SHARE * np.diff(edges)].tolist()
    bars.mean = sum(whole_bars) / len(whole_bars) if len(whole_bars) > 1 else None
    amounts[bars.after_gap] = 0
    bars.highest = int(amounts.argmax()) if amounts.max() > 0 else None


async def _add_increase(answer: ChartAnswer, node: AnyNode, asked: ChartRequest) -> Report:
    columns, report = await read_reported(node, asked.query(Aggregation.INCREASE, calendar=asked.bars))
    times_ms, amounts = columns[Aggregation.INCREASE]
    counted = [amount for amount in amounts if amount is not None]
    answer.increase = sum(counted) if counted else None
    if asked.bars:
        answer.bars = _bars_of(asked, times_ms, amounts)
        if answer.meter_kind is not MeterKind.AMOUNT:
            answer.bars.after_gap = await _bars_after_gaps(
                node, asked, answer.bars.counted, answer.meter_kind
            )
    return report


async def _bars_after_gaps(node: AnyNode, asked: ChartRequest, counted: Column, kind: MeterKind) -> list[int]:
    """Return the indexes of the non-zero bars that follow an empty one, and so include what the gap counted.

    The first bar is one only for a counter that restarts, if it was silent during the whole window before.
    """
    assert asked.bars is not None
    before = QuerySpec(asked.sensor, asked.metric, end=asked.start + 1, descending=True, limit=1)
    last_ms, _ = (await read_columns(node, before))[Aggregation.RAW]
    has_readings = bool(last_ms)
    is_gap = (
        has_readings
        and kind is MeterKind.RESTARTING
        and last_ms[0] * MILLISECOND_NS <= asked.bars.begin_of(asked.start - 1)
    )
    indexes = []
    for index, amount in enumerate(counted):
        if amount and is_gap:
            indexes.append(index)
        is_gap = has_readings and amount is None
        has_readings = has_readings or amount is not None
    return indexes


async def _add_last_reading(answer: ChartAnswer, node: AnyNode, asked: ChartRequest) -> None:
    """Put the series' last reading up to the end of the span into `answer`.

    If the bars come from roll-ups, so does that value.
    """
    start = asked.start if None in (answer.increase, answer.energy_kwh) else None
    # A total at the end of the span closes it. An amount there belongs to the next.
    end = asked.end if answer.meter_kind is MeterKind.AMOUNT or answer.increase is UNSET else asked.end + 1
    spec = QuerySpec(asked.sensor, asked.metric, start, end, limit=1, descending=True)
    times_ms, values = (await read_columns(node, spec))[Aggregation.RAW]
    if answer.rolled_ms and not (times_ms and times_ms[0] * MILLISECOND_NS >= asked.start):
        times_ms, values = (await read_columns(node, asked.query(Aggregation.LAST)))[Aggregation.LAST]
    answer.times_ms, answer.values = times_ms, values


async def _add_energy_bars(
    answer: ChartAnswer, node: AnyNode, asked: ChartRequest, kilowatts: float
) -> Report:
    spec = asked.query(Aggregation.INTEGRAL, Aggregation.TIME_MEAN, calendar=asked.bars)
    columns, report = await read_reported(node, spec)
    (times_ms, areas), (_, means) = columns.values()
    # A bar in which no value held is empty, and not 0.
    amounts = [
        None if area is None or mean is None else area * kilowatts
        for area, mean in zip(areas, means, strict=True)
    ]
    answer.bars = _bars_of(asked, times_ms, amounts)
    answer.time_mean = report.time_mean
    return report


async def _costs(
    answer: ChartAnswer,
    node: AnyNode,
    asked: ChartRequest,
    unit: str | None,
    kilowatts: float | None,
) -> MeterCosts | UnsetType:
    prices = node.state.descriptions.prices.by_names
    meters = [
        (link, prices[link.series.names])
        for link in corrections_of(node).links((asked.sensor, asked.metric))
        if link.series.names in prices
    ]
    if not meters or unit is None:
        return UNSET

    async def count(start_ms: float, end_ms: float) -> float:
        part = replace(asked, start=round(start_ms) * MILLISECOND_NS, end=round(end_ms) * MILLISECOND_NS)
        aggregation = Aggregation.INTEGRAL if kilowatts else Aggregation.INCREASE
        _, amounts = (await read_columns(node, part.query(aggregation)))[aggregation]
        return sum(filter(None, amounts)) * (kilowatts or 1)

    zone = asked.zone or find_zone("UTC")
    if answer.bars is not UNSET:
        return await costs_of(meters, unit, zone, answer.bars.edges_ms, answer.bars.counted, count)
    span_ms = asked.start / MILLISECOND_NS, asked.end / MILLISECOND_NS
    amount = answer.energy_kwh if kilowatts else answer.increase
    costs = await costs_of(meters, unit, zone, span_ms, [None if amount is UNSET else amount], count)
    return replace(costs, span_ms=span_ms)


def _exact(answer: ChartAnswer) -> ExactNumbers | UnsetType:
    def as_text(column: Column | UnsetType) -> list[str] | UnsetType:
        return list(map(str, column)) if column and any(map(_is_large, column)) else UNSET

    columns = map(as_text, (answer.values, answer.min, answer.max, answer.last))
    figures = (answer.increase, answer.span_min, answer.span_max, answer.span_last)
    texts: list[Any] = [*columns, *(str(figure) if _is_large(figure) else UNSET for figure in figures)]
    exact = ExactNumbers(*texts)
    return UNSET if exact == ExactNumbers() else exact


def _is_large(value: object) -> bool:
    return isinstance(value, int) and abs(value) > SAFE_INTEGER_MAX


def _weighted(description: Description) -> tuple[Aggregation, ...]:
    """Return the time-weighted aggregations for a series' chart: the mean, and for a power also the integral.

    A state has none, because its timeline shows how long each value held.
    """
    if series_kind(description).is_power:
        return Aggregation.TIME_MEAN, Aggregation.INTEGRAL
    return () if description.kind is Kind.STATE else (Aggregation.TIME_MEAN,)


async def _add_points(
    answer: ChartAnswer,
    node: AnyNode,
    asked: ChartRequest,
    rolled: list[RolledSpan],
    description: Description,
) -> Report:
    """Put the readings of the span into `answer`, or min, mean, max and last of windows if they are too many.

    Roll-ups are always drawn as windows. Return the query's report on the time-weighted aggregations.
    """
    weighted = _weighted(description)
    held = Report(Caveats(asked.start, asked.end, 0))
    if not rolled:
        count_max = READINGS_MAX if asked.is_for_file else asked.points
        few = replace(asked.readings, limit=count_max + 1)
        times_ms, values = (await read_columns(node, few))[Aggregation.RAW]
        if len(times_ms) <= count_max:
            answer.times_ms, answer.values = times_ms, values
            _add_figures(answer, dict.fromkeys(FIGURES, (times_ms, values)))
            if weighted:
                _, held = await read_reported(node, asked.query(*weighted))
            _add_held_readings(answer, asked, held, now=node.cluster_clock.wall_ns())
            if held.hours:
                is_signal = series_kind(description).is_signal
                is_missing = await dropouts(
                    node, asked.readings, times_ms, cuts_bursts=is_signal, has_bursts=held.has_bursts
                )
                _cut_line(answer, is_missing)
            return held
    asked = replace(asked, step_min_ns=max((span.width_ns for span in rolled), default=0))
    step_ns, windows = asked.step_ns, asked.windows
    spec = replace(
        asked.query(*WINDOWED, calendar=windows),
        step_ns=0 if windows else step_ns,
        as_chart=bool(weighted),
        uses_roll_ups=bool(weighted),
    )
    grid = WindowGrid(spec.step_ns, windows)
    windowed = replace(spec, limit=POINTS_MAX + 1)
    columns, report = await read_reported(node, windowed)
    estimates = [caveat for caveat in report.caveats if caveat.reason is Reason.ESTIMATED]
    answer.line_caveats = [ChartCaveat.of(caveat) for caveat in estimates if not _is_at_edge(caveat, asked)]
    # A line of roll-ups may come from a wider one than a total does, and draws a window at an edge in any case.
    may_differ = report.is_swayed_by_grid or answer.line_caveats
    has_figures = not rolled or (not may_differ and _are_figures_exact(columns, grid, estimates))
    _add_figures(answer, columns if has_figures else await read_columns(node, asked.query(*FIGURES)))
    if weighted and answer.line_caveats:
        # The line moves cut windows to their middles. The figures of the span must not.
        columns |= await read_columns(node, replace(windowed, aggregations=(Aggregation.TIME_MEAN,)))
        _, held = await read_reported(node, asked.query(*weighted))
    elif weighted:
        means, held = await read_reported(node, replace(spec, aggregations=weighted))
        columns |= means
    points = _window_points(columns)
    cut = _at_cut_edges(estimates, asked, rolled)
    await _enclose_mean(answer, node, asked, grid, points, cut, held.time_mean)
    _settle_edges(answer, asked, grid, points, cut)
    points = dict(sorted(points.items()))
    measured_ms, _ = columns[Aggregation.MIN]
    if len(points) > len(measured_ms) and step_ns < BUSY_NS and not rolled:
        is_missing = await dropouts(node, asked.readings, measured_ms, step_ns / MILLISECOND_NS)
        for time_ms in points.keys() - measured_ms:
            if is_missing[bisect(measured_ms, time_ms)]:
                del points[time_ms]
    if weighted:
        step_ms = step_ns / MILLISECOND_NS
        # Within a burst, a narrow window may be empty by chance.
        joined_ms = STREAM_NS / MILLISECOND_NS if held.has_bursts else 0
        apart_ms = (
            time_ms
            for time_ms, next_ms in pairwise(points)
            if next_ms - time_ms != step_ms and next_ms - time_ms > joined_ms
        )
        begins = (round(time_ms) * MILLISECOND_NS for time_ms in apart_ms)
        ends_ms = ((begin + grid.width_at(begin)) / MILLISECOND_NS for begin in begins)
        answer.gaps_ms = [end_ms for end_ms in ends_ms if end_ms not in points]
    answer.step_ms = step_ns / MILLISECOND_NS
    answer.times_ms = list(points)
    answer.min, answer.mean, answer.max, answer.last = (
        [point[at] for point in points.values()] for at in range(4)
    )
    if points and rolled:
        # A point stands at the start of its window, and those of roll-ups may be as wide as the chart.
        begin = round(max(points)) * MILLISECOND_NS
        ends = (begin + grid.width_at(begin), asked.end, node.cluster_clock.wall_ns())
        answer.held_until_ms = min(ends) / MILLISECOND_NS
    return held


def _add_figures(answer: ChartAnswer, columns: Columns) -> None:
    lows, highs, lasts = ([value for value in columns[kind][1] if value is not None] for kind in FIGURES)
    answer.span_min, answer.span_max = min(lows, default=None), max(highs, default=None)
    answer.span_last = lasts[-1] if lasts else None


def _are_figures_exact(columns: Columns, grid: WindowGrid, estimates: list[Caveat]) -> bool:
    """Return whether a line has its minimum, its maximum and its last value in windows that are no estimates."""

    def is_exact(time_ms: float) -> bool:
        begin = round(time_ms) * MILLISECOND_NS
        return not any(begin < one.end and one.start < begin + grid.width_at(begin) for one in estimates)

    for kind, choose in ((Aggregation.MIN, min), (Aggregation.MAX, max)):
        times_ms, values = columns[kind]
        if not values or None in values:
            return False
        extreme = choose(cast("list[float]", values))
        if not any(map(is_exact, compress(times_ms, (value == extreme for value in values)))):
            return False
    last_ms, lasts = columns[Aggregation.LAST]
    return bool(lasts) and lasts[-1] is not None and is_exact(last_ms[-1])


def _is_at_edge(caveat: Caveat, asked: ChartRequest) -> bool:
    """Return whether a caveat concerns only the roll-up's window that an end of the span cuts, as nearly all do."""
    return caveat.duration_ns < asked.step_min_ns and (caveat.start == asked.start or caveat.end == asked.end)


def _at_cut_edges(caveats: list[Caveat], asked: ChartRequest, rolled: list[RolledSpan]) -> list[Caveat]:
    """Return the caveats at those ends of the span that lie inside a window of a roll-up."""
    edges = {
        edge for edge in (asked.start, asked.end) for span in rolled if span.windows.begin_of(edge) < edge
    }
    return [caveat for caveat in caveats if not edges.isdisjoint((caveat.start, caveat.end))]


def _cut_ends(asked: ChartRequest, cut: list[Caveat]) -> set[int]:
    """Return the first and the last time of the span, as far as they lie in cut windows."""
    return {end for end in (asked.start, asked.end - 1) for one in cut if one.start <= end < one.end}


async def _enclose_mean(
    answer: ChartAnswer,
    node: AnyNode,
    asked: ChartRequest,
    grid: WindowGrid,
    points: dict[float, Column],
    cut: list[Caveat],
    mean: float | None,
) -> None:
    """Extend the figures and the band to the extremes of a cut window, if its share takes the mean beyond them.

    The mean and the energy have a share of each cut window, but the extremes only those whose middle is in the span.
    """
    if mean is None or answer.span_min is None or answer.span_max is None:
        return
    margin = abs(mean) * ROUNDING_SHARE
    is_below, is_above = mean < answer.span_min - margin, mean > answer.span_max + margin
    for end in _cut_ends(asked, cut) if is_below or is_above else ():
        columns = await read_columns(node, asked.within(end, end + 1).query(*WINDOWED))
        for low, middle, high, last in _window_points(columns).values():
            if low is None or high is None or not (low <= mean if is_below else mean <= high):
                continue
            answer.span_min, answer.span_max = min(answer.span_min, low), max(answer.span_max, high)
            point = points.setdefault(grid.begin_of(end) / MILLISECOND_NS, [low, middle, high, last])
            extremes = [value for value in (low, high, point[0], point[2]) if value is not None]
            point[0], point[2] = min(extremes), max(extremes)


def _settle_edges(
    answer: ChartAnswer,
    asked: ChartRequest,
    grid: WindowGrid,
    points: dict[float, Column],
    cut: list[Caveat],
) -> None:
    """Mark the cut windows at the ends of the span that matter, and remove their points if the figures lack them.

    A window that counts outside the span is drawn so that the line reaches the edge, but must not exceed the figures.
    """
    if not cut or answer.span_min is None or answer.span_max is None:
        return
    cut_ms = {grid.begin_of(end) / MILLISECOND_NS for end in _cut_ends(asked, cut)}
    others = [point for time_ms, point in points.items() if time_ms not in cut_ms]
    least = min((low for low, *_ in others if low is not None), default=math.inf)
    greatest = max((high for _, _, high, _ in others if high is not None), default=-math.inf)
    matters = asked.step_min_ns > DETAIL_SHARE * (asked.end - asked.start)
    for time_ms in cut_ms & points.keys():
        low, _, high, _ = points[time_ms]
        if low is None or high is None:
            continue
        matters |= low < least or high > greatest
        if low < answer.span_min or high > answer.span_max:
            del points[time_ms]
    if matters:
        answer.edge_caveats = [ChartCaveat.of(caveat) for caveat in cut]


async def _add_rms(answer: ChartAnswer, node: AnyNode, asked: ChartRequest) -> None:
    """Put into `answer` the RMS of its span, and that of each of its windows."""
    columns, report = await read_reported(node, asked.query(Aggregation.RMS))
    _, totals = columns[Aggregation.RMS]
    answer.span_rms = totals[0] if totals else None
    # Nearly every span cuts a roll-up's window, which is left out or counts wholly. Only a short span notices.
    window_ns = max(answer.rolled_ms, default=0) * MILLISECOND_NS
    negligible_ns = min(window_ns, DETAIL_SHARE * (asked.end - asked.start))
    answer.rms_caveats = [
        ChartCaveat.of(caveat)
        for caveat in report.caveats
        if caveat.reason in (Reason.DROPPED, Reason.ESTIMATED) and caveat.end - caveat.start >= negligible_ns
    ]
    if not (answer.step_ms and answer.times_ms):
        return
    asked = replace(asked, step_min_ns=round(answer.step_ms) * MILLISECOND_NS)
    spec = replace(
        asked.query(Aggregation.RMS, calendar=asked.windows), step_ns=0 if asked.windows else asked.step_ns
    )
    by_time = dict(zip(*(await read_columns(node, spec))[Aggregation.RMS], strict=True))
    answer.rms = [by_time.get(time_ms) for time_ms in answer.times_ms]
    is_whole = all(caveat.reason is not Reason.DROPPED for caveat in report.caveats)
    if answer.span_rms is None and answer.rolled_ms and is_whole:
        # A roll-up's window counts where its middle lies, which may be outside the span.
        answer.span_rms = answer.rms[0]


def _add_held_readings(answer: ChartAnswer, asked: ChartRequest, held: Report, *, now: int) -> None:
    """Put into `answer` how its readings are joined: the gaps, the value at the start, and the last one's end."""
    silences = (caveat.start for caveat in held.caveats if caveat.reason is Reason.SILENCE)
    # A millisecond is later than the reading also after JavaScript's rounding.
    answer.gaps_ms = [time / MILLISECOND_NS + 1 for time in silences if time > asked.start]
    if math.isfinite(held.opening):
        answer.opening = asked.start / MILLISECOND_NS, held.opening
    if held.hours:
        answer.held_until_ms = min(asked.end, now) / MILLISECOND_NS


def _cut_line(answer: ChartAnswer, is_missing: list[bool]) -> None:
    """Cut a line of readings at its dropouts."""
    if is_missing[0]:
        answer.opening = None
    if is_missing[-1]:
        answer.held_until_ms = None
    pauses = compress(pairwise(answer.times_ms), is_missing[1:])
    answer.gaps_ms = sorted({*answer.gaps_ms, *(min(begin + 1, (begin + end) / 2) for begin, end in pauses)})


async def _extreme(
    answer: ChartAnswer,
    node: AnyNode,
    asked: ChartRequest,
    rolled: list[RolledSpan],
    aggregation: Aggregation,
) -> Extreme | None:
    """Find when a measurement first has the MIN or MAX of the span."""
    value, windows = (
        (answer.span_min, answer.min) if aggregation is Aggregation.MIN else (answer.span_max, answer.max)
    )
    column = windows or answer.values or []
    if answer.kind is not Kind.MEASUREMENT or value is None:
        return None
    if not answer.step_ms:
        return Extreme(answer.times_ms[column.index(value)], _reach_ms(answer.times_ms, asked))
    part = asked
    if value in column:
        start = round(answer.times_ms[column.index(value)]) * MILLISECOND_NS
        drawn = replace(asked, step_min_ns=round(answer.step_ms) * MILLISECOND_NS)
        part = asked.within(start, start + WindowGrid(drawn.step_ns, drawn.windows).width_at(start))
    part = await _narrowed(node, asked, part, rolled, aggregation, value)
    return await _find_extreme(node, part, aggregation, value)


async def _narrowed(
    node: AnyNode,
    asked: ChartRequest,
    part: ChartRequest,
    rolled: list[RolledSpan],
    aggregation: Aggregation,
    value: float,
) -> ChartRequest:
    """Narrow the part of a span that has its extreme `value` to the window of a roll-up, or to kept readings."""
    while met := [span for span in rolled if span.start < part.end and part.start < span.end]:
        # A window counts at its middle, which a short enough part cannot share with its neighbours.
        if part.end - part.start <= met[0].width_ns // 2:
            middle = (part.start + part.end) // 2
            return asked.within(met[0].windows.begin_of(middle), met[0].windows.end_of(middle))
        # Roll-ups have no summaries to cut, so one query will do. A fifth of their width rounds up to half at most.
        fifths = (part.end - part.start) * 5 // met[0].width_ns + 1
        is_rolled = met[0].start <= part.start and part.end <= met[0].end and fifths <= POINTS_MAX
        step_ns = replace(part, points=max(SEARCHED_WINDOWS, fifths if is_rolled else 0)).step_ns
        spec = replace(part.query(aggregation), step_ns=step_ns)
        times_ms, values = (await read_columns(node, spec))[aggregation]
        if value not in values:
            break
        start = round(times_ms[values.index(value)]) * MILLISECOND_NS
        part = part.within(start, start + step_ns)
    return part


async def _find_extreme(
    node: AnyNode, window: ChartRequest, aggregation: Aggregation, value: float
) -> Extreme:
    """Search a window for its extreme `value` through ever smaller ones, which summaries answer."""
    width_ms = (window.end - window.start) / MILLISECOND_NS
    times_ms, values = (await read_columns(node, replace(window.readings, limit=POINTS_MAX)))[Aggregation.RAW]
    if value in values:
        return Extreme(times_ms[values.index(value)], _reach_ms(times_ms, window))
    if len(values) == POINTS_MAX and width_ms > WINDOWS_MS[0]:
        step_ns = replace(window, points=SEARCHED_WINDOWS).step_ns
        spec = replace(window.readings, aggregations=(aggregation,), step_ns=step_ns)
        times_ms, values = (await read_columns(node, spec))[aggregation]
        if value in values:
            start = round(times_ms[values.index(value)]) * MILLISECOND_NS
            return await _find_extreme(node, window.within(start, start + step_ns), aggregation, value)
    return Extreme(window.start / MILLISECOND_NS, SEARCHED_WINDOWS * width_ms, is_exact=False)


def _reach_ms(times_ms: Sequence[float], span: ChartRequest) -> float:
    """Return the time that REACH_READINGS take, at the usual interval of a span's readings."""
    width_ms = (span.end - span.start) / MILLISECOND_NS
    return REACH_READINGS * (float(np.median(np.diff(times_ms))) if len(times_ms) > 1 else width_ms)


def _window_points(columns: Columns) -> dict[float, Column]:
    """Return [min, mean, max, last] for each window's time, with time-weighted means where there are some.

    A window without readings gets the value that held during it.
    """
    statistics = {aggregation: dict(zip(*column, strict=True)) for aggregation, column in columns.items()}
    time_means = {
        time: mean for time, mean in statistics.get(Aggregation.TIME_MEAN, {}).items() if mean is not None
    }
    points: dict[float, Column] = {}
    last = None
    for time in sorted(statistics[Aggregation.MIN].keys() | time_means.keys()):
        if time in statistics[Aggregation.MIN]:
            low, mean, high, last = (statistics[aggregation].get(time) for aggregation in WINDOWED)
            if low is not None and high is not None:
                # A lone reading before a silence has no weighted mean.
                mean = time_means.get(time, mean)
            points[time] = [low, mean, high, last]
        else:
            # An integer stays one.
            value = last if last is not None and math.isclose(last, time_means[time]) else time_means[time]
            points[time] = [value, value, value, value if last is None else last]
    return points


def _chart_request(request: Request) -> ChartRequest:
    start, end = time_span(request)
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
        wants_rms="rms" in request.query_params,
        is_for_file="file" in request.query_params,
    )
