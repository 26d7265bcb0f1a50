"""The only voter starts from an old image of its disk while its replica is off, and goes on from there.

Raft cannot prevent this, so its checkers end here. The readings since the image are then on the replica alone.
Invariant: the replica keeps exactly what it had, it does not follow the other history, and the voter keeps its own.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Final

from appliance.node.recovery.stored_backup import state_with_log
from tests.simulation.checkers.state import Content, content_of
from tests.simulation.failure import require
from tests.simulation.keeping.ledger import Ledger
from tests.simulation.keeping.requests import Store
from tests.simulation.node import Machine
from tests.simulation.reasons import Reason
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS
from tests.simulation.world import HEAL_NS_MAX
from tests.storage.memory import MemoryJournal, MemoryStore

if TYPE_CHECKING:
    from tests.simulation.keeping.world import KeepingWorld

ENTRIES_SINCE_IMAGE_MIN: Final = 3
"""A replica that loses power cannot know whether its last two entries ever were on the voter's disk. If an image lacks
only these, it is no witness: Reason.LAST_WRITES_OF_REPLICA."""


class OldImage:
    def __init__(self, world: KeepingWorld, rng: random.Random) -> None:
        """Begin with a cluster at rest."""
        self._world = world
        self._rng = rng
        self._voter, self._replica = world.machines
        self._owner_count = 1

    def run(self) -> None:
        rng = self._rng
        starts = rng.randint(0, 2)
        # The two histories are hardest to tell apart if the voter has started equally often in both.
        starts_after = max(starts + rng.choice((-1, 0, 0, 0, 2)), 1)
        self.play(starts_before=starts, starts_after=starts_after, writes_after=rng.choice((1, 8, 40)))

    def play(self, *, starts_before: int, starts_after: int, writes_after: int) -> None:
        """Take the image and put it back. The counts are those before that, and from then until the replica starts."""
        world, voter, replica = self._world, self._voter, self._replica
        image, image_ledger = voter.disk.copy(), world.ledger.fork()
        for number in range(ENTRIES_SINCE_IMAGE_MIN):
            self._work(0 if number else starts_before, count=self._rng.randint(1, 2))
            world.run_until(lambda: _applied_index(replica) == world.ledger.index, bound_ns=HEAL_NS_MAX)
        world.switch_off(replica)
        replica_ledger = world.ledger.fork()
        held = _content_on_disk(replica)
        self._work(0, count=self._rng.randint(0, 2))
        voter.crash()
        world.ledger.allow(Reason.NOT_ON_REPLICA, _count_lacking(world.ledger, replica_ledger))
        world.ledger.allow(Reason.OLD_IMAGE, _count_lacking(replica_ledger, image_ledger))
        world.go_back_to(image_ledger)
        voter.disk = image
        world.faults.losses.suspects.update(dict.fromkeys((voter.name, replica.name), "old_image"))
        self._work(starts_after, count=writes_after)
        world.switch_on(replica)
        self._work(0, count=3)
        world.run_for(3 * SECOND_NS)
        self._check(held)

    def _work(self, starts: int, *, count: int) -> None:
        """Start the voter so often, and then write to a new series."""
        for _ in range(starts):
            self._voter.crash()
            self._world.restart(self._voter)
            self._world.run_for(2 * SECOND_NS)
        self._owner_count += 1
        owner = self._world.new_owner(self._owner_count, [self._voter], SECOND_NS)
        self._world.clients.append(owner)
        for _ in range(count):
            series = f"room{self._owner_count}", "temperature", float
            owner.ask(Store([owner.reading(series, self._world.schedule.true_ns())]))
            self._world.run_for(50 * MILLISECOND_NS)
        self._world.run_until(lambda: not owner.is_busy, bound_ns=HEAL_NS_MAX)
        owner.is_stopped = True

    def _check(self, held: Content) -> None:
        world, replica = self._world, self._replica
        world.counts["old_images"] += 1
        content = _content_on_disk(replica)
        # As text, the NaN of a roll-up equals itself.
        changed = sorted(key for key in {*held, *content} if repr(held[key]) != repr(content[key]))
        require(not changed, "diverged", f"the replica has taken on the old image's history in {changed}")
        process = replica.process
        is_following = (
            process is not None and not replica.is_shut_out and process.core.engine.leader is not None
        )
        require(not is_following, "diverged", f"the replica follows another history: {world.describe()}")
        assert self._voter.process is not None
        world.ledger.check(self._voter.process)


def _applied_index(machine: Machine) -> int:
    return 0 if machine.process is None else machine.process.core.state.position.index


def _content_on_disk(machine: Machine) -> Content:
    """Return the readings that a backup of the machine's data directory would have."""
    store = MemoryStore(machine.disk)
    state = state_with_log(store.snapshot(), MemoryJournal(machine.disk), machine.cluster.state.page_bytes)
    return content_of(state, store.snapshot())


def _count_lacking(later: Ledger, earlier: Ledger) -> int:
    return sum(len(readings.keys() - earlier.owed[key].keys()) for key, readings in later.owed.items())
