"""Applies a function to batches of points. One thread at a time.

Invariant: only what the next batch needs is kept, and its memory is reserved. The caller reserves for the result.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import groupby
from typing import Self

import numpy as np

from appliance.influxql import costs
from appliance.influxql.engine.aggregates import AggregateContext, Cells
from appliance.influxql.engine.points import WORK_BYTES, Points
from appliance.influxql.evaluation import Workspace
from appliance.influxql.functions import Aggregate, Transform
from appliance.influxql.lexer import UnfitStatement
from appliance.node.budget import OverBudget
from appliance.util.units import format_mib


class PointBuffer:
    """Collects parts of a result, and keeps their memory reserved until the `with` block ends."""

    def __init__(self, workspace: Workspace) -> None:
        self.parts: list[Points] = []
        self.count = 0
        self._workspace = workspace
        self._memory = workspace.budget.reservation()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._memory.__exit__()

    def add(self, points: Points) -> None:
        self._memory.add(points.size_bytes)
        self.parts.append(points)
        self.count += len(points)

    def replace(self, points: Points) -> None:
        """Replace all collected parts by these points."""
        self._memory.add(-sum(part.size_bytes for part in self.parts))
        self.parts, self.count = [], 0
        self.add(points)

    def merged(self) -> Points:
        """Merge all collected parts into one sorted part, and return it."""
        if len(self.parts) != 1:
            self.replace(merged(self.parts, self._workspace))
        return self.parts[0]


def merged(parts: list[Points], workspace: Workspace) -> Points:
    """Merge parts into one, sorted by group and time, with the memory for that reserved meanwhile."""
    parts = [part for part in parts if len(part)]
    with workspace.budget.reservation() as memory:
        if len(parts) > 1:
            memory.add(_merge_bytes(parts))
        return Points.merged(parts, is_descending=workspace.is_descending)


def _merge_bytes(parts: list[Points]) -> int:
    return sum(part.size_bytes + len(part) * WORK_BYTES for part in parts)


@contextmanager
def _advising_shorter_windows() -> Iterator[None]:
    """Reword a refusal of memory, because a shorter range makes no window smaller."""
    try:
        yield
    except OverBudget:
        raise OverBudget(
            f"the readings of one window need more than {format_mib(costs.MEMORY_BYTES)} of memory, which holds "
            "about 500000; take shorter windows with GROUP BY time, or fewer series"
        ) from None


def transformed(
    batches: Iterable[Points], function: Transform, argument: int, workspace: Workspace
) -> Iterator[Points]:
    """Apply a transform such as derivative to batches in order of time, and yield the results of each.

    The points that it needs from earlier batches are carried over.
    """
    with PointBuffer(workspace) as history:
        for batch in batches:
            has_history = history.count > 0
            history.add(batch)
            points = history.merged()
            with workspace.budget.reservation() as memory:
                memory.add(len(points) * WORK_BYTES)
                results = function.apply(points, argument)
                if has_history:
                    times = results.times
                    results = results.where((times >= batch.times.min()) & (times <= batch.times.max()))
                history.replace(function.history(points, argument))
            yield results


class Reduction:
    """Applies one aggregate to batches of points. Its results still lack the function's `finish`."""

    def __init__(self, function: Aggregate, context: AggregateContext, workspace: Workspace) -> None:
        self._function = function
        self._context = context
        self._workspace = workspace

    def of_batches(self, batches: Iterable[Points], *, are_by_group: bool = False) -> Points:
        """Reduce all batches, and return the partial result of each cell. are_by_group: they have `Order.GROUP`."""
        if self._function.merge:
            return self._in_parts(batches)
        if not are_by_group:
            return self._by_window(batches)
        with PointBuffer(self._workspace) as results:
            for _, of_groups in groupby(batches, lambda batch: batch.groups.item(0)):
                results.add(self._by_window(of_groups))
            return results.merged()

    def of_results(self, parts: list[Points]) -> Points:
        """Merge the partial results for different parts of the readings into those of each cell."""
        points = merged(parts, self._workspace)
        if sum(len(part) > 0 for part in parts) <= 1:
            return points
        assert self._function.merge is not None
        return self._reduced(points, self._function.merge)

    def _in_parts(self, batches: Iterable[Points]) -> Points:
        with PointBuffer(self._workspace) as results:
            for batch in batches:
                results.add(self._reduced(batch, self._function.reduce))
                if results.count >= 2 * len(results.parts[0]):
                    results.replace(self.of_results(results.parts))
            return self.of_results(results.parts)

    def _by_window(self, batches: Iterable[Points]) -> Points:
        """Reduce batches with an aggregate that needs whole windows: buffer each window until a later one begins."""
        starts_of = self._context.windows.starts_of
        open_window = None
        with PointBuffer(self._workspace) as results, PointBuffer(self._workspace) as waiting:
            for batch in batches:
                # Merging will need this memory. So a window that is too large is refused before all is read.
                with _advising_shorter_windows(), self._workspace.budget.reservation() as memory:
                    memory.add(_merge_bytes(waiting.parts))
                newest = batch.times.min() if self._workspace.is_descending else batch.times.max()
                window = int(starts_of(np.array([newest]))[0])
                if open_window in {None, window}:
                    waiting.add(batch)
                else:
                    is_open = starts_of(batch.times) == window
                    waiting.add(batch[~is_open])
                    results.add(self._of_whole_windows(waiting))
                    waiting.replace(batch[is_open])
                open_window = window
            if waiting.count:
                results.add(self._of_whole_windows(waiting))
            return results.merged()

    def _of_whole_windows(self, waiting: PointBuffer) -> Points:
        with _advising_shorter_windows():
            points = waiting.merged()
        return self._reduced(points, self._function.reduce)

    def _reduced(self, points: Points, reduce: Callable[[Cells], Points]) -> Points:
        with self._workspace.budget.reservation() as memory:
            memory.add(len(points) * WORK_BYTES)
            cells = Cells(points, self._context)
            results = reduce(cells)
        if 0 < len(results) < len(cells.starts):
            # Only a percentile has cells without a result. InfluxDB takes the first for the end of the readings.
            raise UnfitStatement(
                f"percentile {self._context.argument} needs more readings than some windows have; take wider windows"
            )
        return results
