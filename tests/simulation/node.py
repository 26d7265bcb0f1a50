"""A machine and the process on it: the production NodeCore with simulated workers, links and clocks.

Invariant: every call into the core goes through `Process.call`, one at a time, with this machine's clock as
PySyncObj's. The checkers run after each. A paused process finds in order what it missed when it resumes.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Mapping, Sequence
from typing import Protocol

from msgspec import Struct

from appliance.alarms.interfaces import NoSender, NotificationSender
from appliance.alarms.jobs import AlarmJobs
from appliance.consensus import ConsensusOptions
from appliance.consensus.events import ConsensusEvent
from appliance.errors import CorruptData, StorageFailed
from appliance.model import ClusterId, Configuration, Member, MemberId
from appliance.replication.core import NodeCore
from appliance.replication.hooks import NodeHooks
from appliance.replication.identity import Self
from appliance.replication.options import NodeOptions
from appliance.replication.serving.interfaces import AddressSetter
from appliance.state import Applied, StateOptions
from raftberry.internal.v1 import peer_pb2
from tests.simulation.disk import DiskSpeed, SimWorkers
from tests.simulation.lmdb_disk import open_disk
from tests.simulation.ring_disk import RingDisk
from tests.simulation.schedule import MICROSECOND_NS, MILLISECOND_NS, Action, MachineClock, Schedule
from tests.simulation.slow_apply import SlowApply
from tests.simulation.wakeups import WakeupCheck
from tests.storage.memory import MemoryDisk

WAKE_US_MAX = (40, 300, 2_000, 0)
CALLS_PER_CHECK_MAX = 60
"""The most events between two checks for missed wake-ups. A check costs as much as ten events."""

TURNS_PER_EVENT = 3
"""The iterations of a busy loop until it has handled a frame, a request or a thread's result. A timer needs one."""


class Phone(Protocol):
    def sender(self, process: Process) -> NotificationSender:
        """Return the sender for the messages of a process."""


class Watcher(Protocol):
    """The world, as a process sees it: it is told of every event, and carries the frames."""

    def started(self, process: Process) -> None: ...

    def peers_changed(self, process: Process, peers: Sequence[Member]) -> None: ...

    def stepped(self, process: Process) -> None: ...

    def sending(self, process: Process, member: MemberId, frame: peer_pb2.Frame, *, is_bulk: bool) -> bool:
        """Send the frame, after the checkers have seen it. Return whether the lane took it."""

    def deliver(self, process: Process, member: MemberId, frame: peer_pb2.Frame) -> None:
        """Hand a frame to the process's core. The checkers see it before and after."""

    def applied(self, process: Process, applied: Applied) -> None: ...

    def address_setter(self, process: Process) -> AddressSetter: ...

    def traced(self, machine: Machine, line: str) -> None: ...

    def passing_job(self, process: Process, name: str, phase: str) -> None: ...

    def crashing(self, process: Process, phase: str) -> None:
        """Handle a crash. `phase` says where it meets the commits (SimWorkers.phase)."""

    def died(self, process: Process) -> None: ...

    def ended_by_itself(self, process: Process) -> None:
        """Handle a process that ended without a bug: the service manager starts it again."""

    def crashed_by_itself(self, process: Process, error: Exception) -> None: ...


class ClusterOptions(Struct, frozen=True):
    """The options, which are the same on every machine."""

    cluster_id: ClusterId
    members: tuple[Member, ...]
    node: NodeOptions
    consensus: ConsensusOptions
    state: StateOptions


class Machine:
    """A machine's disk, clocks and identity, which outlast its processes."""

    def __init__(
        self,
        member: Member,
        cluster: ClusterOptions,
        schedule: Schedule,
        rng: random.Random,
        *,
        speed: DiskSpeed,
        clock: MachineClock,
        disk: MemoryDisk,
        station: int = 0,
    ) -> None:
        """Create a machine. A copy of another machine has its own `station`; peers have the original's address."""
        self.member = member
        self.cluster = cluster
        self.schedule = schedule
        self.rng = rng
        self.member_id = member.member_id
        self.name = member.name
        self.disk = disk
        self.speed = speed
        self.clock = clock
        self.station = station or member.member_id
        self.process: Process | None = None
        self.flipped: dict[int, tuple[bytes, bytes]] = {}
        """Index -> (damaged, as written) of the entries in which a bit flipped at rest."""

        self.lost_disk: MemoryDisk | None = None
        """The disk's content before an older image replaced it."""

        self.wake_us_max = WAKE_US_MAX[0]
        """The longest time that its loop does other work before the scheduler runs. On a slow board more events
        arrive meanwhile. With 0, the scheduler runs at the end of each event."""

        self.is_shut_out = False
        """True if its peers found that it lost data. The simulation assumes that it remembers this after a
        restart."""

        self.start_count = 0
        self.address = member.peer_address
        self.dead_name = ""
        """The name and port that it announces instead of its address, and that nothing resolves."""

        self.reached: Mapping[MemberId, str] = {}
        """The hints at which its peers last answered, from the identity file."""

        self.known = Configuration(1, cluster.members)
        """The members in the identity file: those that it was told when it joined, and later changes."""

        self.superseded: tuple[ClusterId, ...] = ()
        """The clusters that it tells to stand by, from the identity file."""

        self.is_gone = False
        """True if the board is dead."""

        self.phone: Phone | None = None
        """The phone that gets its messages about alarms."""

        self.is_removed = False
        """True if it was told that it is not a member any more. It remembers this after a restart."""

    @property
    def is_up(self) -> bool:
        return self.process is not None

    def start(self, watcher: Watcher) -> Process:
        assert self.process is None
        self.start_count += 1
        process = self.process = Process(self, watcher)
        try:
            process.begin()
        except Exception:
            self.process = None
            process.is_alive = False
            raise
        return process

    def crash(self, *, is_kernel_finishing: bool = False) -> None:
        """End the process as a power failure or kill -9 does: uncommitted data is lost."""
        process = self.process
        if process is None:
            return
        watcher = process.watcher
        watcher.crashing(process, process.workers.phase(is_kernel_finishing=is_kernel_finishing))
        if is_kernel_finishing:
            process.workers.finish_in_kernel()
        elif isinstance(self.disk, RingDisk):
            process.workers.tear_in_kernel(self.disk.tear)
        self.process = None
        process.is_alive = False
        watcher.died(process)


class Process:
    def __init__(self, machine: Machine, watcher: Watcher) -> None:
        self.machine = machine
        self.watcher = watcher
        self.member = machine.member_id
        self.station = machine.station
        self.is_alive = True
        self.is_paused = False
        self.incarnation = machine.start_count
        self._missed: deque[Action] = deque()
        self._resumed_ns: int | None = None
        self._is_run_planned = False
        self._calls_until_check = 0
        self._timer_ns: int | None = None
        self._due_ns = 0
        self._seen: tuple[object, ...] = ()
        self._schedule = machine.schedule
        self.workers = SimWorkers(self, machine.schedule, machine.rng, machine.speed)
        self.run_count = 0
        self._slow_apply: SlowApply | None = None
        self._loop_wait_ns = 0
        self._cpu_percent = 0
        self._cpu_ns = self._cpu_counted_ns = 0
        self._turns: deque[list[Action]] = deque()
        """The events of the next iterations of a busy loop. It is empty while the loop is prompt."""

    def begin(self) -> None:
        machine = self.machine
        cluster = self.machine.cluster
        self.nonce = machine.rng.getrandbits(63) + 1
        active.now_s = machine.clock.monotonic_ns() / 1e9
        journal, store = open_disk(machine.disk)
        self.core = NodeCore(
            Self(
                self.member,
                machine.name,
                cluster.cluster_id,
                machine.known.members,
                self.nonce,
                "simulation",
                machine.known.version,
                machine.dead_name or machine.address,
                superseded=machine.superseded,
                reached=machine.reached,
            ),
            journal,
            store,
            workers=self.workers,
            hooks=NodeHooks(
                send=self._send,
                wake=self.wake,
                cpu_ns=self._count_cpu,
                is_clock_synchronized=lambda: machine.clock.is_synchronized,
                address_setter=self.watcher.address_setter(self),
                on_members_heard=self._remember_members,
                on_reached=self._remember_reached,
                on_peers_changed=lambda peers: self.watcher.peers_changed(self, peers),
            ),
            clock=machine.clock,
            rng=machine.rng,
            options=cluster.node,
            consensus_options=cluster.consensus,
            state_options=cluster.state,
        )
        self.alarm_jobs = AlarmJobs(self.core, machine.phone.sender(self) if machine.phone else NoSender())
        self.core.events.listeners.append(self._on_event)
        self.core.applied_listeners.append(lambda applied: self.watcher.applied(self, applied))
        self.watcher.started(self)
        self.wake()
        # The check runs jobs out of turn, which could hide a fault. So half of the processes go without it.
        self._wakeups = WakeupCheck(self.core, self.alarm_jobs.sender) if machine.rng.random() < 0.5 else None

    def _remember_reached(self, reached: Mapping[MemberId, str]) -> None:
        self.machine.reached = reached

    def _remember_members(self, members: Sequence[Member], version: int) -> None:
        self.machine.known = Configuration(version, tuple(members))

    # the loop --------------------------------------------------------------------------------------------

    def call(self, action: Action) -> None:
        if self._turns:
            self._turns[-1].append(action)
        else:
            self._call(action)

    def _call(self, action: Action) -> None:
        if not self.is_alive:
            return
        if self.is_paused:
            self._missed.append(action)
            return
        active.now_s = self.machine.clock.monotonic_ns() / 1e9
        try:
            action()
            if self._is_run_planned and not self.machine.wake_us_max and self.is_alive:
                self._run_jobs()
        except CorruptData as error:
            self.core.quarantine(str(error))
        except StorageFailed as error:
            self._end(error)
        except Exception as error:  # noqa: BLE001 - the top of the loop: it ends the process, and the run is told
            self.watcher.crashed_by_itself(self, error)
            return
        if self.is_alive:
            self._look()
            self._check_wakeups()

    def _check_wakeups(self) -> None:
        self._calls_until_check -= 1
        if self._wakeups is not None and self._calls_until_check < 0 and self.is_alive and not self.is_paused:
            self._calls_until_check = self.machine.rng.randrange(CALLS_PER_CHECK_MAX)
            # The checkers may have called other processes, and left PySyncObj with their clock.
            active.now_s = self.machine.clock.monotonic_ns() / 1e9
            self._wakeups.run()

    def _look(self) -> None:
        """Call the checkers if anything that they look at has changed."""
        core = self.core
        disk = self.machine.disk
        engine = core.engine
        log = core.log
        seen = (
            engine.is_leader, engine.term, engine.commit_index, engine.applied_index, log.durable_index,
            log.last, log.anchor, core.state.position, disk.state, disk.image,
        )  # fmt: skip
        if seen != self._seen:
            self._seen = seen
            try:
                self.watcher.stepped(self)
            except CorruptData as error:  # a checker read the spoiled record before the node did
                core.quarantine(str(error))

    def pause(self) -> None:
        """Stop the process, as SIGSTOP does."""
        self.is_paused = True

    def set_apply_time(self, entry_ns: int) -> None:
        """Let each entry take this time to apply. 0 is the usual speed."""
        if self._slow_apply is None:
            self._slow_apply = SlowApply(self.core, self._schedule, self.call, entry_ns)
        self._slow_apply.entry_ns = entry_ns

    def set_loop_wait(self, wait_ns: int, *, cpu_percent: int) -> None:
        """Let work wait for the loop, while the process uses this part of a core: all of it under its own load."""
        self._count_cpu()
        self._loop_wait_ns, self._cpu_percent = wait_ns, cpu_percent
        if wait_ns and not self._turns:
            self._turns.extend([] for _ in range(TURNS_PER_EVENT))
            self._turn()

    def _turn(self) -> None:
        """Run one iteration of a busy loop, or all that are left if it is busy no longer."""
        if self._loop_wait_ns and self.is_alive:
            actions = self._turns.popleft()
            self._turns.append([])
            # At a random moment, a third of the longest iteration is left on average.
            self._schedule.after(self.machine.rng.randint(1, 3 * self._loop_wait_ns), self._turn)
        else:
            actions = [action for turn in self._turns for action in turn]
            self._turns.clear()
        for action in actions:
            self._call(action)

    def _count_cpu(self) -> int:
        self._cpu_ns += (self._schedule.now_ns - self._cpu_counted_ns) * self._cpu_percent // 100
        self._cpu_counted_ns = self._schedule.now_ns
        return self._cpu_ns

    def was_paused_within(self, duration_ns: int) -> bool:
        """Return whether the process is paused, or was within the last `duration_ns`."""
        resumed_ns = self._resumed_ns
        return self.is_paused or (resumed_ns is not None and self._schedule.now_ns - resumed_ns < duration_ns)

    def resume(self) -> None:
        """Resume the process, as SIGCONT does. Everything that waited arrives at once."""
        if not self.is_alive or not self.is_paused:
            return
        self.is_paused = False
        self._resumed_ns = self._schedule.now_ns
        self.workers.start_next()
        missed = self._missed
        self._missed = deque()
        while missed and self.is_alive:
            self._call(missed.popleft())

    def wake(self) -> None:
        if not self._is_run_planned:
            self._is_run_planned = True
            delay_us = self.machine.rng.randint(1, self.machine.wake_us_max or 1)
            self._schedule.after(delay_us * MICROSECOND_NS, lambda: self._call(self._run_planned_jobs))

    def _run_planned_jobs(self) -> None:
        if self._is_run_planned:
            self._run_jobs()

    def _run_jobs(self) -> None:
        self._is_run_planned = False
        self.run_count += 1
        scheduler = self.core.scheduler
        scheduler.run()
        clock = self.machine.clock
        delay_ns = clock.real_ns(scheduler.next_run_ns - clock.monotonic_ns())
        self._due_ns = self._schedule.now_ns + max(delay_ns, MILLISECOND_NS)
        self._set_timer()

    def _set_timer(self) -> None:
        """Set the timer, unless an earlier one is set: that one sets the next when it fires too early."""
        if self._timer_ns is None or self._due_ns < self._timer_ns:
            due_ns = self._timer_ns = self._due_ns
            self._schedule.at(due_ns, lambda: self._fire(due_ns))

    def _fire(self, timer_ns: int) -> None:
        if timer_ns != self._timer_ns or not self.is_alive:
            return
        self._timer_ns = None
        if self._schedule.now_ns < self._due_ns:
            self._set_timer()
        elif self._turns:
            self._turns[0].append(self._run_jobs)
        else:
            self._call(self._run_jobs)

    def _send(self, member: MemberId, frame: peer_pb2.Frame, is_bulk: bool) -> bool:
        return self.watcher.sending(self, member, frame, is_bulk=is_bulk)

    def _on_event(self, event: ConsensusEvent) -> None:
        self.watcher.traced(self.machine, str(event))

    # called by the disk ----------------------------------------------------------------------------------

    def on_job(self, name: str, phase: str) -> None:
        self.watcher.passing_job(self, name, phase)

    def _end(self, error: StorageFailed) -> None:
        """End the process without answering: a failed commit is fatal."""
        self.watcher.traced(self.machine, f"ended reason={error}")
        self.machine.crash()
        self.watcher.ended_by_itself(self)

    # called by the network, within `call` ----------------------------------------------------------------

    def hello(self, to_member: MemberId) -> bytes:
        return self.core.hello(to_member).SerializeToString(deterministic=True)

    def check_hello(self, data: bytes) -> peer_pb2.Refusal | None:
        return self.core.check_hello(peer_pb2.Frame.FromString(data))

    def on_frame(self, member: MemberId, data: bytes) -> None:
        self.watcher.deliver(self, member, peer_pb2.Frame.FromString(data))

    def on_receiving(self, member: MemberId, size_bytes: int) -> None:
        self.core.on_receiving(member, size_bytes)

    def on_caller(self, member: MemberId, host: str) -> None:
        self.core.contacts.note_caller(member, host)

    def on_reached(self, member: MemberId, address: str) -> None:
        self.core.contacts.note_reached(member, address)

    def on_up(self, member: MemberId) -> None:
        self.core.on_up(member)

    def on_down(self, member: MemberId) -> None:
        self.core.on_down(member)

    def on_refused(self, refusal: peer_pb2.Refusal) -> None:
        self.core.on_refused(refusal)


class Active:
    """The time that PySyncObj reads: that of the machine whose code runs. It stands still during a call."""

    now_s = 0.0

    def seconds(self) -> float:
        return self.now_s


active = Active()
