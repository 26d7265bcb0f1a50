"""Injects the faults of a drill one after the other, and records the times of their phases.

Invariant: a fault begins when every node follows the leader and has caught up. It is lifted before the next begins, so
there is at most one at a time.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final, Protocol

from msgspec import Struct

from appliance.host.relay import Relay
from appliance.tools.calls.steady_load import STATUS_INTERVAL_S, SteadyLoad
from appliance.tools.drill.measuring import Disturbance, catch_up_s, leader_at
from raftberry_grpc.failures import Unfinished

SLOW_LINK_S: Final = 0.05
"""The delay in each direction, like that of a bad radio link."""

SLOW_DISK_S: Final = 0.2
"""The delay of a commit, like that of an SD card that collects garbage."""

FRESH_S: Final = 1.0
"""The age beyond which a status sample is stale."""

RECOVERY_TIMEOUT_S: Final = 120.0
"""How long the cluster may take to recover before the drill gives up. It only ends a hang."""

POLL_S: Final = 0.05
"""How often a pause checks for crashed nodes and failed writers."""


class Cluster(Protocol):
    """The operations of a cluster that faults need."""

    @property
    def names(self) -> list[str]: ...

    @property
    def links(self) -> Relay: ...

    def kill(self, name: str) -> None: ...

    def restart(self, name: str) -> None: ...

    def freeze(self, name: str) -> None: ...

    def thaw(self, name: str) -> None: ...

    def stall_disk(self, name: str, seconds: float) -> None: ...

    def check(self) -> None: ...


class Timing(Struct, frozen=True):
    """The durations of a drill.

    A fault lasts `hold_s`. `settle_s` is the pause before the first fault, and after the recovery from each.
    """

    hold_s: float
    settle_s: float


class Faults:
    """Injects faults and records them in `done`."""

    def __init__(
        self, cluster: Cluster, load: SteadyLoad, timing: Timing, *, transfer: Callable[[str], None]
    ) -> None:
        """`transfer` hands leadership to the named node, or to any node if the name is empty."""
        self.done: list[Disturbance] = []
        self._cluster = cluster
        self._load = load
        self._timing = timing
        self._transfer = transfer

    def inject(self, name: str) -> Disturbance:
        """Inject one of FAULTS into a healthy cluster. Return when it is healthy again and has settled."""
        leader = self.await_healthy()
        kind = FAULTS[name]
        followers = [other for other in self._cluster.names if other != leader]
        node = leader if kind.is_at_leader else followers[0]
        fault = Disturbance(name, kind.title, node, began_s=time.monotonic())
        self.done.append(fault)
        kind.act(self, fault)
        fault.lifted_s = fault.lifted_s or time.monotonic()
        self.await_healthy(since_s=fault.lifted_s)
        self._record_event(fault, "all follow again")
        self.pause(self._timing.settle_s)
        fault.until_s = time.monotonic()
        return fault

    def await_healthy(self, *, since_s: float = 0.0) -> str:
        """Wait until all nodes follow one leader, and have caught up after `since_s`. Return the leader's name.

        Raises Unfinished after RECOVERY_TIMEOUT_S.
        """
        deadline_s = time.monotonic() + RECOVERY_TIMEOUT_S
        since_s = since_s or time.monotonic() - FRESH_S
        while time.monotonic() < deadline_s:
            self._check()
            # The slice bounds the work of each poll. With five nodes it still covers more than a minute.
            recent = [
                sample
                for sample in list(self._load.statuses)[-4_000:]
                if sample.at_s >= since_s - 2 * FRESH_S
            ]
            leader = leader_at(recent, self._cluster.names, time.monotonic() - FRESH_S)
            fresh = {
                sample.name: sample
                for sample in recent
                if sample.at_s >= max(since_s, time.monotonic() - FRESH_S)
            }
            if (
                leader
                and set(fresh) == set(self._cluster.names)
                and all(sample.leader == leader for sample in fresh.values())
                and all(catch_up_s(recent, name, since_s) is not None for name in fresh)
            ):
                return leader
            time.sleep(STATUS_INTERVAL_S)
        raise Unfinished(f"the cluster was not well again within {RECOVERY_TIMEOUT_S:g} s; the drill stopped")

    def pause(self, seconds: float) -> None:
        """Sleep while the load goes on. Raises at once if a node crashes or a writer fails permanently."""
        end_s = time.monotonic() + seconds
        while (rest_s := end_s - time.monotonic()) > 0:
            self._check()
            time.sleep(min(POLL_S, rest_s))

    def _check(self) -> None:
        self._cluster.check()
        if self._load.error is not None:
            raise self._load.error

    def _record_event(self, fault: Disturbance, what: str) -> float:
        now_s = time.monotonic()
        fault.moments.append((now_s, what))
        return now_s

    def kill_and_restart(self, fault: Disturbance) -> None:
        self._cluster.kill(fault.node)
        self._record_event(fault, f"{fault.node} killed")
        self.pause(self._timing.hold_s)
        self._cluster.restart(fault.node)
        fault.lifted_s = self._record_event(fault, f"{fault.node} started again")
        fault.returned = (fault.node,)

    def freeze(self, fault: Disturbance) -> None:
        self._cluster.freeze(fault.node)
        self._record_event(fault, f"{fault.node} stopped")
        try:
            self.pause(self._timing.hold_s)
        finally:
            self._cluster.thaw(fault.node)
        fault.lifted_s = self._record_event(fault, f"{fault.node} continues")
        fault.returned = (fault.node,)

    def cut_off(self, fault: Disturbance) -> None:
        self._cluster.links.cut_off(fault.node)
        self._record_event(fault, f"{fault.node} cut off")
        self.pause(self._timing.hold_s)
        self._cluster.links.mend()
        fault.lifted_s = self._record_event(fault, "links restored")
        fault.returned = (fault.node,)

    def slow_links(self, fault: Disturbance) -> None:
        self._cluster.links.delay(fault.node, SLOW_LINK_S)
        self._record_event(fault, f"links of {fault.node} delayed by {SLOW_LINK_S * 1000:g} ms each way")
        self.pause(self._timing.hold_s)
        self._cluster.links.mend()
        fault.lifted_s = self._record_event(fault, "links restored")

    def slow_disk(self, fault: Disturbance) -> None:
        self._cluster.stall_disk(fault.node, SLOW_DISK_S)
        self._record_event(fault, f"each commit of {fault.node} takes {SLOW_DISK_S * 1000:g} ms more")
        self.pause(self._timing.hold_s)
        self._cluster.stall_disk(fault.node, 0)
        fault.lifted_s = self._record_event(fault, "disk well again")

    def restart_all(self, fault: Disturbance) -> None:
        fault.node = "all"
        for name in self._cluster.names:
            self._cluster.kill(name)
        self._record_event(fault, "all killed")
        for name in self._cluster.names:
            self._cluster.restart(name)
        fault.lifted_s = self._record_event(fault, "all started again")
        fault.returned = tuple(self._cluster.names)

    def transfer_leadership(self, fault: Disturbance) -> None:
        self._record_event(fault, "leadership transfer asked for")
        self._transfer("")
        fault.lifted_s = self._record_event(fault, "another node leads")


class Kind(Struct, frozen=True):
    """A fault: whether it affects the leader, and what it does."""

    title: str
    is_at_leader: bool
    act: Callable[[Faults, Disturbance], None]


TRANSFER: Final = "leadership-transfer"
FAULTS: Final = {
    "leader-killed": Kind("Leader killed (-9), restarted", True, Faults.kill_and_restart),
    "leader-frozen": Kind("Leader frozen (SIGSTOP)", True, Faults.freeze),
    "follower-killed": Kind("Follower killed (-9), restarted", False, Faults.kill_and_restart),
    "leader-cut-off": Kind("Leader cut off from the others", True, Faults.cut_off),
    "slow-link": Kind("Slow links of the leader", True, Faults.slow_links),
    "slow-disk": Kind("Slow disk of the leader", True, Faults.slow_disk),
    "all-restarted": Kind("All killed at once, restarted", True, Faults.restart_all),
    TRANSFER: Kind("Leadership transfer", True, Faults.transfer_leadership),
}
"""The faults by name, in the order of a drill."""
