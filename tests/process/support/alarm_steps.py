"""Steps of the tests of alarms on real nodes: commands, readings and waits for messages."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable

from raftberry.v1 import reading_pb2
from tests.process.support.client import RotatingClient
from tests.process.support.nodes import READY_TIMEOUT_S, Cluster, wait_for
from tests.process.support.webhooks import Receiver
from tests.process.test_backup import raftberry

IS_COMPLETE = "RAFTBERRY_ALARMS_COMPLETE" in os.environ
"""Whether troubles last for minutes, as in practice, and not for seconds."""


def alarm(cluster: Cluster, *words: str, status: int = 0) -> dict[str, object]:
    """Run `raftberry alarm` against any node that answers."""
    endpoints = [word for node in cluster if node.is_running for word in ("-e", node.client_address)]
    return raftberry("alarm", *words, *endpoints, "-o", "jsonl", status=status)


def set_target(cluster: Cluster, url: str) -> None:
    socket = cluster.nodes[0].data / "raftberry.sock"
    raftberry("alarm", "target", "set", "phone", url, "-e", f"unix:{socket}", "-o", "jsonl")


def texts(receiver: Receiver, count: int) -> list[str]:
    """Wait for this many messages and return their texts."""
    wait_for(f"{count} messages, there are {receiver.messages}", lambda: len(receiver.messages) >= count)
    return [str(message["text"]) for message in receiver.messages]


def is_settled(endpoint: str) -> bool:
    return raftberry("alarm", "target", "list", "-e", endpoint, "-o", "jsonl")["waiting"] == 0


class Sensors:
    """Sensors that send a temperature without a time. The node that receives it sets the time."""

    def __init__(self, cluster: Cluster) -> None:
        self._client = RotatingClient(cluster.endpoints)

    def close(self) -> None:
        self._client.close()

    def read(self, value: float, *names: str) -> None:
        readings = [reading_pb2.Readings(sensor=name, metric="temperature", value=[value]) for name in names]
        request = reading_pb2.WriteRequest(readings=readings)
        self._client.write(request, end=time.monotonic() + READY_TIMEOUT_S)

    def go_on(self, seconds: float, values: Iterable[float], *names: str) -> None:
        """Send these values in turn, twice per second, beginning again after the last."""
        listed, number, end = list(values), 0, time.monotonic() + seconds
        while time.monotonic() < end:
            self.read(listed[number % len(listed)], *names)
            number += 1
            time.sleep(0.5)
