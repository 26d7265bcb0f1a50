"""Converts between a rule and `Alarm`, the one form in which clients and pages see it. Pure functions."""

from __future__ import annotations

from typing import Final

from appliance.api import validate
from appliance.errors import InvalidArgument
from appliance.state.alarms.quiet_hours import QuietHours, minute_text, parse_minute
from appliance.state.alarms.rules import Condition, Rule
from appliance.times.calendar_windows import find_zone
from appliance.util.fields import message_of, record_of
from raftberry.v1 import alarm_pb2

_CONDITIONS: Final = {
    "above": Condition.ABOVE,
    "below": Condition.BELOW,
    "silent_nano": Condition.SILENT,
    "is_text": Condition.IS,
    "is_not_text": Condition.IS_NOT,
    "counts_above": Condition.COUNTS_ABOVE,
}
_FIELDS: Final = {condition: field for field, condition in _CONDITIONS.items()}


def rule_from(alarm: alarm_pb2.Alarm, *, unnamed: str = "") -> Rule:
    """Validate a client's Alarm message and convert it to a Rule. Raises InvalidArgument.

    `unnamed` is the name that the rule gets if the message has none.
    """
    kind = alarm.WhichOneof("condition")
    if kind is None:
        raise InvalidArgument(
            "alarm.condition", "missing; give above, below, counts_above, silent_nano, is_text or is_not_text"
        )
    condition = _CONDITIONS[kind]
    if condition is Condition.SILENT and (alarm.for_nano or alarm.HasField("until")):
        raise InvalidArgument("alarm.for_nano", "set beside silent_nano, which is a time already")
    if condition is Condition.SILENT and alarm.no_silence_notice:
        raise InvalidArgument(
            "alarm.no_silence_notice", "set beside silent_nano; it belongs to alarms on values"
        )
    if condition in (Condition.IS, Condition.IS_NOT) and alarm.HasField("until"):
        raise InvalidArgument("alarm.until", f"set beside {kind}; it belongs to above and below")
    if alarm.within_nano and condition is not Condition.COUNTS_ABOVE:
        raise InvalidArgument("alarm.within_nano", f"set beside {kind}; it belongs to counts_above")
    limit = getattr(alarm, kind) if kind in ("above", "below", "counts_above") else 0.0
    return record_of(
        Rule,
        alarm,
        name=validate.name("alarm.name", alarm.name or unnamed),
        sensor=validate.required_pattern("alarm.sensor", alarm.sensor),
        metric=validate.required_pattern("alarm.metric", alarm.metric),
        condition=condition,
        limit=limit,
        until=alarm.until if alarm.HasField("until") else limit,
        for_ns=alarm.silent_nano if condition is Condition.SILENT else alarm.for_nano,
        to=tuple(dict.fromkeys(validate.name("alarm.to", name) for name in alarm.to)),
        text=alarm.is_text or alarm.is_not_text,
        quiet=_quiet_from(alarm.quiet) if alarm.HasField("quiet") else None,
        then=tuple(dict.fromkeys(validate.name("alarm.then", name) for name in alarm.then)),
    )


def _quiet_from(hours: alarm_pb2.QuietHours) -> QuietHours:
    start_minute = parse_minute("alarm.quiet.start", hours.start)
    end_minute = parse_minute("alarm.quiet.end", hours.end)
    try:
        return QuietHours(start_minute, end_minute, find_zone(hours.time_zone).key)
    except ValueError as error:
        raise InvalidArgument("alarm.quiet.time_zone", str(error)) from error


def alarm_message(rule: Rule) -> alarm_pb2.Alarm:
    message = message_of(alarm_pb2.Alarm, rule)
    if rule.quiet:
        message.quiet.start = minute_text(rule.quiet.start_minute)
        message.quiet.end = minute_text(rule.quiet.end_minute)
        message.quiet.time_zone = rule.quiet.time_zone
    if rule.is_silence:
        message.silent_nano = rule.for_ns
        # `rule_from` refuses these beside silent_nano.
        message.for_nano = 0
        message.no_silence_notice = False
        return message
    setattr(message, _FIELDS[rule.condition], rule.text if rule.is_on_text else rule.limit)
    if not rule.is_on_text:
        message.until = rule.until
    return message
