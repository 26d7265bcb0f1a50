"""The part of a node's status that a token may see. Any token gets a status, also one that may only write.

Invariant: a token that is no operator's and may not read every series gets only numbers, and the texts that this
module lists. So a new problem or a new field may name series, topics, clients and alarms, and is hidden from it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from appliance.errors import PermissionDenied
from appliance.node.access.access import Caller, TokenCaller
from raftberry.v1 import cluster_pb2

PUBLIC_PROBLEMS: Final = frozenset(
    {
        "address_conflict",
        "backup",
        "board_changed",
        "broker_alone",
        "broker_port_closed",
        "clock_not_set",
        "clock_off",
        "copy_behind",
        "copy_off",
        "data_in_memory",
        "devices_port_closed",
        "disk_low",
        "diverged",
        "founding",
        "insecure",
        "joining",
        "moved_cards",
        "name_clash",
        "no_copy",
        "no_majority",
        "no_space",
        "not_connected",
        "peer_refused",
        "quarantined",
        "quota_reached",
        "removed",
        "retention_held",
        "shared_address",
        "snapshot_failed",
        "source_not_on_leader",
        "source_settings_differ",
        "spool_damaged",
        "spool_failed",
        "spool_full",
        "spool_waiting",
        "states_differ",
        "two_clusters",
        "readings_left_behind",
        "two_voters",
    }
)
"""The codes of the problems whose texts name only nodes, and their addresses, files and figures."""

PUBLIC_TEXT_FIELDS: Final = frozenset(
    {
        "address_holder",
        "authority_fingerprint",
        "cluster_id",
        "leader",
        "member_id",
        "name",
        "peers",
        "shared_address",
        "version",
    }
)
"""The fields of GetStatusResponse that hold text, and name only nodes."""

_FILTERED_FIELDS: Final = frozenset({"alarms", "wired_sensors"})


def hide_unreadable(status: cluster_pb2.GetStatusResponse, codes: Mapping[str, str], caller: Caller) -> None:
    """Remove what the caller may not read from one node's status. `codes` has the code of each problem by its text."""
    if not isinstance(caller, TokenCaller) or caller.may_read_all:
        return
    _hide_wired_sensors(status, _series_filter(caller))
    if caller.record.is_operator:
        return
    status.alarms[:] = [_visible_problem(text, codes.get(text, "")) for text in status.alarms]
    for field, _ in status.ListFields():
        holds_text = field.type in (field.TYPE_STRING, field.TYPE_BYTES, field.TYPE_MESSAGE)
        if holds_text and field.name not in PUBLIC_TEXT_FIELDS | _FILTERED_FIELDS:
            status.ClearField(field.name)


def _visible_problem(text: str, code: str) -> str:
    if code in PUBLIC_PROBLEMS:
        return text
    return f"{code or 'problem'}: this token may not read its details; `sudo raftberry status` on a node shows them"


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
