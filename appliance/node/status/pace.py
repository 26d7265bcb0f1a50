"""The speed of a node: readings per second and the latency of its journal, now and in the last five minutes.

Invariant: a point is kept every STEP_NS, PAST_POINTS of them, whether a page is open or not, so that the graphs of a
new page are full at once. Loop thread.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from appliance.times.nanoseconds import SECOND_NS

STEP_NS: Final = 5 * SECOND_NS
PAST_POINTS: Final = 60
SAMPLES_KEPT: Final = 10
"""The rate is the mean over so many samples, which smooths batches and still follows a change within seconds."""


class Pace:
    """A node's recent speed. `count` gives the readings applied since the start, `latency_ns` a commit's time.

    The replay of the node's own log does not count. Entries that it missed while it was down do, and show as a peak.
    Their times cannot tell them from new ones, because a Pi's clock may be wrong at its start.
    """

    def __init__(
        self, count: Callable[[], int], latency_ns: Callable[[], int], now_ns: Callable[[], int]
    ) -> None:
        self._count = count
        self._latency_ns = latency_ns
        self._now_ns = now_ns
        self._samples: deque[tuple[int, int]] = deque(maxlen=SAMPLES_KEPT + 1)
        self._past: deque[tuple[int, float, int]] = deque(maxlen=PAST_POINTS)

    def sample(self) -> None:
        """Sample the count of readings, and add a point to the history every STEP_NS. Call it more often than that."""
        now_ns = self._now_ns()
        self._samples.append((now_ns, self._count()))
        if not self._past or now_ns - self._past[-1][0] >= STEP_NS:
            self._past.append((now_ns, round(self.per_second(), 1), self._latency_ns() // 1_000))

    def per_second(self) -> float:
        """Return the readings applied per second, over the last samples."""
        if not self._samples:
            return 0.0
        began_ns, began_count = self._samples[0]
        span_ns = self._now_ns() - began_ns
        return (self._count() - began_count) * SECOND_NS / span_ns if span_ns > 0 else 0.0

    def past(self) -> Sequence[tuple[int, float, int]]:
        """Return (milliseconds ago, readings per second, commit latency in microseconds), oldest first."""
        now_ns = self._now_ns()
        return [((now_ns - at_ns) // 1_000_000, rate, latency_us) for at_ns, rate, latency_us in self._past]
