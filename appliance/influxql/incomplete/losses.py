"""Leaves the windows empty that need readings which only roll-ups still hold, and refuses such totals.

Invariant: a result is lost too if anything lost lies between it and a point from which it is computed. Any thread.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Final

import numpy as np

from appliance.influxql.engine.fetch import INSTANTS, Lost
from appliance.influxql.engine.fill import Fill, nearest_known
from appliance.influxql.engine.points import Points, begins_run
from appliance.influxql.engine.values import Integers, Mask, Values
from appliance.influxql.engine.windows import Windows
from appliance.influxql.lexer import UnfitStatement
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN

EACH_INSTANT: Final = Windows(INSTANTS.step_ns)
"""The windows of a function that goes along single readings."""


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
            self._add_neighbours(points)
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

    def whole_changes(
        self,
        batches: Iterable[Points],
        transform: Callable[[Iterable[Points]], Iterator[Points]],
        reach: int,
        *,
        is_descending: bool,
    ) -> Iterator[Points]:
        """Yield the results of a transform that need no lost point, and add the others to the losses.

        reach: how many points before its own each result needs.
        """
        # A lost result is no lost point, so it must not cost the next result too.
        of_points = Losses(self._windows, self.by_group.items())
        tails: dict[int, Integers] = {}

        def noted(batch: Points) -> Points:
            for lost, own in of_points._of_groups(batch):
                group, times = batch.groups.item(own.start), batch.times[own]
                known = np.append(tails.get(group, times[:0]), times)
                tails[group] = known[-reach:].copy()
                sources = _shifted(known, reach, TIME_MAX if is_descending else TIME_MIN)[-len(times) :]
                needing = times[_touches_between(lost, sources, times)]
                self.by_group[group].add(needing, needing + 1)
            return batch

        for results in transform(map(noted, batches)):
            yield results.where(~self._touch(results))

    def apply_limit(self, rows: Points, limit: int | None, oldest_ns: int, *, is_descending: bool) -> None:
        """Adjust the losses to the rows that LIMIT and OFFSET have left.

        A group that has all its rows before the first loss lacks nothing. In any other, lost rows would have been
        counted, so everything from there on is lost. oldest_ns: the time of the oldest reading that could be a row.
        """
        for lost, own in self._of_groups(rows):
            final = rows.times.item(own.stop - 1)
            is_before = final >= lost.ends.item(-1) if is_descending else final < lost.starts.item(0)
            if is_before and own.stop - own.start == limit:
                del self.by_group[rows.groups.item(own.start)]
        oldest_ns = int(rows.times.min(initial=oldest_ns))
        for lost in self.by_group.values():
            if is_descending:
                lost.add(np.minimum(lost.starts[:1], oldest_ns), lost.ends[-1:])
            else:
                lost.add(lost.starts[:1], np.array([TIME_MAX]))

    def refuse_any(self, function: str) -> None:
        """Raise UnfitStatement if any group lacks readings."""
        of_all = Lost(self._grid)
        for lost in self.by_group.values():
            of_all.absorb(lost)
        if of_all:
            raise UnfitStatement(of_all.refusal(function) + _advice_for_panels(of_all))

    def unfilled(self, points: Points, values: Values, filled: Values, how: Fill) -> Values:
        """Return the `filled` values of some points. A lost window keeps its gap, or `count` would call it 0."""
        if not self.by_group or filled is values:
            return filled
        if how in ("previous", "linear"):
            before, after = nearest_known(values, points.groups)
            times, sources = points.times, points.times[before]
            others = times[after] if how == "linear" else times
            for lost, own in self._of_groups(points):
                needing = times[own][_touches_between(lost, sources[own], others[own])]
                lost.add(needing, needing + 1)
        is_kept = values.is_known | ~self._touch(points)
        return filled[is_kept].spread(np.flatnonzero(is_kept), len(points))

    def _narrow_to_end(self, points: Points, *, is_last: bool) -> None:
        """Keep only the windows in which a lost reading could take the place of the first or last point."""
        for lost, own in self._of_groups(points):
            lost.narrow_to_end(partial(_first_from, np.sort(points.times[own])), is_last=is_last)
        self.by_group = {group: lost for group, lost in self.by_group.items() if lost}

    def _add_neighbours(self, points: Points) -> None:
        """Add each window whose previous or next reading may be lost, for a function that draws lines to these."""
        for lost, own in self._of_groups(points):
            labels = points.times[own]
            previous, following = _shifted(labels, 1, TIME_MIN), np.append(labels[1:], TIME_MAX)
            needing = labels[lost.touches_between(previous, following)]
            lost.add(needing, needing + 1)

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
    return (
        "; in a rolling panel, round the range to the roll-up's windows, as in now-30d/h for hours or now-30d/d for "
        "days in the roll-up's time zone, or use GROUP BY time"
    )


def _touches_between(lost: Lost, ends: Integers, other_ends: Integers) -> Mask:
    return lost.touches_between(np.minimum(ends, other_ends), np.maximum(ends, other_ends))


def _shifted(times: Integers, count: int, instead: int) -> Integers:
    """Return for each time the one `count` places before it, or `instead` if there is none."""
    return np.append(np.full(min(count, len(times)), instead), times[:-count])


def _first_from(times: Integers, time: int) -> Integers:
    return times[times.searchsorted(time) :][:1]
