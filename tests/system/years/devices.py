"""The devices of the house. Each sends 1, 2, 3 and so on, and repeats a number until it is acknowledged."""

from __future__ import annotations

import json
import shutil
from typing import Final

import paho

from tests.system.house.house import House, program
from tests.system.house.phone import NAME

LOGIN: Final = ("devices", "in the cellar")
BY_NAME: Final = "by-name"
BY_ADDRESS: Final = "by-address"
BY_HTTP: Final = "http"

_PAHO: Final = "/srv/raftberry/tests/system/house/programs/paho_device.py"
# The pauses of the client would hide those of the cluster.
_IMPATIENT: Final = ("--protocol", "3.1.1", "--qos", "1", "--keepalive-s", "5", "--retry-s", "1")
_TYPED_HOST: Final = "typed-address"
"""A name in the devices' /etc/hosts. It stands for the field in which an owner types the shared address."""


def start_by_name(house: House) -> None:
    """Start the first device, with MQTT to the cluster's name."""
    shutil.copytree(paho.__path__[0], house.machines["devices"].root / "usr/lib/python3/dist-packages/paho")
    _start_mqtt(house, BY_NAME, NAME)


def point_at(house: House, address: str, token: str) -> None:
    """Give a shared address to one device with MQTT and one with HTTP. The first call starts them."""
    house.machines["devices"].write("/etc/hosts", f"127.0.0.1 localhost\n{address} {_TYPED_HOST}\n")
    if BY_HTTP not in house.devices:
        _start_mqtt(house, BY_ADDRESS, _TYPED_HOST)
        house.start(BY_HTTP, program("devices", "http_device", BY_HTTP), "acked")
    house.devices[BY_HTTP].tell(json.dumps([address, token, house.machines["pi-1"].authority_pem()]))
    house.await_devices()


def _start_mqtt(house: House, name: str, host: str) -> None:
    command = house.machines["devices"].inside("python3", "-P", _PAHO, name, host, *LOGIN, *_IMPATIENT)
    house.start(name, command, "acked")
