"""The time that retention uses on this node, and the sentence about its lag. See state/retention/clock.py."""

from __future__ import annotations

from typing import Final

from appliance.replication.advice import SET_CLOCK
from appliance.replication.parts import NodeParts
from appliance.state.retention.clock import UNCONFIRMED_LAG_NS_MAX
from appliance.state.retention.policies import PolicyTable
from appliance.times.nanoseconds import DAY_NS
from appliance.times.text import format_time
from appliance.util.units import duration_text

REPORTED_LAG_NS: Final = 7 * DAY_NS
"""A Pi that is switched off every night lags by up to a few days, which is no problem."""


def retention_now_ns(node: NodeParts) -> int:
    """Return retention's own time, by which policies measure the age of readings. It may lag the cluster's time."""
    cluster_ns = node.cluster_clock.wall_ns()
    return node.state.retention.clock_after(cluster_ns, node.elapsed_clock.running_time()).time_ns


def lag_problem(node: NodeParts, table: PolicyTable | None = None) -> str:
    """Return a problem's text if retention's time lags so far that readings outstay their policy, or else "".

    table: the policies after a change that is forecast, instead of the present ones.
    """
    policies = (table or node.state.retention.policies).policies.values()
    keeps_ns = {policy.keep_ns for policy in policies}
    keeps_ns |= {roll_up.keep_ns for policy in policies for roll_up in policy.roll_ups}
    keeps_ns.discard(0)
    cluster_ns = node.cluster_clock.wall_ns()
    lag_ns = cluster_ns - retention_now_ns(node)
    if not keeps_ns or lag_ns <= min(*keeps_ns, REPORTED_LAG_NS):
        return ""
    if lag_ns > UNCONFIRMED_LAG_NS_MAX:
        until = "you confirm the date"
    else:
        until = "a time server has kept the clock for a day, or you confirm the date"
    return (
        f"the cluster was off for {duration_text(lag_ns)}, or its clock jumped ahead by that much, and now says "
        f"{format_time(cluster_ns)[:10]}; old readings stay that much longer until {until}. If it is wrong, set the "
        f"clock ({SET_CLOCK}). If it is right, type `{node.options.own_command} policy confirm-time`"
    )
