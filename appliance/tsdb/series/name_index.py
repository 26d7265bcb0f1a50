"""The index of sensors and metrics, for globs that are a name or begin with letters. It is derived, and not state.

Invariant: `candidates` leaves out no series that matches. Rows that the index has not read yet are all among them.
Loop thread only.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

import numpy as np

from appliance.names.globs import is_pattern, literal_prefix
from appliance.tsdb.encoding.series_keys import encoded_names_of
from appliance.tsdb.head import Rows
from appliance.tsdb.series.stats import SeriesStats

RUN_ROWS: Final = 4_096
"""The number of neighbouring rows that are sorted together. That takes 3 ms."""

UNREAD_ROWS_MAX: Final = 64
"""The most new rows that stay unindexed. Testing so few for each query costs less than sorting their run again."""


class NameIndex:
    def __init__(self, stats: SeriesStats) -> None:
        self._stats = stats
        self._orders = _NameOrder(stats, 0), _NameOrder(stats, 1)

    def candidates(self, sensor: str, metric: str) -> Rows:
        """Return the rows that may match a sensor glob and a metric glob, ascending. Deleted rows are included."""
        found = [order.rows(glob) for order, glob in self._useful(sensor, metric)]
        return np.sort(min(found, key=len)) if found else np.arange(self._stats.count)

    def read_some(self, sensor: str, metric: str) -> bool:
        """Index one run of new rows, by the names that these globs can use. Return True if the index was up to date."""
        return all(order.read_some() for order, _ in self._useful(sensor, metric))

    def _useful(self, *globs: str) -> list[tuple[_NameOrder, str]]:
        return [
            (order, glob) for order, glob in zip(self._orders, globs, strict=True) if literal_prefix(glob)
        ]


class _NameOrder:
    """Runs of rows, each sorted by one of the two names. part: 0 for the sensor, 1 for the metric."""

    def __init__(self, stats: SeriesStats, part: int) -> None:
        self._stats = stats
        self._part = part
        self._keys = stats.keys
        self._runs: list[memoryview] = []

    def rows(self, glob: str) -> Rows:
        first = literal_prefix(glob).encode("utf-8", "surrogatepass")
        # No name has one of these bytes.
        end = first + (b"\xff" if is_pattern(glob) else b"\0")
        parts = [np.arange(self._read_count(), self._stats.count)]
        name_of = self._name_of
        for run in self._runs:
            begin = bisect_left(run, first, key=name_of)
            if begin < len(run) and name_of(run[begin]) < end:
                parts.append(np.asarray(run[begin : bisect_left(run, end, begin, key=name_of)]))
        return np.concatenate(parts)

    def read_some(self) -> bool:
        count = self._read_count()
        if self._stats.count - count <= UNREAD_ROWS_MAX:
            return True
        del self._runs[count // RUN_ROWS :]
        begin = len(self._runs) * RUN_ROWS
        keys = self._keys[begin : min(begin + RUN_ROWS, self._stats.count)]
        names = [both[self._part] for both in map(encoded_names_of, keys)]
        self._runs.append((np.array(sorted(range(len(names)), key=names.__getitem__), np.int32) + begin).data)
        return False

    def _read_count(self) -> int:
        """Return the number of indexed rows. If packing has renumbered the rows, first discard the index."""
        if self._keys is not self._stats.keys:
            self._keys = self._stats.keys
            self._runs = []
        return (len(self._runs) - 1) * RUN_ROWS + len(self._runs[-1]) if self._runs else 0

    def _name_of(self, row: int) -> bytes:
        return encoded_names_of(self._keys[row])[self._part]
