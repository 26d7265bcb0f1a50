"""Measures the time between two commands of the log, by which keys expire and the timers of alarms run.

`apply` may read no clock. So the leader writes this *idle time* into each command, and the state adds it to its elapsed
time. Followers measure it too, so that a new leader can continue it.

Invariant: no time is counted twice, and the time without a majority does not count, because no client could have
renewed a key then. Sans-IO; loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable

from appliance.consensus import Engine
from appliance.model import Position
from appliance.state import Applied
from appliance.state.retention.clock import RunningTime
from appliance.times.clock import Clock


class ElapsedClock:
    def __init__(self, engine: Engine, clock: Clock, synchronized_for_ns: Callable[[], int]) -> None:
        """Begin without idle time. synchronized_for_ns: for how long the cluster's time has been synchronised."""
        self._engine = engine
        self._clock = clock
        self._synchronized_for_ns = synchronized_for_ns
        self._proposed_term = 0
        self._proposed_ns = 0
        """The term and the moment of this node's last entry."""

        self._applied_term = 0
        self._last_command_ns = clock.monotonic_ns()
        self._carried_ns = 0
        """The idle time under earlier leaders."""

    def idle_ns(self) -> int:
        """Return the time since the last command, by which the next one advances the state's elapsed time."""
        engine = self._engine
        until_ns = engine.had_majority_until_ns() if engine.is_leader else self._clock.monotonic_ns()
        return max(0, until_ns - self._last_command_ns)

    def confirmed_idle_ns(self) -> int:
        """Return the time from the last command to the last time that a majority confirmed the leader."""
        confirmed_ns = self._engine.confirmed_ns()
        return 0 if confirmed_ns is None else max(0, confirmed_ns - self._last_command_ns)

    def running_time(self) -> RunningTime:
        """Return the time by which the next command advances retention's clock, and the synchronised part of it.

        It counts from this leader's last proposal, also through a short loss of the majority, unlike `idle_ns`.
        """
        is_own = self._engine.is_leader and self._proposed_term == self._engine.term
        total_ns = self._clock.monotonic_ns() - self._proposed_ns if is_own else self.idle_ns()
        return RunningTime(total_ns, min(total_ns, self._synchronized_for_ns()))

    def take_for_proposal(self) -> tuple[int, RunningTime]:
        """Return the idle time and the running time for the leader's next command, and restart both."""
        if not self._engine.has_committed_in_term and self._proposed_term != self._engine.term:
            # Entries of earlier leaders are not applied yet, and may have counted this time already.
            self._set_idle_time(0)
        times = self.idle_ns(), self.running_time()
        self._note_proposal()
        return times

    def applied(self, applied: Applied) -> None:
        """Restart the idle time at a command, or continue it at a new leader's first entry."""
        if applied.command is None:
            if applied.term > self._applied_term:
                self._carry_idle_time(applied.term)
        # A leader's idle time began with its proposal. Commits fill nearly all the time of a busy one, so they count,
        # unless one has waited for a majority.
        elif not (applied.term == self._proposed_term and self._engine.has_majority_since(self._proposed_ns)):
            self._set_idle_time(0)
        self._applied_term = max(self._applied_term, applied.term)

    def on_snapshot_installed(self, position: Position) -> None:
        """Restart the idle time, because the snapshot may hold commands that have counted it."""
        self._applied_term = max(self._applied_term, position.term)
        self._set_idle_time(0)

    def _note_proposal(self) -> None:
        self._set_idle_time(0)
        self._proposed_term = self._engine.term
        self._proposed_ns = self._clock.monotonic_ns()

    def _carry_idle_time(self, term: int) -> None:
        """Keep the idle time up to the last time that a majority confirmed the leader before `term`."""
        confirmed_ns = self._engine.confirmed_before_ns(term)
        idle_ns = 0 if confirmed_ns is None else confirmed_ns - self._last_command_ns
        # A leader that this node never saw confirmed adds nothing, and takes nothing away.
        self._set_idle_time(max(idle_ns, self._carried_ns))

    def _set_idle_time(self, idle_ns: int) -> None:
        self._carried_ns = idle_ns
        self._last_command_ns = self._clock.monotonic_ns() - idle_ns
