"""Bytes that this node writes to its disk: measured, projected to a day, and kept within a budget by delays.

The bytes are those that storage/wear.py counts.

Invariant: without a budget there is no pace. With one, a write waits at most PACE_MAX_NS (writes/group_commit.py), so
a budget that is too small increases latency and shows in the status, but never stops a write. Loop thread.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

from appliance.times.clock import Clock
from appliance.times.nanoseconds import DAY_NS, SECOND_NS

PACE_MAX_NS: Final = SECOND_NS
"""The longest delay for the budget. Beyond it the budget is exceeded, because storing readings matters more."""

BURST_NS: Final = 3_600 * SECOND_NS
"""Time whose unused budget may be spent at once."""

SAMPLE_EVERY_NS: Final = 60 * SECOND_NS
SAMPLES_KEPT: Final = 60
RATE_SPAN_NS_MIN: Final = (SAMPLES_KEPT - 1) * SAMPLE_EVERY_NS
"""Shortest time for the daily projection, because a burst of one minute says nothing about a day."""

COMMIT_BYTES_FIRST: Final = 4_096
"""Size of a small commit, which is one page of the ring, assumed until it is measured."""


class WriteBudget:
    """A token bucket of bytes. The balance may fall as far below zero as it can rise above."""

    def __init__(self, clock: Clock, budget_bytes: Callable[[], int]) -> None:
        """Start with a full reserve. budget_bytes: returns the present budget per day, or 0 for none."""
        self._clock = clock
        self._budget_bytes = budget_bytes
        self._saved_bytes = budget_bytes() * BURST_NS / DAY_NS
        self._observed_ns = clock.monotonic_ns()
        self._samples: deque[tuple[int, int]] = deque(maxlen=SAMPLES_KEPT)
        self._commit_bytes = float(COMMIT_BYTES_FIRST)
        self._commit_count = 0
        self.written_bytes = 0
        self.is_count_uncertain = False
        """Whether the file system may send the disk many times the bytes that are counted."""

        self.card_life_used_percent = 0
        """Used life of the SD card as it reports it, the upper end of a step of ten. 0 if it reports nothing."""

    @property
    def budget_bytes(self) -> int:
        return self._budget_bytes()

    def observe(self, written_bytes: int, commit_count: int) -> None:
        """Update the budget's balance and the write rate from the process's totals of bytes and commits.

        Called every few seconds.
        """
        now = self._clock.monotonic_ns()
        written = written_bytes - self.written_bytes
        commits = commit_count - self._commit_count
        gained = (now - self._observed_ns) * self.budget_bytes / DAY_NS
        most = self.budget_bytes * BURST_NS / DAY_NS
        self._saved_bytes = max(min(self._saved_bytes + gained, most) - written, -most)
        if commits > 0:
            # A moving average, so that one checkpoint does not set the pace of small commits.
            self._commit_bytes += 0.2 * (written / commits - self._commit_bytes)
        if not self._samples or now - self._samples[-1][0] >= SAMPLE_EVERY_NS:
            self._samples.append((now, written_bytes))
        self.written_bytes = written_bytes
        self._commit_count = commit_count
        self._observed_ns = now

    def per_day_bytes(self) -> int:
        """Return the bytes per day at the rate of the last hour. The time before the start counts as idle."""
        if not self._samples:
            return 0
        since_ns, before = self._samples[0]
        span_ns = max(self._observed_ns - since_ns, RATE_SPAN_NS_MIN)
        return (self.written_bytes - before) * DAY_NS // span_ns

    def pace_ns(self) -> int:
        """Return the least time between two commits. It is 0 until half of the budget's reserve is used, then grows."""
        budget_bytes = self._budget_bytes()
        most = budget_bytes * BURST_NS / DAY_NS
        if not budget_bytes or 2 * self._saved_bytes >= most:
            return 0
        # 0 with half of the reserve left, 1 (the pace that just keeps the budget) with none, 2 to repay a debt.
        used = min(1 - 2 * self._saved_bytes / most, 2.0)
        return min(int(used * self._commit_bytes * DAY_NS / budget_bytes), PACE_MAX_NS)

    def problem(self) -> str:
        """Return the status text for an exceeded write budget. Empty if the budget is kept, or there is none."""
        if not self.budget_bytes or self._saved_bytes > 0:
            return ""
        now = f"{self.per_day_bytes() // 1_000_000:,}"
        budget = f"{self.budget_bytes // 1_000_000:,}"
        waits = f"commits wait up to {PACE_MAX_NS // 1_000_000} ms for each other"
        if self.is_count_uncertain:
            waits += "; on this file system the disk may get many times as much"
        if self.per_day_bytes() > self.budget_bytes:
            return f"writing {now} MB a day, more than storage.write_budget_per_day ({budget} MB): {waits}"
        return (
            f"writing {now} MB a day, but an earlier burst beyond storage.write_budget_per_day ({budget} MB) is being "
            f"made up for: {waits}"
        )
