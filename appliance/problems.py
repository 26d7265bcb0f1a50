"""The table of all problems: their codes, their severity, who may read them, and how alarm targets are notified.

The part of the node that knows a problem writes its text (replication/status.py). All else is decided here: the status,
Home, the metrics, the notifications and docs/reference/problems.md follow this table.

Invariant: a problem that loses readings or blinds an alarm has a `notify`. Nodes of different versions exchange the
codes and the severities, and programs read them, so neither is ever renamed.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, StrEnum, auto
from typing import Final

from msgspec import Struct

from appliance.times.nanoseconds import HOUR_NS, SECOND_NS

NOTIFY_AFTER_NS: Final = 120 * SECOND_NS
"""The usual delay of a notification. A node or a router that only reboots is back by then."""

CHORE_NS: Final = 600 * SECOND_NS
"""The delay for a problem that the owner's own work may cause for a while, such as a change of all nodes' settings."""


class Severity(StrEnum):
    """The harm that a problem does, worst first."""

    OUTAGE = "outage"
    """Readings are refused, wait, or do not arrive, on at least one way into the node."""

    CRITICAL = "critical"
    """Readings are lost or about to be, or an alarm is blind."""

    WARNING = "warning"
    HINT = "hint"
    """Advice, which Home does not count among the problems."""


class Route(Enum):
    """The node that notifies the alarm targets of a problem, and how. alarms/problem_notifier.py handles the first
    two.
    """

    NODE = auto()
    """Each node that has the problem sends it."""

    LEADER = auto()
    """The leader alone sends it, because all nodes may show the same problem."""

    LOG = auto()
    """The leader writes an event to the log, from what it sees of the members (alarms/node_problems.py)."""

    MINORITY = auto()
    """It is part of the one message of the nodes that have lost their majority (the same module)."""

    ALARM = auto()
    """The leader sends it to the targets of the alarm that it concerns (node/status/silent_values.py)."""

    STANDBY = auto()
    """A node sends it as it goes into standby, where its core may not run (daemon/standby_notes.py)."""


class Notify(Struct, frozen=True):
    """How the alarm targets learn of a problem."""

    route: Route
    ended: str = ""
    """The message at its end, which follows "Node NAME: ". Only NODE and LEADER need one."""

    after_ns: int = 0
    """The time for which the problem must last."""

    to_all: bool = False
    """True if it also goes to the targets that have --no-node-problems."""

    is_about_targets: bool = False
    """True if its subjects are targets. They are left out, since they would get the news only when it is stale."""


class ProblemKind(Struct, frozen=True):
    severity: Severity
    is_public: bool
    """True if its text names only nodes, and their addresses, files and metrics. Any token may read it then."""

    notify: Notify | None = None


def _public(severity: Severity, notify: Notify | None = None) -> ProblemKind:
    return ProblemKind(severity, True, notify)


def _private(severity: Severity, notify: Notify | None = None) -> ProblemKind:
    return ProblemKind(severity, False, notify)


OUTAGE, CRITICAL, WARNING, HINT = Severity
NODE, LEADER = Route.NODE, Route.LEADER
_IN_LOG: Final = Notify(Route.LOG, after_ns=NOTIFY_AFTER_NS)
_WITH_MINORITY: Final = Notify(Route.MINORITY, after_ns=NOTIFY_AFTER_NS)

# Some problems are shown for a fixed time after their last cause, or only while the node runs the broker. Their ends
# say "no longer reports", which is all that the node knows.
PROBLEMS: Final[Mapping[str, ProblemKind]] = {
    # Members
    "no_majority": _public(OUTAGE, _WITH_MINORITY),
    "moved_cards": _public(OUTAGE, _WITH_MINORITY),
    "writes_waiting": _public(OUTAGE, Notify(NODE, "its writes no longer wait", NOTIFY_AFTER_NS)),
    "slow_leader": _public(WARNING, Notify(NODE, "it is no longer a slow leader", CHORE_NS)),
    "slow_disk": _public(WARNING, Notify(NODE, "it no longer reports a slow disk", CHORE_NS)),
    "frequent_elections": _public(WARNING),
    "not_connected": _public(WARNING, _IN_LOG),
    "not_answering": _public(WARNING, _IN_LOG),
    "peer_refused": _public(WARNING, _IN_LOG),
    "catching_up": _public(WARNING, _IN_LOG),
    "copy_off": _public(WARNING, _IN_LOG),
    "copy_behind": _public(WARNING, _IN_LOG),
    "snapshot_failed": _public(WARNING, Notify(NODE, "it no longer waits for a snapshot", CHORE_NS)),
    "snapshot_room_low": _public(WARNING, Notify(NODE, "its disk has room for a snapshot again", CHORE_NS)),
    "board_changed": _public(WARNING),
    "no_copy": _public(HINT),
    "two_voters": _public(HINT),
    # These three nodes are in no cluster, so they have no targets.
    "founding": _public(OUTAGE),
    "joining": _public(OUTAGE),
    "removed": _public(OUTAGE),
    # This one has not read its targets yet.
    "starting": _public(OUTAGE),
    # Data in doubt
    "quarantined": _public(OUTAGE, Notify(Route.STANDBY)),
    "diverged": _public(OUTAGE, Notify(Route.STANDBY)),
    "states_differ": _public(CRITICAL, Notify(LEADER, "it no longer reports nodes whose states differ")),
    "job_failed": _public(CRITICAL, Notify(NODE, "none of its jobs has failed for an hour")),
    "two_clusters": _public(CRITICAL, Notify(LEADER, "it no longer meets a second cluster")),
    "readings_left_behind": _public(
        CRITICAL,
        Notify(
            NODE,
            "it no longer reports an old member, which has joined again or came back a week ago. If you saved that "
            "member's readings, `sudo raftberry import FILE` adds them",
        ),
    ),
    # A rebuild sets data aside without the owner. One who has typed a join gets time to finish.
    "discarded_data": _private(WARNING, Notify(NODE, "its old data is no longer on its disk", HOUR_NS)),
    # Ports, the name and the address
    "secret_not_used": _public(WARNING),
    "members_differ": _public(WARNING),
    "configuration_unread": _public(WARNING, Notify(NODE, "it has read its whole configuration", CHORE_NS)),
    "token_expired": _private(WARNING, Notify(LEADER, "no token is expired any more", NOTIFY_AFTER_NS)),
    "web_certificate": _public(WARNING, Notify(NODE, "its web certificate is in order", CHORE_NS)),
    "insecure": _public(WARNING),
    "devices_port_closed": _public(CRITICAL, Notify(NODE, "its port for boards is open", CHORE_NS)),
    "connection_limit": _public(
        CRITICAL, Notify(NODE, "its port for gRPC takes new connections again", NOTIFY_AFTER_NS)
    ),
    "name_clash": _public(WARNING, Notify(NODE, "it no longer hears another cluster with its name", CHORE_NS)),
    "address_yielded": _public(CRITICAL, Notify(LEADER, "it has taken the shared address and the name")),
    # These two become outages while no node holds the address. Only that is notified of the first.
    "shared_address": _public(WARNING, _IN_LOG),
    "address_conflict": _public(CRITICAL, Notify(NODE, "no other machine answers for the shared address any more")),
    # Space and disks
    "no_space": _public(OUTAGE, _IN_LOG),
    "disk_low": _public(CRITICAL, Notify(NODE, "its disk is no longer low on space")),
    "quota_reached": _public(CRITICAL, Notify(NODE, "its store is no longer near its quota")),
    "size_lowered": _public(WARNING, Notify(NODE, "it uses the configured sizes", CHORE_NS)),
    "quota_filling": _private(WARNING, Notify(LEADER, "it no longer expects the store to fill its quota")),
    "node_quota_filling": _private(WARNING, Notify(NODE, "it no longer reports its own quota as too small")),
    "disk_filling": _private(WARNING, Notify(NODE, "it no longer expects the store to fill its disk")),
    "data_in_memory": _public(CRITICAL, Notify(NODE, "its data directory is on a disk")),
    "disk_damaged": _public(WARNING, Notify(NODE, "it no longer reports a damaged disk")),
    "over_write_budget": _private(WARNING),
    # A disk may be missing for a moment. The backup is tried again after ten minutes.
    "backup": _public(WARNING, Notify(NODE, "its backups are in order again", 660 * SECOND_NS, to_all=True)),
    # Forwarding. After a long power cut it is stalled until the router is back.
    "auto_forward_stalled": _private(CRITICAL, Notify(LEADER, "auto-forward is no longer stalled", NOTIFY_AFTER_NS)),
    "auto_forward_refused": _private(CRITICAL, Notify(LEADER, "auto-forward no longer reports refused readings")),
    "auto_forward_lost": _private(CRITICAL, Notify(LEADER, "auto-forward no longer reports lost readings")),
    "auto_forward_twin": _private(CRITICAL, Notify(LEADER, "auto-forward no longer skips a twin")),
    # A `forward` that runs by hand reports to one node, and its problems also end when it does.
    "forward_stalled": _private(
        CRITICAL, Notify(NODE, "no `raftberry forward` reports a stall there", NOTIFY_AFTER_NS)
    ),
    "forward_refused": _private(CRITICAL, Notify(NODE, "no `raftberry forward` reports refusals there")),
    "forward_lost": _private(CRITICAL, Notify(NODE, "no `raftberry forward` reports lost readings there")),
    "forward_twin": _private(CRITICAL, Notify(NODE, "no `raftberry forward` skips a twin there", NOTIFY_AFTER_NS)),
    # Clocks and retention
    "clock_not_set": _public(OUTAGE, Notify(LEADER, "its clock is set", NOTIFY_AFTER_NS)),
    "clock_off": _public(WARNING, _IN_LOG),
    "retention_held": _public(WARNING, Notify(LEADER, "retention is no longer held")),
    "roll_up_refused": _private(WARNING),
    # Series and devices
    "series_limit": _private(CRITICAL, Notify(LEADER, "the series no longer run out", CHORE_NS)),
    "tag_changes": _private(WARNING),
    "origin_left_out": _private(WARNING),
    "origins_full": _private(WARNING),
    "device_renamed": _private(HINT),
    "identifier_changes": _private(HINT),
    "unit_changed": _private(HINT),
    "device_change_unfinished": _private(CRITICAL, Notify(LEADER, "no change of a device is unfinished", CHORE_NS)),
    "replaced_device_sends": _private(CRITICAL, Notify(LEADER, "it no longer reports a replaced device", CHORE_NS)),
    # Alarms
    "alarm_ignores_readings": _private(
        CRITICAL, Notify(LEADER, "it no longer reports an alarm that ignores readings", NOTIFY_AFTER_NS)
    ),
    "alarm_sensor_silent": _private(CRITICAL, Notify(Route.ALARM)),
    "alarm_matches_nothing": _private(CRITICAL, Notify(LEADER, "no alarm's pattern is misread any more", CHORE_NS)),
    "alarm_series_limit": _private(CRITICAL, Notify(LEADER, "no alarm skips series any more", NOTIFY_AFTER_NS)),
    "alarm_outdated": _private(
        CRITICAL, Notify(LEADER, "it no longer reports an alarm on an old name or unit", CHORE_NS)
    ),
    "target_not_reached": _private(
        CRITICAL, Notify(LEADER, "it no longer reports a target that is not reached", is_about_targets=True)
    ),
    "target_on_loopback": _private(
        CRITICAL, Notify(LEADER, "it no longer reports a target on loopback", NOTIFY_AFTER_NS, is_about_targets=True)
    ),
    # The service that misses the heartbeats raises an alarm of its own.
    "heartbeat_failed": _private(WARNING),
    # The spool and wired sensors
    "spool_waiting": _public(WARNING, _WITH_MINORITY),
    "spool_failed": _public(CRITICAL, Notify(NODE, "its holding file works again")),
    "spool_full": _public(CRITICAL, Notify(NODE, "its holding file has space again")),
    "spool_damaged": _public(CRITICAL, Notify(NODE, "its holding file no longer reports corruption")),
    "wired_readings_lost": _private(CRITICAL, Notify(NODE, "it no longer reports lost wired readings")),
    "wired_not_carried": _private(CRITICAL, Notify(NODE, "no wired readings from before its join wait")),
    "wired_sensor_limit": _private(CRITICAL, Notify(NODE, "it reads all its wired sensors again")),
    # The cluster's broker
    "broker_port_closed": _public(CRITICAL, Notify(NODE, "it no longer reports a closed MQTT port", NOTIFY_AFTER_NS)),
    # A lost majority or a full disk is the usual cause, and is notified before.
    "broker_not_storing": _private(OUTAGE, Notify(NODE, "no MQTT messages wait there to be stored", CHORE_NS)),
    "broker_alone": _public(WARNING, _WITH_MINORITY),
    "broker_readings_lost": _private(CRITICAL, Notify(NODE, "it no longer reports lost MQTT readings")),
    "broker_limit": _private(CRITICAL, Notify(NODE, "it no longer reports a limit of the broker")),
    "broker_shared_client_id": _private(CRITICAL, Notify(NODE, "it no longer reports devices with one client id")),
    "broker_retained_nearly_full": _private(WARNING),
    # The broker that the cluster reads
    "source_not_reached": _private(
        OUTAGE, Notify(LEADER, "it no longer fails to read the MQTT broker", NOTIFY_AFTER_NS)
    ),
    "source_not_on_leader": _public(
        OUTAGE, Notify(LEADER, "the leader lacks no MQTT broker any more", NOTIFY_AFTER_NS)
    ),
    "source_settings_differ": _public(WARNING, Notify(LEADER, "the nodes' MQTT settings no longer differ", CHORE_NS)),
    "source_session_yielded": _private(WARNING, Notify(NODE, "it no longer reports a second reader of the broker")),
    "source_is_own_broker": _private(WARNING),
    # The messages of both
    "messages_set_aside": _private(CRITICAL, Notify(NODE, "it no longer reports MQTT messages that were not stored")),
    "series_dropped": _private(CRITICAL, Notify(NODE, "it no longer reports MQTT values without a series")),
    "series_protected": _private(CRITICAL, Notify(NODE, "it no longer reports refused writes of limited users")),
    "sensors_mixed": _private(CRITICAL, Notify(NODE, "it no longer reports several devices in one sensor")),
    "probes_moved": _private(CRITICAL, Notify(NODE, "it no longer reports a probe in the series of another")),
    "sender_time_off": _private(WARNING),
    "topics_silent": _private(WARNING),
}  # fmt: skip

_UNKNOWN: Final = _private(WARNING)


def kind_of(code: str) -> ProblemKind:
    """Return the severity, visibility and notification of a problem code.

    An unknown code (from a later version) is a private warning.
    """
    return PROBLEMS.get(code, _UNKNOWN)
