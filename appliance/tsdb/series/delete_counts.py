"""Counts the deletes of spans, so that a delete notices another one that came after it had read its series.

Invariant: the count of a series rises with each such delete of its readings. Series share a few counters by a hash of
their names, so the state is small. A delete in another series then costs at most a retry. Loop thread only.
"""

from __future__ import annotations

import zlib
from typing import Final

COUNTERS: Final = 32
"""The number of counters. It is part of the stored format, as is the hash."""


class DeleteCounts:
    def __init__(self) -> None:
        self.counters = [0] * COUNTERS

    def count_of(self, sensor: str, metric: str) -> int:
        return self.counters[_counter_of(sensor, metric)]

    def add(self, sensor: str, metric: str) -> None:
        self.counters[_counter_of(sensor, metric)] += 1

    def stored(self) -> tuple[int, ...]:
        """Return the counters for a checkpoint or a hash, or () while all are 0."""
        return tuple(self.counters) if any(self.counters) else ()


def _counter_of(sensor: str, metric: str) -> int:
    return zlib.crc32(f"{sensor}/{metric}".encode()) % COUNTERS
