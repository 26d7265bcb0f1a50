"""One of three nodes is off, and another's disk forgets acknowledged writes. These two elect a leader without them.

Raft cannot prevent this (Reason.FALSE_FLUSH), so its checkers end here, and this is the last thing that happens in a
world. ../losses.py has the losses that a majority outlives.

Invariant: the third node never ends and never gives those writes up. Either the cluster gets them from it, or it stands
by as diverged.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final
from unittest.mock import patch

from appliance.errors import NotApplied
from appliance.node.recovery.stored_backup import state_with_log
from appliance.replication.scheduler import Event
from appliance.replication.space import log_limits
from appliance.replication.writes.outcome import Outcome
from appliance.state.operations import put_key
from tests.simulation.failure import require
from tests.simulation.node import Machine
from tests.simulation.reasons import Reason
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS
from tests.storage.memory import MemoryJournal, MemoryStore

if TYPE_CHECKING:
    from tests.simulation.world import World

FORGOTTEN_MIN: Final = 3
"""A node stores with its next entry that one is committed. So it cannot tell its last ones from unacknowledged ones:
Reason.LAST_WRITES_OF_WITNESS."""

WAIT_NS_MAX: Final = 60 * SECOND_NS


class ForgetfulMajority:
    def __init__(self, world: World, rng: random.Random) -> None:
        """Begin with three sound voters at rest."""
        self._world = world
        self._rng = rng
        self._forgetful, self._sound, self._behind = rng.sample(world.machines, 3)
        self._write_count = 0

    def run(self) -> None:
        rng = self._rng
        self.play(
            forgotten_count=rng.choice((FORGOTTEN_MIN, 20)),
            later_count=rng.choice((0, 1, 5, 40)),
            is_sound_trimmed=rng.random() < 0.3,
            are_others_trimmed=rng.random() < 0.5,
        )

    def play(
        self, *, forgotten_count: int, later_count: int, is_sound_trimmed: bool, are_others_trimmed: bool
    ) -> None:
        """Forget so many writes, and let the others take so many before the sound node returns."""
        world, forgetful, sound, behind = self._world, self._forgetful, self._sound, self._behind
        world.checkers = ()
        world.switch_off(behind)
        self._write(forgetful, 1)
        image = forgetful.disk.copy()
        keys = self._write(forgetful, forgotten_count)
        if is_sound_trimmed:
            self._trim(sound)
        # A disk that forgets a term can use it twice.
        is_term_kept = image.journal_state().hard_state.term == sound.disk.journal_state().hard_state.term
        forgetful.crash()
        world.switch_off(sound)
        forgetful.disk = image
        world.faults.losses.suspects.update({forgetful.name: "lying_card", sound.name: "outvoted"})
        world.restart(forgetful)
        world.switch_on(behind)
        self._write(behind, later_count)
        if later_count and are_others_trimmed:
            self._trim(forgetful)
            self._trim(behind)
        if not Reason.TERM_FORGOTTEN.excuses(not is_term_kept, world.counts):
            world.switch_on(sound)
            self._check(keys)

    def _write(self, machine: Machine, count: int) -> list[str]:
        """Put new keys one by one, each until it is acknowledged."""
        keys = [f"outvoted-{self._write_count + number}" for number in range(count)]
        self._write_count += count
        for key in keys:
            self._until(partial(self._is_put, machine, key), "liveness")
        return keys

    def _is_put(self, machine: Machine, key: str) -> bool:
        process = machine.process
        if process is None:
            return False
        outcomes: list[Outcome] = []

        def submit() -> None:
            deadline_ns = process.core.clock.monotonic_ns() + 3 * SECOND_NS
            try:
                process.core.submit(put_key(key, bytes(100)), deadline_ns, outcomes.append)
            except NotApplied as error:
                outcomes.append(error)

        process.call(submit)
        self._until(lambda: bool(outcomes), "answered_in_time")
        return not isinstance(outcomes[0], Exception)

    def _trim(self, machine: Machine) -> None:
        """Write a checkpoint. The world's options decide how much of the log then goes."""
        process = machine.process
        assert process is not None
        self._world.run_for(SECOND_NS)
        # The log is otherwise kept for the node that is away.
        with patch.object(log_limits, "room_for_absent_bytes", lambda *_: 0):
            # The patch changes every node's limit, which no event of the product announces.
            for other in filter(None, (each.process for each in self._world.machines)):
                other.call(partial(other.core.scheduler.emit, Event.SPACE))
            process.call(partial(process.core.checkpoint, lambda _: None))
            self._world.run_for(SECOND_NS)

    def _check(self, keys: list[str]) -> None:
        world, sound = self._world, self._sound

        def is_settled() -> bool:
            processes = [one.process for one in (sound, self._behind) if one.process is not None]
            positions = [process.core.state.position for process in processes]
            return sound.is_shut_out or (len(positions) == 2 and positions[0] == positions[1])

        self._until(is_settled, "outvoted")
        world.run_for(SECOND_NS)
        store = MemoryStore(sound.disk)
        state = state_with_log(store.snapshot(), MemoryJournal(sound.disk), None)
        lost = [key for key in keys if state.key(key) is None]
        require(not lost, "outvoted", f"{sound.name} has given up {lost}")
        require(sound.process is not None, "outvoted", f"{sound.name} has ended")
        world.counts["outvoted_diverged" if sound.is_shut_out else "outvoted_in_time"] += 1

    def _until(self, is_reached: Callable[[], bool], check: str) -> None:
        self._world.run_until(is_reached, check, bound_ns=WAIT_NS_MAX, step_ns=10 * MILLISECOND_NS)
