"""Two settings for scripts: a calm world, with clients at work, and a stage, where only the script acts.

Invariant: the script makes the only faults. On a stage no order of events depends on a random source.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial

import pytest
from msgspec import Struct
from msgspec.structs import replace

from appliance.consensus import ConsensusOptions
from appliance.errors import NotApplied
from appliance.replication.options import NodeOptions
from appliance.replication.space import log_limits
from appliance.replication.writes.next_entry import NextEntry
from appliance.replication.writes.outcome import Outcome
from appliance.state import OperationResult, StateOptions
from appliance.state.operations import put_key
from raftberry.internal.v1 import command_pb2
from tests.simulation.failure import require
from tests.simulation.hand_links import HandLinks
from tests.simulation.history import Attempted
from tests.simulation.network import Endpoint
from tests.simulation.node import Machine, Process
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS
from tests.simulation.world import Mode, Plan, World

NO_KINDS: frozenset[str] = frozenset()


@contextmanager
def calm(world: World, *, commit_ns: int = MILLISECOND_NS) -> Iterator[None]:
    """Open a world that has not started, with a quick network and even disks."""
    world.network.spike_rate = 0.0
    world.network.delay_ns_max = 2 * MILLISECOND_NS
    for machine in world.machines:
        machine.speed.commit_ns_median = commit_ns
    with world.opened():
        yield


@contextmanager
def calm_world(
    *,
    size: int = 3,
    is_tiny: bool = True,
    mode: Mode = Mode.PLAIN,
    operations_per_second: int = 20,
) -> Iterator[World]:
    """Yield a started world with a leader and working clients."""
    world = World(
        Plan(1, mode, size, kinds=NO_KINDS, is_tiny=is_tiny, operations_per_second=operations_per_second)
    )
    with calm(world):
        world.start()
        world.run_until(lambda: world.leader() is not None)
        world.run_for(SECOND_NS)
        yield world


def leader_of(world: World) -> Machine:
    leader = world.leader()
    assert leader is not None, world.describe()
    return leader


def follower_of(world: World) -> Machine:
    leader = leader_of(world)
    return next(machine for machine in world.machines if machine is not leader)


def isolate(world: World, machine: Machine) -> None:
    for other in world.machines:
        if other is not machine:
            world.network.block(machine.member_id, other.member_id)
            world.network.block(other.member_id, machine.member_id)


def stop_clients(world: World) -> None:
    for client in world.clients:
        client.is_stopped = True


def finish(world: World) -> None:
    """Repair everything, let the cluster come to rest, and run all checks of the end."""
    world.heal()
    world.check_end()


# a stage ------------------------------------------------------------------------------------------------


class Call(Struct):
    """A write or a read. `outcome` is "" until there is an answer, then "ok", "not applied" or "unknown"."""

    outcome: str = ""
    index: int = 0


class Stage:
    """A cluster that a script controls: no node stands for election and no client writes unless told.

    The methods are actions of an operator or of the environment: connect, cut, hold, release, crash, start, pause,
    stall; elect, put, read, propose; expect. All checkers run at every step.
    """

    def __init__(self, world: World, patch: pytest.MonkeyPatch) -> None:
        """Take over a world that has not started. `patch` replaces production code until the stage closes."""
        self.world = world
        self.patch = patch
        world.clients = []
        self.links = HandLinks(world.schedule, self._joined)
        world.network = self.links  # type: ignore[assignment]
        self.nodes = world.machines
        self._is_timid = True
        self._count = 0

    # time ------------------------------------------------------------------------------------------------

    def wait(self, milliseconds: int) -> None:
        self.world.run_for(milliseconds * MILLISECOND_NS)

    def until(self, is_reached: Callable[[], bool], check: str, *, within_ms: int = 10_000) -> None:
        """Wait until the condition holds. Fail as `check` if it takes longer than `within_ms`."""
        self.world.run_until(is_reached, check, bound_ns=within_ms * MILLISECOND_NS, step_ns=MILLISECOND_NS)

    def expect(self, is_right: bool, check: str) -> None:
        require(is_right, check, self.world.describe())

    # power, signals, cards -------------------------------------------------------------------------------

    def crash(self, *machines: Machine) -> None:
        for machine in machines:
            machine.crash()

    def start(self, *machines: Machine) -> None:
        for machine in machines:
            self.world.restart(machine)
        self.wait(20)

    def pause(self, machine: Machine) -> None:
        process_of(machine).pause()

    def resume(self, machine: Machine) -> None:
        process_of(machine).resume()

    def stall(self, machine: Machine, milliseconds: int) -> None:
        """Let the machine's card finish no job for this time."""
        machine.speed.stalled_until_ns = self.world.schedule.now_ns + milliseconds * MILLISECOND_NS

    # cables ----------------------------------------------------------------------------------------------

    def hold(self, source: Machine, *targets: Machine) -> None:
        """Hold the frames from the source to the targets. The other direction is free."""
        for target in targets:
            self.links.hold(source.member_id, target.member_id)

    def release(self, source: Machine, *targets: Machine) -> None:
        for target in targets:
            self.links.release(source.member_id, target.member_id)

    def cut(self, machine: Machine, *others: Machine) -> None:
        for other in others or self._others(machine):
            self.links.cut(machine.member_id, other.member_id)
        self.wait(5)

    def connect(self, machine: Machine, *others: Machine) -> None:
        for other in others or self._others(machine):
            self.links.connect(machine.member_id, other.member_id)
        self.wait(5)

    # Raft ------------------------------------------------------------------------------------------------

    def stand(self, *machines: Machine) -> None:
        """Let the machines' election timeouts expire now."""
        for machine in machines:
            process = process_of(machine)
            process.core.engine._election.deadline_ns = 0
            process.call(process.core.scheduler.wake_all)

    def start_election_timers(self) -> None:
        """Let the nodes stand for election by themselves from now on."""
        self._is_timid = False
        for machine in self.nodes:
            if machine.process is not None:
                election = machine.process.core.engine._election
                for name in ("postpone", "lost_leader", "_stand_in"):
                    election.__dict__.pop(name, None)
                machine.process.call(election.postpone)
                machine.process.call(machine.process.core.scheduler.wake_all)

    def elect(self, machine: Machine) -> None:
        """Let the machine stand, win, and commit the NO_OP of its term."""
        engine = process_of(machine).core.engine
        self.stand(machine)
        self.until(lambda: engine.is_leader and engine.has_committed_in_term, "elected")
        self.wait(50)

    def transfer_leadership(self, machine: Machine, target: Machine | None) -> None:
        """Ask the machine to transfer leadership to the target, or to a follower of its choice. It may refuse."""
        process = process_of(machine)

        def begin() -> None:
            with suppress(NotApplied):
                process.core.membership.leadership_transfer.begin(target.name if target else "")

        process.call(begin)

    def propose(self, machine: Machine, count: int, size: int = 10) -> None:
        """Propose entries of one Put each directly to the leader's engine. No caller waits for them."""
        for _ in range(count):
            self.propose_operation(machine, put_key(f"p{self._count % 40}", self._value(size)))

    def propose_operation(self, machine: Machine, operation: command_pb2.Operation) -> None:
        batch = NextEntry()
        batch.add(operation.SerializeToString())
        elapsed_clock = process_of(machine).core.elapsed_clock
        elapsed_ns = elapsed_clock.idle_ns()
        elapsed_clock._note_proposal()
        self.append(machine, batch.encode(time_unix_nano=machine.clock.wall_ns(), elapsed_ns=elapsed_ns))

    def append(self, machine: Machine, command: bytes) -> None:
        """Propose an entry of any kind."""
        process = process_of(machine)

        def propose() -> None:
            process.core.engine.propose(command)

        process.call(propose)
        process.call(process.core.scheduler.wake_all)

    def checkpoint(self, machine: Machine) -> None:
        process = process_of(machine)
        process.call(lambda: process.core.checkpoint(lambda _: None))
        self.wait(50)

    # callers ---------------------------------------------------------------------------------------------

    def put(
        self,
        machine: Machine,
        key: str = "k0",
        *,
        producer: str = "",
        sequence: int = 0,
        if_mod_revision: int | None = None,
        patience_ms: int = 60_000,
    ) -> Call:
        """Put a unique value. The outcome goes to the history."""
        operation = put_key(key, self._value(10), if_mod_revision=if_mod_revision)
        operation.producer_id = producer
        operation.sequence = sequence
        history = self.world.history
        call = Call()
        attempted = Attempted(self._count, "put", history.latest_index, self.world.schedule.now_ns)
        if sequence:
            history.reference.by_sequence.setdefault((producer, sequence), self._count)

        def heard(outcome: Outcome) -> None:
            if isinstance(outcome, OperationResult):
                call.outcome = "ok"
                call.index = outcome.index
                history.was_applied(attempted, outcome.index, is_duplicate=outcome.is_duplicate)
            elif isinstance(outcome, NotApplied):
                call.outcome = "not applied"
                history.was_not_applied(attempted)
            else:
                call.outcome = "unknown"
                history.was_lost(attempted)

        def done(outcome: Outcome) -> None:
            self.world.schedule.after(0, partial(heard, outcome))

        process = process_of(machine)
        deadline_ns = machine.clock.monotonic_ns() + patience_ms * MILLISECOND_NS

        def submit() -> None:
            try:
                process.core.submit(operation, deadline_ns, done)
            except NotApplied as error:
                heard(error)

        process.call(submit)
        return call

    def read(self, machine: Machine, key: str = "k0") -> Call:
        """Read a key linearizably. The history checks the result."""
        process = process_of(machine)
        history = self.world.history
        call = Call()
        after_index = history.latest_index

        def done(error: NotApplied | None) -> None:
            call.outcome = "ok" if error is None else "not applied"
            if error is None:
                state = process.core.state
                record = state.key(key)
                value, revision = (record.value, record.mod_revision) if record is not None else (None, 0)
                call.index = state.position.index
                history.was_read(key, value, revision, state.position.index, after_index)

        deadline_ns = machine.clock.monotonic_ns() + 60 * SECOND_NS
        process.call(lambda: process.core.read_barrier(deadline_ns, done))
        return call

    # the end ---------------------------------------------------------------------------------------------

    def finish(self) -> None:
        """Repair everything, wait until the cluster has a leader, is at rest and takes a write, and run all checks."""
        self.start_election_timers()
        for machine in self.nodes:
            self.release(machine, *self._others(machine))
            machine.speed.stalled_until_ns = 0
            self.connect(machine)
        self.world.heal()
        self.world.check_end()

    # helpers ---------------------------------------------------------------------------------------------

    def _joined(self, process: Endpoint) -> None:
        """Prepare a process that started: its election timeout never expires by itself."""
        if not self._is_timid:
            return
        assert isinstance(process, Process)
        election = process.core.engine._election

        def never() -> None:
            election.deadline_ns = 1 << 62
            election._granted = set()

        def lost() -> None:
            election._heard_leader_ns = None

        election.__dict__.update(postpone=never, lost_leader=lost, _stand_in=lambda: None)
        never()

    def _others(self, machine: Machine) -> list[Machine]:
        return [other for other in self.nodes if other is not machine]

    def _value(self, size: int) -> bytes:
        self._count += 1
        return b"%d %s" % (self._count, b"." * size)


@contextmanager
def stage(
    size: int = 3,
    *,
    node: NodeOptions | None = None,
    consensus: ConsensusOptions | None = None,
    state: StateOptions | None = None,
    is_on_lmdb: bool = False,
) -> Iterator[Stage]:
    """Yield a stage whose machines are started and connected, without a leader."""
    world = World(Plan(0, size=size, kinds=NO_KINDS, is_tiny=False, is_on_lmdb=is_on_lmdb))
    for machine in world.machines:
        machine.cluster = replace(
            machine.cluster,
            node=node or NodeOptions(),
            consensus=consensus or ConsensusOptions(),
            state=state or StateOptions(),
        )
    with calm(world), closing(world.cards), pytest.MonkeyPatch.context() as patch:
        if node is not None and not node.watch_keep_bytes:
            # Such a script wants a snapshot after a few entries.
            patch.setattr(log_limits, "room_for_absent_bytes", lambda *_: 0)
        made = Stage(world, patch)
        made.start(*made.nodes)
        yield made


def process_of(machine: Machine) -> Process:
    assert machine.process is not None, f"{machine.name} is down"
    return machine.process
