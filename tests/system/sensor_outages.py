"""The gRPC sensors of docs/write/grpc.md lose no reading while three secured nodes fail. Run by script/check sensors.

The programs are unchanged, and built by the page's commands. They all run at once, in a network of namespaces.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from msgspec import Struct

from raftberry.v1 import cluster_pb2
from tests.process.support.client import readings_of
from tests.process.support.network import SUBNET, form, in_network, make_pi
from tests.process.support.nodes import ROOT, Node, wait_for
from tests.process.support.sensor_programs import PROGRAMS, WITH_TIMES
from tests.system.commands import run

TARGET: Final = "raftberry.internal:7440"
NODES: Final = tuple(f"pi-{number}.local:7440" for number in (1, 2, 3))
OUTAGE_READINGS: Final = 600
"""A minute, at ten readings a second."""
PARTITION_READINGS: Final = 300
"""Longer than the programs' keepalive takes to give a connection up."""


class Example(Struct, frozen=True):
    """A program of the manual. heading: the section of the page whose commands build it, if it needs any."""

    file: str
    metric: str
    command: tuple[str, ...]
    heading: str = ""
    infinity: str = ""
    """How it spells that value in waiting.txt. Only a program with that file survives a kill."""


EXAMPLES: Final = {
    "python": Example("sensor.py", "soil", ("/usr/bin/python3", "-suc", WITH_TIMES, "sensor.py")),
    "node": Example("write.js", "humidity", ("node", "write.js", *NODES), "Node", "Infinity"),
    "go": Example("main.go", "light", ("./sensor", *NODES), "Go", "+Inf"),
    "cpp": Example("sensor.cpp", "temperature", ("./sensor", TARGET), "C++", "inf"),
}


def build(example: Example, folder: Path) -> None:
    shutil.copytree(ROOT / "proto", folder / "proto")
    shutil.copy(PROGRAMS / example.file, folder)
    if example.heading:
        section = (ROOT / "docs/write/grpc.md").read_text("utf-8").split(f"### {example.heading}\n")[1]
        commands = re.findall(r"```bash\n(.*?)```", section, re.DOTALL)[0]
        subprocess.run(["bash", "-euc", commands], cwd=folder, check=True)


class Sensor:
    """A running example. It prints the time and the value of each reading, and ends with the namespaces."""

    def __init__(self, folder: Path, node: Node) -> None:
        self.name = folder.name
        self._example = EXAMPLES[self.name]
        self._folder = folder
        (folder / "raftberry-ca.pem").write_text(node.command("token", "ca").stdout)
        self._environment = {
            "PATH": os.environ["PATH"],
            "PYTHONPATH": str(ROOT / "clients/python"),
            "RAFTBERRY_TOKEN": node.token(self.name, "--write", "greenhouse/*"),
        }
        self._in_doubt: set[tuple[int, float]] = set()
        """The last reading before each kill, which may have been printed but not kept."""

        self._start()

    def _start(self) -> None:
        folder = self._folder
        with (folder / "measured").open("a") as output, (folder / "errors").open("a") as errors:
            self._process = subprocess.Popen(
                self._example.command, cwd=folder, env=self._environment, stdout=output, stderr=errors
            )

    def restart_by_force(self) -> None:
        """Kill a program that keeps its readings in a file, add an infinite one and a torn line, and start it again."""
        if self._example.infinity:
            self._process.kill()
            self._process.wait()
            self._in_doubt.add(self._printed()[-1])
            infinite = f"{time.time_ns()} {self._example.infinity}"
            with (self._folder / "measured").open("a") as measured:
                measured.write(f"{infinite}\n")
            with (self._folder / "waiting.txt").open("a") as waiting:
                waiting.write(f"\n{infinite};\n{time.time_ns()} 6")
            self._start()

    def measured(self) -> list[tuple[int, float]]:
        assert self._process.poll() is None, f"{self.name} ended: {(self._folder / 'errors').read_text()}"
        return [reading for reading in self._printed() if reading not in self._in_doubt]

    def _printed(self) -> list[tuple[int, float]]:
        *lines, _unfinished = (self._folder / "measured").read_text().split("\n")
        return [(int(time_ns), float(value)) for time_ns, value in map(str.split, lines)]

    def has_stored(self, node: Node, until_ns: int) -> bool:
        """Return whether the node has a reading after this time. Its readings must be exactly the first measured."""
        stored = readings_of(node.channel, "greenhouse", self._example.metric, is_local=True)
        stored = [reading for reading in stored if reading not in self._in_doubt]
        assert stored == self.measured()[: len(stored)], f"{self.name} has measured other readings"
        return bool(stored) and stored[-1][0] > until_ns


def await_stored(event: str, sensors: Sequence[Sensor], node: Node) -> None:
    """Wait until the node has all that was measured so far, and print how long each sensor took."""
    began_ns = time.time_ns()
    took_s: dict[str, float] = {}

    def have_all_stored() -> bool:
        for sensor in sensors:
            if sensor.name not in took_s and sensor.has_stored(node, began_ns):
                took_s[sensor.name] = (time.time_ns() - began_ns) / 1e9
        return len(took_s) == len(sensors)

    try:
        wait_for(f"the readings after: {event}", have_all_stored)
    finally:
        print(f"{event:34}", *(f"{name} {took_s[name]:4.1f} s " for name in sorted(took_s)), flush=True)


def await_measured(sensors: Sequence[Sensor], count: int) -> None:
    goals = {sensor: len(sensor.measured()) + count for sensor in sensors}
    wait_for(f"{count} more readings", lambda: all(len(one.measured()) >= goals[one] for one in sensors))


def leader_first(nodes: Sequence[Node]) -> list[Node]:
    def find() -> Node | None:
        leaders = [node for node in nodes if node.wait_voters(3).role == cluster_pb2.ROLE_LEADER]
        return leaders[0] if len(leaders) == 1 else None

    leader = wait_for("a leader", find)
    return sorted(nodes, key=lambda node: node is not leader)


def name_nodes(folder: Path) -> None:
    """Give this mount namespace a hosts file, as the page describes it."""
    lines = [f"{SUBNET}.{number} pi-{number}.local raftberry.internal\n" for number in (1, 2, 3)]
    (folder / "hosts").write_text("".join(["127.0.0.1 localhost\n", *lines]))
    run("mount", "--bind", str(folder / "hosts"), "/etc/hosts")


@in_network
def trial(work: Path) -> None:
    name_nodes(work)
    nodes = [make_pi(work, number) for number in (1, 2, 3)]
    form(nodes)
    sensors = [Sensor(work / name, nodes[0]) for name in EXAMPLES if (work / name).exists()]
    await_stored("start", sensors, nodes[0])

    leader, other, _ = leader_first(nodes)
    leader.kill()
    await_stored("the leader is killed", sensors, other)
    leader.serve()

    leader, other, _ = leader_first(nodes)
    run("ip", "link", "set", f"port-{leader.name}", "nomaster")
    await_stored("the leader's packets vanish", sensors, other)
    await_measured(sensors, PARTITION_READINGS)
    await_stored("half a minute later", sensors, other)
    run("ip", "link", "set", f"port-{leader.name}", "master", "hub0")
    await_measured(sensors, PARTITION_READINGS // 3)

    leader, *others = leader_first(nodes)
    for node in others:
        run("ip", "-n", leader.name, "route", "add", "blackhole", f"{SUBNET}.{nodes.index(node) + 1}")
    await_stored("the leader reaches only sensors", sensors, others[0])
    await_measured(sensors, PARTITION_READINGS // 3)
    run("ip", "-n", leader.name, "route", "flush", "type", "blackhole")

    for node in leader_first(nodes):
        assert node.terminate() == 0
        node.serve()
        await_stored(f"{node.name} has restarted", sensors, node)

    for node in nodes:
        node.kill()
    await_measured(sensors, OUTAGE_READINGS // 2)
    for sensor in sensors:
        sensor.restart_by_force()
    await_measured(sensors, OUTAGE_READINGS // 2)
    for node in nodes:
        node.start()
    for node in leader_first(nodes):
        await_stored(f"{node.name}, after a minute without any", sensors, node)
    counts = ", ".join(f"{sensor.name} {len(sensor.measured())}" for sensor in sensors)
    print(f"each reading is on each node once, with its time and value: {counts}")


def main(work: Path, names: Sequence[str]) -> None:
    shutil.rmtree(work, ignore_errors=True)
    for name in names:
        print(f"building {name}", flush=True)
        build(EXAMPLES[name], work / name)
    print("seconds until all that was measured is stored:", flush=True)
    trial(work)


if __name__ == "__main__":
    # `in_network` finds the trial by its module's name, which must not be __main__.
    from tests.system import sensor_outages

    sensor_outages.main(Path(sys.argv[1]), sys.argv[2:])
