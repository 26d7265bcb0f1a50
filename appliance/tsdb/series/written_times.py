"""Collects the series and the time of each reading that is written, for the marks of forwarding. Loop thread only."""

from __future__ import annotations

from array import array

import numpy as np

from appliance.tsdb.encoding.columns import Times
from appliance.tsdb.head import Rows


class WrittenTimes:
    """A buffer, because calls of numpy for each small write would cost more than the write."""

    def __init__(self) -> None:
        self.singles: list[int] = []
        """Rows and times in turn. A list takes single numbers in half the time of an array."""

        self.rows = array("q")
        self.times = array("q")

    def add(self, rows: Rows, times: Times) -> None:
        self.rows.frombytes(rows.astype(np.int64, copy=False).tobytes())
        self.times.frombytes(times.tobytes())

    def take(self) -> tuple[Rows, Times]:
        singles = np.fromiter(self.singles, np.int64, len(self.singles))
        self.add(singles[::2], singles[1::2])
        self.singles.clear()
        taken = np.frombuffer(self.rows, np.int64), np.frombuffer(self.times, np.int64)
        self.rows, self.times = array("q"), array("q")
        return taken
