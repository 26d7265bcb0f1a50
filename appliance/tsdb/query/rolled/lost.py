"""The windows of a query that would be wrong, because they need readings that only roll-ups still hold.

Such a window stays empty, and a single total is refused. Memory is bounded by the query's windows. Any thread, one at
a time.
"""

from __future__ import annotations

import math

import numpy as np

from appliance.times.nanoseconds import SECOND_NS, TIME_MAX, TIME_MIN
from appliance.times.text import format_time
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.format.summaries import Mask
from appliance.tsdb.query.windows import Numbering, WindowGrid


class Lost:
    """Collects the spans whose readings a result lacks, and finds the windows of a grid that they touch."""

    def __init__(self, grid: WindowGrid) -> None:
        self._grid = grid
        self.starts: Times = np.empty(0, np.int64)
        self.ends: Times = np.empty(0, np.int64)
        """With `starts`, ascending spans [start, end) without overlap. Each begins with a window of the grid."""

        self.least: float = math.inf
        self.greatest: float = -math.inf
        """With `least`, bounds of the lost values. An extreme beyond them needs none of these."""

        self.works_from = TIME_MIN
        """The time before which the roll-ups lack what the aggregate needs."""

        self.whole_from = TIME_MAX
        self.whole_until = TIME_MIN
        """With `whole_from`, the outer edges of the roll-ups' windows that the ends of the range cut."""

    def __bool__(self) -> bool:
        return len(self.starts) > 0

    def add(self, starts: Times, ends: Times, least: float = -math.inf, greatest: float = math.inf) -> None:
        """Add the spans [start, end), whose values lie between `least` and `greatest`."""
        starts, ends = starts[starts < ends], ends[starts < ends]
        if not len(starts):
            return
        self.least, self.greatest = min(self.least, least), max(self.greatest, greatest)
        if self._grid.has_steps:
            numbering = Numbering(self._grid, int(starts.min()), int(starts.max()))
            starts = numbering.starts(numbering.numbers(starts))
        starts, ends = np.append(self.starts, starts), np.append(self.ends, ends)
        order = starts.argsort(kind="stable")
        starts, ends = starts[order], np.maximum.accumulate(ends[order])
        is_apart = (starts[1:] > ends[:-1]) & self._grid.has_steps
        self.starts, self.ends = starts[np.append(True, is_apart)], ends[np.append(is_apart, True)]

    def absorb(self, other: Lost) -> None:
        """Add all that another series, or a subquery, lacks."""
        self.add(other.starts, other.ends, other.least, other.greatest)
        self.works_from = max(self.works_from, other.works_from)
        self.whole_from = min(self.whole_from, other.whole_from)
        self.whole_until = max(self.whole_until, other.whole_until)

    def touches(self, labels: Times) -> Mask:
        """Return which of the windows with these starts lack readings."""
        if not (self and self._grid.has_steps):
            return np.full(len(labels), bool(self))
        indexes = self.starts.searchsorted(labels, "right") - 1
        is_touched: Mask = (indexes >= 0) & (labels < self.ends[indexes])
        return is_touched

    def refusal(self, total: str) -> str:
        """Return why a single total has no answer, and for which range it has one."""
        if self.works_from > TIME_MIN:
            since = min(-(-self.works_from // SECOND_NS) * SECOND_NS, TIME_MAX)
            return (
                f"{total} needs readings that were dropped, and cannot come from their roll-ups; "
                f"it works from {format_time(since)}"
            )
        bounds = [f"from {format_time(self.whole_from)}"] if self.whole_from < TIME_MAX else []
        bounds += [f"until {format_time(self.whole_until)}"] if self.whole_until > TIME_MIN else []
        return (
            f"{total} needs readings that were dropped, and the range cuts a window of their roll-up; "
            f"it works {' '.join(bounds)}"
        )
