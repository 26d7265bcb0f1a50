"""The faults of a run: some of `script/check cluster`, changes of the members, and a rolling upgrade.

Invariant: a fault counts only when it has happened. One that is aimed at the leader lasts until another node leads and
the clients have worked with it, however slow the machine is. Only then can the old leader give a stale answer.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Final

from raftberry.v1 import cluster_pb2
from tests.process.support.membership import lead
from tests.process.support.nodes import Node, Program, wait_for
from tests.process.support.upgrading import change_program
from tests.system.cluster.faults import FAULTS, Faults
from tests.system.linearizable.clients import Workload

THIS_VERSION: Final = Program.variant("short_log")


def isolate_leader(faults: Faults) -> float:
    """Cut the leader off from its peers. Unlike with a link that is down, clients still reach it."""
    leader = faults.leader().name
    faults.fleet.network.partition([leader], [name for name in faults.names() if name != leader])
    return faults.rng.uniform(1.0, 8.0)


def one_way_to_follower(faults: Faults) -> float:
    """Cut the link from the leader to one follower, which falls behind while it still reaches both peers."""
    faults.fleet.network.block(faults.leader().name, faults.follower().name)
    return faults.rng.uniform(1.0, 8.0)


_BEGIN: Final = FAULTS | {each.__name__: each for each in (isolate_leader, one_way_to_follower)}

DEPOSING: Final = (
    "kill_leader",
    "pause_leader",
    "one_way_from_leader",
    "one_way_to_leader",
    "isolate_leader",
)
TIMED: Final = ("kill_follower", "kill_two", "kill_all", "pause_follower", "one_way_to_follower")
MEMBER_CHANGES: Final = ("demote_and_promote", "replace_leader")
KINDS: Final = (*DEPOSING, *TIMED, *MEMBER_CHANGES)

DURATION_SHARE: Final = 0.4
"""The share of its drawn duration that a fault lasts. Anomalies arise at a fault's start and end, so many short faults
find more than a few long ones."""


class _AimedFaults(Faults):
    """Faults that remember the leader which they hit, and its term."""

    target: Node
    term: int

    def leader(self) -> Node:
        self.target = self.fleet.leader()
        self.term = self.target.wait_status().term
        return self.target

    def is_target_deposed(self) -> bool:
        statuses = (node.status() for node in self.fleet.others(self.target))
        return any(one and one.role == cluster_pb2.ROLE_LEADER and one.term >= self.term for one in statuses)


class Nemesis:
    """Injects faults into the fleet of a workload, and repairs each before the next."""

    def __init__(self, workload: Workload, rng: Random) -> None:
        self._workload, self._fleet, self._rng = workload, workload.fleet, rng
        self._faults = _AimedFaults(self._fleet, rng)
        self.counts: Counter[str] = Counter()

    def inject(self, kind: str) -> None:
        self._announce(kind)
        if kind == "demote_and_promote":
            self._demote_and_promote()
        elif kind == "replace_leader":
            self._replace_leader()
        else:
            self._disturb(kind)
        self._finish(kind)

    def upgrade(self) -> None:
        """Upgrade the nodes one by one. While their versions differ, a leader of each version is deposed."""
        for node in self._fleet.nodes:
            self._announce(f"upgrade of {node.name}")
            change_program(self._fleet, node, THIS_VERSION)
            self._finish("upgrade")
            if waiting := [one for one in self._fleet.nodes if one.program != THIS_VERSION]:
                for leader in (node, waiting[0]):
                    lead(self._fleet, leader)
                    self._workload.wait_progress()
                    self.inject(self._rng.choice(DEPOSING))

    def _disturb(self, kind: str) -> None:
        seconds = _BEGIN[kind](self._faults)
        if kind in DEPOSING:
            wait_for(f"an election after {kind}", self._faults.is_target_deposed)
            self._workload.wait_progress()
        time.sleep(seconds * DURATION_SHARE)
        self._fleet.resume_all()

    def _demote_and_promote(self) -> None:
        """Make a follower a replica, and let it vote again after a fault among the two voters and itself."""
        replica = self._rng.choice(self._fleet.followers())
        self._change_members(lambda voters: voters.get(replica.name) is False, "demote", replica.name)
        self._workload.wait_progress()
        self._disturb(self._rng.choice(TIMED))
        self._change_members(lambda voters: voters.get(replica.name) is True, "promote", replica.name)

    def _replace_leader(self) -> None:
        """Let a fourth node join, and remove the leader. The clients go on asking it for a while."""
        leader = self._fleet.leader()
        leader.checkpoint()
        with self._fleet.begin_join(self._fleet.add_spare(THIS_VERSION), leader) as joining:
            joining.wait()
        self._fleet.wait_voters()
        self._workload.wait_progress()
        leader = self._fleet.leader()
        self._change_members(lambda voters: leader.name not in voters, "remove", leader.name)
        self._workload.wait_progress()
        self._fleet.discard(leader)

    def _change_members(self, is_done: Callable[[dict[str, bool]], bool], verb: str, name: str) -> None:
        """Repeat a command until the member's peers show its effect. An election may refuse or interrupt it."""
        peers = self._fleet.others(self._fleet[name])

        def has_changed() -> bool:
            lists = ({peer.name: peer.voter for peer in node.wait_status().peers} for node in peers)
            if all(map(is_done, lists)):
                return True
            done = self._rng.choice(peers).command("members", verb, name, status=None)
            if done.returncode:
                print(f"    {done.stderr.strip()}", flush=True)
            return False

        wait_for(f"members {verb} {name}", has_changed)

    def _announce(self, what: str) -> None:
        print(f"{time.strftime('%H:%M:%S')} {len(self._workload.history):>7} operations  {what}", flush=True)

    def _finish(self, kind: str) -> None:
        self._fleet.wait_voters()
        self._workload.wait_progress()
        self.counts[kind] += 1
