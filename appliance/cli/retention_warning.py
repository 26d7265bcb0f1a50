"""Warns when readings that were just written are too old for the cluster's retention policies."""

from __future__ import annotations

import time

from appliance import limits
from appliance.cli.common import note
from appliance.errors import RaftberryError
from appliance.names.roll_ups import CalendarWidth, Width
from appliance.rpc.methods import LIST_POLICIES
from appliance.state.retention.policies import Policy, PolicyTable, RollUp
from appliance.times.calendar_windows import ZoneOffsets, parse_step
from raftberry.v1 import policy_pb2
from raftberry_grpc.connection import Connection


def warn_if_dropped(connection: Connection, sensor: str, metric: str, time_unix_nano: int) -> None:
    """Warn if retention will drop a written reading. A failure to find out is only noted: the write stands."""
    age_ns = time.time_ns() - time_unix_nano
    # No policy can drop a reading this young, so the call is not needed.
    if age_ns <= limits.KEEP_MIN_NS:
        return
    try:
        if 0 < keep_ns_of(read_policies(connection), sensor, metric) < age_ns:
            note("warning: 1 reading is older than its retention policy keeps it, and will be dropped")
    except RaftberryError as error:
        note(f"whether a retention policy will drop readings is not known: {error}")


def read_policies(connection: Connection) -> PolicyTable:
    """Fetch the cluster's retention policies. Their time zones have no offsets, which matching series does not need."""
    policies = PolicyTable()
    response = connection.call(LIST_POLICIES, policy_pb2.ListPoliciesRequest())
    # An older node names only the zones of its policies.
    for zone in {*response.time_zones, *(one.time_zone for one in response.policies if one.time_zone)}:
        policies.set_zone(ZoneOffsets(zone))
    for one in response.policies:
        roll_ups = tuple(RollUp(_width(each, one.time_zone), each.keep_nano) for each in one.roll_ups)
        policies.set(Policy(one.sensor, one.metric, one.keep_nano, roll_ups))
    return policies


def _width(roll_up: policy_pb2.RollUp, time_zone: str) -> Width:
    return CalendarWidth(parse_step(roll_up.step), time_zone) if roll_up.step else roll_up.width_nano


def keep_ns_of(policies: PolicyTable, sensor: str, metric: str) -> int:
    """Return the retention period of a series in nanoseconds, or 0 if it is kept for ever."""
    policy = policies.find(sensor, metric)
    return policy.keep_ns_of(policies.rolled_from(metric)[1]) if policy else 0
