"""Readings that have the series and the time of a later one, and another value. A series keeps only one of them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

import numpy as np
from msgspec import Struct, field
from numpy.typing import NDArray

from appliance.tools.importer.readings import NO_READINGS, Readings, join

EXAMPLES_MAX: Final = 10
"""The conflicts that are kept for the message. The others are only counted."""


Differ = Callable[[Readings, Readings], NDArray[np.bool_]]
"""A function that tells for each pair of readings whether their values differ."""


class Conflicts(NamedTuple):
    """The number of readings that a different value overwrote, and the earliest of them as examples."""

    total: int = 0
    earlier: Readings = NO_READINGS
    later: Readings = NO_READINGS
    """The reading that replaced each one of `earlier`."""

    by_series: Mapping[int, int] = {}
    """Their number for each series index that has any."""

    def plus(self, earlier: Readings, later: Readings) -> Conflicts:
        """Return a copy that also counts the pairs of `earlier` and `later`, and keeps the earliest examples."""
        every = join([self.earlier, earlier])
        first = np.lexsort((every.series, every.times))[:EXAMPLES_MAX]
        numbers, counts = np.unique(earlier.series, return_counts=True)
        by_series = Counter(self.by_series)
        by_series.update(dict(zip(numbers.tolist(), counts.tolist(), strict=True)))
        return Conflicts(
            self.total + earlier.size, every.at(first), join([self.later, later]).at(first), by_series
        )


class TracedRow(NamedTuple):
    source: str
    line: int
    text: str


class Trace(Struct):
    """Finds the rows of one conflict in a dry run. Readings do not carry their lines, which would cost memory."""

    names: tuple[str, str]
    time_unix_nano: int
    source: str = ""
    """The name of the file that is being read."""

    rows: dict[str, TracedRow] = field(default_factory=dict)
    """The first row with each value."""

    def add(self, cell: str, line: int, text: str) -> None:
        if len(self.rows) < EXAMPLES_MAX:
            self.rows.setdefault(cell, TracedRow(self.source, line, text))


def numbers_differ(first: Readings, second: Readings) -> NDArray[np.bool_]:
    """Return a mask of the pairs of readings whose numbers differ. 1 equals 1.0, and NaN equals NaN."""
    is_unequal = first.numbers() != second.numbers()
    differ: NDArray[np.bool_] = np.where(
        first.is_exact == second.is_exact,
        (first.bits != second.bits) & (first.is_exact | is_unequal),
        is_unequal,
    )
    return differ
