"""Cards in other boards during all other faults: moved alone, moved together, and copied.

Invariant: the production code decides what a card becomes. The owner confirms only the card that ran last, unless a
script says otherwise.
"""

from __future__ import annotations

import random
from collections import Counter
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final, Protocol

from msgspec import Struct
from msgspec.structs import replace

from appliance.errors import DataDirectoryRefused, NotApplied, NotFound, OutcomeUnknown
from appliance.model import ClusterId, Configuration, MachineId, Member, MemberId
from appliance.node.recovery.force_new_cluster import Holding, examine_moved
from appliance.node.recovery.moved_card import adopt_if_alone
from appliance.node.recovery.moved_member import Answer, MovedMember, Step
from appliance.node.recovery.roll_call import RollCall, knowledge_of
from appliance.state.membership import ReplaceMember
from appliance.storage.directory import DEFAULT_OPTIONS, DataDirectory
from appliance.storage.identity import Identity
from appliance.storage.lmdb_files import CheckDepth
from tests.simulation.failure import require
from tests.simulation.lmdb_disk import open_disk
from tests.simulation.members import MACHINES_MAX, Site
from tests.simulation.network import Network
from tests.simulation.node import Machine, Process
from tests.simulation.reasons import Reason
from tests.simulation.scene import Strike
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS
from tests.storage.memory import MemoryDisk

CALL_EVERY_NS: Final = SECOND_NS // 4
REBUILD_AFTER_NS: Final = SECOND_NS

COMPATIBLE: Final = ("add_member", "remove_member", "remove_leader")
"""The drawn changes of the membership that go with these faults. `--years` adds changes of votes and addresses."""

MOVE_ONLY_CARD: Final = "move_only_card"
"""The kind of fault in which the card of a cluster of one moves."""

CARD_KINDS: Final = ("move_card", "move_cards", "copy_card")
"""The kinds of faults for a cluster of several. Where they are certain, they strike before other changes of members."""


class Card(DataDirectory):
    """The data directory of a simulated machine."""

    quarantine_reason = removed_reason = ""

    def __init__(self, machine: Machine) -> None:
        known = machine.known
        identity = Identity(
            machine.member_id,
            machine.name,
            "board",
            machine.cluster.cluster_id,
            (),
            known.members,
            known.version,
            reached=tuple(machine.reached.items()),
        )
        lock: Any = SimpleNamespace(due_depth=CheckDepth.USUAL)
        super().__init__(Path("/nonexistent"), lock=lock, identity=identity, options=DEFAULT_OPTIONS)
        self._machine = machine
        parts: Any = open_disk(machine.disk)
        self._journal, self._store = parts

    def _write_identity(self, identity: Identity) -> None:
        self._identity = identity
        machine = self._machine
        machine.cluster = replace(machine.cluster, cluster_id=identity.cluster_id)
        machine.known = Configuration(identity.members_version, identity.members)
        machine.superseded = identity.superseded


def image_of(machine: Machine) -> Machine:
    """Return a board that is off, with the machine's address and a copy of its card as it is now."""
    board = Machine(
        machine.member,
        machine.cluster,
        machine.schedule,
        machine.rng,
        speed=machine.speed,
        clock=machine.clock,
        disk=machine.disk.copy(),
    )
    board.known = machine.known
    board.reached = machine.reached
    board.is_removed = machine.is_removed
    return board


class BoardSite(Site, Protocol):
    network: Network
    cluster_id: ClusterId

    def copy(self, machine: Machine, disk: MemoryDisk) -> None: ...


class Board(Struct, eq=False):
    """A board in which a card waits. `card` is `original` itself, or an image of it."""

    original: Machine
    card: Machine
    name: str
    member: MovedMember
    will_be_confirmed: bool
    step: Step | None = None
    successor: Machine | None = None


class BoardFaults:
    def __init__(self, site: BoardSite, rng: random.Random, counts: Counter[str]) -> None:
        self._site = site
        self._rng = rng
        self._counts = counts
        self._number = 0
        self._roll_calls: dict[Process, RollCall] = {}
        self.waiting: list[Board] = []
        self.kinds: dict[str, tuple[int, Strike]] = {
            "move_card": (6 * SECOND_NS, self._move_card),
            "move_cards": (8 * SECOND_NS, self._move_cards),
            "copy_card": (6 * SECOND_NS, self._copy_card),
        }

    @property
    def is_busy(self) -> bool:
        """True while a card waits whose member is missing, or may be replaced."""
        return any(board.original.is_gone or board.member.requested_ns is not None for board in self.waiting)

    def describe(self) -> str:
        return ", ".join(f"{board.card.name} {board.step}" for board in self.waiting)

    def move(self, machine: Machine, *, will_be_confirmed: bool = True) -> Board:
        """Let the machine's board die, and start its card in another."""
        machine.crash()
        machine.is_gone = True
        return self.start(machine, machine, will_be_confirmed=will_be_confirmed)

    def start(self, original: Machine, card: Machine, *, will_be_confirmed: bool) -> Board:
        """Start a card, or an image from `image_of`, in another board."""
        self._number += 1
        name = f"board-{self._number}"
        board = Board(original, card, name, self._boot(card, name), will_be_confirmed)
        # As in daemon/moved_board.py, a card that knows of its removal holds no roll call.
        if not card.is_removed:
            self.waiting.append(board)
            self._call_later(board)
        return board

    def _boot(self, card: Machine, name: str) -> MovedMember:
        card.disk.fail_next_commit = card.disk.is_full = False
        directory = Card(card)
        holding: Holding | None
        try:
            holding = examine_moved(directory)
        except DataDirectoryRefused:
            holding = None
        return MovedMember(
            directory.identity,
            holding,
            card.clock,
            machine=name,
            peer_address=card.address,
            rebuild_after_ns=REBUILD_AFTER_NS,
        )

    # faults ----------------------------------------------------------------------------------------------

    def _move_card(self) -> bool:
        machines = self._movable()
        if machines:
            self.move(self._rng.choice(machines))
        return bool(machines)

    def move_only_card(self) -> bool:
        """Start the card of a cluster of one in another board. The checkers follow it into its new cluster."""
        (machine,) = self._site.machines
        if machine.process is None:
            return False
        machine.crash()
        machine.disk.fail_next_commit = machine.disk.is_full = False
        cluster_id = ClusterId(self._rng.getrandbits(63) + 1)
        is_adopted = adopt_if_alone(Card(machine), machine_id=MachineId("board"), cluster_id=cluster_id)
        require(is_adopted, "moved_card", "the card of the only member stays out")
        self._site.cluster_id = cluster_id
        self._site.restart(machine)
        return True

    def _move_cards(self) -> bool:
        """Let at least half of the boards die at once."""
        machines = self._movable()
        for machine in self._rng.sample(machines, self._rng.randint((len(machines) + 1) // 2, len(machines))):
            self.move(machine)
        return bool(machines)

    def _copy_card(self) -> bool:
        """Start an image at another address. Its original goes on, or is off for a while."""
        machines = self._copyable()
        if not machines:
            return False
        original = self._rng.choice(machines)
        image = image_of(original)
        image.address = f"10.0.8.{self._number}:7441"
        self.start(original, image, will_be_confirmed=False)
        if self._rng.random() < 0.5:
            original.crash()
            off_ns = self._rng.randint(100, 6_000) * MILLISECOND_NS
            self._site.schedule.after(off_ns, lambda: self._site.restart(original))
        return True

    def _copyable(self) -> list[Machine]:
        machines = self._site.machines
        if len(machines) >= MACHINES_MAX:
            return []
        return [one for one in machines if one.process is not None and len(one.process.core.members) > 1]

    def _movable(self) -> list[Machine]:
        return [one for one in self._copyable() if not self._admits_alone(one)]

    def _admits_alone(self, machine: Machine) -> bool:
        """Return whether the only voter has a member that has not learnt of its admission.

        Such a member cannot answer the roll call of a moved card.
        """
        assert machine.process is not None
        configuration = machine.process.core.log.configuration
        admitted = {one.member_id for one in self._site.machines}
        is_awaited = any(member.member_id not in admitted for member in configuration.members)
        return Reason.DIES_IN_ADMISSION.excuses(is_awaited and len(configuration.voters) == 1, self._counts)

    # the life of a waiting card --------------------------------------------------------------------------

    def _call_later(self, board: Board) -> None:
        delay_ns = self._rng.randint(CALL_EVERY_NS // 2, CALL_EVERY_NS)
        self._site.schedule.after(delay_ns, lambda: self._call(board))

    def _call(self, board: Board) -> None:
        """Call the members, and judge their answers a moment later, when they may be out of date."""
        if board not in self.waiting:
            return
        asked_ns = board.card.clock.monotonic_ns()
        if board.member.request().peer_address != board.card.address:
            # A new address begins a new serving phase. Only the intent to be rebuilt is on disk.
            board.member = self._boot(board.card, board.name)
            board.member.requested_ns = None if board.successor is None else asked_ns
        answers = [answer for member in board.member.to_call() for answer in self._answers(board, member)]
        delay_ns = self._rng.randint(1, 100) * MILLISECOND_NS
        self._site.schedule.after(delay_ns, lambda: self._act(board, answers, asked_ns))

    def _answers(self, board: Board, member: Member) -> list[Answer]:
        if self._site.network.is_blocked(board.card.member_id, member.member_id):
            return []
        place = (member.member_id, member.peer_address)
        asked = [
            one.member.roll_call for one in self.waiting if (one.card.member_id, one.card.address) == place
        ]
        process = self._running(member.member_id)
        if process is not None and process.machine.address == member.peer_address:
            core = process.core
            roll_call = RollCall(core.me.cluster_id, core.clock, partial(knowledge_of, core))
            asked.append(self._roll_calls.setdefault(process, roll_call))
        answers = (one.answer(board.member.request()) for one in asked)
        return [answer for answer in answers if answer is not None]

    def _act(self, board: Board, answers: list[Answer], asked_ns: int) -> None:
        if board not in self.waiting:
            return
        verdict = board.member.decide(answers, asked_ns=asked_ns)
        if verdict.step is not board.step:
            board.step = verdict.step
            self._counts[f"card_{verdict.step.name.lower()}"] += 1
        self._call_later(board)
        match verdict.step:
            case Step.CLONE:
                assert board.card is not board.original, "the card that ran last is taken for a clone"
                self.waiting.remove(board)
            case Step.RESUME:
                self._resume(board)
            case Step.REBUILD:
                self._ask_rebuild(board, verdict.members[0].member_id)
            case Step.UNCONFIRMED | Step.OUTDATED if board.will_be_confirmed and self._rng.random() < 0.3:
                board.member.is_confirmed = True

    def _resume(self, board: Board) -> None:
        self.waiting.remove(board)
        original = board.original
        if not original.is_gone:
            self._site.copy(original, board.card.disk)
            return
        if board.card is not original:
            original.lost_disk = original.disk
            original.disk = board.card.disk
        original.is_gone = False
        self._site.restart(original)

    def _ask_rebuild(self, board: Board, leader: MemberId) -> None:
        process = self._running(leader)
        if process is None or process.core.out_of_service_reason:
            return
        successor = board.successor = board.successor or self._site.add_machine(board.original.name)

        def answered(outcome: Configuration | NotApplied | OutcomeUnknown) -> None:
            if board in self.waiting and isinstance(outcome, Configuration | NotFound):
                self.waiting.remove(board)
                if isinstance(outcome, Configuration):
                    self._counts["card_rebuilt"] += 1
                    self._site.schedule.after(0, lambda: self._site.connect_machine(successor, outcome))

        change = ReplaceMember(board.original.member_id, successor.member_id, successor.address)
        deadline_ns = process.core.clock.monotonic_ns() + SECOND_NS
        process.call(lambda: process.core.change_members(change, deadline_ns, answered))

    def _running(self, member_id: MemberId) -> Process | None:
        processes = (machine.process for machine in self._site.machines if machine.member_id == member_id)
        return next((one for one in processes if one is not None and not one.is_paused), None)
