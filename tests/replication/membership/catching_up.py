"""Helpers for the tests of a member that catches up."""

from __future__ import annotations

from appliance.node.status.catch_up_problems import catch_up_problems
from appliance.replication.core import NodeCore
from tests.alarms.clusters import SECOND_MS, isolate
from tests.replication.snapshots.returns import Return


def said(core: NodeCore) -> str:
    return "\n".join(problem.text for problem in catch_up_problems(core))


def change_leader(back: Return) -> None:
    old = back.made.leader
    (successor,) = (machine for machine in back.made.followers if machine is not back.machine)
    isolate(back.made, old)
    back.made.run_for(25 * SECOND_MS)
    back.connect()
    assert back.made.leader is successor
    back.leader = successor.core
