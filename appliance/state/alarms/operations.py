"""Constructors of operations on alarms, one function for each kind."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from appliance.model import MeterKind
from appliance.state.alarms.instances import AlarmInstance, InstanceKey
from appliance.state.alarms.rules import Rule, Target, rule_message, target_message
from raftberry.internal.v1 import command_pb2

NotificationKey = tuple[int, str]
"""One notification: the id of its event and the name of its target."""


def set_alarm(rule: Rule) -> command_pb2.Operation:
    return command_pb2.Operation(set_alarm=command_pb2.SetAlarm(rule=rule_message(rule)))


def delete_alarm(name: str) -> command_pb2.Operation:
    return command_pb2.Operation(delete_alarm=command_pb2.DeleteAlarm(name=name))


def set_alarm_target(target: Target) -> command_pb2.Operation:
    return command_pb2.Operation(set_alarm_target=command_pb2.SetAlarmTarget(target=target_message(target)))


def delete_alarm_target(name: str) -> command_pb2.Operation:
    return command_pb2.Operation(delete_alarm_target=command_pb2.DeleteAlarmTarget(name=name))


def mute_alarm(
    alarm: str,
    *,
    sensor: str = "",
    metric: str = "",
    for_ns: int = 0,
    unmute: bool = False,
    only_firing: bool = False,
    caller: str = "",
) -> command_pb2.Operation:
    """Return an operation that mutes an alarm or one of its series. A `for_ns` of 0 mutes until it is over."""
    mute = command_pb2.MuteAlarm(
        alarm=alarm, sensor=sensor, metric=metric, for_nano=for_ns, unmute=unmute, only_firing=only_firing
    )
    return command_pb2.Operation(mute_alarm=mute, caller=caller)


def turn_alarms(due: Iterable[AlarmInstance], taker: int) -> command_pb2.Operation:
    """Return the operation that fires, repeats or ends these due alarms. taker: the member that notifies."""
    turns = [instance.turn() for instance in due]
    return command_pb2.Operation(turn_alarms=command_pb2.TurnAlarms(turns=turns, taker=taker))


def set_known_kinds(kinds: Mapping[InstanceKey, MeterKind]) -> command_pb2.Operation:
    """Return the operation that gives watched meters the kinds of their well-known names."""
    known = [
        command_pb2.TurnAlarms.KnownKind(alarm=alarm, sensor=sensor, metric=metric, kind=kind)
        for (alarm, sensor, metric), kind in kinds.items()
    ]
    return command_pb2.Operation(turn_alarms=command_pb2.TurnAlarms(known_kinds=known))


def note_silences_notified(
    keys: Iterable[InstanceKey], target: str, *, is_silent: bool
) -> command_pb2.Operation:
    """Return the operation that records a message about silent series, or its all-clear."""
    receipts = [
        command_pb2.TurnAlarms.SilenceTold(
            alarm=alarm, sensor=sensor, metric=metric, target=target, silent=is_silent
        )
        for alarm, sensor, metric in keys
    ]
    return command_pb2.Operation(turn_alarms=command_pb2.TurnAlarms(silences_told=receipts))


def set_upload_intervals(intervals: Iterable[tuple[InstanceKey, int]]) -> command_pb2.Operation:
    """Return the operation that records how far apart the batches of watched series come."""
    operation = command_pb2.Operation(turn_alarms={})
    for (alarm, sensor, metric), nano in intervals:
        operation.turn_alarms.upload_intervals.add(alarm=alarm, sensor=sensor, metric=metric, nano=nano)
    return operation


def end_silences(revived: Iterable[AlarmInstance], taker: int) -> command_pb2.Operation:
    """Return an operation that ends silences whose device sends again."""
    operation = turn_alarms(revived, taker)
    for turn in operation.turn_alarms.turns:
        turn.ringing = False
        turn.device_sends = True
    return operation


def take_notices(
    notifications: Iterable[NotificationKey], taker: int, failure: str = ""
) -> command_pb2.Operation:
    """Return the operation that assigns open notifications to the member that will send them.

    failure: why the last attempt failed.
    """
    return command_pb2.Operation(
        take_notices=command_pb2.TakeNotices(notices=_names(notifications), taker=taker, failure=failure)
    )


def close_notices(
    notifications: Iterable[NotificationKey], *, is_given_up: bool = False, failure: str = ""
) -> command_pb2.Operation:
    """Return the operation that closes notifications as sent or given up."""
    return command_pb2.Operation(
        close_notices=command_pb2.CloseNotices(
            notices=_names(notifications), given_up=is_given_up, failure=failure
        )
    )


def _names(notifications: Iterable[NotificationKey]) -> list[command_pb2.NoticeName]:
    return [command_pb2.NoticeName(event=event, target=target) for event, target in notifications]
