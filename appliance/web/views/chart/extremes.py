"""Finds the time at which a line has its minimum or its maximum."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import numpy as np
from msgspec.structs import replace

from appliance.devices.description import Kind
from appliance.node.standby import AnyNode
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.tsdb.query.spec import Aggregation, RolledSpan
from appliance.tsdb.query.windows import WindowGrid
from appliance.web.views.chart.answer import ChartAnswer, Extreme
from appliance.web.views.chart.request import POINTS_MAX, WINDOWS_MS, ChartRequest
from appliance.web.views.store_reads import read_columns

REACH_READINGS: Final = 350
"""The readings to each side of an extreme in its close-up, on any screen. A laptop still draws each of them."""

SEARCHED_WINDOWS: Final = 30
"""The parts of a window in the search for its extreme. Many more would cut its summaries."""


async def extreme_of(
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
