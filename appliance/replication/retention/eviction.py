"""The leader's part of `drop_oldest`: it chooses the oldest readings for the bytes that a full store has to give up.

Invariant: a round drops what was asked for and no more. A series' oldest block is freed only when enough of it is
dropped (tsdb/compaction/reclaim.py), so the rounds may run ahead by half a block or a 64th of the series, whichever
is less. Hidden bytes must not count as freed: a disk that refuses writes would then never get its space. A round asks
for no checkpoint: under steady writes, each one would bring new readings and so the next round. Loop thread only.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

from appliance.replication.parts import NodeParts
from appliance.replication.scheduler import Event
from appliance.replication.space.monitor import SpaceMonitor
from appliance.replication.space.retention_work import RetentionWork
from appliance.times.retry_delay import RetryDelay
from appliance.times.text import format_time
from appliance.tsdb.compaction.oldest_readings import Oldest, Survey, choose_oldest

log = logging.getLogger(__name__)

PAUSE_NS_MIN: Final = 1_000_000_000
PAUSE_NS_MAX: Final = 600_000_000_000
"""Longest pause after a round that could drop nothing. Each pause is twice as long as the one before."""


class Eviction:
    """Runs rounds that survey all series and choose their oldest readings. RetentionKeeper proposes the drops."""

    def __init__(
        self, node: NodeParts, monitor: SpaceMonitor, work: RetentionWork, wake: Callable[[], None]
    ) -> None:
        """Begin without a round. wake: requests the next call of `step`."""
        self._wake = wake
        self._node = node
        self._monitor = monitor
        self._work = work
        self._retry_delay_ns = RetryDelay(PAUSE_NS_MIN, PAUSE_NS_MAX)
        self.paused_until_ns = 0
        self._survey: Survey | None = None
        """The survey of the running round."""

        self._is_choosing = False

    def cancel(self) -> None:
        """Abandon the running round, and its drops."""
        self._work.evicted_drops = []
        self._survey = None
        self._is_choosing = False

    def is_due(self) -> bool:
        """Return whether a round runs or should begin."""
        is_paused = self._node.clock.monotonic_ns() < self.paused_until_ns
        return self._survey is not None or (self._monitor.bytes_to_drop > 0 and not is_paused)

    def step(self) -> None:
        """Capture the next slice of the series' sizes. When all are captured, let the pool choose the readings to
        drop.
        """
        node = self._node
        if self._is_choosing:
            return
        survey = self._survey = self._survey or node.state.begin_survey()
        if not survey.capture_some():
            self._wake()
            return
        self._is_choosing = True
        reader = node.store.snapshot()
        key_bytes = node.state.key_bytes
        now = node.cluster_clock.wall_ns()
        asked_bytes = self._monitor.bytes_to_drop
        # Pages and indexes are freed in proportion to their content.
        share = asked_bytes / max(self._monitor.state.measured.store_bytes, 1)
        node.isolated_jobs.read(
            "retention",
            lambda: choose_oldest(survey.results(), reader, share=share, other_bytes=key_bytes, now=now),
            lambda oldest: self._on_chosen(survey, asked_bytes, oldest),
            self._end_round,
        )

    def _end_round(self) -> None:
        self.cancel()
        self._wake()
        self._node.scheduler.emit(Event.STORAGE)

    def _on_chosen(self, survey: Survey, asked_bytes: int, oldest: Oldest) -> None:
        """Keep the pool's drops for proposal, unless the round is outdated. If there are none, record why and back
        off.
        """
        node = self._node
        if survey is not self._survey:
            return
        # Its event also makes the housekeeping evaluate the space, and so a new refusal reason.
        self._end_round()
        if not 0 < asked_bytes <= self._monitor.bytes_to_drop:
            return  # space has returned meanwhile
        if not oldest.drops:
            self._work.refusal_reason = (
                "no reading may be dropped before it is rolled up"
                if oldest.waits_for_roll_up
                else f"dropping readings cannot make room enough, keys have {node.state.key_bytes} bytes: delete some"
            )
            self.paused_until_ns = node.clock.monotonic_ns() + self._retry_delay_ns.take()
            return
        self._work.refusal_reason = ""
        self._retry_delay_ns.reset()
        node.events.record(
            "dropped_oldest", node.engine.term, node.log.last_index, before_unix_nano=oldest.before
        )
        log.warning("dropping the oldest readings to free space: before=%s", format_time(oldest.before))
        self._work.evicted_drops = oldest.drops
