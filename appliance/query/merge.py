"""Windows of several series: merged into one column, and filled. Pure functions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple, cast

import numpy as np
from numpy.typing import NDArray

from appliance.query.functions import Aggregate, Fill
from appliance.tsdb.query.spec import Aggregation

BASES: Final[dict[Aggregate, tuple[Aggregation, ...]]] = {
    "count": (Aggregation.COUNT,),
    "first": (Aggregation.FIRST,),
    "last": (Aggregation.LAST,),
    "max": (Aggregation.MAX,),
    "mean": (Aggregation.SUM, Aggregation.COUNT),
    "min": (Aggregation.MIN,),
    "spread": (Aggregation.MAX, Aggregation.MIN),
    "sum": (Aggregation.SUM,),
}
"""The figures that each series is asked for.

The windows of several series can be merged from them, except for first and last.
"""

_MERGE: Final = {Aggregation.MAX: np.maximum, Aggregation.MIN: np.minimum}

Times = NDArray[np.int64]
Column = NDArray[np.int64] | NDArray[np.float64]
Value = int | float | None


class Filled(NamedTuple):
    """A value or a gap for each of some windows."""

    values: Column
    is_known: NDArray[np.bool_]

    def listed(self, some: slice = slice(None)) -> list[Value]:
        """Return values as Python's numbers, with None for a gap."""
        pairs = zip(self.values[some].tolist(), self.is_known[some].tolist(), strict=True)
        return [value if is_known else None for value, is_known in pairs]


def merge(aggregation: Aggregation, parts: Sequence[tuple[Times, Column]]) -> tuple[Times, Column]:
    """Return one value for each window of any series. parts: at least one, none of them empty."""
    times = np.concatenate([times for times, _ in parts])
    values = np.concatenate([values for _, values in parts])
    order = np.argsort(times, kind="stable")
    times = times[order]
    values = values[order]
    starts = np.flatnonzero(np.concatenate(([True], times[1:] != times[:-1])))
    return times[starts], _MERGE.get(aggregation, np.add).reduceat(values, starts)


def finish(aggregate: Aggregate, columns: Sequence[Column]) -> Column:
    """Return the aggregate from its merged BASES."""
    if aggregate == "mean":
        return columns[0] / columns[1]
    if aggregate == "spread":
        return columns[0] - columns[1]
    return columns[0]


def fill(
    times: Times,
    values: Column,
    labels: Times,
    how: Fill | int | float,
    *,
    is_count: bool = False,
    is_whole: bool = False,
) -> Filled:
    """Return a value for each label, from the values at some of them, whose `times` rise.

    `labels` are in the answer's order, which fill(previous) follows. With `is_whole`, only integers are filled in,
    as in InfluxDB.
    """
    column = cast(Column, np.zeros(len(labels), values.dtype))
    is_known = np.zeros(len(labels), bool)
    if len(times):
        indexes = np.minimum(np.searchsorted(times, labels), len(times) - 1)
        column, is_known = values[indexes], times[indexes] == labels
    if how in ("previous", "linear"):
        before = np.maximum.accumulate(np.where(is_known, np.arange(len(labels)), -1))
        if how == "previous":
            return Filled(column[before], before >= 0)
        return _interpolated(Filled(column, is_known), labels, before)
    if isinstance(how, int | float) or (is_count and how != "none"):
        instead = how if isinstance(how, int | float) else 0
        if is_whole and abs(instead) < 1 << 63:
            instead = int(instead)
        return Filled(np.where(is_known, column, instead), np.ones(len(labels), bool))
    return Filled(column, is_known)


def _interpolated(filled: Filled, labels: Times, before: NDArray[np.intp]) -> Filled:
    """Put values between those that are known. Like InfluxDB, keep integers whole.

    before: the place of the last known value up to each window, or -1.
    """
    column, is_known = filled
    count = len(labels)
    after = np.minimum.accumulate(np.where(is_known, np.arange(count), count)[::-1])[::-1]
    gaps = np.flatnonzero(~is_known & (before >= 0) & (after < count))
    begin, end = before[gaps], after[gaps]
    share = (labels[gaps] - labels[begin]) / (labels[end] - labels[begin])
    with np.errstate(all="ignore"):
        column[gaps] = column[begin] + (column[end].astype(np.float64) - column[begin]) * share
    is_known[gaps] = True
    return filled
