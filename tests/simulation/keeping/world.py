"""A world with policies, corrections and deletes, on small disks and with wrong clocks. The ledger judges it.

The course of a run: a calm start, in which the history is imported; the faults and the end of every world; and for one
voter with a replica, the return of an old image (old_image.py). Three voters end with a disk that forgets while
one is off (forgetful_majority.py). Half of the houses forward their readings (centre.py).
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from appliance import features
from appliance.limits import GIB, KIB, PEER_IN_FLIGHT_BYTES_MAX
from appliance.model import Verdict
from appliance.replication.options import DROP_OLDEST, REFUSE
from appliance.state import Applied
from appliance.state.membership import DemoteMember
from tests.simulation.checkers.base import Checker
from tests.simulation.checkers.reference import Reference, signature
from tests.simulation.failure import require
from tests.simulation.faults import Faults
from tests.simulation.history import History
from tests.simulation.keeping.centre import Centre
from tests.simulation.keeping.disks import FREE_BYTES_MIN, Disks
from tests.simulation.keeping.faults import Temptations
from tests.simulation.keeping.forgetful_majority import ForgetfulMajority
from tests.simulation.keeping.ledger import Ledger
from tests.simulation.keeping.meters import Meters
from tests.simulation.keeping.old_image import OldImage
from tests.simulation.keeping.owner import DIARY, RETIRED, RETIRED_DAYS, SERIES, WEIGHTS, Owner
from tests.simulation.keeping.requests import Request
from tests.simulation.node import Machine, Process
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS
from tests.simulation.world import HEAL_NS_MAX, Mode, Plan, World

OTHER_KINDS: Final = frozenset(
    {"crash_one", "crash_leader", "crash_all", "restart_storm", "fail_commit", "absence", "full_disk"}
    | {"pause_one", "pause_leader", "isolate_one", "isolate_leader", "stall_disk", "transfer", "checkpoint"}
    | {"wrong_time_server", "power_cut", "time_server", "clock_by_hand", "clock_drift"}
)
"""The faults of other seeds that happen here too. None of them costs a disk or changes the members."""

ACKNOWLEDGED_MIN: Final = 40


class Order(Reference, Checker):
    """A reference that knows only where each request stands in the log. The ledger knows the content."""

    def applied(self, process: Process, applied: Applied) -> None:
        if applied.index > self.index:
            self.apply(applied)

    def apply(self, applied: Applied) -> None:
        self.index = applied.index
        self.signatures.append(signature(applied))
        operations = applied.command.operations if applied.command is not None else ()
        for operation, result in zip(operations, applied.results, strict=False):
            self._check_once(operation, result)
            if operation.sequence and result.verdict is Verdict.APPLIED:
                identity = self.by_sequence[operation.producer_id, operation.sequence]
                require(
                    identity not in self.void, "not_applied_is_final", f"{identity} was refused, and applied"
                )
                self.applied_at[identity] = applied.index


class KeepingWorld(World):
    """Two machines are a voter and its replica."""

    def __init__(
        self, plan: Plan, trace: Callable[[str], None] | None = None, *, has_meters: bool | None = None
    ) -> None:
        """Draw the house. If has_meters is None, the seed decides whether the broker runs."""
        rng = self._keeping_rng = random.Random(f"{plan.seed}/keeping")
        size = plan.size or rng.choices((1, 2, 3, 5), (3, 3, 5, 0.5))[0]
        is_drawn = rng.random() < (0.6 if size > 2 else 0.15)
        has_broker = (Mode.BROKER in plan.mode or is_drawn) if has_meters is None else has_meters
        mode = plan.mode | Mode.BROKER if has_broker else plan.mode
        fixed = replace(plan, size=size, mode=mode, has_real_limits=False, is_tiny=False)
        super().__init__(fixed, trace, reference=Order())
        # A slice with two entries of the imported diary would never fit the simulator's small lanes.
        self.network.lane_bytes_max = PEER_IN_FLIGHT_BYTES_MAX
        self.set_options(when_full=rng.choice((DROP_OLDEST, DROP_OLDEST, REFUSE)))
        self.replica = self.machines[1] if size == 2 else None
        voters = [machine for machine in self.machines if machine is not self.replica]
        self.disks = Disks(self.machines, voters, self.schedule, self._rng("disks"), self.counts)
        meters = Meters(self.machines, self.broker, self.schedule, self._rng("home")) if has_broker else None
        self.home = meters
        self._requests: dict[tuple[str, int], Request] = {}
        self.ledger = Ledger(self.schedule, self._requests, self.disks, meters, self.counts)
        # Watches are compared with the content of the reference, which this world lacks.
        self.checkers = (
            self.raft,
            self.roles,
            self.quorums,
            self.promises,
            self.state,
            self.clocks,
            self.ledger,
        )
        if meters is not None:
            self.checkers = (*self.checkers, self.broker, meters)
        kinds = ["new", *(kind for kind in list(WEIGHTS)[1:] if rng.random() < 0.8)]
        self.owner = self.new_owner(1, self.machines, rng.choice((300, 1_000)) * MILLISECOND_NS, kinds)
        self.clients = [self.owner]
        self._left_behind: Machine | None = None
        """The replica, once the ledger follows another history than it has."""

        self.centre: Centre | None = None
        self.faults = self._new_faults(has_meters=has_broker)

    def new_owner(
        self, number: int, machines: Sequence[Machine], think_ns_max: int, kinds: Sequence[str] = ("new",)
    ) -> Owner:
        rng = self._rng(f"client-{number}")
        return Owner(
            number,
            machines,
            self.history,
            self.schedule,
            rng,
            self._requests,
            think_ns_max=think_ns_max,
            kinds=kinds,
        )

    def _new_probe(self) -> Owner:
        return self.new_owner(999, self._voters(), SECOND_NS // 20)

    def set_options(self, *, when_full: str) -> None:
        rng = self._keeping_rng
        cluster = self.machines[0].cluster
        options = replace(
            cluster.node,
            journal_bytes_max=rng.choice((6, 20)) * KIB,
            watch_keep_bytes=rng.choice((0, 2)) * KIB,
            checkpoint_bytes_min=rng.choice((1, 3)) * KIB,
            store_bytes_max=GIB,
            when_full=when_full,
            disk_free_bytes_min=FREE_BYTES_MIN,
            retention_interval_ns=rng.choice((1, 3)) * SECOND_NS,
        )
        for machine in self.machines:
            machine.cluster = replace(cluster, node=options)

    def _new_faults(self, *, has_meters: bool) -> Faults:
        shares = {
            "start_ahead": 0.4,
            "jump_ahead": 0.25,
            "switched_off": 0.3,
            "foreign_file": 0.6,
            "first_up_alone": 0.8 * has_meters,
        }
        certain = [kind for kind, share in shares.items() if self._keeping_rng.random() < share]
        return Faults(
            self.machines,
            self.network,
            self.schedule,
            self._rng("keeping/faults"),
            self.restart,
            self.copy,
            members=self.members,
            certain=certain,
            only=OTHER_KINDS.union(certain) if self.plan.kinds is None else self.plan.kinds,
            further=partial(Temptations, self.disks, lambda: self.ledger.has_had_policy),
        )

    # phases of a run -------------------------------------------------------------------------------------

    def start(self) -> None:
        self.settle_in()
        if self._rng("forwarding").random() < 0.5:
            self.forward().has_faults = True
        rng = self._keeping_rng
        for _ in range(rng.choice((0, 1, 1, 2))):
            self.ask(self.owner.draw_policy())
        space_bytes = rng.choice((2, 8, 24)) * KIB
        limit = rng.choice(("none", "none", "disk", "quota"))
        if limit == "disk":
            self.disks.leave_space(rng.choice(self.machines), space_bytes)
        elif limit == "quota":
            self.disks.leave_quota(space_bytes)
        self.owner.start()

    def settle_in(self) -> None:
        """Start the machines, and import the history without faults."""
        for machine in self.machines:
            self.restart(machine)
        self.disks.start()
        self.run_until(
            lambda: self._is_at_rest() and min(map(_level_of, self.machines)) == features.LEVEL,
            bound_ns=HEAL_NS_MAX,
        )
        if self.replica is not None:
            self.members._pursue(DemoteMember(self.replica.member_id), lambda _: None)
            self.run_until(
                lambda: self._is_at_rest() and bool(self.membership().copies), bound_ns=HEAL_NS_MAX
            )
        for series in SERIES:
            self.owner.import_history(series, per_day=4 if series is DIARY else 1)
        self.owner.import_history(RETIRED, per_day=1, days=RETIRED_DAYS)
        self._rest(HEAL_NS_MAX)
        self.checkpoint()
        if self.home is not None:
            self.home.start()

    def forward(self, *, is_down: bool = False) -> Centre:
        """Switch `auto-forward` on, in a cluster at rest."""
        centre = self.centre = Centre(self.schedule, self._rng("centre"), self._leader_of_ledger, self.counts)
        centre.receiver.is_down = is_down
        centre.switch_on()
        self._rest(HEAL_NS_MAX)
        centre.run()
        return centre

    def _leader_of_ledger(self) -> Process | None:
        for machine in self.machines:
            process = machine.process
            is_up = process is not None and not process.is_paused and machine is not self._left_behind
            if (
                is_up
                and process
                and process.core.engine.is_leader
                and _index_of(process) == self.ledger.index
            ):
                return process
        return None

    def heal(self) -> None:
        if self.centre is not None:
            # The cluster is to come to rest.
            self.centre.is_running = False
        super().heal()

    def check_forwarding(self) -> None:
        """Let the forwarder send all that waits, and judge the receiver by the ledger."""
        if (centre := self.centre) is None:
            return
        centre.has_faults = centre.receiver.is_down = False
        centre.run()
        # A receiver that has crashed shows that only at the next request, which may be ten seconds away.
        self.run_for(15 * SECOND_NS)
        self.run_until(centre.is_idle, bound_ns=HEAL_NS_MAX)
        centre.check(self.ledger)
        centre.is_running = False
        self._rest(HEAL_NS_MAX)

    def checkpoint(self) -> None:
        for machine in self.machines:
            assert machine.process is not None
            machine.process.call(partial(machine.process.core.checkpoint, lambda _: None))
        self.run_for(2 * SECOND_NS)

    def ask(self, request: Request) -> None:
        """Send a request of the owner, and wait until all nodes have applied it."""
        self.owner.ask(request)
        self._rest(HEAL_NS_MAX)

    def shortfall(self) -> str:
        acknowledged = self.history.counts["acknowledged"]
        lacking = [
            f"{acknowledged} of {ACKNOWLEDGED_MIN} requests acknowledged" * (acknowledged < ACKNOWLEDGED_MIN),
            *(f"no {kind}" for kind in self.faults.overdue()),
        ]
        return ", ".join(filter(None, lacking))

    def check_end(self) -> None:
        super().check_end()
        self.check_forwarding()
        if self.replica is not None:
            OldImage(self, self._rng("old image")).run()
            self.check_forwarding()
        elif len(self.machines) == 3 and self.home is None:
            ForgetfulMajority(self, self._rng("forgetful majority")).run()

    def go_back_to(self, ledger: Ledger) -> None:
        """Let the voter go on from an earlier ledger. Raft's checkers end, because indexes are used again."""
        order = Order()
        order.index = ledger.index
        self.history = History(order, counts=self.history.counts)
        self.ledger = ledger
        self.checkers = (order, ledger)
        self._left_behind = self.replica

    def _checkers_of(self, process: Process) -> Sequence[Checker]:
        return () if process.machine is self._left_behind else self.checkers

    def _compare(self, process: Process) -> None:
        self.state.compare_hash(process)
        self.ledger.check(process)

    def started(self, process: Process) -> None:
        super().started(process)
        self.disks.tell(process)


def _index_of(process: Process) -> int:
    return process.core.state.position.index


def _level_of(machine: Machine) -> int:
    return 0 if machine.process is None else machine.process.core.state.feature_level
