"""Compares the installed package with other servers in Debian, in one machine, one after the other.

Prints a Markdown table. Run by script/check system --compare. Times are medians of STARTS starts; the machine does
nothing else.
"""

from __future__ import annotations

import os
import statistics
import sys
import time
from pathlib import Path

from tests.system.house.house import House
from tests.system.house.machines import Machine, wait_until

STARTS = 5
REST_S = 8.0
UNITS = {
    "raftberry": "raftberry",
    "etcd-server": "etcd",
    "nats-server": "nats-server",
    "influxdb": "influxdb",
    "mosquitto": "mosquitto",
}


def show(house: House, package: Path) -> None:
    (machine,) = house.boot("pi-1")
    for unit in UNITS.values():
        machine.sh("systemctl", "disable", "--now", unit, is_checked=False)
    machine.install(house.offer(package))
    print("| | .deb, MB | installed, MB | start to active, s | RSS at rest, MB | RssAnon, MB | exposure |")
    print("|---|---|---|---|---|---|---|")
    for name, unit in UNITS.items():
        size = (
            package.stat().st_size
            if name == "raftberry"
            else int(os.environ[f"SIZE_{name.replace('-', '_')}"])
        )
        installed_kib = int(machine.sh("dpkg-query", "-W", "-f", "${Installed-Size}", name))
        start_s = statistics.median(start(machine, unit) for _ in range(STARTS))
        time.sleep(REST_S)
        memory = machine.memory_bytes(unit)
        machine.sh("systemctl", "stop", unit)
        version = machine.sh("dpkg-query", "-W", "-f", "${Version}", name)
        print(
            f"| {name} {version} | {size / 1e6:.1f} | {installed_kib / 1e3:.0f} | {start_s:.2f} "
            f"| {memory['Rss'] / 1e6:.0f} | {memory['RssAnon'] / 1e6:.0f} | {machine.exposure(unit)} |",
            flush=True,
        )
    times = [command_s(machine) for _ in range(STARTS)]
    print(f"\n`raftberry version`: {statistics.median(times):.2f} s, first {times[0]:.2f} s")


def start(machine: Machine, unit: str) -> float:
    machine.sh("systemctl", "stop", unit)
    machine.sh("systemctl", "reset-failed", unit, is_checked=False)
    began = time.monotonic()
    machine.sh("systemctl", "start", unit)
    return time.monotonic() - began + wait_until(f"{unit} is active", lambda: machine.is_active(unit))


def command_s(machine: Machine) -> float:
    """Return how many seconds `raftberry version` takes, without the time to enter the machine."""
    began = time.monotonic()
    machine.sh("true")
    entering_s = time.monotonic() - began
    began = time.monotonic()
    machine.sh("raftberry", "version")
    return time.monotonic() - began - entering_s


with House("system/compared", ["pi-1"]) as made:
    show(made, Path(sys.argv[1]))
