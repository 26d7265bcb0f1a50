"""A process that applies slowly, as a weak board does with large entries. Simulated time stands still within a call."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from appliance.replication.core import NodeCore
from tests.simulation.schedule import Action, Schedule


class SlowApply:
    """Lets a core apply one entry at a time, with a pause after each. Its journal and its answers go on meanwhile."""

    def __init__(
        self, core: NodeCore, schedule: Schedule, call: Callable[[Action], None], entry_ns: int
    ) -> None:
        self.entry_ns = entry_ns
        """The time for each entry. 0 ends the slowness."""

        self._core = core
        self._schedule = schedule
        self._call = call
        self._is_busy = False
        library = core.engine._core
        self._hold_apply = core.engine.hold_apply
        self._get_entries = library._SyncObj__getEntries
        vars(core.engine)["hold_apply"] = self._hold_if_busy
        self._tick = core.engine.tick
        vars(core.engine)["tick"] = self._tick_and_wake_writes
        library.__dict__["_SyncObj__getEntries"] = self._get_one_to_apply

    def _hold_if_busy(self, *, is_held: bool) -> None:
        self._hold_apply(is_held=is_held or self._is_busy)

    def _tick_and_wake_writes(self) -> None:
        """Let a leader propose after a commit. A real tick that commits also applies, which wakes the writes."""
        commit_index = self._core.engine.commit_index
        self._tick()
        if self._core.engine.commit_index > commit_index:
            self._core.writes.wake()

    def _get_one_to_apply(self, first: int | None, count: int | None = None, *rest: Any, **named: Any) -> Any:
        if self.entry_ns and self._core.engine._core._is_applying:
            count = 1
            self._is_busy = True
            self._schedule.after(self.entry_ns, lambda: self._call(self._go_on))
        return self._get_entries(first, count, *rest, **named)

    def _go_on(self) -> None:
        self._is_busy = False
        self._core._consensus_job.wake()
