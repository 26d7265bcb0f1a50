"""The limits of the broker's state, and the sizes by which they are counted.

The sessions refuse by these sizes, and `apply` skips a change that is beyond them. So they are part of a feature level.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from appliance import limits
from raftberry.internal.v1 import broker_pb2

DELIVERY_BYTES: Final = 256
"""The size with which a queue entry counts, besides its message and its subscription identifiers. It bounds the number
of deliveries, each of which takes some 40 bytes in the memory of every node, and 120 more in the serving one.
"""

SUBSCRIPTIONS_MAX: Final = 100_000
SUBSCRIPTION_BYTES_MAX: Final = 16 * limits.MIB
"""The subscriptions of all persistent sessions, and the total size of their filters."""

WILLS_MAX: Final = 2 * limits.BROKER_CONNECTIONS_MAX + limits.PERSISTENT_SESSIONS_MAX
"""The wills of connected clients, of those not yet back after a failover, and those that wait for their delay."""

WILL_BYTES_MAX: Final = 16 * limits.MIB

HELD_IDS_MAX: Final = 200_000
"""The packet ids of QoS 2 that wait for their PUBREL, of all persistent sessions."""


class BrokerBounds(Struct, frozen=True):
    """The limits. They are the same on every member, and only tests set others."""

    retained_max: int = limits.RETAINED_MESSAGES_MAX
    retained_bytes_max: int = limits.RETAINED_BYTES_MAX
    sessions_max: int = limits.PERSISTENT_SESSIONS_MAX
    queued_max: int = limits.QUEUED_MESSAGES_MAX
    queued_bytes_max: int = limits.QUEUED_BYTES_MAX
    subscriptions_max: int = SUBSCRIPTIONS_MAX
    subscription_bytes_max: int = SUBSCRIPTION_BYTES_MAX
    wills_max: int = WILLS_MAX
    will_bytes_max: int = WILL_BYTES_MAX
    held_ids_max: int = HELD_IDS_MAX


def message_bytes(topic: str, payload: bytes, properties: bytes) -> int:
    """Return the size of a retained or queued message, or of a will. A message for several sessions counts once."""
    return len(topic.encode()) + len(payload) + len(properties)


def delivery_bytes(identifier_count: int) -> int:
    """Return the size with which a queue entry with this many subscription identifiers counts towards the limit."""
    return DELIVERY_BYTES + 4 * identifier_count


def size_of(message: broker_pb2.MqttMessage) -> int:
    return message_bytes(message.topic, message.payload, message.properties)
