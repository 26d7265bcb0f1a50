"""Topics: which filter matches one, and which topics carry commands or metadata instead of readings. Pure functions."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from appliance.names.topic_filters import covers, matches

COMMAND: Final = "a command"
METADATA: Final = "metadata"
REQUEST: Final = "a request"
"""A message at `get`. Some programs ask for a value there, and others publish it there."""

_CONVENTIONS: Final = tuple(
    (re.compile(pattern), kind)
    for pattern, kind in (
        # Zigbee2MQTT, evcc, Homie, ESPHome, Shelly, ChirpStack
        (r"/(set|cmd|command)(?:/[^/]*)?\Z", COMMAND),
        (r"\Azigbee2mqtt[^/]*/.*/(get)(?:/[^/]*)?\Z", COMMAND),
        # openWB
        (r"\A[^/]*/(set)/.*/get(?:/[^/]*)?\Z", COMMAND),
        # Tasmota, OpenMQTTGateway
        (r"(?:\A|/)(cmnd|commands)/", COMMAND),
        # Shelly sends its readings at events/rpc.
        (r"(?<!/events)/(rpc)\Z", COMMAND),
        # Victron
        (r"\A([RW])/[0-9a-f]{12}/", COMMAND),
        # The Things Stack
        (r"\Av3/[^/]*/devices/[^/]*/(down)/", COMMAND),
        # Zigbee2MQTT, also under another base topic
        (r"\Azigbee2mqtt[^/]*/(bridge)/(?!state\Z)", METADATA),
        (r"/(bridge)/(?:info|devices|groups|definitions|extensions|logging|event|request|response)\b", METADATA),
        # Discovery of Home Assistant, Shelly, Tasmota and ESPHome
        (r"/(config|announce|INFO[123])\Z", METADATA),
        (r"\A(?:tasmota|esphome)/(discovery?)/", METADATA),
        # Homie's attributes
        (r"/(\$(?!state\Z|stats/)[^/]*)", METADATA),
        # OpenBeken and openWB publish their states here.
        (r"/(get)(?:/[^/]*)?\Z", REQUEST),
    )
)  # fmt: skip
"""Topics that hold no readings. The group is the level that says so. The first match counts."""

_OWN_TOPIC: Final = re.compile(
    r"(?:\A|/)(?:shellies/[^/]+/info\Z|(?:zigbee2mqtt[^/]*|owntracks|espresense/devices|BTtoMQTT|ebusd)/)"
)
_LOG_LEVELS: Final = frozenset(("debug", "log", "logging"))
_REPLY: Final = re.compile(r"(?:\A|/)stat/(?:[^/]+/)?(?:RESULT|STATUS\d*|UPGRADE)\Z")


def is_reply(topic: str) -> bool:
    """Return whether a topic carries Tasmota's replies to commands, many of which hold only text."""
    return _REPLY.search(topic) is not None


def is_own_topic(topic: str) -> bool:
    """Return whether a topic is that of one device, whose `serial` is a counter, `sensor` a setting or `mac` drawn."""
    return _OWN_TOPIC.search(topic) is not None


def is_log(topic: str) -> bool:
    """Return whether a topic carries the lines of a device's log, as with ESPHome and Tasmota."""
    return topic.rpartition("/")[2].lower() in _LOG_LEVELS


class Filters:
    """The topic filters that are read."""

    def __init__(self, filters: Iterable[str] = ()) -> None:
        self._filters = tuple(dict.fromkeys(filters))

    def matching(self, topic: str) -> list[str]:
        """Return the filters that match a topic."""
        return [each for each in self._filters if matches(each, topic)]

    def cover(self, topic_filter: str) -> bool:
        """Return whether one filter matches every topic that another filter matches, which may be a topic."""
        return any(covers(each, topic_filter) for each in self._filters)

    def names_level(self, topic: str, index: int) -> bool:
        """Return whether a filter that matches the topic spells out its level with this index."""
        level = topic.split("/")[index]
        return any(each.split("/")[index : index + 1] == [level] for each in self.matching(topic))

    def other_content(self, topic: str) -> str:
        """Return COMMAND, METADATA or REQUEST if the topic is of that kind, else an empty text.

        A filter that spells out the level which marks that kind, as `+/set` does, asks for these messages.
        """
        for pattern, kind in _CONVENTIONS:
            match = pattern.search(topic)
            if match and not self.names_level(topic, topic.count("/", 0, match.start(1))):
                return kind
        return ""
