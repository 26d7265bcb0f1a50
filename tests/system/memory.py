"""Measures the memory of an installed node. Run by script/check system.

The figure is what the node takes from the column `available` of `free`: the anonymous memory of its processes, and what
it has unpacked into /dev/shm. Pages of files are left out, because the kernel takes them back when it needs them.
"""

from __future__ import annotations

import json
import sys
from typing import Final

from tests.system.commands import enter, run
from tests.system.house.machines import Machine, curl, wait_until

HOUSE: Final = (
    sys.executable,
    "-c",
    "from tests.system.browser.house import write_house; write_house('http://127.0.0.1:7442')",
)
PUBLISH: Final = (
    sys.executable,
    "-c",
    "from paho.mqtt import publish;"
    "publish.multiple([(f'zigbee2mqtt/Plug {n}', '{\"power\": 5}', 1, True) for n in range(50)], '127.0.0.1')",
)


def memory_mb(machine: Machine, when: str) -> float:
    """Print and return the memory of the service."""
    own, unpacked = machine.memory_bytes()["RssAnon"] / 1e6, machine.unpacked_bytes() / 1e6
    print(f"{when}: {own + unpacked:.0f} MB", flush=True)
    return own + unpacked


def load_pages(machine: Machine) -> None:
    """Ask for the data of Home and of a chart of each series, as a browser does."""
    login = ("--insecure", "--header", f"Authorization: Bearer {machine.token('display', '--read', '*')}")

    def get(path: str, *parameters: str) -> str:
        encoded = [word for one in parameters for word in ("--data-urlencode", one)]
        return curl(machine.name, f"https://127.0.0.1:7442/api/v1/{path}", "--get", *login, *encoded)

    get("home")
    for row in json.loads(get("series", "limit=200"))["series"]:
        get("curves", f"s={row['sensor']}\n{row['metric']}")
        get("chart", f"sensor={row['sensor']}", f"metric={row['metric']}")


def measure(machine: Machine) -> list[float]:
    """Give a fresh node a house and the broker, and open it. Return its megabytes at each stage."""
    sizes = [memory_mb(machine, "as installed")]
    print(run(*enter(machine.name, *HOUSE)), end="")
    machine.sh("raftberry", "mqtt", "broker", "on")
    wait_until("the broker listens", lambda: ":1883 " in machine.sh("ss", "-ltn"))
    run(*enter(machine.name, *PUBLISH))
    sizes.append(memory_mb(machine, "with the house and the broker"))
    machine.sh("raftberry", "login", "--yes")
    load_pages(machine)
    sizes.append(memory_mb(machine, "open to the network, after its pages were loaded"))
    return sizes
