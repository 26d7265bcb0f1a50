"""A rolling upgrade, typed on three secured systemd machines one after the other while a sensor writes.

Run by script/check walk --upgrade. Prints the commands and their output, for the steps of docs/run/upgrade.md. Raises
AssertionError if an acknowledged reading is missing on a node, or is there twice.
"""

from __future__ import annotations

import re
import sys
import time
from typing import Final

from tests.system.house.devices import Device, ask_sensor
from tests.system.house.house import PIS, House, program
from tests.system.house.machines import HOSTS, Machine, wait_until

CATCH_UP_S: Final = 120.0
_LAG: Final = re.compile(r"^(pi-\d)\s+\w+\s+\d+\s+pi-\d\s+\d+\s+(\d+)\s", re.MULTILINE)
_OF_THE_PACKAGE: Final = re.compile(r"^(Unpacking|Setting up) raftberry")


def show(pi: Machine, text: str, lines: list[str] | None = None) -> None:
    """Print a command with its output. Without `lines`, type it."""
    lines = pi.type(text, is_checked=False) if lines is None else lines
    print(f"pi@{pi.name}:~ $ {text}", *lines, sep="\n", flush=True)


def has_caught_up(pi: Machine) -> bool:
    found = _LAG.match("\n".join(pi.type("sudo raftberry status", is_checked=False)[1:]))
    return found is not None and found[1] == pi.name and int(found[2]) < 100


def form(house: House) -> Device:
    """Install from the repository, form one cluster, and start the sensor."""
    first, *others = house.pis
    for pi in house.pis:
        pi.install("raftberry")
    # Hosts by name: the older version may not find an address in a network without a gateway.
    invited = first.type("sudo raftberry invite --uses 2 --host pi-1.local")
    (line,) = (one for one in invited if one.startswith("sudo raftberry join"))
    for pi in others:
        said = pi.type(f"{line} --advertise {pi.name}.local")
        assert any("voting member" in one for one in said), said
    rights = ("--write", "faults/*", "--read", "faults/*", "--key-write", "*", "--key-read", "*")
    authority = house.folder / "raftberry-ca.pem"
    authority.write_text(first.authority_pem())
    HOSTS.write_text("".join(f"{house.network.addresses[name]} {name}.local\n" for name in PIS))
    secured = ("--secured", authority, first.token("sensor", *rights))
    return house.start(
        "sensor", program("laptop", "sensor", *secured, *(f"{name}.local:7440" for name in PIS))
    )


def main(old: str, new: str) -> None:
    with House("walk", [*PIS, "laptop"]) as house:
        first, *others = house.boot(*PIS)
        house.publish(old)
        sensor = form(house)
        house.publish(new)
        time.sleep(3)
        total = ask_sensor(sensor, "counts")["acknowledged"]
        show(first, "raftberry version")
        show(first, "sudo raftberry status")
        # The leader last.
        for pi in (*others, first):
            show(pi, "sudo apt update", [])
            lines = pi.type("sudo apt-get upgrade -q -y raftberry")
            show(pi, "sudo apt upgrade raftberry", [one for one in lines if _OF_THE_PACKAGE.match(one)])
            wait_until(f"{pi.name} catches up", lambda pi=pi: has_caught_up(pi), CATCH_UP_S)
            show(pi, "sudo raftberry status")
            counted = ask_sensor(sensor, "counts")
            print(
                f"# sensor: {counted['acknowledged'] - total} more, longest gap {counted['longest_gap_s']} s",
                flush=True,
            )
            total = counted["acknowledged"]
        show(first, "raftberry version")
        show(first, "sudo raftberry verify")
        total = ask_sensor(sensor, "stop")["acknowledged"]
        for name in PIS:
            ask_sensor(sensor, f"check {name}.local:7440")
        print(f"# sensor: {total} acknowledged, each of them once on every node", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
