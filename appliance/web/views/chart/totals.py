"""Adds to a chart what a meter or a power has counted: the total, its bars, its costs and the covered span."""

from __future__ import annotations

from itertools import islice
from typing import Final

import numpy as np
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from appliance.model import MeterKind
from appliance.node.reads.costs import MeterCosts, costs_of
from appliance.node.standby import AnyNode
from appliance.times.calendar_windows import find_zone
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.tsdb.query.caveats import Caveat, Reason
from appliance.tsdb.query.spec import Aggregation, QuerySpec, Report
from appliance.tsdb.query.windows import WindowGrid
from appliance.web.views.chart.answer import ChartAnswer, Column, MeterBars
from appliance.web.views.chart.request import ChartRequest
from appliance.web.views.store_reads import corrections_of, read_columns, read_reported

WHOLE_SHARE: Final = 0.95
"""A bar counts for the mean if readings cover so much of it: a day may lack an hour, and a month a day."""


async def add_increase(answer: ChartAnswer, node: AnyNode, asked: ChartRequest) -> Report:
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


async def add_energy_bars(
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


def _bars_of(asked: ChartRequest, times_ms: list[float], amounts: Column) -> MeterBars:
    assert asked.bars is not None
    later = islice(asked.bars.begins(asked.start, asked.end - 1), 1, None)
    edges_ms = [edge / MILLISECOND_NS for edge in (asked.start, *later, asked.end)]
    # The first window may begin before the span.
    found = {max(time_ms, edges_ms[0]): amount for time_ms, amount in zip(times_ms, amounts, strict=True)}
    return MeterBars(edges_ms, [found.get(edge) for edge in edges_ms[:-1]], [])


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


async def add_last_reading(answer: ChartAnswer, node: AnyNode, asked: ChartRequest) -> None:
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


def add_coverage(answer: ChartAnswer, asked: ChartRequest, report: Report) -> None:
    """Put into `answer` the span that its readings cover, and the statistics of the bars within it."""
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
    if asked.bars is not None and answer.bars is not UNSET:
        _add_bar_statistics(answer.bars, asked, start, end, holes)


def _add_bar_statistics(
    bars: MeterBars, asked: ChartRequest, start: int, end: int, holes: list[Caveat]
) -> None:
    """Find the highest bar, and the mean of those that [start, end) covers wholly in spite of its holes."""
    assert asked.bars is not None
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


async def chart_costs(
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
