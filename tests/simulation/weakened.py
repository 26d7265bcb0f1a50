"""A lasting weakness of some voters under a steady load. The other faults end before a cluster would heal itself.

While a majority is healthy, its writes commit and alarms are sent within a bound. While a node's writes do not commit,
or a slow node leads, a problem says so. And whoever is weak, leadership does not circle. Writes go on even if all cards
are cheap ones.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from enum import Enum, auto
from typing import TYPE_CHECKING

from appliance.consensus.slow_link import PERIOD_NS_MIN
from appliance.node.status.leader_problems import slow_leader_problem
from appliance.node.status.waiting_writes import waiting_problem
from appliance.replication.writes.group_commit import Timing
from appliance.replication.writes.next_entry import NextEntry
from appliance.replication.writes.outcome import Done, Outcome
from appliance.replication.writes.pauses import Pause
from appliance.state import OperationResult
from appliance.state.operations import put_key
from appliance.times.nanoseconds import TIME_MAX
from raftberry.internal.v1.command_pb2 import Operation
from tests.simulation.failure import CheckFailed, require
from tests.simulation.history import Attempted
from tests.simulation.node import Machine, Process
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS
from tests.simulation.workload import KEYS, Client, Sent

if TYPE_CHECKING:
    from tests.simulation.world import World

STEP_NS = 250 * MILLISECOND_NS
"""The time between a sensor's writes. It is below each deadline, so that one always waits while none commits."""

LOAD_BITS_PER_SECOND = 100_000
WEAK_BITS_PER_SECOND = 40_000
SLOW_JOURNAL_NS = 1_500 * MILLISECOND_NS
"""Below the time after which a commit is overdue."""

SLOW_APPLY_NS = 700 * MILLISECOND_NS
"""The time for one entry, in which the load adds several."""

PROMPT_NS = SLOW_JOURNAL_NS - 100 * MILLISECOND_NS
HEALED_WITHIN_NS = 20 * SECOND_NS
"""The longest time without a prompt write at a node of a healthy majority, plus any back-off of the link probes."""

TOLD_WITHIN_NS = 12 * SECOND_NS
DURATION_NS = 35 * SECOND_NS


class Weakness(Enum):
    SLOW_SENDING = auto()
    SLOW_RECEIVING = auto()
    HUNG_STORE = auto()
    SLOW_JOURNAL = auto()
    SLOW_APPLY = auto()
    CHEAP_CARD = auto()


class _Sensor(Client):
    """Writes through one node, and notes when it last succeeded."""

    def __init__(self, world: World, machine: Machine, rng: random.Random, put_bytes: int) -> None:
        number = 1_000 + len(world.clients)
        super().__init__(number, [machine], world.history, world.schedule, rng, think_ns_max=0)
        self.machine = machine
        self._put_bytes = put_bytes
        self.served_ns = self.served_promptly_ns = world.schedule.now_ns
        # It repeats nothing, so the load stays the same.
        self.is_stopped = True

    def count_other_callers(self) -> None:
        """Count the household's writes and the node's own too, since its problem ends with any caller's success."""
        writes = _process_of(self.machine).core.writes
        submit = writes.submit

        def submit_and_note(
            operation: Operation, deadline_ns: int, done: Done, timing: Timing, pause: Pause
        ) -> None:
            def note(outcome: Outcome) -> None:
                if isinstance(outcome, OperationResult):
                    self.served_ns = self._schedule.now_ns
                done(outcome)

            submit(operation, deadline_ns, note, timing, pause)

        vars(writes)["submit"] = submit_and_note

    def _operation(self, kind: str, identity: int) -> tuple[Sent, str]:
        if kind != "put":
            return super()._operation(kind, identity)
        return put_key(KEYS[0], b"%d %s" % (identity, self._rng.randbytes(self._put_bytes))), KEYS[0]

    def _acknowledged(self, attempted: Attempted, key: str, result: OperationResult) -> None:
        super()._acknowledged(attempted, key, result)
        self.served_ns = self._schedule.now_ns
        if self.served_ns - attempted.begun_ns <= PROMPT_NS:
            self.served_promptly_ns = self.served_ns


class _AlarmWatch:
    """Lets the household's alarms begin and end, and notes how recent the newest message on the phone is."""

    def __init__(self, world: World, sensors: Sequence[_Sensor], within_ns: int) -> None:
        self._world = world
        self._within_ns = within_ns
        self._logged_ns: dict[int, int] = {}
        """When each event was first seen on any node."""

        self._told_ns = world.schedule.now_ns
        self._earlier = set(world.phone.received)
        for sensor in sensors:
            sensor.count_other_callers()
        world.household.resume(("good", "bad", "restless"))

    def check(self) -> None:
        world = self._world
        now_ns = world.schedule.now_ns
        for machine in world.machines:
            if machine.process is not None:
                for number in machine.process.core.state.alarms.events.by_id:
                    self._logged_ns.setdefault(number, now_ns)
        for number, _ in world.phone.received.keys() - self._earlier:
            self._told_ns = max(self._told_ns, self._logged_ns.get(number, 0))
        if now_ns - self._told_ns > self._within_ns:
            raise CheckFailed("healthy_majority_alarms", f"no recent alarm was sent; {world.describe()}")


class _CommitWatch:
    """Checks that the cluster goes on committing entries, however long each write takes."""

    def __init__(self, world: World, voters: Sequence[Machine]) -> None:
        self._world = world
        self._voters = voters
        self._index = 0
        self._committed_ns = world.schedule.now_ns

    def check(self) -> None:
        world = self._world
        index = max(_process_of(machine).core.engine.commit_index for machine in self._voters)
        if index > self._index:
            self._index, self._committed_ns = index, world.schedule.now_ns
        if world.schedule.now_ns - self._committed_ns > HEALED_WITHIN_NS:
            raise CheckFailed("slow_cards_commit", f"nothing was committed; {world.describe()}")


def run_weakened(
    world: World, voters: Sequence[Machine], weak: Sequence[Machine], weakness: Weakness, rng: random.Random
) -> None:
    """Weaken some of the running voters of a sound cluster, write through all, check the rules, and repair them."""
    has_majority = 2 * (len(voters) - len(weak)) > len(world.membership().voters)
    put_bytes = LOAD_BITS_PER_SECOND * STEP_NS // (8 * SECOND_NS * len(voters))
    if weakness not in (Weakness.SLOW_SENDING, Weakness.SLOW_RECEIVING):
        # A seed may shrink an entry to one such put. Healthy disks could then commit fewer entries than there are puts.
        _, entry_bytes = NextEntry().room()
        put_bytes = min(put_bytes, entry_bytes // 3)
    sensors = []
    for machine in voters:
        sensors.append(_Sensor(world, machine, rng, put_bytes))
        world.clients.append(sensors[-1])
    for machine in weak:
        _weaken(world, machine, weakness)
    back_off_ns = _probe_back_off_ns(world, weak, weakness)
    world.counts["weakened_in_probe_back_off"] += bool(back_off_ns)
    within_ns = HEALED_WITHIN_NS + back_off_ns
    alarms = _AlarmWatch(world, sensors, within_ns) if world.alarms is not None and has_majority else None
    term_count = len(world.raft.leaders)
    commits = _CommitWatch(world, voters)
    # Readings fill the memory, and large values the links.
    kinds = ["write"] * (1 + 4 // len(voters)) if weakness is Weakness.HUNG_STORE else ["put"]
    for _ in range((DURATION_NS + back_off_ns) // STEP_NS):
        for sensor in sensors:
            for kind in kinds:
                sensor.write(kind)
        world.run_for(STEP_NS)
        for sensor in sensors:
            _check(world, sensor, within_ns, must_commit=has_majority and sensor.machine not in weak)
        if alarms is not None:
            alarms.check()
        if weakness is Weakness.CHEAP_CARD:
            commits.check()
    if weakness in (Weakness.SLOW_JOURNAL, Weakness.SLOW_APPLY) and (leader := world.leader()) in weak:
        is_told = bool(slow_leader_problem(_process_of(leader).core))
        require(is_told, "slow_leader_is_told", world.describe())
    election_count = len(world.raft.leaders) - term_count
    require(
        election_count <= len(weak), "leadership_rests", f"{election_count} new leaders; {world.describe()}"
    )
    world.counts["weakened_leader_replaced"] += election_count
    world.network.uplinks.lift_limits()
    for machine in weak:
        machine.speed.store_stalled_until_ns = machine.speed.journal_extra_ns = 0
        machine.speed.is_cheap_card = False
        _process_of(machine).set_apply_time(0)


def _probe_back_off_ns(world: World, weak: Sequence[Machine], weakness: Weakness) -> int:
    """Return for how long a leader with a weak link begins no probe, because those of an earlier fault were in vain."""
    leader = world.leader()
    if weakness not in (Weakness.SLOW_SENDING, Weakness.SLOW_RECEIVING) or leader not in weak:
        return 0
    core = _process_of(leader).core
    period = core.engine._slow_link._period
    if period.length_ns <= PERIOD_NS_MIN:
        return 0
    return period.began_ns + period.length_ns - core.clock.monotonic_ns()


def _weaken(world: World, machine: Machine, weakness: Weakness) -> None:
    world.traced(machine, f"weakened fault={weakness.name.lower()}")
    match weakness:
        case Weakness.SLOW_SENDING:
            world.network.uplinks.sending_rates[machine.station] = WEAK_BITS_PER_SECOND
        case Weakness.SLOW_RECEIVING:
            world.network.uplinks.receiving_rates[machine.station] = WEAK_BITS_PER_SECOND
        case Weakness.HUNG_STORE:
            machine.speed.store_stalled_until_ns = TIME_MAX
        case Weakness.SLOW_JOURNAL:
            machine.speed.journal_extra_ns = SLOW_JOURNAL_NS
        case Weakness.SLOW_APPLY:
            _process_of(machine).set_apply_time(SLOW_APPLY_NS)
        case Weakness.CHEAP_CARD:
            machine.speed.is_cheap_card = True


def _process_of(machine: Machine | None) -> Process:
    assert machine is not None
    assert machine.process is not None
    return machine.process


def _check(world: World, sensor: _Sensor, within_ns: int, *, must_commit: bool) -> None:
    now_ns, machine = world.schedule.now_ns, sensor.machine
    if must_commit and now_ns - sensor.served_promptly_ns > within_ns:
        raise CheckFailed("healthy_majority_commits", f"writes wait at {machine.name}; {world.describe()}")
    if now_ns - sensor.served_ns > TOLD_WITHIN_NS:
        if not _shows_outage(machine):
            raise CheckFailed("waiting_is_told", f"{machine.name} looks healthy; {world.describe()}")
        world.counts["weakened_wait_told"] += 1


def _shows_outage(machine: Machine) -> bool:
    """Return whether the node's status has `writes_waiting` or `no_majority`."""
    core = _process_of(machine).core
    unconfirmed_ns = core.clock.monotonic_ns() - (core.engine.confirmed_ns() or 0)
    return unconfirmed_ns > core.consensus_options.leader_fallback_ns or bool(waiting_problem(core))
