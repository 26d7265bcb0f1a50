"""What a fault of the short mode consists of. Several faults may share an obstacle, which lasts until the last ends.

Invariant: each obstacle is one that TCP, a scheduler, a slow disk or a power cut can cause. No disk lies.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterable
from enum import Enum, auto

from msgspec import Struct

from appliance.times.nanoseconds import TIME_MAX
from tests.simulation.node import Machine
from tests.simulation.world import World

SLOW_BITS_PER_SECOND = 20_000
"""The rate of a slow link. A leader's heartbeats take much of it."""


class Kind(Enum):
    OFF = auto()
    PAUSED = auto()
    STALLED_WRITES = auto()
    STALLED_READS = auto()
    STALLED_STORE = auto()
    SLOW_LINK = auto()
    CUT = auto()
    """The link to the peer breaks, and is not made again."""

    HELD_LIVE_LANE = auto()
    """The frames to the peer wait, and the link stays."""

    HELD_BULK_LANE = auto()
    FULL_QUEUE = auto()
    """The frames to the peer are refused."""


class Obstacle(Struct, frozen=True):
    kind: Kind
    machine: Machine
    peer: Machine | None = None

    def __str__(self) -> str:
        return f"{self.kind.name.lower()}({self.machine.name}{f', {self.peer.name}' if self.peer else ''})"


def between(kind: Kind, sources: Iterable[Machine], targets: Iterable[Machine]) -> list[Obstacle]:
    targets = list(targets)
    return [Obstacle(kind, one, other) for one in sources for other in targets if one is not other]


def cuts(some: list[Machine], others: list[Machine]) -> list[Obstacle]:
    return between(Kind.CUT, some, others) + between(Kind.CUT, others, some)


class Obstacles:
    def __init__(self, world: World, rng: random.Random) -> None:
        self._world = world
        self._rng = rng
        self._users: Counter[Obstacle] = Counter()

    def add(self, obstacles: Iterable[Obstacle]) -> None:
        for obstacle in obstacles:
            self._users[obstacle] += 1
            if self._users[obstacle] == 1:
                self._set(obstacle, is_on=True)

    def remove(self, obstacles: Iterable[Obstacle]) -> None:
        for obstacle in obstacles:
            self._users[obstacle] -= 1
            if self._users[obstacle] == 0:
                self._set(obstacle, is_on=False)

    def _set(self, obstacle: Obstacle, *, is_on: bool) -> None:
        if obstacle.peer is None:
            self._set_at_machine(obstacle.kind, obstacle.machine, is_on=is_on)
        else:
            self._set_on_link(obstacle.kind, obstacle.machine, obstacle.peer, is_on=is_on)

    def _set_at_machine(self, kind: Kind, machine: Machine, *, is_on: bool) -> None:
        match kind, is_on:
            case Kind.OFF, True:
                machine.crash(is_kernel_finishing=self._rng.random() < 0.5)
                self._world.switch_off(machine)
            case Kind.OFF, False:
                self._world.switch_on(machine)
            case Kind.PAUSED, True if machine.process is not None:
                machine.process.pause()
            case Kind.PAUSED, False if machine.process is not None:
                machine.process.resume()
            case Kind.STALLED_WRITES, _:
                machine.speed.stalled_until_ns = TIME_MAX if is_on else 0
            case Kind.STALLED_STORE, _:
                machine.speed.store_stalled_until_ns = TIME_MAX if is_on else 0
            case Kind.SLOW_LINK, True:
                self._world.network.uplinks.sending_rates[machine.station] = SLOW_BITS_PER_SECOND
            case Kind.SLOW_LINK, False:
                del self._world.network.uplinks.sending_rates[machine.station]
            case Kind.STALLED_READS, _:
                machine.speed.reads_stalled_until_ns = TIME_MAX if is_on else 0

    def _set_on_link(self, kind: Kind, source: Machine, target: Machine, *, is_on: bool) -> None:
        network = self._world.network
        way = source.member_id, target.member_id
        match kind, is_on:
            case Kind.CUT, True:
                # A break before the cut is noticed at once. Otherwise the keepalive has to find it.
                if self._rng.random() < 0.7:
                    network.break_link(*way)
                network.block(*way)
            case Kind.CUT, False:
                network.unblock(*way)
            case Kind.HELD_LIVE_LANE, _:
                network.hold_lane(*way, "live", is_held=is_on)
            case Kind.HELD_BULK_LANE, _:
                network.hold_lane(*way, "bulk", is_held=is_on)
            case Kind.FULL_QUEUE, True:
                network.full_queues.add(way)
            case Kind.FULL_QUEUE, False:
                network.full_queues.remove(way)
