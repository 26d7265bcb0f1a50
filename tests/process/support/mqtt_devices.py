"""Devices that publish to a real Mosquitto, which nodes read."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.mqtt.mosquitto import Mosquitto
from tests.process.support.client import values_of
from tests.process.support.nodes import Node, wait_for

AT_ONCE = 100


class Devices:
    """One device sends a time with each value, the other sends the value alone.

    `count` is the number of messages of each.
    """

    def __init__(self, broker: Mosquitto) -> None:
        self._broker, self.count = broker, 0
        self._first_ms = time.time_ns() // 1_000_000 - 3_600_000

    def publish(self) -> None:
        numbers = range(self.count, self.count + AT_ONCE)
        self._broker.publish_all(
            message
            for number in numbers
            for message in (
                ("home/timed", json.dumps({"count": number, "received_at": self._first_ms + number})),
                ("home/plain/count", str(number)),
            )
        )
        self.count += AT_ONCE


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[Mosquitto]:
    mosquitto = Mosquitto(tmp_path / "mosquitto")
    mosquitto.start()
    yield mosquitto
    mosquitto.stop()


def reading_from(address: str) -> dict[str, str]:
    return {"RAFTBERRY_MQTT__URL": f"mqtt://{address}", "RAFTBERRY_MQTT__TOPICS": "home/#"}


def wait_stored(node: Node, devices: Devices) -> int:
    """Wait for all messages, and return how many are stored twice. One with a time must be stored exactly once."""
    everything = list(range(devices.count))
    wait_for("timed messages", lambda: values_of(node, "home/timed", "count") == everything)
    wait_for("plain messages", lambda: set(values_of(node, "home/plain", "count")) == set(everything))
    return len(values_of(node, "home/plain", "count")) - devices.count
