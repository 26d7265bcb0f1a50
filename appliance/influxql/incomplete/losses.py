"""Leaves the windows empty that need readings which only roll-ups still hold, and refuses such totals. Any thread."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial

import numpy as np

from appliance.influxql.engine.fetch import Lost
from appliance.influxql.engine.points import Points, begins_run
from appliance.influxql.engine.values import Integers, Mask, Values
from appliance.influxql.engine.windows import Windows
from appliance.influxql.lexer import UnfitStatement
from appliance.times.nanoseconds import TIME_MIN


class Losses:
    """What the points of each group lack, in the windows of one query."""

    def __init__(self, windows: Windows, found: Iterable[tuple[int, Lost]] = ()) -> None:
        self._windows = windows
        self._grid = windows.grid()
        self.by_group: dict[int, Lost] = {}
        self.add(found)

    def add(self, found: Iterable[tuple[int, Lost]]) -> None:
        for group, lost in found:
            if lost:
                self.by_group.setdefault(group, Lost(self._grid)).absorb(lost)

    def whole_results(self, points: Points, function: str, *, may_be_empty: bool) -> Points:
        """Return the results of an aggregate that need no lost reading.

        Raises UnfitStatement if a single total is missing, unless it `may_be_empty`.
        """
        if not self.by_group:
            return points
        if function == "integral" and self._windows:
            self._add_following(points)
        if function in ("first", "last"):
            self._narrow_to_end(points, is_last=function == "last")
        is_lost = self._touch(points)
        for lost, own in self._of_groups(points):
            if function == "min":
                is_lost[own] &= points.values.numbers[own] > lost.least
            elif function == "max":
                is_lost[own] &= points.values.numbers[own] < lost.greatest
        points = points.where(~is_lost)
        if not self._windows:
            for group in points.groups.tolist():
                self.by_group.pop(group, None)
            if not may_be_empty:
                self.refuse_any(function)
        return points

    def refuse_any(self, function: str) -> None:
        """Raise UnfitStatement if any group lacks readings."""
        of_all = Lost(self._grid)
        for lost in self.by_group.values():
            of_all.absorb(lost)
        if of_all:
            raise UnfitStatement(of_all.refusal(function) + _advice_for_panels(of_all))

    def unfilled(self, points: Points, values: Values, filled: Values) -> Values:
        """Return the `filled` values of some points. A lost window keeps its gap, or `count` would call it 0."""
        if not self.by_group or filled is values:
            return filled
        is_kept = values.is_known | ~self._touch(points)
        return filled[is_kept].spread(np.flatnonzero(is_kept), len(points))

    def _narrow_to_end(self, points: Points, *, is_last: bool) -> None:
        """Keep only the windows in which a lost reading could take the place of the first or last point."""
        for lost, own in self._of_groups(points):
            lost.narrow_to_end(partial(_first_from, np.sort(points.times[own])), is_last=is_last)
        self.by_group = {group: lost for group, lost in self.by_group.items() if lost}

    def _add_following(self, points: Points) -> None:
        """Add each window whose previous reading may be lost, for a function that draws a line from that reading."""
        labels = self._windows.starts_of(points.times)
        for lost, own in self._of_groups(points):
            ascending = np.sort(labels[own])
            at = ascending.searchsorted(lost.ends)
            following = ascending[at[at < len(ascending)]]
            lost.add(following, following + 1)

    def _touch(self, points: Points) -> Mask:
        labels = self._windows.starts_of(points.times)
        is_touched = np.zeros(len(points), np.bool_)
        for lost, own in self._of_groups(points):
            is_touched[own] = lost.touches(labels[own])
        return is_touched

    def _of_groups(self, points: Points) -> Iterator[tuple[Lost, slice]]:
        """Yield what each group lacks, with the place of its points."""
        begins = np.flatnonzero(begins_run(points.groups)).tolist()
        for begin, end in zip(begins, [*begins[1:], len(points)], strict=False):
            if lost := self.by_group.get(points.groups.item(begin)):
                yield lost, slice(begin, end)


def _advice_for_panels(lost: Lost) -> str:
    """Return what helps a range that moves with the clock, and so cannot use the times of a refusal."""
    if lost.works_from > TIME_MIN:
        return ""
    return "; in a rolling panel, round the range to the roll-up's windows, as in now-30d/h, or use GROUP BY time"


def _first_from(times: Integers, time: int) -> Integers:
    return times[times.searchsorted(time) :][:1]
