"""The receipts for readings that the receiver has accepted, but may not have written to its disk.

VictoriaMetrics answers before it writes, and loses its last seconds when it is killed. Readings are *durable* once the
receiver has answered again, DURABLE_AFTER_S later and without a connection failure. Time alone proves nothing: a
receiver may die while nothing is sent.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from msgspec import Struct

from appliance.forward.marks import Marks

DURABLE_AFTER_S: Final = 10.0
"""The time after which a receiver has written to its disk what it took."""

GROUP_S: Final = 2.0
"""Requests within this time share a receipt, which bounds the marks that are kept."""

PROBE_INTERVAL_S: Final = 2.0
"""The pause between requests that keeps a connection open at any server."""

WARY_S: Final = 600.0
"""The time after a lost connection in which probes are frequent. The server may have closed it for being idle."""


class Receipt(Struct):
    """Readings that were taken at about one time."""

    began_s: float
    ended_s: float
    marks: Marks


class Receipts:
    """The receipts of readings that are not known to be durable, oldest first."""

    def __init__(self) -> None:
        self.groups: deque[Receipt] = deque()
        self._wary_until_s = float("-inf")

    def add(self, marks: Marks, now_s: float) -> None:
        if not self.groups or now_s >= self.groups[-1].began_s + GROUP_S:
            self.groups.append(Receipt(now_s, now_s, Marks()))
        self.groups[-1].marks.update(marks)
        self.groups[-1].ended_s = now_s

    def prove(self, alive_s: float) -> bool:
        """Remove what is durable, as the receiver has run without a break until `alive_s`. Return whether any is."""
        count = len(self.groups)
        while self.groups and self.groups[0].ended_s + DURABLE_AFTER_S <= alive_s:
            self.groups.popleft()
        return len(self.groups) < count

    def give_up(self, now_s: float) -> Marks:
        """Remove and return all, because the receiver may have restarted."""
        marks = Marks()
        while self.groups:
            self._wary_until_s = now_s + WARY_S
            marks.update(self.groups.pop().marks)
        return marks

    def is_probe_due(self, answered_s: float, now_s: float) -> bool:
        """Return whether to send an empty request. A steady flow of readings needs none, which saves their bytes."""
        pause_s = PROBE_INTERVAL_S if now_s < self._wary_until_s else DURABLE_AFTER_S
        return bool(self.groups) and now_s >= answered_s + pause_s
