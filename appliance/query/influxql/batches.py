"""Applies a function to batches of points. One thread at a time.

Invariant: only what the next batch needs is kept, and its memory is reserved. The caller reserves for the result.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Self

import numpy as np

from appliance.query.aggregates import Cells, Setting
from appliance.query.influxql.evaluation import Workspace
from appliance.query.influxql.functions import Aggregate, Transform
from appliance.query.influxql.lexer import UnfitStatement
from appliance.query.points import WORK_BYTES, Points


class Kept:
    """Parts of a result, with their memory reserved until the context is left."""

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
        """Keep these points in place of all parts."""
        self._memory.add(-sum(part.size_bytes for part in self.parts))
        self.parts, self.count = [], 0
        self.add(points)

    def merged(self) -> Points:
        """Make one part of all, and return it."""
        if len(self.parts) != 1:
            self.replace(merged(self.parts, self._workspace))
        return self.parts[0]


def merged(parts: list[Points], workspace: Workspace) -> Points:
    """Return the points of all parts, in order."""
    parts = [part for part in parts if len(part)]
    with workspace.budget.reservation() as memory:
        if len(parts) > 1:
            memory.add(_merge_bytes(parts))
        return Points.merged(parts, is_descending=workspace.is_descending)


def _merge_bytes(parts: list[Points]) -> int:
    return sum(part.size_bytes + len(part) * WORK_BYTES for part in parts)


def transformed(
    batches: Iterable[Points], function: Transform, argument: int, workspace: Workspace
) -> Iterator[Points]:
    """Yield the results for each batch."""
    with Kept(workspace) as history:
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
    """An aggregate in its setting. Its results still lack the function's `finish`."""

    def __init__(self, function: Aggregate, setting: Setting, workspace: Workspace) -> None:
        self._function = function
        self._setting = setting
        self._workspace = workspace

    def of_batches(self, batches: Iterable[Points]) -> Points:
        """Return the results of all cells."""
        return self._in_parts(batches) if self._function.merge else self._by_window(batches)

    def of_results(self, parts: list[Points]) -> Points:
        """Join the results of parts of the readings."""
        points = merged(parts, self._workspace)
        if sum(len(part) > 0 for part in parts) <= 1:
            return points
        assert self._function.merge is not None
        return self._reduced(points, self._function.merge)

    def _in_parts(self, batches: Iterable[Points]) -> Points:
        with Kept(self._workspace) as results:
            for batch in batches:
                results.add(self._reduced(batch, self._function.reduce))
                if results.count >= 2 * len(results.parts[0]):
                    results.replace(self.of_results(results.parts))
            return self.of_results(results.parts)

    def _by_window(self, batches: Iterable[Points]) -> Points:
        """Keep the points of a window until a batch has reached a later one."""
        starts_of = self._setting.windows.starts_of
        open_window = None
        with Kept(self._workspace) as results, Kept(self._workspace) as waiting:
            for batch in batches:
                # Merging will need this memory. So a window that is too large is refused before all is read.
                with self._workspace.budget.reservation() as memory:
                    memory.add(_merge_bytes(waiting.parts))
                waiting.add(batch)
                newest = batch.times.min() if self._workspace.is_descending else batch.times.max()
                window = int(starts_of(np.array([newest]))[0])
                if open_window not in {None, window}:
                    points = waiting.merged()
                    is_open = starts_of(points.times) == window
                    results.add(self._reduced(points[~is_open], self._function.reduce))
                    waiting.replace(points[is_open])
                open_window = window
            if waiting.count:
                results.add(self._reduced(waiting.merged(), self._function.reduce))
            return results.merged()

    def _reduced(self, points: Points, reduce: Callable[[Cells], Points]) -> Points:
        with self._workspace.budget.reservation() as memory:
            memory.add(len(points) * WORK_BYTES)
            cells = Cells(points, self._setting)
            results = reduce(cells)
        if 0 < len(results) < len(cells.starts):
            # Only a percentile has cells without a result. InfluxDB takes the first for the end of the readings.
            raise UnfitStatement(
                f"percentile {self._setting.argument} needs more readings than some windows have; take wider windows"
            )
        return results
