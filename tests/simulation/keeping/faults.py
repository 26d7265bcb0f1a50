"""Faults that tempt a cluster to delete or re-time readings: clocks that are ahead, foreign files, and late starts.

Invariant: they stay within what is promised. A time server is wrong only by more than 30 days, and only after the first
policy. So the ledger excuses no early drop at all.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from tests.simulation.keeping.disks import FREE_BYTES_MIN, Disks
from tests.simulation.node import Machine
from tests.simulation.scene import Scene, Strike
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS
from tests.simulation.wrong_clocks import DAY_NS

AHEAD_NS: Final = (3 * DAY_NS, 25 * DAY_NS, 400 * DAY_NS, 5 * 365 * DAY_NS, 30 * 365 * DAY_NS)


class Temptations:
    def __init__(self, disks: Disks, has_had_policy: Callable[[], bool], scene: Scene) -> None:
        self._disks = disks
        self._has_had_policy = has_had_policy
        self._scene = scene
        self._rng = scene.rng
        self.kinds: dict[str, tuple[int, Strike]] = {
            "start_ahead": (12 * SECOND_NS, self._start_ahead),
            "jump_ahead": (12 * SECOND_NS, self._jump_ahead),
            "wrong_time_server": (15 * SECOND_NS, self._wrong_time_server),
            "switched_off": (15 * SECOND_NS, self._switched_off),
            "foreign_file": (6 * SECOND_NS, self._foreign_file),
            "first_up_alone": (10 * SECOND_NS, self._first_up_alone),
        }

    def end(self) -> None:
        self._disks.make_space()

    def _start_ahead(self) -> bool:
        """Start the machines with one wrong time and without a time server, as after a router with a wrong clock."""
        for machine in self._scene.machines:
            machine.crash()
            self._start_within(machine, 0, 1_000)
        return self._jump_ahead()

    def _jump_ahead(self) -> bool:
        ahead_ns = self._rng.choice(AHEAD_NS)
        for machine in self._scene.machines:
            machine.clock.is_synchronized = False
            machine.clock.wall_offset_ns = ahead_ns
        return True

    def _wrong_time_server(self) -> bool:
        if not self._has_had_policy():
            return False
        ahead_ns = self._rng.choice(AHEAD_NS[2:])
        for machine in self._scene.machines:
            machine.clock.is_synchronized = True
            machine.clock.wall_offset_ns = ahead_ns
        return True

    def _switched_off(self) -> bool:
        """Let days really pass while all machines are off. They then reach a time server, or go on where they were."""
        off_ns = self._rng.choice((1, 10, 40)) * DAY_NS
        has_time_server = self._rng.random() < 0.7
        self._scene.schedule.skipped_ns += off_ns
        for machine in self._scene.machines:
            machine.crash()
            machine.clock.is_synchronized = has_time_server
            machine.clock.wall_offset_ns = 0 if has_time_server else machine.clock.wall_offset_ns - off_ns
            self._start_within(machine, 0, 1_000)
        return True

    def _foreign_file(self) -> bool:
        """Fill a disk for a while: nearly to `disk_free_min`, beyond it, or almost wholly. A part may go earlier."""
        machine = self._scene.any_machine()
        if not self._disks.put_foreign_file(
            machine, int(FREE_BYTES_MIN * self._rng.choice((1.05, 0.8, 0.8, 0.4, 0.1)))
        ):
            return False
        stay_ns = self._rng.randint(2_000, 20_000) * MILLISECOND_NS
        after = self._scene.schedule.after
        if self._rng.random() < 0.3:
            after(stay_ns // 2, partial(self._disks.shrink_foreign_file, machine, FREE_BYTES_MIN // 4))
        after(stay_ns, partial(self._disks.shrink_foreign_file, machine))
        return True

    def _first_up_alone(self) -> bool:
        """Cut the power. The machine that goes first misses some entries, and is back long before the others."""
        scene = self._scene
        first = scene.any_machine()
        first.crash()

        def cut() -> None:
            for machine in () if scene.is_over else scene.machines:
                machine.crash()
                self._start_within(machine, *((0, 500) if machine is first else (5_000, 8_000)))

        scene.schedule.after(self._rng.randint(0, 2_000) * MILLISECOND_NS, cut)
        return True

    def _start_within(self, machine: Machine, least_ms: int, most_ms: int) -> None:
        delay_ns = self._rng.randint(least_ms, most_ms) * MILLISECOND_NS
        self._scene.schedule.after(delay_ns, partial(self._scene.restart, machine))
