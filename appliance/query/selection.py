"""The readings that first, last, max and min choose, with their times. Pure functions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Literal, NamedTuple

import numpy as np

from appliance.query.merge import Column, Times
from appliance.tsdb.encoding.columns import Columns
from appliance.tsdb.query.windows import WindowGrid

Selector = Literal["first", "last", "max", "min"]

SELECTORS: Final[dict[str, Selector]] = {"first": "first", "last": "last", "max": "max", "min": "min"}


class Picked(NamedTuple):
    """Readings, each with the start of its window."""

    labels: Times
    times: Times
    values: Column


def pick(selector: Selector, parts: Sequence[Picked]) -> Picked:
    """Return one reading for each window. As in InfluxDB, ties go to the greater value, then to the earlier time."""
    labels, times, values = (np.concatenate(columns) for columns in zip(*parts, strict=True))
    greatest_first = ~values if values.dtype.kind == "i" else -values
    keys = {
        "first": (greatest_first, times),
        "last": (greatest_first, ~times),
        "max": (times, greatest_first),
        "min": (times, values),
    }
    order = np.lexsort((*keys[selector], labels))
    labels = labels[order]
    chosen = order[np.flatnonzero(np.concatenate(([True], labels[1:] != labels[:-1])))]
    return Picked(np.unique(labels), times[chosen], values[chosen])


def in_windows(readings: Columns, grid: WindowGrid) -> Picked:
    """Return readings in order of time with their windows."""
    labels, begins = grid.split(readings.times)
    lengths = np.diff(begins, append=len(readings.times))
    return Picked(np.repeat(labels, lengths), readings.times, readings.values)
