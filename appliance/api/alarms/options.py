"""Describes an alarm as the options of `raftberry alarm set`. Nodes and commands share it."""

from __future__ import annotations

from typing import Final

from appliance.util.options import Options, duration_option, number_option
from raftberry.v1 import alarm_pb2

_ARGUMENTS: Final = ("name", "sensor", "metric")
_READING_ORDER: Final = (
    "above", "below", "counts_above", "within_nano", "is_text", "is_not_text", "silent_nano", "until", "for_nano",
    "to", "then", "after_nano", "repeat_nano", "quiet",
)  # fmt: skip
_FIELDS: Final = [
    name
    for name in dict.fromkeys((*_READING_ORDER, *alarm_pb2.Alarm.DESCRIPTOR.fields_by_name))
    if name not in _ARGUMENTS
]
"""The fields that are options. Those that `_READING_ORDER` lacks come last."""

OptionValue = bool | str | list[str] | None


def alarm_options(alarm: alarm_pb2.Alarm) -> Options:
    """Describe each field of an alarm as the option of the same name, such as `--repeat 1h` for `repeat_nano`."""
    options: dict[str, OptionValue] = {}
    for name in _FIELDS:
        if name == "quiet":
            hours = f"{alarm.quiet.start}-{alarm.quiet.end}"
            options["--quiet"] = [hours] if alarm.HasField("quiet") else []
            options["--timezone"] = alarm.quiet.time_zone or None
        else:
            flag = "--" + name.removesuffix("_nano").removesuffix("_text").replace("_", "-")
            options[flag] = _option_value(alarm, name)
    kind = alarm.WhichOneof("condition")
    if kind in ("above", "below", "counts_above") and alarm.until == getattr(alarm, kind):
        options["--until"] = None
    return options


def _option_value(alarm: alarm_pb2.Alarm, name: str) -> OptionValue:
    field = alarm.DESCRIPTOR.fields_by_name[name]
    value = getattr(alarm, name)
    if field.is_repeated:
        return list(value)
    if isinstance(value, bool):
        return value
    if not (alarm.HasField(name) if field.has_presence else value):
        return None
    if name.endswith("_nano"):
        return duration_option(value)
    return value if isinstance(value, str) else number_option(value)
