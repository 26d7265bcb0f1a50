"""An example of an alarm's notification."""

from __future__ import annotations

from appliance.alarms.interfaces import Message
from appliance.state.alarms.rules import Target
from raftberry.internal.v1 import command_pb2

Rule = command_pb2.AlarmRule


def message(kind: str, *sensors: str, alarm: str = "freezer", firing: bool = True) -> Message:
    rule = Rule(name=alarm, condition=Rule.ABOVE, limit=-10, for_nano=600 * 10**9)
    events = tuple(
        command_pb2.AlarmEvent(
            id=4711 + number, rule=rule, sensor=sensor, metric="temperature", ringing=firing, value=-7.2, unit="°C",
            time_unix_nano=1_797_624_600 * 10**9,
        )
        for number, sensor in enumerate(sensors)
    )  # fmt: skip
    return Message(Target("phone", kind, "https://x.example/"), events, (0,) * len(events))
