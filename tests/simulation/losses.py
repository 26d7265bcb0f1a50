"""Faults that cost a node for good: damaged, wiped, restored, lying and copied cards.

Invariant: never more nodes are lost than a majority can spare. Then all acknowledged writes stay, no answer is wrong,
and a node that lost data is excluded as soon as a peer that knows better has met it. Peers recognise lost data by
what they have seen of a node. So such a card returns only while every sound peer is up, reachable and has seen more
than the card holds, and no node crashes until it is excluded (Reason.FALSE_FLUSH). Two of three voters that have lost
data are beyond help (Reason.MAJORITY_LOST). keeping/forgetful_majority.py has the card that no peer can exclude in
time.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable

from msgspec import Struct

from appliance.storage.layout import decode_boot_count, decode_state
from tests.simulation.lmdb_disk import blank_disk, spoil_boot_count, spoil_entry, spoil_record, spoil_state
from tests.simulation.mishaps import flip_bit
from tests.simulation.node import Machine
from tests.simulation.ring_disk import MemoryRing, RingDisk
from tests.simulation.scene import Scene, Strike
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS
from tests.storage.memory import MemoryDisk

TRIES_MAX = 40


class _Image(Struct):
    """An older state of a card, which will replace the current one."""

    kind: str
    machine: Machine
    disk: MemoryDisk
    tries: int = 0


class Losses:
    def __init__(self, scene: Scene, copy: Callable[[Machine, MemoryDisk], None]) -> None:
        """Prepare the faults. `copy` starts a second process with a machine's identity on a copy of its disk."""
        self._scene = scene
        self._rng = scene.rng
        self._copy = copy
        self._budget = (len(scene.machines) - 1) // 2
        self.suspects: dict[str, str] = {}
        """Name of a machine -> the fault that hit it. Peers may exclude only these machines."""

        self._forgetful: Machine | None = None
        self.must_be_out: list[Machine] = []
        self.kinds: dict[str, tuple[int, Strike]] = {
            "flip_entry": (25 * SECOND_NS, self._flip_entry),
            "flip_record": (25 * SECOND_NS, self._flip_record),
            "flip_state": (25 * SECOND_NS, self._flip_state),
            "bad_page": (25 * SECOND_NS, self._bad_page),
            "last_page": (25 * SECOND_NS, self._last_page),
            "older_copy": (25 * SECOND_NS, self._older_copy),
            "wipe": (25 * SECOND_NS, self._wipe),
            "lying_card": (25 * SECOND_NS, self._lying_card),
            "clone": (25 * SECOND_NS, self._clone),
        }

    def end(self) -> None:
        """Restart the damaged machines, so that damage that was not read so far is found."""
        for machine in self._scene.machines:
            if machine.name in self.suspects and machine not in self.must_be_out and not machine.is_shut_out:
                machine.crash()
                self._scene.restart(machine)

    @property
    def is_doubtful(self) -> bool:
        """True while a node has lost data and its peers have not met it: their knowledge of it must not be lost too."""
        return self._forgetful is not None and not self._forgetful.is_shut_out

    def _sound(self) -> Machine | None:
        """Return a random machine if it may be lost, else None."""
        machine = self._scene.any_machine()
        is_spent = len(self.suspects) >= self._budget or self.is_doubtful
        return None if is_spent or machine.name in self.suspects else machine

    def _suspect(self, machine: Machine, kind: str) -> None:
        self.suspects[machine.name] = kind

    # bits ------------------------------------------------------------------------------------------------

    def _flip_entry(self) -> bool:
        machine = self._sound()
        if machine is None:
            return False
        disk = machine.disk
        in_ring = disk.backing.journal_state().last.index + 1 if isinstance(disk, RingDisk) else math.inf
        indexes = sorted(index for index in disk.entries if index < in_ring)
        if not indexes:
            return False
        index = self._rng.choice(indexes)
        original = machine.disk.entries[index]
        flipped = flip_bit(original, self._rng.getrandbits(32))
        spoil_entry(machine.disk, index, flipped)
        machine.flipped[index] = (flipped, original)
        self._suspect(machine, "flip_entry")
        return True

    def _flip_record(self) -> bool:
        """Flip a bit in a record of the checkpoint: a block, a tail, a key, a producer or a member."""
        machine = self._sound()
        if machine is None or not machine.disk.image.records:
            return False
        records = machine.disk.image.records
        key = self._rng.choice(sorted(records))
        spoil_record(machine.disk, key, flip_bit(records[key], self._rng.getrandbits(32)))
        self._suspect(machine, "flip_record")
        return True

    def _flip_state(self) -> bool:
        """Flip a bit in the journal's state record or in the boot count, while the machine is off."""
        machine = self._sound()
        if machine is None or machine.process is None:
            return False
        machine.crash()
        disk = machine.disk
        machine.lost_disk = disk.copy()
        if disk.state is not None and (self._rng.random() < 0.5 or disk.boot_count is None):
            spoil_state(disk, flip_bit(disk.state, self._rng.getrandbits(32)))
        elif disk.boot_count is not None:
            spoil_boot_count(disk, flip_bit(disk.boot_count, self._rng.getrandbits(32)))
        self._suspect(machine, "flip_state")
        self.must_be_out.append(machine)
        self._scene.restart(machine)
        return True

    # pages of the ring -----------------------------------------------------------------------------------

    def _bad_page(self) -> bool:
        """Destroy a page before the last one, or the last pages. The node must notice that by itself."""
        machine = self._sound()
        if machine is None or machine.process is None or self._scene.is_over:
            return False
        disk = machine.disk
        if not isinstance(disk, RingDisk) or len(disk.ring.overwritten) < 2:
            self._try_again(self._bad_page)
            return True
        count = len(disk.ring.overwritten)
        number = self._rng.randrange(count - 1)
        if self._rng.random() < 0.3:
            machine.crash()
            lose = self._rng.choice((MemoryRing.flip, MemoryRing.erase, MemoryRing.forget))
            self.lose_pages(machine, [number], lose)
            self._scene.counts["bad_page_struck"] += 1
            self._scene.restart(machine)
            return True
        # After a power cut of the house, no peer remembers that the machine has acknowledged its last page.
        running = [other for other in self._scene.machines if other.is_up]
        for other in running:
            other.crash()
        if self._rng.random() < 0.5:
            self.lose_pages(machine, [count - 1], MemoryRing.flip)
        else:
            self.lose_pages(machine, range(number, count), MemoryRing.erase)
        self._scene.counts["last_pages_struck"] += 1
        for other in running:
            self._scene.restart(other)
        return True

    def lose_pages(
        self, machine: Machine, numbers: Iterable[int], lose: Callable[[MemoryRing, int], None]
    ) -> None:
        """Destroy pages of the present lap, or undo their writes. The machine is off."""
        disk = machine.disk
        assert isinstance(disk, RingDisk)
        machine.lost_disk = disk.copy()
        for number in numbers:
            lose(disk.ring, number)
        self._suspect(machine, "bad_page")
        self.must_be_out.append(machine)

    def _last_page(self, tries: int = 0) -> bool:
        """Undo the write of the last page, once all peers have heard of its entries. Try for a while.

        Only a leader is heard by all.
        """
        machine = self._scene.leader()
        is_spent = len(self.suspects) >= self._budget or self._forgetful is not None
        if self._scene.is_over or is_spent or tries >= TRIES_MAX:
            return False
        disk = machine.disk if machine is not None and machine.name not in self.suspects else None
        if machine is not None and isinstance(disk, RingDisk) and disk.before_last_page is not None:
            damaged = disk.without_last_page()
            if self._is_known_to_all(machine, damaged):
                self._suspect(machine, "last_page")
                self._forget(_Image("last_page", machine, damaged))
                return True
        self._try_again(lambda: self._last_page(tries + 1))
        return True

    def _try_again(self, strike: Strike) -> None:
        def action() -> None:
            strike()

        self._scene.schedule.after(17 * MILLISECOND_NS, action)

    # older images ----------------------------------------------------------------------------------------

    def _older_copy(self) -> bool:
        return self._will_forget("older_copy", self._rng.randint(1_000, 5_000), lambda disk: disk.copy())

    def _wipe(self) -> bool:
        return self._will_forget("wipe", self._rng.randint(10, 500), blank_disk)

    def _lying_card(self) -> bool:
        """Lose the last commits when the power fails, although the card had confirmed them."""
        return self._will_forget("lying_card", self._rng.randint(5, 300), lambda disk: disk.copy())

    def _will_forget(self, kind: str, after_ms: int, image: Callable[[MemoryDisk], MemoryDisk]) -> bool:
        machine = self._sound()
        if machine is None or machine.process is None or self._forgetful is not None:
            return False
        self._suspect(machine, kind)
        made = _Image(kind, machine, image(machine.disk))
        self._scene.schedule.after(after_ms * MILLISECOND_NS, lambda: self._forget(made))
        return True

    def _forget(self, image: _Image) -> None:
        """Restart the machine on the older image, once its peers know enough of it to exclude it. Try for a while."""
        machine = image.machine
        if self._scene.is_over or image.tries >= TRIES_MAX or machine.is_shut_out:
            self.suspects.pop(machine.name, None)
            return
        if not self._is_known_to_all(machine, image.disk):
            image.tries += 1
            self._scene.schedule.after(50 * MILLISECOND_NS, lambda: self._forget(image))
            return
        machine.crash()
        self._forgetful = machine
        self.put_back(machine, image.disk)
        self._scene.counts[f"{image.kind}_struck"] += 1
        for other in self._scene.machines:
            other.disk.fail_next_commit = other.disk.is_full = False
        self._scene.restart(machine)

    def put_back(self, machine: Machine, disk: MemoryDisk) -> None:
        """Put an older image into the machine, which is off."""
        machine.lost_disk = machine.disk
        machine.disk = disk
        self.suspects.setdefault(machine.name, "older_copy")
        self.must_be_out.append(machine)

    def _is_known_to_all(self, machine: Machine, disk: MemoryDisk) -> bool:
        """Return whether every sound peer is up and has seen more of the machine than the image will claim."""
        # At a start the journal moves to the store's position if that is farther.
        held = max(decode_state(disk.state).hard_state.high_index, disk.image.position.index)
        boots = decode_boot_count(disk.boot_count) + 1
        if machine.process is None:
            return False
        for other in self._scene.machines:
            if other is machine or other.is_shut_out:
                continue
            if other.process is None or other.process.is_paused:
                return False
            known = other.process.core.membership.peer_history.memory_of(machine.member_id)
            if known.high_index <= held and known.boot_count <= boots:
                return False
        return True

    # two holders -----------------------------------------------------------------------------------------

    def _clone(self) -> bool:
        """Run a second machine on a copy of the card. The peers cannot tell which of them is the right one."""
        machine = self._sound()
        if machine is None or machine.process is None or len(self._scene.machines) < 3:
            return False
        self._suspect(machine, "clone")
        self._copy(machine, machine.disk.copy())
        return True
