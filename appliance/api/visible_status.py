"""The part of a node's status that a token may see. Any token gets a status, also one that may only write.

Invariant: a token that is no operator's and may not read every series gets only numbers, the fields that this module
lists, and the public problems. So a new problem or field may name series, topics, clients and alarms, and is hidden.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from appliance.errors import PermissionDenied
from appliance.node.access.access import Caller, TokenCaller
from appliance.problems import kind_of
from raftberry.v1 import cluster_pb2

PUBLIC_TEXT_FIELDS: Final = frozenset(
    {
        "address_holder",
        "authority_fingerprint",
        "cluster_id",
        "leader",
        "member_id",
        "member_states",
        "name",
        "peers",
        "shared_address",
        "version",
    }
)
"""The fields of GetStatusResponse that hold text, and name only nodes."""

_FILTERED_FIELDS: Final = frozenset({"alarms", "problems", "wired_sensors"})


def hide_unreadable(status: cluster_pb2.GetStatusResponse, caller: Caller) -> None:
    """Remove from `status`, in place, the sensors, problem texts and fields that the caller's token may not read."""
    if not isinstance(caller, TokenCaller) or caller.may_read_all:
        return
    _hide_wired_sensors(status, _series_filter(caller))
    if caller.record.operator:
        return
    for problem in status.problems:
        if not kind_of(problem.code).is_public:
            problem.text = (
                f"{problem.code or 'problem'}: this token may not read its details; `sudo raftberry status` on a node "
                "shows them"
            )
    status.alarms[:] = [problem.text for problem in status.problems]
    for field, _ in status.ListFields():
        holds_text = field.type in (field.TYPE_STRING, field.TYPE_BYTES, field.TYPE_MESSAGE)
        if holds_text and field.name not in PUBLIC_TEXT_FIELDS | _FILTERED_FIELDS:
            status.ClearField(field.name)


def _series_filter(caller: TokenCaller) -> Callable[[str, str], bool]:
    try:
        return caller.check_read("*", "*") or (lambda _sensor, _metric: True)
    except PermissionDenied:
        return lambda _sensor, _metric: False


def _hide_wired_sensors(status: cluster_pb2.GetStatusResponse, may_read: Callable[[str, str], bool]) -> None:
    for index, one in reversed(list(enumerate(status.wired_sensors))):
        if not all(may_read(one.sensor, metric) for metric in one.values or ["*"]):
            del status.wired_sensors[index]
            status.has_unreadable_wired_sensors = True
