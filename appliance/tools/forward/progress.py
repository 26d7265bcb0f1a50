"""Tracks which readings the receiver has accepted, and which it has surely written to its disk.

VictoriaMetrics answers before it writes, and loses its last seconds when it is killed. Readings are *durable* once the
receiver has answered again, DURABLE_AFTER_S later and without a connection failure. Time alone proves nothing: a
receiver may die while nothing is sent.

Invariant: `durable` and `durable_times` move together, and only past readings that are durable.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from appliance.tools.forward.position import Position, SentTimes

DURABLE_AFTER_S: Final = 10.0
"""The time after which a receiver has written to its disk what it took."""

SeriesName = tuple[str, str]


class _Checkpoint(Struct):
    """An unconfirmed position, with the last time of each series that was accepted since the checkpoint before."""

    reached_s: float
    position: Position
    last_times: dict[SeriesName, int]


class Progress:
    """The progress of one run, from the position `start` on."""

    def __init__(self, start: Position, times: SentTimes, now_s: float) -> None:
        self.durable = replace(start, last_durable=None)
        self.durable_times = times
        self.taken_times = times.copy()
        self.durable_count = 0
        """The number of positions with readings that are durable."""

        self._checkpoints: deque[_Checkpoint] = deque()
        self._since_checkpoint: dict[SeriesName, int] = {}
        self._began_s = now_s
        self._before_start = start.last_durable
        """The durable position of the run before, which ended without waiting."""

    @property
    def is_durable(self) -> bool:
        """Whether the receiver has surely written to its disk all that this run has sent."""
        return not self._checkpoints and not self._since_checkpoint

    def take(self, last_times: Mapping[SeriesName, int]) -> None:
        """Record that the receiver accepted readings of these series, up to these times."""
        for name, time_ns in last_times.items():
            self._since_checkpoint[name] = max(time_ns, self._since_checkpoint.get(name, time_ns))
            self.taken_times.add(*name, time_ns)

    def reach(self, position: Position, now_s: float) -> None:
        """Record that the receiver accepted all readings up to `position`. `confirm` later marks it durable."""
        if self._since_checkpoint:
            self._checkpoints.append(_Checkpoint(now_s, position, self._since_checkpoint))
            self._since_checkpoint = {}
        elif self._checkpoints:
            self._checkpoints[-1].position = position
        else:
            self.durable = position

    def confirm(self, alive_s: float) -> None:
        """Advance the durable position, given that the receiver has run without interruption until `alive_s`."""
        if self._began_s + DURABLE_AFTER_S <= alive_s:
            self._before_start = None
        while self._checkpoints and self._checkpoints[0].reached_s + DURABLE_AFTER_S <= alive_s:
            checkpoint = self._checkpoints.popleft()
            self.durable = checkpoint.position
            self.durable_count += 1
            for name, time_ns in checkpoint.last_times.items():
                self.durable_times.add(*name, time_ns)

    def rewind(self) -> Position:
        """Discard all progress that may not be on the receiver's disk, and return the position from which to resend."""
        if self._before_start is not None:
            self.durable = self._before_start
            self._before_start = None
            if self.durable.sensor is not None:
                # The stored times include the readings that must be sent again.
                self.durable_times = SentTimes()
        self._checkpoints.clear()
        self._since_checkpoint = {}
        self.taken_times = self.durable_times.copy()
        return self.durable

    def final_position(self) -> Position:
        """Return the position to store when a run ends without waiting: the newest, with the durable one as its
        fallback.
        """
        if not self._checkpoints:
            return replace(self.durable, last_durable=self._before_start)
        return replace(self._checkpoints[-1].position, last_durable=self.durable)
