"""Keeps the readings without a time apart when a body is stored in several parts.

Reading i of a series gets the time of the body's arrival plus i nanoseconds. In each part, i begins at 0.
Invariant: a series that was in an earlier part gets later times than it got there. All others keep theirs.
"""

from __future__ import annotations

import numpy as np

from appliance.ingest.builder import Columns


class TakenSeries:
    """The series of a body's earlier parts, in eight bytes each."""

    def __init__(self, arrived_ns: int) -> None:
        self._arrived_ns = arrived_ns
        self._hashes = np.empty(0, np.int64)
        """The hashes of their names, sorted."""

        self._shift_ns = 0
        """At least the number of readings that any series has had so far."""

    def add(self, columns: Columns) -> None:
        """Take note of the next part, and change its times where they would replace earlier readings."""
        hashes = np.fromiter(map(hash, columns), np.int64, len(columns))
        is_repeated = np.searchsorted(self._hashes, hashes) != np.searchsorted(self._hashes, hashes, "right")
        length_max = 0
        for (times, _), shifts in zip(columns.values(), is_repeated.tolist(), strict=True):
            length_max = max(length_max, len(times))
            if shifts:
                times[:] = [
                    time_ns + self._shift_ns if time_ns == given_ns else time_ns
                    for given_ns, time_ns in enumerate(times, self._arrived_ns)
                ]
        self._shift_ns += length_max
        new = np.sort(hashes[~is_repeated])
        self._hashes = np.insert(self._hashes, np.searchsorted(self._hashes, new), new)
