"""Makes the points of a line from the aggregates of its windows."""

from __future__ import annotations

import math
from bisect import bisect
from itertools import pairwise
from typing import Final

from appliance.node.standby import AnyNode
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.tsdb.query.gaps.intervals import STREAM_NS
from appliance.tsdb.query.gaps.power import BUSY_NS
from appliance.tsdb.query.spec import Aggregation
from appliance.tsdb.query.windows import WindowGrid
from appliance.web.views.chart.answer import Column
from appliance.web.views.chart.request import ChartRequest
from appliance.web.views.dropouts import dropouts
from appliance.web.views.store_reads import Columns

WINDOWED: Final = (Aggregation.MIN, Aggregation.MEAN, Aggregation.MAX, Aggregation.LAST)


def window_points(columns: Columns) -> dict[float, Column]:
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


async def remove_dropouts(
    node: AnyNode, asked: ChartRequest, points: dict[float, Column], measured_ms: list[float]
) -> None:
    """Remove the points of the windows without readings that lie in a dropout, through which no value holds."""
    if len(points) > len(measured_ms) and asked.step_ns < BUSY_NS:
        is_missing = await dropouts(node, asked.readings, measured_ms, asked.step_ns / MILLISECOND_NS)
        for time_ms in points.keys() - measured_ms:
            if is_missing[bisect(measured_ms, time_ms)]:
                del points[time_ms]


def gaps_between(
    points: dict[float, Column], grid: WindowGrid, step_ms: float, *, has_bursts: bool
) -> list[float]:
    """Return the ends of the windows whose next one has no point."""
    # Within a burst, a narrow window may be empty by chance.
    joined_ms = STREAM_NS / MILLISECOND_NS if has_bursts else 0
    apart_ms = (
        time_ms
        for time_ms, next_ms in pairwise(points)
        if next_ms - time_ms != step_ms and next_ms - time_ms > joined_ms
    )
    begins = (round(time_ms) * MILLISECOND_NS for time_ms in apart_ms)
    ends_ms = ((begin + grid.width_at(begin)) / MILLISECOND_NS for begin in begins)
    return [end_ms for end_ms in ends_ms if end_ms not in points]
