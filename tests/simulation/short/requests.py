"""What clients and operators ask of the nodes in a short schedule. Each request is made once, at a given machine."""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from appliance.errors import NotApplied, OutcomeUnknown
from appliance.model import Configuration, MemberId, hex_id
from appliance.state.membership import (
    AddLearner,
    Change,
    DemoteMember,
    PromoteMember,
    RemoveMember,
    ReplaceMember,
)
from tests.simulation.failure import require
from tests.simulation.members import VOTERS_MAX
from tests.simulation.node import Machine, Process
from tests.simulation.schedule import MILLISECOND_NS
from tests.simulation.workload import Client
from tests.simulation.world import World

PATIENCES_MS = (700, 3_000, 10_000)


class Requests:
    def __init__(self, world: World, rng: random.Random) -> None:
        self._world = world
        self._rng = rng
        kinds = (self._put, self._read, self._checkpoint, self._transfer, self._change, self._stand)
        self._kinds: list[Callable[[Process], None]] = [self._put, *rng.choices(kinds, k=4)]
        self._clients: dict[Machine, Client] = {}
        self._newcomers: dict[MemberId, Machine] = {}
        """The machines that a change would add, until it is committed."""

        self._committed = Configuration()
        self._refused: set[MemberId] = set()
        self._change_count = 0
        self._changing: list[Process] = []
        """The process of each change that has no answer yet."""

    @property
    def is_changing(self) -> bool:
        return any(process.is_alive for process in self._changing)

    def make_any(self, machine: Machine) -> None:
        process = machine.process
        if process is not None and not machine.is_removed:
            request = self._rng.choice(self._kinds)
            self._world.traced(machine, f"asked request={request.__name__.lstrip('_')}")
            request(process)

    def client_of(self, machine: Machine) -> Client:
        world = self._world
        if machine not in self._clients:
            number = len(self._clients) + 1
            client = Client(number, [machine], world.history, world.schedule, self._rng, think_ns_max=0)
            self._clients[machine] = client
            world.clients.append(client)
        return self._clients[machine]

    def note_committed(self, configuration: Configuration) -> None:
        """Start the machines that this configuration adds."""
        if configuration.version <= self._committed.version:
            return
        self._committed = configuration
        for member in configuration.members:
            finding = f"{member.name} is a member, although its change was answered as not applied"
            require(member.member_id not in self._refused, "refused_change_is_not_made", finding)
            if machine := self._newcomers.pop(member.member_id, None):
                self._world.counts["member_added"] += 1
                self._world.schedule.after(0, partial(self._world.connect_machine, machine, configuration))

    def _put(self, process: Process) -> None:
        self.client_of(process.machine).write("put")

    def _read(self, process: Process) -> None:
        self.client_of(process.machine).read()

    def _checkpoint(self, _process: Process) -> None:
        for machine in self._world.machines:
            checkpoint(machine)

    def _transfer(self, process: Process) -> None:
        core = process.core

        def transfer() -> None:
            with suppress(NotApplied):
                if core.engine.is_leader:
                    core.membership.leadership_transfer.begin("")
                elif core.engine.leader is not None:
                    core.membership.leadership_transfer.ask(core.engine.leader, process.machine.name)

        process.call(transfer)

    def _stand(self, process: Process) -> None:
        process.call(partial(stand_without_pre_vote, process))

    def _change(self, process: Process) -> None:
        self._change_count += 1
        newcomer = self._world.add_machine(f"new-{self._change_count}")
        self._newcomers[newcomer.member_id] = newcomer
        change = self._draw_change(newcomer)
        patience_ns = self._rng.choice(PATIENCES_MS) * MILLISECOND_NS

        def answered(outcome: Configuration | NotApplied | OutcomeUnknown) -> None:
            self._changing.remove(process)
            self._world.traced(process.machine, f"answered {change} {type(outcome).__name__}")
            if isinstance(outcome, NotApplied):
                self._note_refused(newcomer, outcome)

        def ask() -> None:
            self._world.traced(process.machine, f"asked {change}")
            with suppress(NotApplied):
                process.core.change_members(change, process.core.clock.monotonic_ns() + patience_ns, answered)
                self._changing.append(process)

        process.call(ask)

    def _note_refused(self, newcomer: Machine, refusal: NotApplied) -> None:
        """Check that a machine was not added, unless the answer is that another change has removed it since."""
        self._refused.add(newcomer.member_id)
        was_added = newcomer.member_id not in self._newcomers
        is_removed = newcomer.member_id in self._committed.removed
        names_removal = is_removed and hex_id(newcomer.member_id) in str(refusal)
        finding = f"{newcomer.name} was added, and then the answer was: {refusal}"
        require(not was_added or names_removal, "refused_change_is_not_made", finding)

    def _draw_change(self, newcomer: Machine) -> Change:
        configuration = self._world.membership()
        member = self._rng.choice(configuration.members).member_id
        changes: list[Change] = [DemoteMember(member), *map(PromoteMember, 2 * configuration.learners)]
        if len(configuration.members) < VOTERS_MAX:
            promote = self._rng.random() < 0.8
            changes.append(AddLearner(newcomer.member_id, newcomer.name, newcomer.address, promote))
        if len(configuration.members) > 1:
            changes.append(RemoveMember(member))
            changes.append(ReplaceMember(member, newcomer.member_id, newcomer.address, newcomer.name))
        return self._rng.choice(changes)


def checkpoint(machine: Machine) -> None:
    process = machine.process
    if process is not None:
        process.call(partial(process.core.checkpoint, lambda _: None))


def stand_without_pre_vote(process: Process) -> None:
    """Stand as if a pre-vote had been won long ago. Otherwise the pre-vote hides the faults of the real vote."""
    core = process.core
    if process.member in core.log.configuration.voters and not core.engine.is_leader:
        core.engine._core.elect()
        core._consensus_job.wake()
