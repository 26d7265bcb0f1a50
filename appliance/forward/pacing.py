"""Decides when the next request may go to the receiver, and how large it may be."""

from __future__ import annotations

import random
from typing import Final

from msgspec import Struct

from appliance.forward.delivery import Outcome
from appliance.forward.marks import SeriesKey
from appliance.forward.receiver import Refused
from appliance.times.retry_delay import RetryDelay

# The backoff while the receiver is down. The readings wait in the cluster, so there is no hurry.
PAUSE_S_MIN: Final = 1.0
PAUSE_S_MAX: Final = 60.0

SERIES_PAUSE_S_MAX: Final = 3_600.0
"""The longest pause of a refused series. Each attempt costs several requests, on a link that may be metered."""

LINES_PER_REQUEST: Final = 10_000
"""Larger requests have less overhead, but take more memory, and more is resent after a failure."""

LINES_PER_REQUEST_MIN: Final = 250
"""The smallest request has about 3 kB, which pass any link."""

BISECTED_LINES_MIN: Final = 16
"""The smallest request after a bisection. Bad lines take two requests each, so fewer fit between two cuts."""

REQUEST_S_MAX: Final = 4.0
"""A request should take less than this, to end between two cuts of a slow link, and to hold up no new reading."""


class LinkPace:
    """Backs off after a failure, and fits the size of requests to the link."""

    def __init__(self) -> None:
        self.lines_max = LINES_PER_REQUEST
        self.retry_s = float("-inf")
        self.is_fast = True
        """Whether the last request was so quick that preparing the next meanwhile pays."""

        self._ceiling = LINES_PER_REQUEST
        self._delay_s = RetryDelay(PAUSE_S_MIN, PAUSE_S_MAX)

    def observe(self, outcome: Outcome, reading_count: int) -> None:
        took_s = outcome.ended_s - outcome.began_s
        has_failed = bool(outcome.trouble or outcome.refusal_of_all)
        self.is_fast = not has_failed and took_s < REQUEST_S_MAX / 8
        if has_failed:
            asked_s = outcome.trouble.retry_after_s if outcome.trouble else 0
            wait_s = max(asked_s, self._delay_s.take() * random.uniform(0.5, 1.0))
            # Retry-After is honoured, but capped.
            self.retry_s = outcome.ended_s + min(wait_s, 10 * PAUSE_S_MAX)
        else:
            self._delay_s.reset()
        lines_max = self.lines_max
        if has_failed or took_s > REQUEST_S_MAX:
            lines_max //= 2
        elif took_s < REQUEST_S_MAX / 2 and reading_count >= lines_max:
            lines_max *= 2
        self._ceiling = min(self._ceiling, outcome.lines_max or self._ceiling)
        floor = min(BISECTED_LINES_MIN if outcome.was_bisected else LINES_PER_REQUEST_MIN, self.lines_max)
        self.lines_max = min(max(min(lines_max, self._ceiling), floor), LINES_PER_REQUEST)


class RefusedSeries(Struct):
    """A series of which the receiver has taken no line at the last attempt."""

    refusal: Refused
    retry_s: float
    pause_s: float
    is_confirmed: bool = False
    """Whether other lines of it were refused too. Until then, its few lines may just have been bad."""


class SeriesPace:
    """The series that wait because they are refused, each with a growing delay."""

    def __init__(self) -> None:
        self.waiting: dict[SeriesKey, RefusedSeries] = {}

    def refuse(self, key: SeriesKey, refusal: Refused, now_s: float, *, had_samples: bool) -> bool:
        """Record a refusal, and return whether it is the one that confirms that the whole series is refused."""
        series = self.waiting.setdefault(key, RefusedSeries(refusal, now_s, PAUSE_S_MIN))
        if not had_samples:
            return False
        is_new = not series.is_confirmed
        series.refusal, series.is_confirmed = refusal, True
        series.pause_s = min(2 * series.pause_s, SERIES_PAUSE_S_MAX)
        series.retry_s = now_s + series.pause_s
        return is_new

    def accept(self, key: SeriesKey, now_s: float) -> bool:
        """Record that lines of a series were taken, and return whether it had been refused whole."""
        series = self.waiting.pop(key, None)
        if series is None or not series.is_confirmed:
            return False
        # The owner has mended something, probably for the others too.
        for other in self.waiting.values():
            other.retry_s = min(other.retry_s, now_s + PAUSE_S_MAX)
        return True

    def confirmed(self) -> dict[SeriesKey, RefusedSeries]:
        return {key: series for key, series in self.waiting.items() if series.is_confirmed}
