"""Aimed faults. They strike at the moment of a rare event, at the nodes that take part in it, and often end at another.

Each seed has only a few kinds of faults and of moments, so that these meet often (swarm testing, as in faults.py).
"""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial

from appliance.model import MemberId
from tests.simulation.node import Machine
from tests.simulation.schedule import MILLISECOND_NS
from tests.simulation.short.obstacles import Kind, Obstacle, Obstacles, between, cuts
from tests.simulation.world import World

MOMENTS = (
    # Events of consensus.
    "became_leader", "became_candidate", "became_follower", "configured", "truncated", "installed", "trimmed",
    "committed", "appended", "rejected", "connected",
    # Frames that leave.
    "vote", "request_vote", "snapshot_chunk", "snapshot_reply", "timeout_now", "forward", "forward_refused",
    "read_index", "read_index_reply", "membership_request", "heartbeat_reply",
)  # fmt: skip

FAULTS: dict[str, Callable[[Machine, Machine, list[Machine]], list[Obstacle]]] = {
    "crash": lambda victim, _peer, _all: [Obstacle(Kind.OFF, victim)],
    "pause": lambda victim, _peer, _all: [Obstacle(Kind.PAUSED, victim)],
    "suspend": lambda victim, _peer, all_: [Obstacle(Kind.PAUSED, victim), *cuts([victim], all_)],
    "stall_writes": lambda victim, _peer, _all: [Obstacle(Kind.STALLED_WRITES, victim)],
    "stall_reads": lambda victim, _peer, _all: [Obstacle(Kind.STALLED_READS, victim)],
    "stall_store": lambda victim, _peer, _all: [Obstacle(Kind.STALLED_STORE, victim)],
    "slow_link": lambda victim, _peer, _all: [Obstacle(Kind.SLOW_LINK, victim)],
    "isolate": lambda victim, _peer, all_: cuts([victim], all_),
    "split": lambda victim, peer, all_: cuts([victim, peer], [m for m in all_ if m not in (victim, peer)]),
    "cut": lambda victim, peer, _all: cuts([victim], [peer]),
    "hold_live_lane": lambda victim, peer, _all: between(Kind.HELD_LIVE_LANE, [victim], [peer]),
    "hold_bulk_lane": lambda victim, peer, _all: between(Kind.HELD_BULK_LANE, [victim], [peer]),
    "deafen": lambda victim, _peer, all_: between(Kind.HELD_LIVE_LANE, all_, [victim]),
    "mute": lambda victim, _peer, all_: between(Kind.HELD_LIVE_LANE, [victim], all_),
    "fill_queue": lambda victim, peer, _all: between(Kind.FULL_QUEUE, [victim], [peer]),
}
"""Kind of fault -> its obstacles, from its victim, the victim's peer in the event, and all machines."""

DURATIONS_MS = (1, 30, 200, 700, 1_300, 1_300, 2_500, 5_000)
"""From less than a round trip to several election timeouts."""

STRIKES_MAX = 150
"""A strike causes further moments. Without a bound, a schedule might consist of nothing else."""


class Adversary:
    def __init__(self, world: World, rng: random.Random, act: Callable[[Machine], None]) -> None:
        """Draw the faults and the moments. `act` makes a request at a machine, which a strike may do instead."""
        self._world = world
        self._rng = rng
        self._act = act
        self.obstacles = Obstacles(world, rng)
        self.kinds = rng.sample(list(FAULTS), rng.randint(2, 5))
        self._chances = {kind: rng.choice((0.1, 0.3, 0.7)) for kind in rng.sample(MOMENTS, rng.randint(2, 6))}
        if rng.random() < 0.3:
            # Most of Raft's known faults need leaders that fall before their first commit.
            self._chances.update(became_leader=0.9, configured=0.5)
        self._faults_max = rng.randint(1, 4)
        self._faults: dict[int, list[Obstacle]] = {}
        """The faults that last, by the number of their strike."""

        self._strike_count = 0
        self.is_active = False

    def note_moment(self, kind: str, machine: Machine, peer: MemberId | None) -> None:
        """Perhaps strike, as soon as the machine has finished its present step."""
        if self.is_active and kind in self._chances and self._rng.random() < self._chances[kind]:
            other = next((one for one in self._world.machines if one.member_id == peer), None)
            self._world.counts["aimed_strikes"] += 1
            self._world.schedule.after(0, partial(self.strike, machine, other))

    def strike(self, machine: Machine | None = None, peer: Machine | None = None) -> None:
        """Begin or end a fault, or make a request: mostly at one of these machines, or at a leader."""
        rng = self._rng
        running = [one for one in self._world.machines if one.is_up and not one.is_removed]
        if not self.is_active or not running or self._strike_count >= STRIKES_MAX:
            return
        self._strike_count += 1
        leaders = [one for one in running if one.process and one.process.core.engine.is_leader]
        near = (machine, machine, peer, *leaders, rng.choice(running))
        victim = rng.choice([one for one in near if one is not None and one in running])
        others = [one for one in self._world.machines if one is not victim]
        partner = next((one for one in (peer, machine) if one in others), None) or rng.choice(
            others or [victim]
        )
        if rng.random() < 0.3:
            self._act(victim)
        elif self.kinds and self._make_room():
            self._begin(rng.choice(self.kinds), victim, partner)
            if rng.random() < 0.4:
                self.strike(partner, rng.choice(running))

    def end(self) -> None:
        self.is_active = False
        for number in list(self._faults):
            self._end(number)

    def _make_room(self) -> bool:
        """Return whether another fault may begin. At the limit, one may end early instead, or as well."""
        if len(self._faults) < self._faults_max:
            return True
        if self._rng.random() < 0.7:
            return False
        self._end(self._rng.choice(list(self._faults)))
        return self._rng.random() < 0.5

    def _begin(self, kind: str, victim: Machine, partner: Machine) -> None:
        world = self._world
        number = self._strike_count
        obstacles = self._faults[number] = FAULTS[kind](victim, partner, world.machines)
        world.counts[f"aimed_{kind}"] += 1
        world.traced(victim, f"struck fault={number} {' '.join(map(str, obstacles))}")
        self.obstacles.add(obstacles)
        world.schedule.after(self._rng.choice(DURATIONS_MS) * MILLISECOND_NS, partial(self._end, number))

    def _end(self, number: int) -> None:
        if obstacles := self._faults.pop(number, None):
            self._world.traced(obstacles[0].machine, f"mended fault={number}")
            self.obstacles.remove(obstacles)
