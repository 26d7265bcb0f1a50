"""The points of many groups in whole columns. Pure functions.

Invariant: the points of a group lie together, in the order in which the answer goes through time. With the newest
first, the groups are in descending order too, so reversing all columns turns one order into the other.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from typing import Any, Final

import numpy as np
from msgspec import Struct, field
from numpy.typing import NDArray

from appliance.influxql.engine.values import VALUE_BYTES, Integers, Mask, Selection, Type, Values
from appliance.tsdb.query.pieces import order_of

WORK_BYTES: Final = 64
"""The memory for each point while points are sorted, joined or reduced."""

_NOTHING: Final[Integers] = np.empty(0, np.int64)


class Points(Struct, frozen=True):
    """For each point, the number of its group, its time, its value, and further values by their names."""

    groups: Integers
    times: Integers
    values: Values
    beside: Mapping[Hashable, Values] = field(default_factory=dict)

    @classmethod
    def none(cls) -> Points:
        return cls(_NOTHING, _NOTHING, Values.gaps(Type.NONE, 0))

    @classmethod
    def merged(cls, parts: Sequence[Points], *, is_descending: bool) -> Points:
        """Concatenate parts and sort them by group and time. All non-empty parts must have the same `beside` names."""
        parts = [part for part in parts if len(part)]
        if len(parts) <= 1:
            return parts[0] if parts else cls.none()
        return cls(
            np.concatenate([part.groups for part in parts]),
            np.concatenate([part.times for part in parts]),
            Values.joined([part.values for part in parts]),
            {name: Values.joined([part.beside[name] for part in parts]) for name in parts[0].beside},
        ).in_order(is_descending=is_descending)

    def __len__(self) -> int:
        return len(self.times)

    def __getitem__(self, indexes: Selection) -> Points:
        beside = {name: values[indexes] for name, values in self.beside.items()}
        return Points(self.groups[indexes], self.times[indexes], self.values[indexes], beside)

    @property
    def size_bytes(self) -> int:
        return size_bytes(len(self), len(self.beside))

    def where(self, is_kept: Mask) -> Points:
        """Return the points for which `is_kept` is true. If that is all of them, they are not copied."""
        return self if is_kept.all() else self[is_kept]

    def with_values(self, values: Values) -> Points:
        """Return the same groups and times with other values, and nothing beside them."""
        return Points(self.groups, self.times, values)

    def in_order(self, *, is_descending: bool) -> Points:
        """Return the points sorted by group and time. Simultaneous points keep their order."""
        groups, times = (~self.groups, ~self.times) if is_descending else (self.groups, self.times)
        is_same_group = groups[1:] == groups[:-1]
        if np.where(is_same_group, times[1:] >= times[:-1], groups[1:] > groups[:-1]).all():
            return self
        return self[order_of(groups, times)]

    def limited(self, offset: int, limit: int | None) -> Points:
        """Return at most `limit` points of each group, after the first `offset`."""
        if not offset and (limit is None or limit >= len(self)):
            return self
        ranks = ranks_in_runs(begins_run(self.groups)) - offset
        return self.where((ranks >= 0) & (ranks < (limit or len(self))))

    def tails(self, count: int) -> Points:
        """Return the last `count` points of each group."""
        return self[::-1].limited(0, count)[::-1]


def size_bytes(count: int, beside_count: int = 0) -> int:
    """Return the memory of `count` points with `beside_count` further columns."""
    return count * (16 + VALUE_BYTES * (1 + beside_count))


def begins_run(*columns: NDArray[Any]) -> Mask:
    """Return a mask that is true for the first row, and for each row that differs from the one before in any column."""
    is_first = np.zeros(len(columns[0]), bool)
    is_first[:1] = True
    for column in columns:
        is_first[1:] |= column[1:] != column[:-1]
    return is_first


def ranks_in_runs(is_first: Mask) -> Integers:
    """Return each row's index within its run, from 0. `is_first` marks the rows that begin a run."""
    indexes = np.arange(len(is_first))
    return indexes - np.maximum.accumulate(np.where(is_first, indexes, 0))


def aligned(parts: Sequence[Points], *, is_descending: bool) -> tuple[Points, list[Integers] | None]:
    """Outer-join parts on group and time. Return the rows, without values, and for each part its points' row indexes.

    A part's second point at one time goes into a second row. The list is None if each part has exactly these rows.
    """
    first = parts[0]
    if all(
        np.array_equal(part.times, first.times) and np.array_equal(part.groups, first.groups)
        for part in parts[1:]
    ):
        return first.with_values(Values.gaps(Type.NONE, len(first))), None
    lengths = [len(part) for part in parts]
    groups = np.concatenate([part.groups for part in parts])
    times = np.concatenate([part.times for part in parts])
    order = order_of(~groups, ~times) if is_descending else order_of(groups, times)
    groups, times = groups[order], times[order]
    is_new = begins_run(groups, times)
    ranks = ranks_in_runs(is_new | begins_run(np.repeat(np.arange(len(parts)), lengths)[order]))
    starts = np.flatnonzero(is_new)
    heights = np.maximum.reduceat(ranks, starts) + 1
    indexes = np.empty(len(order), np.int64)
    indexes[order] = (np.cumsum(heights) - heights)[np.cumsum(is_new) - 1] + ranks
    kept = np.repeat(starts, heights)
    rows = Points(groups[kept], times[kept], Values.gaps(Type.NONE, len(kept)))
    return rows, np.split(indexes, np.cumsum(lengths)[:-1])
