"""The readings that the receiver has accepted, but may not have written to its disk.

VictoriaMetrics answers before it writes, and loses its last seconds when it is killed. Readings are *durable* once the
receiver has answered again, DURABLE_AFTER_S later and without a connection failure. Time alone proves nothing: a
receiver may die while nothing is sent.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from msgspec import Struct

from appliance.tools.forward.backlog import Backlog

DURABLE_AFTER_S: Final = 10.0
"""The time after which a receiver has written to its disk what it took."""

GROUP_S: Final = 2.0
"""Requests within this time are confirmed together, which bounds the spans that are kept."""

PROBE_INTERVAL_S: Final = 2.0
"""The pause between requests that keeps a connection open at any server."""

WARY_S: Final = 600.0
"""The time after a lost connection in which probes are frequent. The server may have closed it for being idle."""


class Accepted(Struct):
    """Readings that were taken at about one time: of the log after `after_index`, or of the backlog if that is None."""

    began_s: float
    ended_s: float
    after_index: int | None
    spans: Backlog


class Unconfirmed:
    """Accepted readings, oldest first."""

    def __init__(self) -> None:
        self.groups: deque[Accepted] = deque()
        self._wary_until_s = float("-inf")

    def add(self, spans: Backlog, after_index: int | None, now_s: float) -> None:
        for group in reversed(self.groups):
            if now_s >= group.began_s + GROUP_S:
                break
            if (group.after_index is None) == (after_index is None):
                group.spans.update(spans)
                group.ended_s = now_s
                return
        self.groups.append(Accepted(now_s, now_s, after_index, spans))

    def confirm(self, alive_s: float) -> list[Accepted]:
        """Remove and return what is durable, given that the receiver has run without interruption until `alive_s`."""
        durable = []
        while self.groups and self.groups[0].ended_s + DURABLE_AFTER_S <= alive_s:
            durable.append(self.groups.popleft())
        return durable

    def give_up(self, now_s: float) -> Backlog:
        """Remove and return all, because the receiver may have restarted."""
        if self.groups:
            self._wary_until_s = now_s + WARY_S
        spans = self.spans()
        self.groups.clear()
        return spans

    def spans(self) -> Backlog:
        spans = Backlog()
        for group in self.groups:
            spans.update(group.spans)
        return spans

    def is_probe_due(self, answered_s: float, now_s: float) -> bool:
        """Return whether to send an empty request. A steady flow of readings needs none, which saves their bytes."""
        pause_s = PROBE_INTERVAL_S if now_s < self._wary_until_s else DURABLE_AFTER_S
        return bool(self.groups) and now_s >= answered_s + pause_s
