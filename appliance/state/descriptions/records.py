"""The keys of the table `descriptions`. tsdb/format/README.md shows them. Pure functions."""

from __future__ import annotations

from hashlib import sha256
from typing import Final

from appliance.tsdb.encoding.series_keys import Names, key_of

TABLE: Final = "descriptions"

ASSIGNMENT: Final = b"i"
ASSIGNMENTS_BEGINNING: Final = b"j"
DEVICE: Final = b"d"
DEVICE_CHANGE: Final = b"c"
FEED: Final = b"f"
FEEDS_BEGINNING: Final = b"b"
PRICES: Final = b"p"
SERIES: Final = b"s"
TOPIC: Final = b"t"
VIEW: Final = b"v"


def device_key(device: str) -> bytes:
    return DEVICE + device.encode()


def device_change_key(change_id: int) -> bytes:
    return DEVICE_CHANGE + change_id.to_bytes(8, "big")


def series_key(names: Names) -> bytes:
    return SERIES + key_of(*names)


def feed_key(names: Names) -> bytes:
    return FEED + key_of(*names)


def assignment_key(names: Names) -> bytes:
    return ASSIGNMENT + key_of(*names)


def prices_key(names: Names) -> bytes:
    return PRICES + key_of(*names)


def view_key(name: str) -> bytes:
    return VIEW + name.encode()


def topic_key(topic: str) -> bytes:
    """Return the key of a discovery topic. It holds a hash, because a topic can be longer than a key."""
    return TOPIC + sha256(topic.encode()).digest()[:20]
