"""The MQTT traffic of a house in a noisy street: its own sensors, passing phones and cars, and forgotten sessions."""

from __future__ import annotations

import json
import random
import socket
from collections.abc import Iterator
from typing import Final, NamedTuple

from tests.mqtt.broker.codec import client_packets as wire

BLUETOOTH: Final = "home/OMG_ESP32_BLE/BTtoMQTT"
THERMOMETERS: Final = (f"{BLUETOOTH}/A4C138F0E1D2", f"{BLUETOOTH}/A4C13877B9E0")
ROOMS: Final = ("Kitchen", "Bedroom", "Bathroom", "Office")
TYRES: Final = ("Toyota", "Renault", "Schrader-EG53MA4")
ANNOUNCED_SHARE: Final = 0.1
"""The share of Bluetooth devices for which the gateway retains a discovery message."""

REPORT_S: Final = 600
"""The time between two messages of a sensor of the house."""


class Message(NamedTuple):
    topic: str
    payload: dict[str, object]
    is_retained: bool = False
    qos: int = 0


def house(time_s: float) -> Iterator[Message]:
    """Yield a message of each sensor. The forgotten sessions queue those of the rooms."""
    for room in ROOMS:
        yield Message(f"zigbee2mqtt/{room}", {"temperature": 20 + time_s % 7 / 4, "last_seen": time_s}, qos=1)
    for topic in THERMOMETERS:
        yield Message(topic, {"tempc": 5 + time_s % 11 / 4, "rssi": -70, "time": time_s}, qos=1)


def passer(rng: random.Random, time_s: float) -> Iterator[Message]:
    """Yield the messages about one passing device, from OpenMQTTGateway, rtl_433 or ESPresense."""
    kind, address = rng.random(), f"{rng.getrandbits(48):012X}"
    if kind < 0.55:
        topic = f"{BLUETOOTH}/{address}"
        if rng.random() < ANNOUNCED_SHARE:
            config = {
                "stat_t": topic,
                "val_tpl": "{{ value_json.rssi }}",
                "dev": {"ids": address, "name": address},
            }
            yield Message(
                f"homeassistant/sensor/{address}-rssi/config", {**config, "name": "Signal"}, is_retained=True
            )
        yield Message(topic, {"rssi": -rng.randrange(60, 99), "txpower": 12, "time": time_s})
    elif kind < 0.8:
        tyre = {
            "model": rng.choice(TYRES),
            "id": address[:8].lower(),
            "pressure_kPa": 230,
            "temperature_C": 9,
        }
        yield Message("rtl_433/pi/events", {**tyre, "time": time_s})
    else:
        topic = f"espresense/devices/md:004c:{address[:8].lower()}/{rng.choice(ROOMS).lower()}"
        yield Message(topic, {"rssi": -88, "distance": 7.5, "time": time_s})


class Gateway:
    """A client that sends many messages at once."""

    def __init__(self, port: int) -> None:
        self._socket = _connected(port, wire.connect("gateway"))

    def send(self, messages: list[Message]) -> None:
        """Return when all are stored. The last gets QoS 1, and it is acknowledged after the others."""
        numbered = list(enumerate([*messages[:-1], messages[-1]._replace(qos=1)], 1))
        packets = [
            wire.publish(topic, json.dumps(payload).encode(), qos=qos, packet_id=number, retain=is_retained)
            for number, (topic, payload, is_retained, qos) in numbered
        ]
        self._socket.sendall(b"".join(packets))
        expected = b"".join(b"\x40\x02" + number.to_bytes(2) for number, each in numbered if each.qos)
        assert self._socket.recv(len(expected), socket.MSG_WAITALL) == expected

    def close(self) -> None:
        self._socket.close()


def forget_sessions(port: int, numbers: range) -> None:
    """Connect as scripts do that take a new id at each start, subscribe, and never return."""
    opened = [socket.create_connection(("127.0.0.1", port)) for _ in numbers]
    for number, each in zip(numbers, opened, strict=True):
        each.sendall(wire.connect(f"script_{number}", is_clean=False) + wire.subscribe(["zigbee2mqtt/#"], 1))
    for each in opened:
        with each:
            assert each.recv(9, socket.MSG_WAITALL) == b"\x20\x02\0\0\x90\x03\0\x01\x01", (
                "a client was refused"
            )
            each.sendall(b"\xe0\0")


def _connected(port: int, connect: bytes) -> socket.socket:
    opened = socket.create_connection(("127.0.0.1", port))
    opened.sendall(connect)
    assert opened.recv(4, socket.MSG_WAITALL) == b"\x20\x02\0\0"
    return opened
