"""Reconciles a line with the statistics of its span, where an end of the span cuts the window of a roll-up."""

from __future__ import annotations

import math
from typing import Final

from appliance.node.standby import AnyNode
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.tsdb.query.caveats import DETAIL_SHARE, Caveat
from appliance.tsdb.query.spec import RolledSpan
from appliance.tsdb.query.windows import WindowGrid
from appliance.web.views.chart.answer import ChartAnswer, ChartCaveat, Column
from appliance.web.views.chart.points import WINDOWED, window_points
from appliance.web.views.chart.request import ChartRequest
from appliance.web.views.store_reads import read_columns

ROUNDING_SHARE: Final = 1e-9
"""Rounding moves a mean by less than this share of it."""


def is_at_edge(caveat: Caveat, asked: ChartRequest) -> bool:
    """Return whether a caveat concerns only the roll-up's window that an end of the span cuts, as nearly all do."""
    return caveat.duration_ns < asked.step_min_ns and (caveat.start == asked.start or caveat.end == asked.end)


def at_cut_edges(caveats: list[Caveat], asked: ChartRequest, rolled: list[RolledSpan]) -> list[Caveat]:
    """Return the caveats at those ends of the span that lie inside a window of a roll-up."""
    edges = {
        edge for edge in (asked.start, asked.end) for span in rolled if span.windows.begin_of(edge) < edge
    }
    return [caveat for caveat in caveats if not edges.isdisjoint((caveat.start, caveat.end))]


def _cut_ends(asked: ChartRequest, cut: list[Caveat]) -> set[int]:
    """Return the first and the last time of the span, as far as they lie in cut windows."""
    return {end for end in (asked.start, asked.end - 1) for caveat in cut if caveat.start <= end < caveat.end}


async def enclose_mean(
    answer: ChartAnswer,
    node: AnyNode,
    asked: ChartRequest,
    grid: WindowGrid,
    points: dict[float, Column],
    cut: list[Caveat],
    mean: float | None,
) -> None:
    """Extend the statistics and the band to the extremes of a cut window, if its share takes the mean beyond them.

    The mean and the energy have a share of each cut window, but the extremes only those whose middle is in the span.
    """
    if mean is None or answer.span_min is None or answer.span_max is None:
        return
    margin = abs(mean) * ROUNDING_SHARE
    is_below, is_above = mean < answer.span_min - margin, mean > answer.span_max + margin
    for end in _cut_ends(asked, cut) if is_below or is_above else ():
        columns = await read_columns(node, asked.within(end, end + 1).query(*WINDOWED))
        for low, middle, high, last in window_points(columns).values():
            if low is None or high is None or not (low <= mean if is_below else mean <= high):
                continue
            answer.span_min, answer.span_max = min(answer.span_min, low), max(answer.span_max, high)
            point = points.setdefault(grid.begin_of(end) / MILLISECOND_NS, [low, middle, high, last])
            extremes = [value for value in (low, high, point[0], point[2]) if value is not None]
            point[0], point[2] = min(extremes), max(extremes)


def settle_edges(
    answer: ChartAnswer,
    asked: ChartRequest,
    grid: WindowGrid,
    points: dict[float, Column],
    cut: list[Caveat],
) -> None:
    """Mark the cut windows at the ends of the span that matter, and remove their points if the statistics lack them.

    A window that counts outside the span is drawn so that the line reaches the edge, but must not exceed them.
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
