"""Notices writes into the past of a series, for caches that may miss only appended readings.

Invariant: the stamp of a series changes with each reading that is not later than its last one. Series share the stamps
by their rows, so a write to another series may change it too. Nothing of this is replicated or stored, and `apply`
never reads it. Loop thread only.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from appliance.tsdb.head import Rows

STAMPS: Final = 4_096
"""The number of stamps, in 32 kB. The series of a house each get their own."""


class Rewrites:
    def __init__(self, start: int = 0) -> None:
        """Begin with all stamps at `start`, which tells them from those of a table that this one replaces."""
        self._stamps = np.full(STAMPS, start, np.int64)

    def stamp_of(self, row: int) -> int:
        return int(self._stamps[row % STAMPS])

    def note(self, rows: Rows | int) -> None:
        self._stamps[rows % STAMPS] += 1
