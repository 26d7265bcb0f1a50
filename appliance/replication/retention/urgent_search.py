"""The leader's search for old readings while space is needed: after a changed policy, or in a full store.

Such a search works in intervals, each of which is rolled up and dropped before the next. Late readings put a drop off
until they are rolled up too, so their series are searched again soon. Nothing else causes a retry, or a steady store
would write more. Loop thread only.
"""

from __future__ import annotations

import logging
from typing import Final

from appliance.replication.parts import NodeParts
from appliance.replication.scheduler import Event
from appliance.replication.space.retention_work import RetentionWork
from appliance.times.nanoseconds import SECOND_NS
from appliance.tsdb.encoding.series_keys import Names

log = logging.getLogger(__name__)

RETRY_DELAY_NS: Final = 5 * SECOND_NS


class UrgentSearch:
    def __init__(self, node: NodeParts, work: RetentionWork) -> None:
        self._node = node
        self._work = work
        self.is_active = False
        self.retry_ns: int | None = None
        self._watched: dict[Names, int] = {}

    def begin(self, *, is_urgent: bool) -> None:
        """Note that a search of all series begins, which replaces a pending retry."""
        if not is_urgent:
            self.end()
        self.is_active = is_urgent
        self.take_watched()

    def announce(self) -> None:
        """Tell the owner that space is being freed, so that they delete nothing in haste."""
        if not self._work.is_applying_policy:
            log.info("space is short: applying the policies now; old readings go as they are rolled up")
            self._work.is_applying_policy = True
            self._node.scheduler.emit(Event.SPACE)

    def watch(self, name: Names, before: int) -> None:
        """Retry a series if readings from before this time are written to it, and wait for their roll-ups."""
        if self.is_active:
            self._watched[name] = max(before, self._watched.get(name, before))
            self.announce()

    def take_watched(self) -> dict[Names, int]:
        watched, self._watched = self._watched, {}
        self.retry_ns = None
        return watched

    def rest(self) -> None:
        """Note that no work is left: wait for the retry, or end."""
        if not self._watched:
            self.end()
        elif self.retry_ns is None:
            self.retry_ns = self._node.clock.monotonic_ns() + RETRY_DELAY_NS

    def end(self) -> None:
        self.is_active = False
        self.take_watched()
        if self._work.is_applying_policy:
            log.info("the policies are applied at their usual interval again")
            self._work.is_applying_policy = False
            self._node.scheduler.emit(Event.SPACE)
