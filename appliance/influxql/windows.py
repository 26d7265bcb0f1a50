"""Windows of several series: merged into one column, and filled. Pure functions."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.influxql.statements import Aggregate, Fill
from appliance.state import Aggregation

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
    values: Mapping[int, Value],
    labels: Sequence[int],
    how: Fill | int | float,
    *,
    is_count: bool = False,
    is_whole: bool = False,
) -> list[Value]:
    """Return a value for each label.

    `labels` are in the answer's order, which fill(previous) follows. With `is_whole`, only integers are filled in,
    as in InfluxDB.
    """
    column = [values.get(label) for label in labels]
    if how == "linear":
        _interpolate(column, labels)
    elif how == "previous":
        for place in range(1, len(column)):
            if column[place] is None:
                column[place] = column[place - 1]
    elif how != "none":
        instead: Value = 0 if is_count else None
        if isinstance(how, int | float):
            instead = int(how) if is_whole else how
        column = [instead if value is None else value for value in column]
    return column


def _interpolate(column: list[Value], labels: Sequence[int]) -> None:
    """Put values between those that are known. Like InfluxDB, keep integers whole."""
    known = [(place, value) for place, value in enumerate(column) if value is not None]
    for (begin, before), (end, after) in pairwise(known):
        for place in range(begin + 1, end):
            share = (labels[place] - labels[begin]) / (labels[end] - labels[begin])
            value = before + (after - before) * share
            column[place] = int(value) if isinstance(before, int) and isinstance(after, int) else value
