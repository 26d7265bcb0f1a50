"""Warns when readings that were just written are too old for the cluster's retention policies."""

from __future__ import annotations

import time
from collections.abc import Iterable

from appliance import limits
from appliance.cli.common import note
from appliance.errors import RaftberryError
from appliance.names.glob_index import GlobIndex, glob_precedence
from appliance.names.roll_ups import CalendarWidth, Width, rolled_from
from appliance.names.twins import split_twin
from appliance.rpc.methods import LIST_POLICIES
from appliance.times.calendar_windows import parse_step
from raftberry.v1 import policy_pb2
from raftberry_grpc.connection import Connection


class KeepTimes:
    """How long the cluster's policies keep each series.

    It answers as the state machine's PolicyTable does, whose import would double the time of `raftberry write`.
    """

    def __init__(self, connection: Connection, more_zones: Iterable[str] = ()) -> None:
        """Fetch the policies. more_zones: time zones to treat as known to the cluster."""
        response = connection.call(LIST_POLICIES, policy_pb2.ListPoliciesRequest())
        self._zones = known_zones(response) | set(more_zones)
        self._policies: GlobIndex[policy_pb2.Policy] = GlobIndex()
        for policy in response.policies:
            self._policies.put((policy.sensor, policy.metric), policy)

    def keep_ns_of(self, sensor: str, metric: str) -> int:
        """Return the retention period of a series in nanoseconds, or 0 if it is kept for ever."""
        source, width = rolled_from(metric)
        if isinstance(width, CalendarWidth) and width.zone not in self._zones:
            source, width = metric, None
        sensors = {sensor, split_twin(sensor)[0]}
        matching = dict(found for one in sensors for found in self._policies.matching(one, source))
        if not matching:
            return 0
        policy = matching[min(matching, key=glob_precedence)]
        if width is None:
            return policy.keep_nano
        return next((one.keep_nano for one in policy.roll_ups if width_of(one, policy.time_zone) == width), 0)


def known_zones(response: policy_pb2.ListPoliciesResponse) -> set[str]:
    return set(response.time_zones)


def warn_if_dropped(connection: Connection, sensor: str, metric: str, time_unix_nano: int) -> None:
    """Warn if retention will drop a written reading. A failure to find out is only noted: the write stands."""
    age_ns = time.time_ns() - time_unix_nano
    # No policy can drop a reading this young, so the call is not needed.
    if age_ns <= limits.KEEP_MIN_NS:
        return
    try:
        if 0 < KeepTimes(connection).keep_ns_of(sensor, metric) < age_ns:
            note("warning: 1 reading is older than its retention policy keeps it, and will be dropped")
    except RaftberryError as error:
        note(f"whether a retention policy will drop readings is not known: {error}")


def width_of(roll_up: policy_pb2.RollUp, time_zone: str) -> Width:
    return CalendarWidth(parse_step(roll_up.step), time_zone) if roll_up.step else roll_up.width_nano
