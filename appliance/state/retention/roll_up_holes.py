"""Records the *holes* of roll-ups: spans whose readings were dropped while no policy had the roll-up.

Once a policy has it again, queries could not tell such a span from one in which the sensor sent nothing. The starts and
ends of the holes alternate in `rolled_from` of the roll-up's minima. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from appliance.names.policies import Policy
from appliance.names.roll_ups import Width, is_allowed, roll_up_metric, rolled_from, width_key
from appliance.state.retention.zones import ZoneTable
from appliance.times.nanoseconds import TIME_MAX
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import RollUpProgress, recorded_holes, recorded_times
from appliance.tsdb.series.table import SeriesTable

HOLES_MAX: Final = 8
"""The most holes of a roll-up. Beyond it, the two oldest become one, with the time between them."""


def record_holes(
    table: SeriesTable, zones: ZoneTable, series: Series, policy: Policy | None, before: int, index: int
) -> None:
    """Note in the roll-ups that a series' policy lacks that its readings before a time are about to be dropped."""
    widths = {roll_up.width for roll_up in policy.roll_ups} if policy else set()
    for minima, width in _minima_of(table, series):
        if width in widths or not zones.knows(width):
            continue
        stored_until = min(zones.windows_of(width).end_of(minima.last_time), TIME_MAX)
        start, end = max(stored_until, series.first_time), min(before, series.last_time + 1)
        if series.first_time < min(series.complete_from, before):
            # These readings came late, or lie around windows that were imported. No window may have them.
            start = series.first_time
            _record_late_begin(table, series, width, index)
        if start >= end:
            continue
        holes = recorded_holes(minima.roll_up, width_key(width))
        if holes and holes[-1][1] > stored_until:
            start, end = min(holes[-1][0], start), max(holes[-1][1], end)
        _add_hole(table, minima, width, range(start, end), index)


def _record_late_begin(table: SeriesTable, series: Series, width: Width, index: int) -> None:
    """Note in a roll-up's maxima that the series is older, unless they say so already."""
    maxima = table.find(series.sensor, roll_up_metric(series.metric, width, "max"))
    if (
        maxima
        and maxima.value_type is not None
        and not recorded_times(maxima.roll_up, width_key(width))
        and series.first_time < maxima.first_time
    ):
        table.begin_change(maxima)
        maxima.roll_up = RollUpProgress(index, ((width_key(width), maxima.first_time),))


def _minima_of(table: SeriesTable, series: Series) -> Iterator[tuple[Series, Width]]:
    """Yield the minima of a series' roll-ups, each with its width."""
    for minima in table.roll_ups_of({series.names}):
        if minima.key.endswith(b".min") and minima.value_type is not None:
            _, width = rolled_from(minima.metric)
            if width is not None and is_allowed(width):
                yield minima, width


def _add_hole(table: SeriesTable, minima: Series, width: Width, hole: range, index: int) -> None:
    """Add a hole, and merge it with those that it overlaps."""
    edges: list[int] = []
    for start, end in sorted([*recorded_holes(minima.roll_up, width_key(width)), (hole.start, hole.stop)]):
        if edges and start < edges[-1]:
            edges[-1] = max(edges[-1], end)
        else:
            edges += start, end
    if len(edges) > 2 * HOLES_MAX:
        del edges[1:3]
    table.begin_change(minima)
    minima.roll_up = RollUpProgress(index, tuple((width_key(width), time) for time in edges))
