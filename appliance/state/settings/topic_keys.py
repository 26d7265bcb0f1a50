"""The keys that the owner has declared for the messages of MQTT topics. Pure functions.

`apply` never matches a filter, so a change of the matching needs no feature level.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, Self

from msgspec import Struct

from appliance.errors import InvalidArgument
from appliance.limits import MQTT_KEY_CHARACTERS_MAX, MQTT_NAME_KEYS_MAX
from appliance.names.topic_filters import matches
from appliance.state.settings.values import checked_filters
from raftberry.internal.v1 import settings_pb2

_WIDTHS: Final = {"+": 1, "#": 2}


class TopicKeys(Struct, frozen=True):
    """The keys of JSON that name a message or an item of a list, and the key of its time or "" for the usual ones."""

    filter: str
    names: tuple[str, ...] = ()
    time: str = ""

    @classmethod
    def of(cls, message: settings_pb2.MqttTopicKeys) -> Self:
        """Check a declaration. Raises InvalidArgument."""
        if not message.filter:
            raise InvalidArgument("filter", "it is empty; nothing was changed")
        (topic_filter,) = checked_filters("filter", [message.filter])
        if len(message.names) > MQTT_NAME_KEYS_MAX:
            raise InvalidArgument("names", f"there are more than {MQTT_NAME_KEYS_MAX}; nothing was changed")
        if not all(message.names) or max(map(len, [*message.names, message.time])) > MQTT_KEY_CHARACTERS_MAX:
            raise InvalidArgument(
                "keys", f"a key has 1 to {MQTT_KEY_CHARACTERS_MAX} characters; nothing was changed"
            )
        if message.time in message.names:
            raise InvalidArgument("time", "one key cannot give both a name and the time; nothing was changed")
        return cls(topic_filter, tuple(dict.fromkeys(message.names)), message.time)

    def message(self) -> settings_pb2.MqttTopicKeys:
        return settings_pb2.MqttTopicKeys(filter=self.filter, names=self.names, time=self.time)


def plain_key(key: str) -> str:
    """Return the spelling in which keys are compared."""
    return key.lower().replace("_", "")


def keys_for(declarations: Iterable[TopicKeys], topic: str) -> TopicKeys | None:
    """Return the declaration of a topic. Of several, the one wins that is narrower at the first level that differs."""
    matching = (keys for keys in declarations if matches(keys.filter, topic))
    return min(matching, key=_widths, default=None)


def _widths(keys: TopicKeys) -> list[int]:
    return [_WIDTHS.get(level, 0) for level in keys.filter.split("/")]
