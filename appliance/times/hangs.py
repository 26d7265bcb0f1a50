"""The time of arrival for input that may have waited in a socket while the process hung.

Invariant: such input gets the time at which the hang began, so it is not newer than what another node took meanwhile.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from appliance.times.nanoseconds import SECOND_NS

HANG_NS_MIN: Final = 5 * SECOND_NS // 4
AFTER_HANG_NS: Final = SECOND_NS // 2
"""The time in which the process reads the input that came during a hang."""


class HangWatch:
    """Notices hangs. Two threads may share it: if both notice a hang, they note the same beginning."""

    def __init__(self, monotonic_ns: Callable[[], int], hang_ns_min: int = HANG_NS_MIN) -> None:
        self._hang_ns_min = hang_ns_min
        self._monotonic_ns = monotonic_ns
        self._ran_ns = monotonic_ns()
        self._hang = range(0)

    @property
    def has_just_woken(self) -> bool:
        """Whether a hang ended at the time that `note_running` last returned."""
        return self._hang.stop == self._ran_ns + AFTER_HANG_NS

    def note_running(self) -> int:
        """Note that the process runs, and return the present time. Call it at least once per second."""
        now_ns = self._monotonic_ns()
        if now_ns - (ran_ns := self._ran_ns) > self._hang_ns_min:
            self._hang = range(ran_ns, now_ns + AFTER_HANG_NS)
        self._ran_ns = now_ns
        return now_ns

    def arrival_ns(self) -> int:
        """Return the time for input that is read now."""
        now_ns = self.note_running()
        return self._hang.start if now_ns in self._hang else now_ns
