"""The windows of a query that would be wrong, because they need readings that only roll-ups still hold.

Such a window stays empty, and a single total is refused. Memory is bounded by the query's windows, or for `INSTANTS` by
the kept readings between the lost ones. Any thread, one at a time.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

import numpy as np

from appliance.times.nanoseconds import SECOND_NS, TIME_MAX, TIME_MIN
from appliance.times.text import format_time
from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.format.summaries import Mask
from appliance.tsdb.query.windows import Numbering, WindowGrid

INSTANTS: Final = WindowGrid(1)
"""The grid of results that have the times of single readings. A grid without steps would join all gaps into one."""


class Lost:
    """Collects the spans whose readings a result lacks, and finds the windows of a grid that they touch."""

    def __init__(self, grid: WindowGrid) -> None:
        self._grid = grid
        self.starts: Times = np.empty(0, np.int64)
        self.ends: Times = np.empty(0, np.int64)
        """With `starts`, ascending spans [start, end) without overlap. Each begins with a window of the grid."""

        self.earliests: Times = np.empty(0, np.int64)
        """For each span, the earliest time in its first window at which a reading may be lost."""

        self.doubted_until = TIME_MIN
        """The time before which kept rows may be wrong too, because a subquery has computed them."""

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
        earliests = np.append(self.earliests, starts)
        if self._grid.has_steps:
            numbering = Numbering(self._grid, int(starts.min()), int(starts.max()))
            starts = numbering.starts(numbering.numbers(starts))
        starts, ends = np.append(self.starts, starts), np.append(self.ends, ends)
        order = earliests.argsort(kind="stable")
        starts, earliests, ends = starts[order], earliests[order], np.maximum.accumulate(ends[order])
        is_apart = (starts[1:] >= ends[:-1]) & (earliests[1:] > ends[:-1]) & self._grid.has_steps
        is_first = np.append(True, is_apart)
        self.starts, self.earliests = starts[is_first], earliests[is_first]
        self.ends = ends[np.append(is_apart, True)]

    def absorb(self, other: Lost) -> None:
        """Add all that another series, or a subquery, lacks."""
        self.add(other.earliests, other.ends, other.least, other.greatest)
        self.doubted_until = max(self.doubted_until, other.doubted_until)
        self.works_from = max(self.works_from, other.works_from)
        self.whole_from = min(self.whole_from, other.whole_from)
        self.whole_until = max(self.whole_until, other.whole_until)

    def narrow_to_end(self, kept_from: Callable[[int], Times], *, is_last: bool) -> None:
        """Keep only the windows in which a lost reading could be the first, or with `is_last` the last.

        kept_from: returns the time of the first kept reading in the range at or after a time, or nothing.
        """
        grid = self._grid
        starts, earliests, ends = self.starts.copy(), self.earliests.copy(), self.ends.copy()
        # A span covers its inner windows wholly, so a kept reading can lie beyond it only in the first or the last.
        edges = self.ends if is_last else self.starts
        if not (is_last or grid.has_steps):
            edges = np.full(len(edges), TIME_MIN)
        at = 0
        while at < len(edges) and len(found := kept_from(max(edges.item(at), self.doubted_until))):
            kept = found.item()
            at = int(edges.searchsorted(kept, "right")) - 1
            begin = grid.begin_of(kept) if grid.has_steps else TIME_MIN
            if is_last:
                ends[at] = min(ends.item(at), max(begin, TIME_MIN))
            elif kept < earliests[at]:
                end = begin + grid.width_at(kept) if grid.has_steps else TIME_MAX
                starts[at] = earliests[at] = min(end, TIME_MAX)
            at += 1
        is_left = earliests < ends
        self.starts, self.earliests, self.ends = starts[is_left], earliests[is_left], ends[is_left]

    def touches(self, labels: Times) -> Mask:
        """Return which of the windows with these starts lack readings."""
        return self.touches_between(labels, labels)

    def touches_between(self, firsts: Times, lasts: Times) -> Mask:
        """Return for each pair of window starts whether these windows, or any between them, lack readings."""
        if not (self and self._grid.has_steps):
            return np.full(len(firsts), bool(self))
        indexes = self.starts.searchsorted(lasts, "right") - 1
        is_touched: Mask = (indexes >= 0) & (firsts < self.ends[indexes])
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
