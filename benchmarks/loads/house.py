"""Measures what a usual house costs three nodes, at its own pace: the part `house` of a comparison.

The house has a Home Assistant with 500 entities, which writes lines, and 50 devices that each publish a JSON
message with QoS 0 once a minute. Invariant: all series exist before the measurement begins.
"""

from __future__ import annotations

import http.client
import json
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from itertools import takewhile
from pathlib import Path
from random import Random
from typing import Final

from benchmarks.harness.figures import Figures
from benchmarks.loads.broker import connected, start_broker, steady_costs
from benchmarks.loads.home_assistant import LINES_PER_MESSAGE, MONDAY, post, week_of_lines
from benchmarks.loads.message_shapes import SECOND, Line
from tests.limits.broker_client import PUBACK
from tests.mqtt.broker.codec import client_packets as packets
from tests.process.support.nodes import Cluster

TITLE: Final = "a house: Home Assistant with 500 entities, and 50 devices by MQTT"
DEVICES: Final = 50
DEVICE_PAUSE_S: Final = 60
WARM_UP_S: Final = 3_600
"""The part of the week that is written at once, before the measurement."""

QUIET_S: Final = 1
"""The time without a change after which Home Assistant sends what it has gathered."""


def bodies(until_s: float) -> Iterator[tuple[float, list[Line]]]:
    """Yield the lines of each request of Home Assistant, with its time in seconds after the warm-up."""
    timed = (((line.time or 0) / SECOND - MONDAY - WARM_UP_S, line) for line in week_of_lines())
    gathered: list[Line] = []
    last_s = 0.0
    for time_s, line in takewhile(lambda one: one[0] < until_s, timed):
        if gathered and (time_s > last_s + QUIET_S or len(gathered) == LINES_PER_MESSAGE):
            yield min(time_s, last_s + QUIET_S), gathered
            gathered = []
        gathered.append(line)
        last_s = time_s


def device_message(device: int, random: Random, qos: int = 0) -> bytes:
    state = {
        "temperature": round(random.gauss(21, 1), 2),
        "humidity": round(random.gauss(50, 3), 1),
        "battery": 90,
        "voltage": 3_005,
        "linkquality": random.randrange(80, 120),
    }
    return packets.publish(f"zigbee2mqtt/device{device}", json.dumps(state).encode(), qos=qos)


def measure_house(figures: Figures, folder: Path, *, seconds: float) -> None:
    random = Random(0)
    with Cluster(folder) as cluster:
        broker = start_broker(cluster)
        web = http.client.HTTPConnection(cluster.leader().web_address, timeout=120)
        with closing(web), connected(broker, ["zigbee2mqtt"]) as (client,):
            steps: list[tuple[float, Callable[[], None]]] = []
            for device in range(DEVICES):
                client.ask(device_message(device, random, qos=1), PUBACK)
                for time_s in range(random.randrange(DEVICE_PAUSE_S), int(seconds), DEVICE_PAUSE_S):
                    steps.append(
                        (time_s + random.random(), partial(client.send, device_message(device, random)))
                    )
            for sent_s, lines in bodies(seconds):
                if sent_s < 0:
                    post(web, lines)
                else:
                    steps.append((sent_s, partial(post, web, lines)))
            for node in cluster:
                node.checkpoint()
            with steady_costs(figures, "house", TITLE, [broker]):
                begun_s = time.monotonic()
                for step_s, step in sorted(steps, key=lambda one: one[0]):
                    time.sleep(max(0, begun_s + step_s - time.monotonic()))
                    web.close()  # The node may have closed it meanwhile. The next request opens another.
                    step()
