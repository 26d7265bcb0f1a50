"""The rates at which machines send and receive. All streams share such a rate, as TCP connections share an interface.

Invariant: a stream's frames leave in order, and the streams take turns. So a large frame delays the later frames of its
own stream by its whole length, and those of other streams hardly at all.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Hashable
from functools import partial
from typing import NamedTuple

from msgspec import Struct

from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS, Action, Schedule

TURN_NS = 5 * MILLISECOND_NS
"""The longest turn of a stream: small beside a heartbeat's period, and large enough to keep the events few."""


class _Frame(Struct):
    remaining_bytes: int
    on_sent: Action
    on_part: Callable[[int], None]


class _Bottleneck(NamedTuple):
    """One direction of a machine's interface. A frame waits at one only: the receiver's, if that has a rate."""

    station: int
    is_inbound: bool


class Uplinks:
    def __init__(self, schedule: Schedule) -> None:
        self._schedule = schedule
        self.bits_per_second: int | None = None
        """The rate at which each machine sends, unless it has its own. With None, sending takes no time."""

        self.sending_rates: dict[int, int] = {}
        self.receiving_rates: dict[int, int] = {}
        """Station -> its own rate, in bits per second."""

        self._waiting: defaultdict[_Bottleneck, dict[Hashable, deque[_Frame]]] = defaultdict(dict)
        """Bottleneck -> stream -> its unsent frames. The first stream has the next turn."""

        self._bottlenecks: dict[Hashable, _Bottleneck] = {}
        """Stream -> where its unsent frames wait."""

        self._busy: set[_Bottleneck] = set()

    def send(
        self,
        station: int,
        stream: Hashable,
        size: int,
        on_sent: Action,
        on_part: Callable[[int], None] = lambda _: None,
        *,
        target: int = 0,
    ) -> None:
        """Queue a frame of `size` bytes. Call `on_sent` after its last turn, and `on_part` with the others' bytes."""
        key = station, stream
        bottleneck = self._bottlenecks.get(key)
        if bottleneck is None:
            is_inbound = target in self.receiving_rates
            bottleneck = _Bottleneck(target if is_inbound else station, is_inbound)
            if self._rate_of(bottleneck) is None:
                on_sent()
                return
            self._bottlenecks[key] = bottleneck
        self._waiting[bottleneck].setdefault(key, deque()).append(_Frame(size, on_sent, on_part))
        if bottleneck not in self._busy:
            self._begin_turn(bottleneck)

    def drop(self, station: int, stream: Hashable) -> None:
        """Forget the unsent frames of a stream that broke."""
        if bottleneck := self._bottlenecks.pop((station, stream), None):
            del self._waiting[bottleneck][station, stream]

    def lift_limits(self) -> None:
        self.bits_per_second = None
        self.sending_rates.clear()
        self.receiving_rates.clear()

    def _rate_of(self, bottleneck: _Bottleneck) -> int | None:
        if bottleneck.is_inbound:
            return self.receiving_rates.get(bottleneck.station)
        return self.sending_rates.get(bottleneck.station, self.bits_per_second)

    def _begin_turn(self, bottleneck: _Bottleneck) -> None:
        waiting = self._waiting[bottleneck]
        if not waiting:
            self._busy.discard(bottleneck)
            return
        self._busy.add(bottleneck)
        key, frames = next(iter(waiting.items()))
        size, turn_ns = frames[0].remaining_bytes, 0
        if rate := self._rate_of(bottleneck):
            size = min(size, max(1, rate * TURN_NS // (8 * SECOND_NS)))
            turn_ns = 8 * size * SECOND_NS // rate
        frames[0].remaining_bytes -= size
        self._schedule.after(turn_ns, partial(self._end_turn, bottleneck, key, frames, size))

    def _end_turn(self, bottleneck: _Bottleneck, key: Hashable, frames: deque[_Frame], size: int) -> None:
        waiting = self._waiting[bottleneck]
        if waiting.get(key) is frames:
            del waiting[key]
            frame = frames[0] if frames[0].remaining_bytes else frames.popleft()
            if frames:
                waiting[key] = frames
            else:
                del self._bottlenecks[key]
            if frame.remaining_bytes:
                frame.on_part(size)
            else:
                frame.on_sent()
        self._begin_turn(bottleneck)
