"""The rate at which a machine sends. All its streams share that rate, as TCP connections share an interface.

Invariant: a stream's frames leave in order, and the streams take turns. So a large frame delays the later frames of its
own stream by its whole length, and those of other streams hardly at all.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Hashable
from functools import partial

from msgspec import Struct

from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS, Action, Schedule

TURN_NS = 5 * MILLISECOND_NS
"""The longest turn of a stream: small beside a heartbeat's period, and large enough to keep the events few."""


class _Frame(Struct):
    remaining_ns: int
    on_sent: Action
    on_part: Action


class Uplinks:
    def __init__(self, schedule: Schedule) -> None:
        self._schedule = schedule
        self.bits_per_second: int | None = None
        """The rate of each machine. With None, sending takes no time."""

        self._waiting: defaultdict[int, dict[Hashable, deque[_Frame]]] = defaultdict(dict)
        """Station -> stream -> its unsent frames. The first stream has the next turn."""

        self._busy: set[int] = set()

    def send(
        self, station: int, stream: Hashable, size: int, on_sent: Action, on_part: Action = lambda: None
    ) -> None:
        """Queue a frame of `size` bytes. Call `on_sent` after its last turn, and `on_part` after the others."""
        waiting = self._waiting[station]
        if self.bits_per_second is None and stream not in waiting:
            on_sent()
            return
        duration_ns = 8 * size * SECOND_NS // self.bits_per_second if self.bits_per_second else 0
        waiting.setdefault(stream, deque()).append(_Frame(duration_ns, on_sent, on_part))
        if station not in self._busy:
            self._begin_turn(station)

    def drop(self, station: int, stream: Hashable) -> None:
        """Forget the unsent frames of a stream that broke."""
        self._waiting[station].pop(stream, None)

    def _begin_turn(self, station: int) -> None:
        waiting = self._waiting[station]
        if not waiting:
            self._busy.discard(station)
            return
        self._busy.add(station)
        stream, frames = next(iter(waiting.items()))
        turn_ns = min(frames[0].remaining_ns, TURN_NS)
        frames[0].remaining_ns -= turn_ns
        self._schedule.after(turn_ns, partial(self._end_turn, station, stream, frames))

    def _end_turn(self, station: int, stream: Hashable, frames: deque[_Frame]) -> None:
        waiting = self._waiting[station]
        if waiting.get(stream) is frames:
            if frames[0].remaining_ns:
                frames[0].on_part()
            else:
                frames.popleft().on_sent()
            del waiting[stream]
            if frames:
                waiting[stream] = frames
        self._begin_turn(station)
