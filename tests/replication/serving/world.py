"""Machines in a network with ARP, each with a real ServingKeeper. Raft is reduced to a leader and a list of changes."""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import suppress
from types import SimpleNamespace
from typing import Any, Final, cast

from appliance.consensus import ConsensusOptions
from appliance.errors import NotApplied
from appliance.model import ClusterId, Member, MemberId
from appliance.replication.identity import Self
from appliance.replication.scheduler import Event, Scheduler
from appliance.replication.serving.interfaces import Reply, Request, Result
from appliance.replication.serving.keeper import ServingKeeper
from appliance.replication.serving.lease import LIFETIME_NS
from appliance.state.settings.operations import set_address, set_broker
from appliance.state.settings.table import SettingsTable
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from raftberry.internal.v1 import command_pb2, peer_pb2
from raftberry.internal.v1.settings_pb2 import BrokerSwitches

ADDRESS: Final = "192.0.2.50"
STEP_NS: Final = 50 * MILLISECOND_NS
ANSWER_NS: Final = 300 * MILLISECOND_NS


class Machine:
    """A Pi. It is also the node that its keeper sees, and the keeper's setter."""

    consensus_options = ConsensusOptions()
    is_held = False
    log = SimpleNamespace(read=lambda _: [])
    position = SimpleNamespace(index=0)

    def __init__(self, world: World, number: int) -> None:
        self.world = world
        self.number = number
        self.member = Member(MemberId(number), f"pi-{number}", number, "")
        self.me = Self(MemberId(number), self.member.name, ClusterId(1), (), world.nonces.getrandbits(63), "")
        self.clock = self.engine = self.writes = self.state = self.contacts = self
        self.segment = 0
        """Machines of one segment hear each other's ARP."""

        self.has_link = True
        self.is_filtered = False
        """Whether a firewall cuts it off from its peers, while ARP passes."""

        self.has_unit = True
        self.commit_busy_ns = 0
        self.expires_ns = 0
        self.taken_count = 0
        self.boot_count = 0
        self.applied_count = 0
        self.start()

    def start(self) -> None:
        self.is_running = True
        self.is_hanging = False
        self.boot_count += 1
        self.settings = SettingsTable()
        known = self.applied_count
        self.applied_count = 0
        self.apply_to(known)
        self.confirmed_at_ns: int | None = None
        self.inbox: list[tuple[int, Callable[[], None]]] = []
        self._reply: tuple[int, Callable[[], None]] | None = None
        self.scheduler = Scheduler(cast(Any, self), lambda: None)
        self._seen = (0, False)
        self.keeper = ServingKeeper(
            cast(Any, self), self, boot_count=self.boot_count, commit_busy_ns=lambda: self.commit_busy_ns
        )

    def cut_power(self) -> None:
        self.is_running = False
        self.expires_ns = 0

    @property
    def is_awake(self) -> bool:
        return self.is_running and not self.is_hanging

    @property
    def has_address(self) -> bool:
        return self.expires_ns > self.world.now_ns

    def reaches(self, other: Machine) -> bool:
        return other is self or (self.hears_arp_of(other) and not (self.is_filtered or other.is_filtered))

    def hears_arp_of(self, other: Machine) -> bool:
        return self.has_link and other.has_link and self.segment == other.segment

    def apply_to(self, count: int) -> None:
        for operation in self.world.log[self.applied_count : count]:
            with suppress(NotApplied):
                self.settings.apply(operation.change_settings)
        self.applied_count = count

    def run(self) -> None:
        now_ns = self.world.now_ns
        # After a hang, the timer may fire before the sockets are read.
        self.run_jobs()
        while self.inbox and self.inbox[0][0] <= now_ns:
            self.inbox.pop(0)[1]()
        if self._reply is not None and self._reply[0] <= now_ns:
            _, finish = self._reply
            self._reply = None
            finish()
        self.run_jobs()

    def run_jobs(self) -> None:
        """Give the keeper the events of a node, and run it if one of them or its timer asks for that."""
        seen = self.applied_count, self.is_leader
        if seen != self._seen:
            self.scheduler.emit(Event.LEADERSHIP if seen[0] == self._seen[0] else Event.ADMINISTERED)
            self._seen = seen
        self.scheduler.run()

    # the node

    def monotonic_ns(self) -> int:
        return self.world.now_ns

    def confirmed_ns(self) -> int | None:
        return self.confirmed_at_ns

    @property
    def has_committed_in_term(self) -> bool:
        return self.world.leader is self

    is_leader = has_committed_in_term

    @property
    def term(self) -> int:
        return self.world.term

    @property
    def members(self) -> dict[MemberId, Member]:
        return self.world.members

    def name_of(self, member_id: MemberId) -> str:
        return f"pi-{member_id}"

    def propose_own(self, operations: list[command_pb2.Operation]) -> None:
        self.world.log += operations

    def send_frame(self, member_id: MemberId, fill: Callable[[peer_pb2.Frame], None]) -> bool:
        other = self.world.machines[member_id - 1]
        if other.is_running and self.reaches(other):
            frame = peer_pb2.Frame(boot_count=self.boot_count)
            fill(frame)
            arrival_ns = self.world.now_ns + self.world.rng.randrange(2) * STEP_NS
            other.inbox.append((arrival_ns, lambda: other.keeper.on_lease_report(self.me.member_id, frame)))
        return True

    # the setter

    def request(self, request: Request, address: str, done: Callable[[Reply], None]) -> None:
        assert self._reply is None
        reply = self._do(request)
        took_ns = ANSWER_NS if request is Request.ASK and reply.result is Result.DONE else 0
        self._reply = (self.world.now_ns + took_ns, lambda: done(reply))

    def _do(self, request: Request) -> Reply:
        world = self.world
        if request is Request.RELEASE:
            self.expires_ns = 0
        elif not (self.has_unit and self.has_link):
            return Reply(Result.UNABLE, "no link" if self.has_unit else "no unit")
        elif request is Request.ASK:
            others = [
                one for one in world.machines + world.neighbours if one is not self and self.hears_arp_of(one)
            ]
            if world.has_stranger or any(one.has_address for one in others):
                return Reply(Result.TAKEN, "02:00:00:00:00:01")
        elif request is not Request.CHECK:
            self.taken_count += not self.has_address
            # Linux looks for expired addresses once a second.
            self.expires_ns = world.now_ns + LIFETIME_NS + world.rng.randrange(SECOND_NS)
            if request is Request.ANNOUNCE:
                world.learned[self.segment] = self
        return Reply(Result.DONE)

    def close(self) -> None:
        self._reply = None
        self.expires_ns = 0


class World:
    def __init__(self, size: int, seed: int = 0) -> None:
        self.rng = random.Random(seed)
        self.nonces = random.Random(seed)
        self.neighbours: list[Machine] = []
        """The machines of another cluster in the same network."""

        self.now_ns = 1_000 * SECOND_NS
        self.log: list[command_pb2.Operation] = []
        self.has_stranger = False
        """Whether a machine outside the cluster answers for the address."""

        self.learned: dict[int, Machine] = {}
        """The machine that the devices of each segment send to."""

        self.leader: Machine | None = None
        self.term = 0
        self._elected_ns = 0
        self._named: dict[int, tuple[int, int]] = {}
        self.machines = [Machine(self, number) for number in range(1, size + 1)]
        self.members = {one.me.member_id: one.member for one in self.machines}

    def with_address(self) -> World:
        self.log.append(set_address(ADDRESS))
        self.run(4)
        return self

    def with_broker(self) -> World:
        self.log.append(set_broker(BrokerSwitches(is_on=True)))
        self.run(2)
        return self

    def holders(self) -> list[Machine]:
        return [one for one in self.machines if one.has_address and one.has_link]

    def majority(self) -> list[Machine]:
        awake = [one for one in self.machines if one.is_awake and one.me.member_id in self.members]
        voter_count = sum(member.is_voter for member in self.members.values())
        groups = ([other for other in awake if one.reaches(other)] for one in awake)
        return next((group for group in groups if 2 * len(self.voters(group)) > voter_count), [])

    def voters(self, machines: list[Machine]) -> list[Machine]:
        return [one for one in machines if self.members[one.me.member_id].is_voter]

    def depose(self) -> None:
        self.leader = None
        self._elected_ns = self.now_ns + self.rng.randrange(500, 1_500) * MILLISECOND_NS

    def run(self, seconds: float, check: Callable[[], None] = lambda: None) -> None:
        for _ in range(round(seconds * SECOND_NS / STEP_NS)):
            self.now_ns += STEP_NS
            self._replicate()
            for machine in self.rng.sample(self.machines, len(self.machines)):
                if machine.is_awake:
                    machine.run()
                    self._check_epoch(machine)
            check()

    def _replicate(self) -> None:
        majority = self.majority()
        if not majority or (self.leader is not None and self.leader not in majority):
            self.depose()
        elif self.leader is None and self.now_ns >= self._elected_ns:
            self.leader = self.rng.choice(self.voters(majority))
            self.term += 1
        if self.leader is not None:
            for machine in majority:
                machine.confirmed_at_ns = self.now_ns
                machine.apply_to(len(self.log))

    def _check_epoch(self, machine: Machine) -> None:
        if epoch := machine.keeper.duty.epoch:
            boot = (machine.number, machine.boot_count)
            assert self._named.setdefault(epoch, boot) == boot, "two boots serve in one epoch"
