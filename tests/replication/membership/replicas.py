"""Makes a member a replica."""

from __future__ import annotations

from appliance.model import MemberId
from appliance.replication.core import NodeCore
from appliance.state.membership import DemoteMember
from tests.alarms.clusters import SECOND_MS
from tests.replication.harness import Cluster

PI, NAS = MemberId(1), MemberId(2)


def make_replica(made: Cluster) -> None:
    made.elect()
    made.leader.core.change_members(DemoteMember(NAS), 1 << 62, lambda _: None)
    made.run_for(5 * SECOND_MS)
    assert core_of(made, NAS).state.configuration.copies == (NAS,)


def core_of(made: Cluster, member: MemberId) -> NodeCore:
    return made.machines[member].core
