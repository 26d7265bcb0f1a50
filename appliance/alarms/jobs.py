"""The jobs of alarms on one node. Sans-IO, so the simulator runs them too."""

from __future__ import annotations

from appliance.alarms.heartbeats import Heartbeats
from appliance.alarms.interfaces import NotificationSender
from appliance.alarms.keeper import AlarmKeeper
from appliance.alarms.node_problems import NodeProblems
from appliance.alarms.notifications import NotificationDelivery
from appliance.alarms.roll_ups import RollUpAlarms
from appliance.replication.core import NodeCore


class AlarmJobs:
    def __init__(self, core: NodeCore, sender: NotificationSender) -> None:
        self.sender = sender
        self.keeper = AlarmKeeper(core, core.cluster_clock.wall_ns)
        self.roll_ups = RollUpAlarms(core)
        self.notifications = NotificationDelivery(core, sender, core.cluster_clock.wall_ns)
        may_send = self.notifications.may_send
        self.heartbeats = Heartbeats(core, sender, may_send)
        self.node_problems = NodeProblems(
            core,
            sender,
            may_send,
            core.lack_of_space,
            core.serving,
            core.membership.replicas,
            core.membership.catch_up,
        )
        # The owner must hear of a quarantine, in which all other jobs end.
        self.node_problems.job.outlives_stop = True
        core.quarantine_listeners.append(self.node_problems.quarantined)
