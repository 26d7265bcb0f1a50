"""The values of the settings, and their limits. Pure functions.

A setting is kept as its stored message, unless it holds a secret: the repr of a message shows every field.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from ipaddress import IPv4Address
from typing import Final, Self

from msgspec import Struct

from appliance.errors import InvalidArgument
from appliance.limits import MQTT_CA_BYTES_MAX, MQTT_FILTERS_MAX, MQTT_TEXT_BYTES_MAX, NAME_BYTES_MAX
from appliance.names.topic_filters import FIXED_DISCOVERY_PREFIXES, overlap
from appliance.state.record_format import copy_of
from raftberry.internal.v1 import settings_pb2
from raftberry.internal.v1.settings_pb2 import BrokerSwitches

_NOT_IN_PREFIX: Final = re.compile(r"[+#\x00-\x1f\x7f-\x9f]")


class MqttUser(Struct, frozen=True):
    """A login of the broker, with the topic filters that it may use."""

    name: str
    password_hash: str
    publish: tuple[str, ...] = ()
    subscribe: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return f"MqttUser({self.name!r})"

    @classmethod
    def of(cls, message: settings_pb2.MqttUser) -> Self:
        if not message.name:
            raise InvalidArgument("name", "a user needs a name; nothing was changed")
        return cls(
            _text("name", message.name),
            _text("password", message.password_hash),
            checked_filters("publish", message.publish),
            checked_filters("subscribe", message.subscribe),
        )

    def message(self) -> settings_pb2.MqttUser:
        return settings_pb2.MqttUser(
            name=self.name, password_hash=self.password_hash, publish=self.publish, subscribe=self.subscribe
        )


class StoredSource(Struct, frozen=True):
    """The user's own broker. url: may hold a password. ca: the trusted certificates as PEM."""

    url: str
    topics: tuple[str, ...] = ()
    ca: str = ""

    def __repr__(self) -> str:
        return "StoredSource()"

    @classmethod
    def of(cls, message: settings_pb2.MqttSource) -> Self:
        return cls(
            _text("url", message.url, 4 * MQTT_TEXT_BYTES_MAX),
            checked_filters("topics", message.topics),
            _text("ca", message.ca, MQTT_CA_BYTES_MAX),
        )

    def message(self) -> settings_pb2.MqttSource:
        return settings_pb2.MqttSource(url=self.url, topics=self.topics, ca=self.ca)


def checked_switches(switches: BrokerSwitches) -> BrokerSwitches:
    """Validate the broker's settings, and return a copy for the table to keep. Raises InvalidArgument."""
    checked_filters("topics", switches.topics)
    checked_filters("added_topics", switches.added_topics)
    return copy_of(switches)


def check_address(text: str) -> None:
    """Raise InvalidArgument unless the text is a unicast IPv4 address that a machine in a LAN could have."""
    try:
        first_octet = IPv4Address(text).packed[0]
    except ValueError:
        raise InvalidArgument(
            "address", "it is no IPv4 address like 192.168.1.50, without prefix or port; nothing was changed"
        ) from None
    if first_octet in (0, 127) or first_octet >= 224:
        raise InvalidArgument("address", f"no machine in a network can have {text}; nothing was changed")


def check_discovery_prefix(prefix: str) -> str:
    """Validate a custom prefix for discovery topics, and return it. It may be empty. Raises InvalidArgument."""
    levels = _text("prefix", prefix, NAME_BYTES_MAX).split("/")
    if prefix and (not all(levels) or prefix.startswith("$") or _NOT_IN_PREFIX.search(prefix)):
        raise InvalidArgument(
            "prefix", "give topic levels without wildcards, such as ha; nothing was changed"
        )
    if any(overlap(f"{prefix}/#", f"{fixed}/#") for fixed in FIXED_DISCOVERY_PREFIXES):
        raise InvalidArgument(
            "prefix", f"{' and '.join(FIXED_DISCOVERY_PREFIXES)} are always read; nothing was changed"
        )
    return prefix


def _text(name: str, text: str, bytes_max: int = MQTT_TEXT_BYTES_MAX) -> str:
    if (size := len(text.encode())) > bytes_max:
        raise InvalidArgument(name, f"{size} bytes, the limit is {bytes_max}; nothing was changed")
    return text


def checked_filters(name: str, filters: Sequence[str]) -> tuple[str, ...]:
    if len(filters) > MQTT_FILTERS_MAX:
        raise InvalidArgument(
            name, f"{len(filters)} filters, the limit is {MQTT_FILTERS_MAX}; nothing was changed"
        )
    return tuple(_text(name, one) for one in filters)
