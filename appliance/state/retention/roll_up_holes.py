"""Records the *holes* of roll-ups: spans whose readings were dropped while no policy had the roll-up.

Once a policy has it again, queries could not tell such a span from one in which the sensor sent nothing. The starts and
ends of the holes alternate in `rolled_from` of the roll-up's minima. Loop thread only.
"""

from __future__ import annotations

from typing import Final

from appliance.names.policies import Policy
from appliance.names.roll_ups import is_allowed, rolled_from, width_key
from appliance.state.retention.zones import ZoneTable
from appliance.times.nanoseconds import TIME_MAX
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import RollUpProgress
from appliance.tsdb.series.table import SeriesTable

HOLES_MAX: Final = 8
"""The most holes of a roll-up. Beyond it, the two oldest become one, with the time between them."""


def record_holes(
    table: SeriesTable, zones: ZoneTable, series: Series, policy: Policy | None, before: int, index: int
) -> None:
    """Note in the roll-ups that a series' policy lacks that its readings before a time are about to be dropped."""
    widths = {roll_up.width for roll_up in policy.roll_ups} if policy else set()
    for minima in table.roll_ups_of({series.names}):
        if not minima.key.endswith(b".min") or minima.value_type is None:
            continue
        _, width = rolled_from(minima.metric)
        if width is None or width in widths or not (is_allowed(width) and zones.knows(width)):
            continue
        stored_until = min(zones.windows_of(width).end_of(minima.last_time), TIME_MAX)
        start, end = max(stored_until, series.first_time), min(before, series.last_time + 1)
        if start >= end:
            continue
        edges = [time for _, time in minima.roll_up.rolled_from] if minima.roll_up else []
        if edges and edges[-1] > stored_until:
            edges[-2:] = min(edges[-2], start), max(edges[-1], end)
        else:
            edges += start, end
        if len(edges) > 2 * HOLES_MAX:
            del edges[1:3]
        table.begin_change(minima)
        minima.roll_up = RollUpProgress(index, tuple((width_key(width), time) for time in edges))
