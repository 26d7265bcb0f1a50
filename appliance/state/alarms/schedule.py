"""The time when the next alarm begins or ends, known without checking every watch.

Invariant: `next_ns` is never later than the earliest turn of any watch, or half of the time of any silence. New
readings delay silences without an update here, so `next_ns` may be too early. `review` corrects it. Loop thread only.
"""

from __future__ import annotations

from typing import NamedTuple

from appliance.state.alarms.instances import NEVER, Watch, WatchKey


class Review(NamedTuple):
    """The result of a review. due: watches whose alarm begins or ends now.

    entry_every_ns: see Watch.entry_every_ns. NEVER if no watch has a time that runs.
    """

    due: list[Watch]
    entry_every_ns: int


class AlarmSchedule:
    """Schedules two groups of watches: those that wait for readings (most silences), and those whose time runs."""

    def __init__(self) -> None:
        self._waiting: dict[WatchKey, Watch] = {}
        self._running: dict[WatchKey, Watch] = {}
        self.next_ns = NEVER
        self.entry_every_ns = NEVER
        """The shortest entry_every_ns of a watch. The value may be too short until the next review."""

    def changed(self, watch: Watch) -> None:
        """Schedule a watch that is new, or whose next change of state may be earlier than before."""
        self.removed(watch)
        if watch.is_plain_silence:
            self._waiting[watch.key] = watch
            self.next_ns = min(self.next_ns, watch.since_ns + watch.rule.for_ns // 2)
        elif (turns_at_ns := watch.turns_at_ns) != NEVER:
            self._running[watch.key] = watch
            self.next_ns = min(self.next_ns, turns_at_ns)
            self.entry_every_ns = min(self.entry_every_ns, watch.entry_every_ns)

    def removed(self, watch: Watch) -> None:
        self._waiting.pop(watch.key, None)
        self._running.pop(watch.key, None)

    def review(self, elapsed_ns: int, *, silences_from_ns: int) -> Review:
        """Return the watches that are due, after a look at every watch whose time runs: 3 ms for ten thousand.

        silences_from_ns: when sensors could reach the cluster again after an outage. No silence begins until half of
        its time has passed since then.
        """
        due: list[Watch] = []
        self.next_ns = NEVER
        self.entry_every_ns = NEVER
        for watch in self._running.values():
            self._look(watch, watch.turns_at_ns, elapsed_ns, due)
        for watch in self._waiting.values():
            half_ns = watch.rule.for_ns // 2
            if watch.since_ns + half_ns > elapsed_ns:
                self.next_ns = min(self.next_ns, watch.since_ns + half_ns)
            else:
                turns_at_ns = max(watch.turns_at_ns, silences_from_ns + half_ns)
                self._look(watch, turns_at_ns, elapsed_ns, due)
        return Review(due, self.entry_every_ns)

    def _look(self, watch: Watch, turns_at_ns: int, elapsed_ns: int, due: list[Watch]) -> None:
        if turns_at_ns <= elapsed_ns:
            due.append(watch)
        else:
            self.next_ns = min(self.next_ns, turns_at_ns)
            self.entry_every_ns = min(self.entry_every_ns, watch.entry_every_ns)
