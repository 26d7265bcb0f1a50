"""A cluster, its clients, its faults and its checkers, from one seed.

The course of a run: machines start, clients work under faults, everything is mended, the cluster must come to rest
on one state and take a new write. Invariant: the same seed and options have the same trace, whatever the hash seed.
"""

from __future__ import annotations

import hashlib
import random
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, closing
from enum import Flag, auto

from msgspec import Struct, field
from msgspec.structs import replace

from appliance.consensus import ConsensusOptions
from appliance.errors import CorruptData, StorageFailed
from appliance.limits import PEER_IN_FLIGHT_BYTES_MAX
from appliance.model import ClusterId, Configuration, Member, MemberId
from appliance.replication.options import NodeOptions
from appliance.replication.serving.interfaces import AddressSetter, NoSetter
from appliance.state import Applied, StateOptions
from appliance.state.configuration import founding_configuration
from appliance.tsdb.options import SegmentSizes, SummarySizes
from raftberry.internal.v1 import peer_pb2
from tests.simulation import seams
from tests.simulation.addresses import AddressFaults
from tests.simulation.checkers import (
    AlarmChecker,
    Checker,
    PromiseChecker,
    QuorumChecker,
    RaftChecker,
    RoleChecker,
    StateChecker,
    VoteChecker,
    WatchChecker,
)
from tests.simulation.checkers.broker import BrokerChecker
from tests.simulation.checkers.clocks import ClockChecker
from tests.simulation.checkers.disks import DiskView
from tests.simulation.checkers.elapsed import ElapsedChecker
from tests.simulation.checkers.reference import Reference, singly
from tests.simulation.checkers.registers import check_registers
from tests.simulation.checkers.segments import check_segments
from tests.simulation.disk import DiskSpeed, draw_speed
from tests.simulation.failure import CheckFailed, require
from tests.simulation.faults import Faults
from tests.simulation.history import History
from tests.simulation.household import Household, Phone
from tests.simulation.lmdb_disk import Cards, LmdbDisk
from tests.simulation.members import MemberFaults
from tests.simulation.moved_cards import CARD_KINDS, COMPATIBLE, MOVE_ONLY_CARD, BoardFaults
from tests.simulation.mqtt.home import Home
from tests.simulation.network import Network
from tests.simulation.node import WAKE_US_MAX, ClusterOptions, Machine, Process, active
from tests.simulation.reasons import Reason
from tests.simulation.ring_disk import RingDisk
from tests.simulation.scene import leader_among
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS, MachineClock, Schedule
from tests.simulation.upgrades import Upgrades
from tests.simulation.weakened import Weakness, run_weakened
from tests.simulation.workload import Client
from tests.storage.memory import MemoryDisk

SMALL_SEGMENTS = SegmentSizes(
    memory_readings_max=150,
    own_tail_readings_min=12,
    rewritten_bytes_max=1_000,
    segments_per_compaction=3,
    batch_readings_max=40,
    slice_bytes=600,
    names_per_slice=3,
)
"""Segment sizes so small that compactions happen within minutes."""

SMALL_SUMMARIES = SummarySizes(row_readings_min=6, record_rows_max=8, due_blocks=2, backfill_readings_max=100)
"""Sizes at which the short series of a simulation get summaries."""

HEAL_NS_MAX = 30 * SECOND_NS
REST_NS_MAX = 15 * SECOND_NS
MEMBER_CHANGE_NS_MAX = 300 * SECOND_NS
"""The operator asks a random machine about once a second, and perhaps only one of nine can answer."""

ACKNOWLEDGED_MIN = 1_000
FAULTS_MIN = 5
FAULT_KINDS_MIN = 3
FAULT_NS_MAX = 150 * SECOND_NS
"""The longest time under faults. A seed that has not done enough work continues until then."""

PROBE_NS_MAX = 5 * SECOND_NS
REAL_LIMITS_EVERY = 10
"""One seed in this many has the limits of production."""

DESCRIPTIONS_EVERY = 10
"""In one seed of this many, clients also set descriptions."""

BOARDS_EVERY = 20
BOARDS_AT = (13, 15)
"""Cards go into other boards in the seeds with these remainders, unless the plan has another subject."""

YEARS = (
    *CARD_KINDS,
    "change_addresses",
    "change_votes",
    "power_cut",
    "time_server",
    "clock_by_hand",
)
"""The kinds of faults that the years bring to a house."""

YEARS_ALONE = (MOVE_ONLY_CARD, "change_addresses", "power_cut", "time_server", "clock_by_hand")
"""The same for a cluster of one, which stays alone."""

WEAKENED_EVERY = 4
"""One plain seed in this many ends with a lasting weakness of some voters."""

LONG_LOG_EVERY = 3
"""In one seed of this many, the log for absent members grows with the store, as without `journal.size_max`."""

LMDB_EVERY = 50
"""One seed in this many runs on real files."""


class Mode(Flag):
    """What a run has beside the usual clients and faults.

    The command's options, the samples of CI and the seeds of `script/check simulate` come from this list.
    """

    PLAIN = 0
    SHORT = auto()
    CHANGING = auto()
    YEARS = auto()
    KEEPING = auto()
    ALARMS = auto()
    BROKER = auto()
    UPGRADING = auto()


MODES = tuple(Mode.__members__.values())
"""Each mode by itself. Iterating over a Flag would leave out PLAIN."""


class Plan(Struct, frozen=True):
    """The fixed settings of a run. The seed draws all others, including `size` and `kinds` if they are None."""

    seed: int
    mode: Mode = Mode.PLAIN
    size: int | None = None
    fault_ns: int = 30 * SECOND_NS
    kinds: frozenset[str] | None = None
    is_tiny: bool | None = None
    """Whether sizes are tiny. If None, the seed draws this, the sizes of batches and chunks, and the machines'
    speed."""

    has_real_limits: bool | None = None
    """Whether limits and lanes are those of production. If None, they are in one seed of ten."""

    operations_per_second: int = 90
    """The rate of all clients together, as long as they get answers quickly."""

    is_on_lmdb: bool | None = None
    """Whether the disks are real LMDB files. If None, they are in one seed of fifty."""

    is_brief: bool = False
    """Whether the faults end after `fault_ns`, however little work the seed has done."""


class Report(Struct):
    seed: int
    size: int
    simulated_s: float = 0.0
    counts: Counter[str] = field(default_factory=Counter)
    trace_digest: str = ""
    failure: str | None = None
    shortfall: str = ""
    """The required work that this seed did not do."""


class World:
    def __init__(
        self, plan: Plan, trace: Callable[[str], None] | None = None, *, reference: Reference | None = None
    ) -> None:
        self.plan = plan
        is_drawn = plan.is_tiny is None and plan.seed % REAL_LIMITS_EVERY == REAL_LIMITS_EVERY - 1
        self.has_real_limits = is_drawn if plan.has_real_limits is None else plan.has_real_limits
        self._trace = trace
        self._digest = hashlib.sha256()
        rng = self._rng("world")
        self.schedule = Schedule()
        self.cards = Cards()
        self._ring_counts: Counter[str] = Counter()
        self.network = Network(self.schedule, self._rng("network"))
        if self.has_real_limits:
            # The simulator's own lanes hold 64,000 bytes. A batch or chunk of production is larger: none would ever
            # leave, and a node that came late would never catch up.
            self.network.lane_bytes_max = PEER_IN_FLIGHT_BYTES_MAX
        self.phone = Phone(self.schedule, self._rng("phone"))
        # Each rebuild of a card takes one of the simulator's few machines.
        weights = (1, 2, 6, 2, 0) if Mode.YEARS in plan.mode else (2, 1, 6, 4, 1)
        size = plan.size or rng.choices((1, 2, 3, 5, 7), weights)[0]
        is_tiny = rng.random() < 0.8 if plan.is_tiny is None else plan.is_tiny
        cluster = _cluster(
            rng,
            size,
            is_tiny=is_tiny and not self.has_real_limits,
            is_journal_automatic=plan.is_tiny is None and plan.seed % LONG_LOG_EVERY == LONG_LOG_EVERY - 1,
        )
        self.cluster_id = cluster.cluster_id
        """The cluster that the checkers watch. A script may start a node of another (boards.py)."""

        self.machines = [self._machine(member, cluster, rng) for member in cluster.members]
        self._by_id = {machine.member_id: machine for machine in self.machines}
        self.reference = reference or Reference()
        self.views = {machine.station: DiskView(machine) for machine in self.machines}
        self._switched_off: set[Machine] = set()
        self.copies: list[Machine] = []
        self.raft = RaftChecker(self._by_id, self.views)
        self.roles = RoleChecker()
        self.quorums = QuorumChecker(self.raft)
        self.promises = PromiseChecker(self.views, self.raft)
        self.state = StateChecker(self.reference)
        self.watches = WatchChecker(self.schedule, self._rng("watches"), self.reference)
        self.clocks = ClockChecker(self.machines, self.schedule)
        self.checkers: Sequence[Checker] = (
            self.raft,
            self.roles,
            self.quorums,
            self.promises,
            VoteChecker(),
            self.state,
            self.watches,
            self.clocks,
            ElapsedChecker(self.schedule),
        )
        self.alarms: AlarmChecker | None = None
        self.history = History(self.reference)
        self.counts: Counter[str] = Counter()
        self.members = MemberFaults(
            self, self._rng("members"), self.counts, is_certain=Mode.CHANGING in plan.mode
        )
        self.boards = BoardFaults(self, self._rng("boards"), self.counts)
        self.addresses = AddressFaults(
            self.machines,
            self.boards.waiting,
            self.network,
            self.schedule,
            self._rng("addresses"),
            self.restart,
        )
        self.members.kinds.update(self.addresses.kinds)
        self.members.drawn += self.addresses.drawn
        self.members.kinds.update(self.boards.kinds)
        years = YEARS if size > 1 else YEARS_ALONE
        if Mode.YEARS in plan.mode and size == 1:
            self.members.kinds[MOVE_ONLY_CARD] = (6 * SECOND_NS, self.boards.move_only_card)
            self.members.drawn = [MOVE_ONLY_CARD]
        elif Mode.YEARS in plan.mode or (plan == Plan(plan.seed) and plan.seed % BOARDS_EVERY in BOARDS_AT):
            self.members.drawn = [
                *(one for one in self.members.drawn if one in COMPATIBLE),
                *self.boards.kinds,
            ]
        self.faults = Faults(
            self.machines,
            self.network,
            self.schedule,
            self._rng("faults"),
            self.restart,
            self.copy,
            members=self.members,
            certain=years if Mode.YEARS in plan.mode else (),
            only=plan.kinds,
        )
        self.upgrades = Upgrades(
            self.machines,
            self.schedule,
            self._rng("upgrades"),
            self.restart,
            self.counts,
        )
        client_count = rng.randint(3, 9)
        burst_max = rng.choice((2, 4, 8, 16))
        self.clients = [
            Client(
                number,
                self.machines,
                self.history,
                self.schedule,
                self._rng(f"client-{number}"),
                think_ns_max=client_count * (burst_max + 1) * SECOND_NS // plan.operations_per_second,
                burst_max=burst_max,
                describes=plan.seed % DESCRIPTIONS_EVERY == DESCRIPTIONS_EVERY - 2,
            )
            for number in range(1, client_count + 1)
        ]
        if Mode.ALARMS in plan.mode:
            self._add_household()
        self.home: Home | None = None
        self.broker = BrokerChecker()
        if Mode.BROKER in plan.mode:
            self.home = Home(self.machines, self.broker, self.schedule, self._rng("home"))
            self.checkers = (*self.checkers, self.broker, self.home)
        self.on_job: Callable[[Process, str, str], None] = lambda *_: None

    def _add_household(self) -> None:
        for machine in self.machines:
            machine.phone = self.phone
        self.household = Household(
            self.machines, self.reference.by_sequence, self.schedule, self._rng("household")
        )
        self.alarms = AlarmChecker(self.machines, self.phone, self.schedule)
        self.checkers = (*self.checkers, self.alarms)

    @property
    def fault_kinds(self) -> frozenset[str]:
        """The kinds of faults that this seed has drawn, as `Plan.kinds` names them."""
        return frozenset(self.faults.kinds)

    # phases of a run -------------------------------------------------------------------------------------

    def run(self) -> Report:
        """Run the seed from start to end. Raise CheckFailed if a check fails."""
        with self.opened(), closing(self.cards):
            self.start()
            self.faults.start()
            self.run_for(self.plan.fault_ns)
            may_go_on = self.plan.kinds is None and not self.plan.is_brief
            while may_go_on and self.shortfall() and self.schedule.now_ns < FAULT_NS_MAX:
                self.faults.ease()
                self.run_for(SECOND_NS)
            self.heal()
            self.check_end()
            if may_go_on and self.plan.mode in Mode.ALARMS and self.plan.seed % WEAKENED_EVERY == 0:
                self._weaken()
        return self.report()

    def _weaken(self) -> None:
        """Weaken the leader, a minority or all voters of the healed cluster, and check it again afterwards."""
        if self.members.unanswered:
            # A change may still remove a voter, whose writes would then wait for good.
            self.run_until(lambda: not self.members.unanswered, bound_ns=MEMBER_CHANGE_NS_MAX)
            self._rest(HEAL_NS_MAX)
        rng = self._rng("weakened")
        voters = [machine for machine in self._voters() if machine.member_id in self.membership().voters]
        leaders = [machine for machine in voters if machine is self.leader()]
        weak = rng.choice((leaders, leaders, rng.sample(voters, (len(voters) - 1) // 2), voters))
        run_weakened(self, voters, weak, rng.choice(list(Weakness)), rng)
        if self.alarms is not None:
            self._settle_alarms(self.alarms)
        self._rest(HEAL_NS_MAX)
        self.check_data()

    def opened(self) -> AbstractContextManager[None]:
        """Let PySyncObj read simulated clocks within the block. Scripts use this to drive a world themselves."""
        is_drawn = self.plan.is_tiny is None
        sizes = seams.draw_sizes(self._rng("sizes")) if is_drawn else seams.TINIEST
        if self.has_real_limits:
            sizes = ()
        if Mode.ALARMS in self.plan.mode:
            sizes = (*sizes, *seams.ALARM_TIMES)
        if Mode.BROKER in self.plan.mode:
            sizes = (*sizes, *seams.SPOOL_TIMES)
        if Mode.KEEPING in self.plan.mode:
            sizes = (*sizes, *seams.KEEPING_SIZES)
        if Mode.SHORT in self.plan.mode:
            sizes = (*sizes, *seams.draw_short_sizes(self._rng("short sizes")))
        return seams.applied(active.seconds, self._rng("pysyncobj"), sizes, self.counts)

    def start(self) -> None:
        if Mode.UPGRADING in self.plan.mode:
            self.upgrades.begin()
        for machine in self.machines:
            self.restart(machine)
        for client in self.clients:
            client.start()
        if self.alarms is not None:
            self.household.start()
            self.alarms.watch()
        if self.home is not None:
            self.home.start()

    def run_for(self, duration_ns: int) -> None:
        self.schedule.run_until(self.schedule.now_ns + duration_ns)

    def run_until(
        self,
        is_reached: Callable[[], bool],
        check: str = "liveness",
        *,
        bound_ns: int = 10 * SECOND_NS,
        step_ns: int = 5 * MILLISECOND_NS,
    ) -> int:
        """Run until the condition holds, and return how many nanoseconds it took. If it is too late, `check` fails."""
        begun_ns = self.schedule.now_ns
        while not is_reached():
            if self.schedule.now_ns - begun_ns >= bound_ns:
                raise CheckFailed(check, f"not within {bound_ns:,} ns: {self.describe()}")
            self.run_for(step_ns)
        return self.schedule.now_ns - begun_ns

    def heal(self) -> None:
        """Repair all faults, let the clients finish, and wait until all nodes are at the same index."""
        self.upgrades.end()
        self.faults.end()
        for copy in self.copies:
            copy.crash()
            copy.is_gone = True
        for client in self.clients:
            client.is_stopped = True
        if self.alarms is not None:
            self._settle_alarms(self.alarms)
        if self.home is not None:
            self._rest(HEAL_NS_MAX)
            self.home.settle(self.restart)
        self._rest(HEAL_NS_MAX)
        self._probe()
        self._rest(REST_NS_MAX, with_watchers=True)

    def _settle_alarms(self, alarms: AlarmChecker) -> None:
        """Stop the sensor, let the phone take every message, and wait until none is left to send."""
        self.household.is_stopped = self.phone.is_well = True
        self.phone.transfer_rate = 0.0
        alarms.faults_ended_ns = self.schedule.now_ns
        deadline = self.schedule.now_ns + HEAL_NS_MAX
        self.run_for(4 * SECOND_NS)
        self.household.end_reminders()
        self.run_for(4 * SECOND_NS)
        while self.schedule.now_ns < deadline and not alarms.is_settled(
            filter(self._takes_part, self.machines)
        ):
            self.run_for(SECOND_NS // 5)

    def _rest(self, bound_ns: int, *, with_watchers: bool = False) -> None:
        """Run until no client waits and all nodes are at one index. Keys may still expire a moment later.

        `with_watchers` also waits for watchers: one that just changed nodes may have to catch up from disk.
        """
        deadline = self.schedule.now_ns + bound_ns
        self.run_for(SECOND_NS)
        while self.schedule.now_ns < deadline and (
            not self._is_at_rest() or (with_watchers and self.watches.behind(self.raft.commit_index))
        ):
            self.run_for(SECOND_NS // 5)

    def check_data(self) -> None:
        """Check that all members hold what the log says, and that it agrees with what the clients were told."""
        positions = {
            machine.name: self._position(machine) for machine in self.machines if self._takes_part(machine)
        }
        require(
            set(positions.values()) == {self.raft.commit_index},
            "convergence",
            f"applied {positions}, committed {self.raft.commit_index}",
        )
        for machine in self.machines:
            if self._takes_part(machine) and machine.process is not None:
                self._compare(machine.process)
        self.history.check_nothing_lost()
        self.counts["checked_register_reads"] += check_registers(self.history.writes, self.history.reads)

    def check_end(self) -> None:
        self.check_data()
        require(
            not self.boards.is_busy,
            "moved_card",
            f"cards still wait: {self.boards.describe()}; {self.describe()}",
        )
        untold = ", ".join(self._untold())
        require(not untold, "removed_is_told", f"{untold} was removed and does not know it")
        outdated = ", ".join(self.addresses.outdated(self._voters()))
        require(not outdated, "addresses_stored", f"the cluster has an old address of {outdated}")
        self.watches.check_end(self.raft.commit_index)
        self.clocks.check_end(list(filter(self._takes_part, self.machines)))
        if self.alarms is not None:
            self.alarms.check_end()
        for machine in self.faults.losses.must_be_out:
            kind = self.faults.losses.suspects[machine.name]
            require(machine.is_shut_out, "amnesia", f"{machine.name} ({kind}) takes part")

    def _compare(self, process: Process) -> None:
        """Check a process's state. If this is the first read of a damaged block, quarantine the node."""
        try:
            self.state.compare_hash(process)
            self.state.compare_content(process)
        except CorruptData as error:
            process.core.quarantine(str(error))

    def report(self) -> Report:
        counts = self.counts.copy()
        counts.update({f"fault_{kind}": count for kind, count in self.faults.counts.items()})
        counts.update({f"client_{kind}": count for kind, count in self.history.counts.items()})
        counts.update({f"network_{kind}": count for kind, count in self.network.counts.items()})
        counts.update({f"watch_{kind}": count for kind, count in self.watches.counts.items()})
        counts.update({f"lmdb_{kind}": count for kind, count in self.cards.counts.items()})
        counts.update({f"ring_{kind}": count for kind, count in self._ring_counts.items()})
        counts.update({f"log_{kind}": count for kind, count in self.reference.counts.items()})
        counts["committed_entries"] = self.raft.commit_index - 1
        counts["terms"] = len(self.raft.leaders)
        for name, checked in (("raft", self.raft.counts), ("promise", self.promises.counts)):
            counts.update({f"checked_{name}_{kind}": count for kind, count in checked.items()})
        if self.alarms is not None:
            counts.update({f"alarm_{kind}": count for kind, count in self.alarms.counts.items()})
        counts.update({f"broker_{kind}": count for kind, count in self.broker.counts.items()})
        counts.update({f"clock_{kind}": count for kind, count in self.clocks.counts.items()})
        counts["checked_hashes"] = self.state.hash_count
        for machine in self.machines:
            if machine.process is not None:
                self._count_process(machine.process, counts)
        simulated_s = self.schedule.now_ns / SECOND_NS
        digest = self._digest.hexdigest()
        shortfall = "" if self.plan.is_brief else self.shortfall()
        return Report(self.plan.seed, len(self.machines), simulated_s, counts, digest, shortfall=shortfall)

    def shortfall(self) -> str:
        """Return the required work that this seed has not done yet. A seed with little work proves little."""
        acknowledged = self.history.counts["acknowledged"]
        faults = self.faults.struck()
        lacking = [
            f"{acknowledged} of {ACKNOWLEDGED_MIN} writes acknowledged" * (acknowledged < ACKNOWLEDGED_MIN),
            f"{sum(faults.values())} of {FAULTS_MIN} faults" * (sum(faults.values()) < FAULTS_MIN),
            f"{len(faults)} of {FAULT_KINDS_MIN} kinds of faults" * (len(faults) < FAULT_KINDS_MIN),
            *(f"no {kind}" for kind in self.faults.overdue()),
        ]
        return ", ".join(filter(None, lacking))

    # events of processes (Watcher) -----------------------------------------------------------------------

    def started(self, process: Process) -> None:
        self.counts["starts"] += 1
        peers = process.core.contacts.peers
        known = [m.member_id for m in self.machines if m.member_id in peers]
        ordered = [*known, *(member for member in peers if member not in known)]
        addresses = {member: peers[member].peer_address for member in ordered}
        self.network.join(process, process.machine.address, addresses)
        for checker in self._checkers_of(process):
            checker.started(process)

    def peers_changed(self, process: Process, peers: Sequence[Member]) -> None:
        self.network.set_peers(process, {peer.member_id: peer.peer_address for peer in peers})

    def stepped(self, process: Process) -> None:
        if process.core.out_of_service_reason:
            return
        for checker in self._checkers_of(process):
            checker.stepped(process)

    def sending(self, process: Process, member: MemberId, frame: peer_pb2.Frame, *, is_bulk: bool) -> bool:
        for checker in self._checkers_of(process):
            checker.sending(process, member, frame)
        if frame.HasField("snapshot_reply"):
            self.counts["snapshots_sent"] += frame.snapshot_reply.installed
            self.counts["snapshots_failed"] += frame.snapshot_reply.failed
        data = self.faults.maul(frame).SerializeToString(deterministic=True)
        return self.network.send(process.station, member, data, "bulk" if is_bulk else "live")

    def deliver(self, process: Process, member: MemberId, frame: peer_pb2.Frame) -> None:
        checkers = self._checkers_of(process)
        for checker in checkers:
            checker.before_frame(process, member, frame)
        process.core.on_frame(member, frame)
        if not process.core.out_of_service_reason:
            for checker in checkers:
                checker.after_frame(process, member, frame)

    def applied(self, process: Process, applied: Applied) -> None:
        applied = singly(applied)
        for checker in self._checkers_of(process):
            checker.applied(process, applied)

    def address_setter(self, process: Process) -> AddressSetter:
        return NoSetter() if self.home is None else self.home.address.setter(process)

    def traced(self, machine: Machine, line: str) -> None:
        kind = line.split(" ", 1)[0]
        self.counts[f"event_{kind}"] += 1
        is_shut_out = kind in ("quarantined", "diverged")
        if is_shut_out and not self.faults.is_suspect(machine):
            raise CheckFailed("amnesia", f"{machine.name} lost nothing and is shut out: {line}")
        machine.is_shut_out |= is_shut_out
        machine.is_removed |= kind == "removed"
        text = f"{self.schedule.now_ns:>14} {machine.name} {line}"
        self._digest.update(text.encode())
        if self._trace is not None:
            self._trace(text)

    def passing_job(self, process: Process, name: str, phase: str) -> None:
        self.counts[f"job_{name}_{phase}"] += 1
        if (name, phase) == ("store", "after"):
            try:
                check_segments(process)
            except CorruptData as error:
                # Damage that a fault has made is left for the node to find.
                is_damaged = Reason.DAMAGED.excuses(self.faults.is_suspect(process.machine), self.counts)
                require(is_damaged, "segments_are_whole", f"{process.machine.name}: {error}")
        self.on_job(process, name, phase)

    def crashing(self, process: Process, phase: str) -> None:
        self.counts[f"crash_{phase}"] += 1

    def died(self, process: Process) -> None:
        self.traced(process.machine, "died")
        self._count_process(process, self.counts)
        self.network.leave(process)
        for client in self.clients:
            client.process_died(process)
        if process.machine.disk.fail_next_commit:
            process.machine.disk.fail_next_commit = False

    def ended_by_itself(self, process: Process) -> None:
        self._start_again(process.machine)

    def _start_again(self, machine: Machine) -> None:
        """Restart a process that ended, as the service manager does."""
        delay_ns = machine.rng.randint(100, 2_000) * MILLISECOND_NS
        self.schedule.after(delay_ns, lambda: self.restart(machine))

    def crashed_by_itself(self, process: Process, error: Exception) -> None:
        if isinstance(error, CheckFailed):
            raise error
        raise CheckFailed("no_bug", f"{process.machine.name}: {type(error).__name__}: {error}") from error

    # helpers ---------------------------------------------------------------------------------------------

    def switch_off(self, machine: Machine) -> None:
        """Crash a machine and keep it off until `switch_on`, even if an earlier fault has planned its restart."""
        self._switched_off.add(machine)
        machine.crash()

    def switch_on(self, machine: Machine) -> None:
        self._switched_off.remove(machine)
        self.restart(machine)

    def restart(self, machine: Machine) -> None:
        """Start the machine, unless it is running or must stay off."""
        is_out = machine.is_shut_out or machine.is_removed or machine.is_gone
        if machine.process is not None or is_out or machine in self._switched_off:
            return
        self.traced(machine, "starts")
        try:
            machine.start(self)
        except CheckFailed:
            raise
        except CorruptData as error:
            self.traced(machine, f"quarantined reason={error}")
        except StorageFailed as error:
            self.traced(machine, f"ended reason={error}")
            self._start_again(machine)
        except Exception as error:
            raise CheckFailed("no_bug", f"{machine.name} does not start: {error}") from error

    def copy(self, machine: Machine, disk: MemoryDisk) -> None:
        """Start a second process with the machine's identity on a copy of its disk."""
        rng = self._rng(f"{machine.name}-copy")
        clock = MachineClock(self.schedule, boot_offset_ns=0, wall_offset_ns=0)
        copy = Machine(
            replace(machine.member, name=f"{machine.name}-copy"),
            machine.cluster,
            self.schedule,
            rng,
            speed=draw_speed(rng),
            clock=clock,
            disk=disk,
            station=rng.getrandbits(63) + 1,
        )
        self.copies.append(copy)
        self.views[copy.station] = DiskView(copy)
        self.restart(copy)

    def add_machine(self, name: str) -> Machine:
        """Implement the method of members.Site."""
        number = len(self._by_id) + 1
        rng = self._rng(f"machine-{number}")
        member_id = MemberId(rng.getrandbits(63) + 1)
        member = Member(member_id, name, 0, f"10.0.2.{number}:7441", is_voter=False)
        machine = self._machine(member, self.machines[0].cluster, rng)
        self._by_id[member_id] = machine
        self.views[machine.station] = DiskView(machine)
        return machine

    def connect_machine(self, machine: Machine, configuration: Configuration) -> None:
        """Implement the method of members.Site."""
        machine.known = configuration
        machine.phone = self.phone
        self.machines.append(machine)
        self.restart(machine)

    def leader(self) -> Machine | None:
        return leader_among(self.machines)

    def _checkers_of(self, process: Process) -> Sequence[Checker]:
        return self.checkers if process.machine.cluster.cluster_id == self.cluster_id else ()

    def _is_at_rest(self) -> bool:
        taking_part = [machine for machine in self.machines if self._takes_part(machine)]
        positions = {self._position(machine) for machine in taking_part}
        return (
            positions == {self.raft.commit_index}
            and not any(client.is_busy for client in self.clients)
            and self.leader() is not None
            and not self._untold()
            and not self.addresses.outdated(taking_part)
            and not self.boards.is_busy
        )

    def _probe(self) -> None:
        """Check that the cluster takes a new write within a few seconds."""
        require(bool(self._voters()), "liveness", f"no member runs; cards: {self.boards.describe()}")
        probe = self._new_probe()
        acknowledged = self.history.counts["acknowledged"]
        self.clients.append(probe)
        probe.start()
        deadline = self.schedule.now_ns + PROBE_NS_MAX
        while self.schedule.now_ns < deadline and self.history.counts["acknowledged"] == acknowledged:
            self.run_for(SECOND_NS // 20)
        probe.is_stopped = True
        require(
            self.history.counts["acknowledged"] > acknowledged,
            "liveness",
            "everything was mended, and no write is taken; " + self.describe(),
        )

    def _new_probe(self) -> Client:
        return Client(
            999, self._voters(), self.history, self.schedule, self._rng("probe"), think_ns_max=SECOND_NS // 20
        )

    def describe(self) -> str:
        """Describe the state of each machine, for a failure message."""
        parts = []
        for machine in self.machines:
            if machine.process is None:
                parts.append(f"{machine.name}: down")
                continue
            core = machine.process.core
            engine = core.engine
            parts.append(
                f"{machine.name}: {core.role.value} term {engine.term} leader {core.leader_name() or 'none'} commit "
                f"{engine.commit_index} applied {engine.applied_index} durable {core.log.durable_index} last "
                f"{core.log.last_index} anchor {core.log.anchor.index} connected {len(engine.connected)}"
            )
        return "; ".join(parts)

    def _voters(self) -> list[Machine]:
        return [machine for machine in self.machines if self._takes_part(machine)]

    def _takes_part(self, machine: Machine) -> bool:
        is_member = self.membership().member(machine.member_id) is not None
        return is_member and not machine.is_shut_out and not machine.is_gone

    def membership(self) -> Configuration:
        """Return the latest membership that any process has applied."""
        processes = [machine.process for machine in self.machines if machine.process is not None]
        known = [process.core.state.configuration for process in processes]
        founders = founding_configuration(self.machines[0].cluster.members)
        return max((founders, *known), key=lambda configuration: configuration.version)

    def _untold(self) -> list[str]:
        """Return the names of running nodes that do not know yet that they were removed."""
        removed = self.membership().removed
        return [
            machine.name
            for machine in self.machines
            if machine.member_id in removed
            and not (machine.is_removed or machine.is_gone or machine.is_shut_out)
            and not self._knows_no_member(machine)
        ]

    def _knows_no_member(self, machine: Machine) -> bool:
        """Return whether each peer of a node was removed or never admitted. It then has nobody to ask."""
        peers = set(machine.process.core.contacts.peers) if machine.process else set()
        return bool(peers) and peers.isdisjoint(one.member_id for one in self.membership().members)

    def _position(self, machine: Machine) -> int:
        return 0 if machine.process is None else machine.process.core.engine.applied_index

    def _count_process(self, process: Process, counts: Counter[str]) -> None:
        core = process.core
        counts.update({f"dropped_{reason}": count for reason, count in core.engine.dropped_count.items()})
        counts["cycles"] += process.run_count

    def _machine(self, member: Member, cluster: ClusterOptions, rng: random.Random) -> Machine:
        clock = MachineClock(
            self.schedule,
            boot_offset_ns=rng.randint(0, 1_000) * SECOND_NS,
            wall_offset_ns=rng.randint(-500, 500) * MILLISECOND_NS,
        )
        speed: DiskSpeed = draw_speed(rng)
        machine_rng = self._rng(member.name)
        disk = self._disk(self._rng(f"{member.name}/disk"))
        machine = Machine(member, cluster, self.schedule, machine_rng, speed=speed, clock=clock, disk=disk)
        if self.plan.is_tiny is None:
            machine.wake_us_max = self._rng(f"{member.name}/loop").choice(WAKE_US_MAX)
        return machine

    def _disk(self, rng: random.Random) -> MemoryDisk:
        is_on_lmdb = self.plan.is_on_lmdb
        seed = self.plan.seed
        is_lmdb = seed % LMDB_EVERY == LMDB_EVERY - 1 if is_on_lmdb is None else is_on_lmdb
        return LmdbDisk(self.cards, rng, self._ring_counts) if is_lmdb else RingDisk(rng, self._ring_counts)

    def _rng(self, purpose: str) -> random.Random:
        """Return a random source seeded by text. Python hashes it with SHA-512, independent of PYTHONHASHSEED."""
        return random.Random(f"{self.plan.seed}/{purpose}")


def _cluster(rng: random.Random, size: int, *, is_tiny: bool, is_journal_automatic: bool) -> ClusterOptions:
    members = tuple(
        Member(MemberId(rng.getrandbits(63) + 1), f"node-{number}", number, f"10.0.0.{number}:7441")
        for number in range(1, size + 1)
    )
    keep = rng.choice((0, 0, 1_000, 8_000)) if is_tiny else 1 << 26
    node = NodeOptions(
        journal_bytes_max=rng.choice((1_500, 6_000, 20_000)) if is_tiny else 1 << 28,
        is_journal_automatic=is_journal_automatic,
        watch_keep_bytes=keep,
        checkpoint_bytes_min=rng.choice((300, 1_500, 6_000)) if is_tiny else 1 << 20,
    )
    consensus = ConsensusOptions(hot_bytes_max=rng.choice((0, 1_000, 10_000)) if is_tiny else 1 << 24)
    state = StateOptions(
        page_bytes=rng.choice((128, 512)), segments=SMALL_SEGMENTS, summaries=SMALL_SUMMARIES
    )
    return ClusterOptions(ClusterId(rng.getrandbits(63) + 1), members, node, consensus, state)
